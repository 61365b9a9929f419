// @ts-check
// The mark and the word for a model on a node. The marks are those of the memory bars: solid for generating, tinted for loaded, an outline
// for on disk, and partly full for being copied.
import { h } from './parts.js';
import { holders } from './engines.js';
import { coming } from './model-parts.js';
import { answersOn } from './overview.js';

/** @typedef {import('./model.js').Replica} Replica */

/** The words for the marks. @type {Record<string, string>} */
export const kinds = { busy: 'Generating', mem: 'Loaded', disk: 'On disk', gone: 'Not serving', bad: 'Corrupted' };

/** These words are about the node, because another node may still serve the model. @type {Record<string, string>} */
const outageWords = {
  away: 'Node away',
  offline: 'Node offline',
  stopping: 'Node stopping',
  drained: 'Node drained',
  reserved: 'Node reserved',
  engine_offline: 'Engine offline',
  cannot_run: 'Cannot run',
};

/** Returns the mark's kind and its word. @type {(model: string, r: Replica) => [string, string]} */
function stateOf(model, r) {
  if (r.outage) return ['gone', outageWords[r.outage] ?? kinds.gone];
  if (r.asleep) return ['disk', kinds.disk];

  // The owner of an original may have edited it.
  if (r.damaged) return ['bad', r.added_by_user ? 'Files changed' : kinds.bad];

  // Tokens may come before the node lists the model as loaded.
  const isGenerating = answersOn(r.node, model).some((/** @type {{pieces: number}} */ request) => r.loaded || request.pieces > 0);
  if (isGenerating) return ['busy', kinds.busy];
  return r.loaded ? ['mem', kinds.mem] : ['disk', kinds.disk];
}

/** @type {(m: import('./engines.js').Model, n: {name: string}) => HTMLElement} */
export function cell(m, n) {
  const replica = holders(m).find(r => r.node === n.name);
  if (replica) {
    const [kind, word] = stateOf(m.name, replica);
    return h('span', { class: 'cell ' + kind }, h('i', {}), word, replica.engine && ` in ${replica.engine}`);
  }

  const transfer = coming(m, n);
  if (!transfer) return h('span', { class: 'cell none' }, h('i', {}), h('span', { class: 'hide' }, 'not on this node'));

  const percent = transfer.size ? 100 * transfer.have / transfer.size : 0;
  return h('span', { class: 'cell part' },
    h('i', {}, h('i', { css: { width: percent + '%' } })), h('span', { class: 'num' }, `${Math.round(percent)} %`));
}
