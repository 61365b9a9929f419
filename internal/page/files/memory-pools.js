// @ts-check
// Divides a node's memory into VRAM and RAM, and its loaded models between them.
import { sum } from './parts.js';
import { inMemory, isLocated, isRemote, takes, usesGPU } from './hardware.js';

/**
 * @typedef {import('./hardware.js').Machine} Machine
 * @typedef {import('./hardware.js').Memory} Memory
 * @typedef {{model: import('./hardware.js').Loaded, bytes: number}} Part What a model has in a pool; 0 bytes if that is unknown.
 * @typedef {object} Pool
 * @property {'VRAM' | 'RAM' | 'unified' | 'memory'} kind The last one is for memory that cannot be told apart.
 * @property {number} total 0 if unknown
 * @property {Part[]} parts
 * @property {number} other the bytes that are neither free nor in a part
 * @property {number} used the bytes of the parts and the other ones
 */

const unknown = { total: 0, free: 0 };

/** @type {(kind: Pool['kind'], memory: Memory, parts: Part[]) => Pool} */
function pool(kind, { total, free }, parts) {
  const inModels = sum(parts, (/** @type {Part} */ part) => part.bytes);
  const other = total && free ? Math.max(0, total - free - inModels) : 0; // a full memory has one byte free
  return { kind, total, parts, other, used: inModels + other };
}

/** @type {(n: Machine) => Memory} */
const forModels = n => n.room?.all.total ? n.room.all : machineRAM(n);

/** @type {(n: Machine) => Memory} */
const machineRAM = n => isRemote(n) || !n.memory ? unknown : n.memory;

/** @type {(n: Machine, kind: Pool['kind'], memory: Memory) => Pool[]} */
const onePool = (n, kind, memory) => [pool(kind, memory, inMemory(n).map(model => ({ model, bytes: takes(model) })))];

/** @type {(n: Machine, vram: Memory, ram: Memory) => Pool[]} */
function twoPools(n, vram, ram) {
  /** @type {Part[]} */
  const onGPU = [];
  /** @type {Part[]} */
  const onCPU = [];
  for (const model of inMemory(n)) {
    if (!isLocated(n, model)) {
      onGPU.push({ model, bytes: 0 });
      continue;
    }
    const rest = takes(model) - model.vram;
    if (model.vram > 0) onGPU.push({ model, bytes: model.vram });
    if (rest > 0 || !model.vram) onCPU.push({ model, bytes: rest });
  }
  const pools = [pool('VRAM', vram, onGPU)];
  if (ram.total > 0 || onCPU.length > 0) pools.push(pool('RAM', ram, onCPU));
  return pools;
}

/**
 * Returns a node's VRAM and then its RAM, or a single pool. All GPUs are one pool, because engines do not say which one has a model.
 * @param {Machine} n
 * @returns {Pool[]}
 */
export function poolsOf(n) {
  const all = n.room?.all ?? unknown;
  const fast = n.room?.fast ?? unknown;
  const gpus = n.accelerators || [];
  if (!usesGPU(n)) {
    if (isRemote(n)) return onePool(n, 'memory', all);
    const countsIdleGPU = Boolean(gpus.length || n.gpus?.length) && all.total > machineRAM(n).total;
    return onePool(n, 'RAM', countsIdleGPU ? machineRAM(n) : forModels(n));
  }
  if (hasUnifiedMemory(n)) return onePool(n, 'unified', forModels(n));
  if (!all.total) return twoPools(n, unknown, machineRAM(n));
  const mayBeUnified = gpus.length === 0 && all.total <= machineRAM(n).total; // for a restricted API key
  if (mayBeUnified) return onePool(n, 'memory', all);
  if (!fast.total) return onePool(n, 'memory', all); // the setting engine.memory, or a GPU that has failed
  return twoPools(n, fast, { total: all.total - fast.total, free: Math.max(0, all.free - fast.free) });
}

/** @type {(n: Machine) => boolean} */
export function hasUnifiedMemory(n) {
  const inUse = (n.accelerators || []).filter(a => a.use !== 'unused');
  return inUse.length > 0 && inUse.every(a => a.unified);
}
