// @ts-check
// The icons, and the buttons that have one.
import { h, s } from './parts.js';

/** Each icon is one line drawing of 20 by 20 units. */
const paths = {
  bin: 'M3.5 5.5h13M8 5.5v-2h4v2M5.2 5.5l.7 11h8.2l.7-11M8.5 9v4.5M11.5 9v4.5',
  bulb: 'M7.5 13.5c0-2-2.5-2.8-2.5-6a5 5 0 0 1 10 0c0 3.2-2.5 4-2.5 6ZM8 16.8h4',
  chat: 'M5 3.5h10a2 2 0 0 1 2 2V12a2 2 0 0 1-2 2H9.5L6 17v-3H5a2 2 0 0 1-2-2V5.5a2 2 0 0 1 2-2Z',
  close: 'M5 5l10 10M15 5 5 15',
  copy: 'M8.5 7h7A1.5 1.5 0 0 1 17 8.5v7a1.5 1.5 0 0 1-1.5 1.5h-7A1.5 1.5 0 0 1 7 15.5v-7A1.5 1.5 0 0 1 8.5 7ZM4.5 13A1.5 1.5 0 0 1 3 11.5v-7A1.5 1.5 0 0 1 4.5 3h7A1.5 1.5 0 0 1 13 4.5',
  down: 'M5.5 8l4.5 4.5L14.5 8',
  edit: 'M3.5 16.5l.8-3.6 9-9a2 2 0 0 1 2.8 2.8l-9 9ZM12 5.2 14.8 8',
  history: 'M4.5 4h11a2 2 0 0 1 2 2v8a2 2 0 0 1-2 2h-11a2 2 0 0 1-2-2V6a2 2 0 0 1 2-2ZM7.5 4v12',
  image: 'M5 3.5h10a2 2 0 0 1 2 2v9a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2v-9a2 2 0 0 1 2-2ZM3 13.5l4-4 4 4 2-2 4 3.5M12.5 7.5a.5.5 0 1 0 1 0 .5.5 0 0 0-1 0',
  left: 'M12 5.5 7.5 10l4.5 4.5',
  models: 'M10 2.5l6.5 3.7v7.6L10 17.5l-6.5-3.7V6.2ZM3.5 6.2 10 10l6.5-3.8M10 10v7.5',
  more: 'M4 10a.6.6 0 1 0 1.2 0A.6.6 0 0 0 4 10M9.4 10a.6.6 0 1 0 1.2 0 .6.6 0 0 0-1.2 0M14.8 10a.6.6 0 1 0 1.2 0 .6.6 0 0 0-1.2 0',
  new: 'M9 3.5H5.5a2 2 0 0 0-2 2v9a2 2 0 0 0 2 2h9a2 2 0 0 0 2-2V11M8 12l.6-2.8 6.2-6.2a1.55 1.55 0 0 1 2.2 2.2l-6.2 6.2Z',
  node: 'M4 3.5h12A1.5 1.5 0 0 1 17.5 5v7a1.5 1.5 0 0 1-1.5 1.5H4A1.5 1.5 0 0 1 2.5 12V5A1.5 1.5 0 0 1 4 3.5ZM7 17h6M10 13.5V17',
  overview: 'M3 5h14M3 10h6M3 15h10',
  plus: 'M10 4v12M4 10h12',
  resume: 'M4 4v5a3 3 0 0 0 3 3h9M12.5 8l4 4-4 4',
  retry: 'M16.2 11.5A6.4 6.4 0 1 1 15 6l1.5 1.7M16.7 3.5v4.3h-4.3',
  right: 'M8 5.5l4.5 4.5L8 14.5',
  send: 'M10 16V4.5M5 9.5l5-5 5 5',
  sliders: 'M3 6.5h7M14 6.5h3M3 13.5h3M10 13.5h7M10 6.5a2 2 0 1 0 4 0 2 2 0 0 0-4 0M6 13.5a2 2 0 1 0 4 0 2 2 0 0 0-4 0',
  stop: 'M6 6h8v8H6Z',
};

/** @typedef {keyof typeof paths} Icon */

/** @type {(name: Icon) => SVGElement} */
export const icon = name => s('svg', { class: 'icon', viewBox: '0 0 20 20', 'aria-hidden': 'true' }, s('path', { d: paths[name] }));

/** A button with an icon before its label. @type {(name: Icon, label: unknown, props: object) => HTMLButtonElement} */
export const iconButton = (name, label, props) => h('button', { type: 'button', class: 'plain', ...props }, icon(name), label);

/** A button whose label is only its tooltip and its accessible name. @type {(name: Icon, label: string, props: object) => HTMLButtonElement} */
export const squareButton = (name, label, props) =>
  iconButton(name, false, { class: 'plain square', 'aria-label': label, title: label, ...props });
