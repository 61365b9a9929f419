// @ts-check
// What a machine has for models, and where its loaded models lie.
import { tag } from './parts.js';
import { memoryAmount, memorySize } from './memory-units.js';

/**
 * @typedef {{total: number, free: number}} Memory
 * @typedef {{name: string, size?: number, vram: number, context_length?: number, engine?: string,
 *   fit?: string, paged?: boolean}} Loaded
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
  return m.fit === 'spilled' ? Math.max(1, Math.floor(100 * m.vram / takes(m))) : 100;
}

/**
 * A remark on a loaded model that is not wholly on the machine's card, or "".
 * @param {Machine} n
 * @param {Loaded} [m]
 * @returns {string}
 */
export function lies(n, m) {
  if (!m || !usesGPU(n) || !isLocated(n, m)) return '';
  if (m.fit === 'unknown') return ' (unknown whether it fits in VRAM)';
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
 * Describes one GPU: its name, and what is known of its state.
 * @param {Accelerator} a
 * @param {boolean} withMemory for a GPU whose VRAM has no bar of its own
 * @returns {{name: string, state: string}}
 */
export function describeGPU(a, withMemory) {
  const { total, free } = a.memory;
  const figures = a.asleep ? [] : [a.busy !== undefined && `${a.busy} % utilization`, a.heat !== undefined && `${a.heat} °C`];
  const state = [
    a.why || (a.asleep ? 'Asleep' : uses[a.use]),
    withMemory && total > 0 && `${memoryAmount(total - free)} of ${memorySize(total)}`,
    ...figures,
  ];
  return { name: nameOf(a) + (a.unified ? ' (unified memory)' : ''), state: state.filter(Boolean).join(', ') };
}
