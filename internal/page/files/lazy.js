// @ts-check
// Views whose files do not delay the first view. preload.js loads them right after it.
import { h } from './parts.js';
import { redraw } from './feed.js';

/** @typedef {(rest: string) => unknown} View */

/** @type {(href: string) => Promise<unknown>} */
export const styles = href => new Promise((onload, onerror) =>
  document.head.append(h('link', { rel: 'stylesheet', href, onload, onerror })));

/** For each view, the function that loads it. @type {(() => void)[]} */
const loaders = [];
let pending = 0;

export const loadViews = () => loaders.forEach(begin => begin());
export const isLoading = () => pending > 0;

/**
 * Returns a view that shows only its title until its files are there.
 * @param {string} title
 * @param {() => Promise<View>} load
 * @param {string} css
 * @returns {View}
 */
export function lazy(title, load, css) {
  /** @type {View} */
  let view = () => h('h1', {}, title);
  let hasBegun = false;
  const failed = () => [h('h1', {}, title),
    h('p', {}, 'This view cannot be loaded, because the node that served the web UI is not responding. ',
      'Reload the page, or open the web UI on another node.')];

  async function begin() {
    if (hasBegun) return;
    hasBegun = true;

    pending++;
    view = await Promise.all([load(), styles(css)]).then(([loaded]) => loaded, () => failed);
    pending--;
    redraw();
  }

  loaders.push(begin);
  return rest => {
    begin();
    return view(rest);
  };
}
