// @ts-check
// The copies of a model between nodes, why they make no progress, and the button that stops them.
import { h, size, sum, tag, tell } from './parts.js';
import { may, call } from './feed.js';
import { path } from './model-parts.js';
import { pullOf, reasons, transfersOf } from './pulling.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./pulling.js').Transfer} Transfer
 */

/** While a model is being pulled, all its transfers belong to that pull. @type {(m: Model) => Transfer[]} */
const copiesOf = m => pullOf(m) ? [] : transfersOf(m);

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

/** @type {(copies: Transfer[]) => string} */
function summary(copies) {
  const running = copies.filter(t => t.state === 'running');
  const total = sum(running, (/** @type {Transfer} */ t) => t.size);
  if (running.length > 0) return total > 0 ? `Copying ${size(total)}` : 'Copying…';
  if (copies.every(t => t.state === 'failed')) return 'The copy has failed';
  return copies.some(t => t.state === 'retrying') ? 'The copy makes no progress' : 'Waiting to copy';
}

/** @type {(m: Model) => HTMLElement | false} */
export function copyProgress(m) {
  const copies = copiesOf(m);
  if (copies.length === 0) return false;

  const label = `Stop copying ${tag(m.name)}`;
  return h('small', { class: 'pulling num', 'data-key': 'copying' },
    h('span', {}, summary(copies)), ' ',
    may('operator') && h('button', { type: 'button', class: 'plain', 'aria-label': label, onclick: () => stop(m) }, 'Stop'),
    reasons(copies));
}
