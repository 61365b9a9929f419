// @ts-check
// Views that the page loads when somebody first opens them.
import { h } from './parts.js';
import { redraw } from './feed.js';

/** @typedef {(rest: string) => unknown} View */

/** @type {(href: string) => Promise<unknown>} */
export const styles = href => new Promise((onload, onerror) =>
  document.head.append(h('link', { rel: 'stylesheet', href, onload, onerror })));

/**
 * Returns a view that shows only its title until its files are there. Its method get begins to load them earlier.
 * @param {string} title
 * @param {() => Promise<View>} load
 * @param {string} css
 * @returns {View & {get: () => View}}
 */
export function lazy(title, load, css) {
  /** @type {View | undefined} */
  let view;
  const failed = () => [h('h1', {}, title),
    h('p', {}, 'This view cannot be loaded, because the node that served the web UI is not responding. ',
      'Reload the page, or open the web UI on another node.')];
  const waiting = () => h('h1', {}, title);
  const get = () => {
    if (!view) {
      view = waiting;
      Promise.all([load(), styles(css)]).then(([loaded]) => { view = loaded; }, () => { view = failed; }).then(redraw);
    }
    return view;
  };
  return Object.assign((/** @type {string} */ rest) => get()(rest), { get });
}
