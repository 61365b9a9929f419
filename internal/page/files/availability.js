// @ts-check
// Whether a model can be used now, and if not, why.
import { h, sign, tag } from './parts.js';
import { now } from './feed.js';
import { holders } from './engines.js';

/**
 * @typedef {import('./engines.js').Model} Model
 * @typedef {{name: string, state: string, unavailable?: string, no_wake?: string}} Machine
 */

const mostNamed = 5; // models

/** Says what keeps a replica from serving, or ''. @type {(r: import('./engines.js').Replica & {down?: boolean}) => string} */
function obstacle(r) {
  const node = /** @type {Machine[]} */ (/** @type {any} */ (now).nodes.nodes).find(n => n.name === r.node);
  const canWake = r.asleep && !node?.no_wake;
  if (r.condition === 'dead' && !canWake) return `${r.node} is offline`;
  if (node?.unavailable) return `${r.node} is reserved`;
  if (node && node.state !== 'active') return `${r.node} is drained`;
  return r.down && !canWake ? `the engine of ${r.node} is offline` : '';
}

/** Says why no node can serve a model, or ''. @type {(name: string) => string} */
export function whyUnavailable(name) {
  const model = /** @type {Model[]} */ (now.models).find(m => tag(m.name) === tag(name).toLowerCase());
  return model ? obstaclesOf(model) : '';
}

/** @type {(m: Model) => string} */
function obstaclesOf(m) {
  const all = holders(m).map(obstacle);
  return all.every(Boolean) ? [...new Set(all)].join(' and ') : '';
}

/** Names the models that no node can serve now. @returns {HTMLElement | false} */
export function unavailableModels() {
  const lost = /** @type {Model[]} */ (now.models).filter(obstaclesOf);
  const sentences = lost.slice(0, mostNamed).map(m => [' ', h('b', {}, tag(m.name)), ` is unavailable, because ${obstaclesOf(m)}.`]);
  const rest = lost.length > mostNamed && [' ', h('a', { href: '#/models' }, `See ${lost.length - mostNamed} more.`)];
  return lost.length > 0 && h('p', { class: 'advice unavailable', 'data-key': 'unavailable' }, sign('look'), sentences, rest);
}
