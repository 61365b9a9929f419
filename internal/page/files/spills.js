// @ts-check
// Warns of models that spill from a node's GPU to its CPU, and says why as far as the node's figures tell.
import { h, code, sign, plural, sum, tag } from './parts.js';
import { isGuest, now } from './feed.js';
import { inMemory, isLocated, percentOnGPU, usesGPU } from './hardware.js';
import { hasUnifiedMemory } from './memory-pools.js';
import { memorySize } from './memory-units.js';

/**
 * @typedef {import('./hardware.js').Machine & {id: string, name: string}} Machine
 * @typedef {import('./hardware.js').Loaded} Loaded
 * @typedef {{node: Machine, model: Loaded}} Spill
 * @typedef {{class: string, ended?: string, machines: {id: string}[], models?: string[]}} Fault
 */

const maxShown = 3;
const spareVRAM = 2 ** 30; // that llama.cpp leaves free on each GPU; see cluster.GPUHeadroom
const shrink = 'use a smaller model or quantization, or lower the context length (num_ctx).';

/** Whether an active fault already says that a model has left the GPU. @type {(n: Machine, m: Loaded) => boolean} */
function hasFault(n, m) {
  const faults = /** @type {Fault[]} */ (now.faults).filter(f => !f.ended && f.machines.some(other => other.id === n.id));
  return faults.some(f => f.class === 'gpu_lost' || (f.class === 'off_gpu' && f.models?.some(name => tag(name) === tag(m.name))));
}

/** A model that is wholly on the CPU although the GPU has room may be meant to run there. @type {(n: Machine, m: Loaded) => boolean} */
function hasSpilled(n, m) {
  if (m.fit !== 'spilled' || !m.size || !isLocated(n, m)) return false;
  if (m.vram > 0) return true;
  const vram = n.room?.fast;
  return Boolean(vram?.free && vram.free - spareVRAM < m.size);
}

/** @type {(n: Machine) => Spill[]} */
export function spillsOn(n) {
  if (n.condition !== 'alive' || !usesGPU(n)) return [];
  return inMemory(n).filter(m => hasSpilled(n, m) && !hasFault(n, m)).map(model => ({ node: n, model }));
}

/** The Overview's sentence and its second part. @type {(spills: Spill[]) => string[]} */
export function spillSentence(spills) {
  const [{ node, model }] = spills;
  if (spills.length > 1) return [`${spills.length} loaded models are not fully on the GPU.`, 'Their responses are slower.'];
  if (model.paged) return [`${tag(model.name)} does not fit in the VRAM of ${node.name}.`, 'Its responses are slower.'];
  return [`${tag(model.name)} runs ${model.vram ? 'partly ' : ''}on the CPU on ${node.name}.`, 'Its responses are slower.'];
}

/**
 * Returns the cause and the remedy. The figures are those of now, and not of the moment when the model was loaded.
 * @param {Spill} spill
 * @returns {[string, string]}
 */
function explain({ node, model }) {
  const vram = node.room?.fast;
  if (!vram?.total || !vram.free) {
    return ['The size of the VRAM is unknown. Either the model did not fit, or num_gpu limits its layers on the GPU.',
      `Close other programs that use the GPU, ${shrink}`];
  }
  const gpus = node.accelerators?.filter(a => a.use !== 'unused').length || 1;
  const spare = gpus * spareVRAM;
  const size = model.size ?? 0;
  const whole = memorySize(vram.total) + (hasUnifiedMemory(node) ? ' or so of GPU memory' : ' of VRAM');
  const others = inMemory(node).filter(m => m.engine || m.name !== model.name);
  const inOthers = sum(others, (/** @type {Loaded} */ m) => m.vram);
  const unexplained = vram.total - vram.free - model.vram - inOthers;

  if (vram.free - spare >= size - model.vram) {
    return ['It would fit now. Either less VRAM was free when it was loaded, or num_gpu limits its layers on the GPU.',
      'Unload it, so that the next request loads it again.'];
  }
  const isTooLarge = size > vram.total - spare || Math.max(inOthers, unexplained) < spareVRAM;
  if (isTooLarge) {
    const context = model.context_length ? ` with a context window of ${model.context_length.toLocaleString('en')} tokens` : '';
    return [`It needs ${memorySize(size)}${context}. The node has ${whole}, and the engine keeps some of that free.`,
      `To make it fit, ${shrink}`];
  }
  if (inOthers >= unexplained) {
    return [`Other models take ${memorySize(inOthers)} of the ${whole}.`,
      'Unload them and this model, so that the next request loads it again, or place it on another node.'];
  }
  return [`${memorySize(unexplained)} of the ${whole} is in other use, probably by another program such as a game.`,
    `Close that program and unload the model, so that the next request loads it again. Otherwise, ${shrink}`];
}

/** @type {(spill: Spill) => HTMLElement} */
function warning(spill) {
  const { node, model } = spill;
  const [cause, remedy] = explain(spill);
  const modelLink = h('a', { href: '#/models/' + encodeURIComponent(model.name) }, tag(model.name));
  const nodeLink = h('a', { href: '#/nodes/' + encodeURIComponent(node.name) }, node.name);
  const where = model.paged ? ' is paged to RAM on ' : ' runs on the CPU on ';
  return h('li', { 'data-key': `${node.id} ${model.name}` }, sign('look', 'warning'),
    h('p', {}, h('b', {}, `${100 - percentOnGPU(model)} % of `, modelLink, where, nodeLink, '.'), ' ', cause),
    !isGuest() && h('p', {}, code(remedy)));
}

/** @type {(spills: Spill[]) => HTMLElement | false} */
export function spillWarnings(spills) {
  const hidden = spills.length - maxShown;
  return spills.length > 0 && h('ul', { class: 'warnings spills', 'data-key': 'spills' }, spills.slice(0, maxShown).map(warning),
    hidden > 0 && h('li', { class: 'dim' }, `The bars below show ${plural(hidden, 'more model')} in RAM.`));
}
