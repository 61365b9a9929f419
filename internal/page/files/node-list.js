// @ts-check
// The parts of the list of nodes that say what a node is: its hardware, versions and address.
import { h, plural } from './parts.js';
import { exposedURL } from './feed.js';
import { called } from './engines.js';
import { gpuNames } from './hardware.js';
import { poolsOf } from './memory-pools.js';
import { memoryMeter, memorySize } from './memory-units.js';

/**
 * @typedef {import('./hardware.js').Machine & {name: string, version?: string, api_addr?: string}} Machine
 * @typedef {import('./memory-pools.js').Pool} Pool
 */

const maxNamed = 3;

/** @type {(nodes: Machine[]) => string} */
export function whoAcceptsClients(nodes) {
  const exposed = nodes.filter(exposedURL).map(n => n.name);
  if (exposed.length === 0) return 'No node is exposed on the network, so each one accepts only clients on its own machine.';
  if (exposed.length === nodes.length) return 'Clients can connect to any node and use every model.';
  const which = exposed.length > maxNamed
    ? `the ${plural(exposed.length, 'exposed node')}`
    : new Intl.ListFormat('en', { type: 'disjunction' }).format(exposed);
  return `Clients on other machines can connect to ${which} and use every model. The other nodes are not exposed on the network.`;
}

/** @type {(n: Machine) => HTMLElement | false} */
export const address = n => Boolean(n.api_addr) && h('small', {}, n.api_addr, !exposedURL(n) && ' (not exposed)');

/** @type {(n: Machine, pool: Pool) => unknown} */
function usage(n, { total, used }) {
  if (n.condition === 'dead') return h('span', { class: 'dim' }, total ? memorySize(total) : '–');
  if (total) return memoryMeter(used, total);
  return used ? `${memorySize(used)} in use, size unknown` : 'unknown';
}

/** @type {(n: Machine, label: string, pool?: Pool) => HTMLElement} */
function memoryCell(n, label, pool) {
  if (!pool) return h('td', { class: 'num none' }, '–');
  return h('td', { class: 'num', 'data-label': label }, usage(n, pool),
    pool.kind === 'unified' && h('small', {}, 'unified memory'),
    pool.kind === 'memory' && pool.total > 0 && h('small', {}, 'may include VRAM'));
}

/** The cells for the GPUs, the VRAM and the RAM. @type {(n: Machine) => HTMLElement[]} */
export function hardwareCells(n) {
  const pools = poolsOf(n);
  return [
    h('td', { class: 'gpu' }, gpuNames(n).map(name => h('span', {}, name))),
    memoryCell(n, 'VRAM', pools.find(pool => ['VRAM', 'unified'].includes(pool.kind))),
    memoryCell(n, 'RAM', pools.find(pool => ['RAM', 'memory'].includes(pool.kind))),
  ];
}

/** @type {(n: Machine) => HTMLElement} */
export function versionCell(n) {
  const engine = /** @type {import('./engines.js').Engine | undefined} */ (n.engine);
  return h('td', { class: 'versions' }, n.version ? `OllamaMax ${n.version}` : '–', engine && h('small', {}, called(engine)));
}
