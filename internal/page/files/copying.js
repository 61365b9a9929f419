// @ts-check
// The copies of a model that are running between nodes, and the button that stops them.
import { h, size, sum, tag, tell } from './parts.js';
import { now, may, call } from './feed.js';
import { path } from './model-parts.js';
import { pullOf } from './pulling.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./pulling.js').Transfer} Transfer
 */

/** While a model is being pulled, all its transfers belong to that pull. @type {(m: Model) => Transfer[]} */
function copiesOf(m) {
  const isModel = (/** @type {Transfer} */ t) => tag(t.model).toLowerCase() === tag(m.name).toLowerCase();
  return pullOf(m) ? [] : /** @type {Transfer[]} */ (now.transfers).filter(isModel);
}

/** Stops the copy to one node, or all copies. It asks no question, because no replica is lost. @type {(m: Model, node?: string) => Promise<void>} */
async function stop(m, node) {
  try {
    tell((await call('POST', path(m.name) + '/cancel', { node })).message);
  } catch (problem) {
    tell(/** @type {Error} */ (problem).message);
  }
}

/** @type {(m: Model, node: string) => HTMLElement | false} */
export function stopButton(m, node) {
  const label = `Stop copying ${tag(m.name)} to ${node}`;
  return may('operator') && copiesOf(m).some(t => t.node === node)
    && h('button', { type: 'button', 'aria-label': label, onclick: () => stop(m, node) }, 'Stop copying');
}

/** @type {(m: Model) => HTMLElement | false} */
export function copyProgress(m) {
  const copies = copiesOf(m);
  if (copies.length === 0) return false;

  const total = sum(copies, (/** @type {Transfer} */ t) => t.size);
  const label = `Stop copying ${tag(m.name)}`;
  return h('small', { class: 'pulling num', 'data-key': 'copying' },
    h('span', {}, total > 0 ? `Copying ${size(total)}` : 'Copying…'), ' ',
    may('operator') && h('button', { type: 'button', class: 'plain', 'aria-label': label, onclick: () => stop(m) }, 'Stop'));
}
