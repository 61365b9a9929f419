// @ts-check
// The choice of the theme. Admins find it in Settings, and everybody else in Access.
import { h } from './parts.js';
import { chooseTheme, theme } from './theme.js';

const themes = [['', 'System'], ['light', 'Light'], ['dark', 'Dark']];

/** @type {(className?: string) => HTMLElement} */
export const themeChoice = className => h('section', { class: className, 'data-key': 'colours' }, h('h2', {}, 'Theme'),
  h('fieldset', { class: 'themes' }, h('legend', { class: 'hide' }, 'Theme'),
    themes.map(([value, text]) => h('label', { class: 'tick' },
      h('input', { type: 'radio', name: 'theme', checked: value === theme(), onchange: () => chooseTheme(value) }),
      text))));
