// @ts-check
// The warning that models have too few replicas because nodes are offline.
import { h, sign, tag } from './parts.js';
import { may } from './feed.js';
import { isAway, nodes } from './members.js';
import { link } from './model-parts.js';
import { acceptsChanges } from './quorum.js';
import { whyCannotReceive } from './replicas.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Replica} Replica
 */

const mostNamed = 5; // models

/** A replica still counts while its node is expected back. @type {(r: Replica) => boolean} */
const isLost = r => r.condition === 'dead' && !nodes().some(n => n.name === r.node && isAway(n));

/** @type {(m: Model) => number} */
export const available = m => m.replicas.filter(r => !isLost(r)).length;

/** A model that should be on every node lacks nothing while two nodes have it. @type {(m: Model) => boolean} */
function isShort(m) {
  const desired = m.wanted?.replicas === 'all' ? Math.min(2, nodes().length) : m.wanted?.replicas || 1;
  return m.replicas.some(isLost) && available(m) < desired;
}

/** @type {(items: unknown[]) => unknown[]} */
const withCommas = items => items.map((item, i) => [i > 0 && ', ', item]);

/** @type {(m: Model) => unknown[]} */
const remaining = m => [link(m), ` (${available(m) || 'none'} left)`];

/** Whether an online node without the model is allowed to get it. @type {(m: Model) => boolean} */
function hasSpareNode(m) {
  const allowed = m.wanted?.nodes || [];
  const spare = nodes().filter(n => !whyCannotReceive(n) && !m.replicas.some(r => r.node === n.name));
  return m.wanted?.replicas !== 'all' && spare.some(n => allowed.length === 0 || allowed.includes(n.name));
}

/** @type {(short: Model[], offline: string[]) => unknown} */
function remedy(short, offline) {
  const isRepairable = short.some(m => m.wanted && available(m) > 0 && hasSpareNode(m));
  if (!isRepairable || !acceptsChanges()) return false;
  const links = offline.map(name => h('a', { href: '#/nodes/' + encodeURIComponent(name) }, 'remove ' + name));
  return [
    ' The cluster waits for an offline node before it recreates replicas on other nodes.',
    may('administrator') && [' If the machine is gone for good, ', withCommas(links), ' to end the wait.'],
  ];
}

/** @type {(list: Model[]) => HTMLElement | false} */
export function shortage(list) {
  const short = list.filter(isShort);
  if (short.length === 0) return false;
  const offline = [...new Set(short.flatMap(m => m.replicas.filter(isLost).map(r => r.node)))];
  const title = short.length === 1 ? `${tag(short[0].name)} has too few replicas.` : `${short.length} models have too few replicas.`;
  const unnamed = short.length - mostNamed;
  return h('div', { class: 'banner only shortage', 'data-key': 'shortage' }, sign('look'),
    h('p', {}, h('b', {}, title), ` ${offline.join(', ')} ${offline.length === 1 ? 'is' : 'are'} offline, which affects `,
      withCommas(short.slice(0, mostNamed).map(remaining)), unnamed > 0 && ` and ${unnamed} more`, '.',
      remedy(short, offline)));
}
