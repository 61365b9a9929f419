// @ts-check
// The mark of an original, and its legend.
import { h } from './parts.js';
import { isSingleNode } from './members.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Replica} Replica
 */

/** A lone node has no other machine whose commands could reach its models. @type {(r: Replica | undefined) => boolean} */
const isMarked = r => Boolean(r?.added_by_user) && !isSingleNode();

/** In a narrow column, only the first letter is visible. @type {() => HTMLElement} */
const mark = () => h('span', { class: 'original', title: 'Original' }, 'O', h('span', {}, 'riginal'));

/** @type {(r: Replica | undefined) => unknown} */
export const originalMark = r => isMarked(r) && [' ', mark()];

/** @type {(list: Model[]) => HTMLElement | false} */
export const originalsLegend = list => list.some(m => m.replicas.some(isMarked))
  && h('p', { class: 'originals dim', 'data-key': 'originals' }, mark(),
    ' An original belongs to its machine, and the cluster never changes it by itself. The others are replicas that the cluster manages.');
