// @ts-check
// What a machine has for models, and where its loaded models lie.
import { h, sum, tag, table, meter } from './parts.js';

/**
 * @typedef {{total: number, free: number}} Memory
 * @typedef {{name: string, size?: number, vram: number, context_length?: number, engine?: string}} Loaded
 * @typedef {{maker: string, name: string, memory: Memory, unified?: boolean, use: string, busy?: number, heat?: number, asleep?: boolean,
 *   why?: string}} Accelerator
 * @typedef {{condition: string, engine?: {kind: string, abilities?: {tells_sizes?: boolean}},
 *   memory?: Memory, room?: {all: Memory, fast: Memory}, gpus?: string[],
 *   accelerators?: Accelerator[], loaded?: Loaded[], models?: {name: string, size: number, spread?: string}[],
 *   other_engines?: {engine: {name?: string}, loaded?: Loaded[]}[]}} Machine
 */

/** The bytes that a machine has for models; 0 if unknown. @type {(n: Machine) => number} */
export const room = n => n.room?.all.total || n.memory?.total || 0;

/** The loaded models of all engines on a node's machine. engine is '' for the main one. @type {(n: Machine) => Loaded[]} */
export const inMemory = n => [
  ...(n.loaded || []).map(m => ({ ...m, engine: '' })),
  ...(n.other_engines || []).flatMap(e => (e.loaded || []).map(m => ({ ...m, engine: e.engine.name }))),
];

/** @type {(n: Machine, name: string, engine?: string) => Loaded | undefined} */
export const loaded = (n, name, engine = '') => inMemory(n).find(m => m.engine === engine && tag(m.name) === tag(name));

/** @type {(n: Machine, m: Loaded) => {size: number, spread?: string} | undefined} */
const held = (n, m) => n.models?.find(file => tag(file.name) === tag(m.name));

/** The bytes that a loaded model takes; 0 if unknown. @type {(m: Loaded) => number} */
export const takes = m => m.size || m.vram || 0;

/** @type {(n: Machine) => number} */
export const used = n => sum(inMemory(n), takes);

/**
 * A remark on a loaded model that is not wholly on the machine's card, or "".
 * @param {Machine} n
 * @param {Loaded} [m]
 * @returns {string}
 */
export function lies(n, m) {
  const hasCard = (n.engine?.abilities?.tells_sizes ?? n.engine?.kind === 'ollama') && n.accelerators?.some(a => a.use !== 'unused');
  if (!m || m.engine || !hasCard || held(n, m)?.spread) return '';
  if (!m.vram) return ' (on the CPU)';
  return m.size && m.vram < m.size ? ` (${Math.max(1, Math.floor(100 * m.vram / m.size))} % on the GPU)` : '';
}

/** @type {Record<string, string>} */
const uses = { used: 'In use', expected: 'Not used yet', unused: 'Not used by the engine' };

/**
 * @param {Accelerator} a
 * @param {number} index
 * @returns {HTMLElement}
 */
function row(a, index) {
  /** @type {(value: number | undefined, unit: string) => string} */
  const figure = (value, unit) => value === undefined || a.asleep ? '–' : `${value} ${unit}`;
  const name = a.name || `${a.maker || 'Unknown'} GPU`;
  return h('tr', { 'data-key': index },
    h('th', { scope: 'row' }, name, a.unified && h('span', { class: 'dim' }, ' (unified memory)')),
    h('td', {}, a.why || (a.asleep ? 'Asleep' : uses[a.use] || '–')),
    h('td', { class: 'num' }, a.memory.total ? meter(a.memory.total - a.memory.free, a.memory.total) : '–'),
    h('td', { class: 'num opt' }, figure(a.busy, '%')),
    h('td', { class: 'num opt' }, figure(a.heat, '°C')));
}

/**
 * The section on a machine's accelerators. An older node tells only their makers.
 * @param {Machine} n
 * @returns {HTMLElement | false}
 */
export function accelerators(n) {
  const columns = [['Name'], ['State'], ['VRAM', 'num'], ['Utilization', 'num opt'], ['Temperature', 'num opt']];
  const list = n.accelerators?.length
    ? table('list', columns, n.accelerators.map(row))
    : h('p', { class: 'dim' }, n.gpus?.join(', ') || 'No GPU was detected.');
  return n.condition !== 'dead' && h('section', { class: 'gpus' }, h('h2', {}, 'GPUs'), list);
}
