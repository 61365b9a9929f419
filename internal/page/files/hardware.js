// @ts-check
// What a machine has for models, and where its loaded models lie.
import { h, tag, table } from './parts.js';
import { memoryMeter, memorySize } from './memory-units.js';

/**
 * @typedef {{total: number, free: number}} Memory
 * @typedef {{fits: number, has_own_max?: boolean}} Overgrown
 * @typedef {{name: string, size?: number, vram: number, context_length?: number, engine?: string, overgrown?: Overgrown}} Loaded
 * @typedef {{maker: string, name: string, memory: Memory, unified?: boolean, use: string, busy?: number, heat?: number, asleep?: boolean,
 *   why?: string}} Accelerator
 * @typedef {{kind: string, condition?: string, abilities?: {tells_sizes?: boolean}, site?: {ip?: string, machine?: string}}} Engine
 * @typedef {{condition: string, engine?: Engine,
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

/** Whether the main engine runs on another machine, whose hardware is unknown. @type {(n: Machine) => boolean} */
export const isRemote = n => Boolean(n.engine?.site?.ip && !n.engine.site.machine);

/** Whether the engine may use a GPU. A restricted API key is not told the GPUs themselves. @type {(n: Machine) => boolean} */
export function usesGPU(n) {
  if (n.accelerators?.length) return n.accelerators.some(a => a.use !== 'unused');
  if (n.room?.fast.total) return true;
  return !isRemote(n) && Boolean(n.gpus?.length) && !n.room?.all.total;
}

/** Whether it is known how much of a loaded model is in this node's VRAM. @type {(n: Machine, m: Loaded) => boolean} */
export function isLocated(n, m) {
  const tellsSizes = n.engine?.abilities ? n.engine.abilities.tells_sizes : n.engine?.kind === 'ollama';
  return Boolean(tellsSizes) && !m.engine && !held(n, m)?.spread;
}

/** The share of a model that is on the GPU. It is 0 or 100 only if that is exact. @type {(m: Loaded) => number} */
export function percentOnGPU(m) {
  if (!m.vram) return 0;
  return m.vram < takes(m) ? Math.max(1, Math.floor(100 * m.vram / takes(m))) : 100;
}

/**
 * A remark on a loaded model that is not wholly on the machine's card, or "".
 * @param {Machine} n
 * @param {Loaded} [m]
 * @returns {string}
 */
export function lies(n, m) {
  if (!m || !usesGPU(n) || !isLocated(n, m)) return '';
  const percent = percentOnGPU(m);
  if (percent === 0) return ' (on the CPU)';
  return percent < 100 ? ` (${percent} % on the GPU)` : '';
}

/** @type {(a: {name?: string, maker?: string}) => string} */
const nameOf = a => a.name || `${a.maker || 'Unknown'} GPU`;

/** Replaces equal texts by one, such as "2 × RTX 3090". @type {(texts: string[]) => string[]} */
const counted = texts => [...new Set(texts)].map(text => {
  const count = texts.filter(other => other === text).length;
  return count > 1 ? `${count} × ${text}` : text;
});

/**
 * Returns a line for each kind of GPU in a node, or one that says why there is none.
 * @param {Machine} n
 * @returns {string[]}
 */
export function gpuNames(n) {
  if (isRemote(n)) return ['Engine on another machine'];
  const all = n.accelerators || [];
  if (all.length === 0) {
    if (n.gpus?.length) return counted(n.gpus.map(maker => nameOf({ maker })));
    if (usesGPU(n)) return ['Unknown GPU'];
    return [n.memory?.total ? 'No GPU detected' : 'Hardware unknown'];
  }
  const inUse = all.filter(a => a.use !== 'unused');
  if (inUse.length === 0) return counted(all.map(a => `${nameOf(a)} (not used)`));
  const differ = new Set(inUse.map(nameOf)).size > 1;
  return counted(inUse.map(a => differ && a.memory.total ? `${nameOf(a)}, ${memorySize(a.memory.total)}` : nameOf(a)));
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
  return h('tr', { 'data-key': index },
    h('th', { scope: 'row' }, nameOf(a), a.unified && h('span', { class: 'dim' }, ' (unified memory)')),
    h('td', {}, a.why || (a.asleep ? 'Asleep' : uses[a.use] || '–')),
    h('td', { class: 'num' }, a.memory.total ? memoryMeter(a.memory.total - a.memory.free, a.memory.total) : 'unknown'),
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
    : h('p', { class: 'dim' }, gpuNames(n).join(', '));
  return n.condition !== 'dead' && h('section', { class: 'gpus' }, h('h2', {}, 'GPUs'), list);
}
