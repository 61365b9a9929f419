// @ts-check
// What several views need to name a model and to find it.
import { h, tag } from './parts.js';
import { now } from './feed.js';
import { holders } from './engines.js';

/** @typedef {import('./engines.js').Model} Model */

/** @type {(name: string) => string} */
export const path = name => '/api/v1/models/' + encodeURIComponent(name);

/** @type {(m: Model) => HTMLElement} */
export const link = m => h('a', { href: '#/models/' + encodeURIComponent(m.name) }, tag(m.name));

/** @type {(m: Model) => number} */
export const sizeOf = m => Math.max(0, ...holders(m).map(r => r.size));

/**
 * Counts the models whose only replica has no failover, whatever the reason, and also while it is being copied.
 * @type {(list: Model[]) => number}
 */
export const countSingles = list => list.filter(m => m.replicas.length === 1 && holders(m).every(r => r.node === m.replicas[0].node)).length;

/** A model's name for a command. An engine may list any text. @type {(m: {name: string}) => string} */
export const typed = m => /^\w[\w.:/-]*$/.test(m.name) ? tag(m.name) : 'MODEL';

/**
 * Returns the transfer that brings a model to a node. One that has failed brings nothing.
 * @param {{name: string}} m
 * @param {{name: string}} n
 */
export function coming(m, n) {
  const transfers = /** @type {{node: string, model: string, size: number, have: number, state: string}[]} */ (now.transfers);
  return transfers.find(t => t.node === n.name && tag(t.model) === tag(m.name) && t.state !== 'failed');
}
