// @ts-check
// Where a model would fit, before it is downloaded.
import { h, sign, size, plural, when, code, table, tag } from './parts.js';
import { call, redraw } from './feed.js';
import { nodes } from './members.js';
import { room } from './hardware.js';
import { memorySize } from './memory-units.js';
import { path } from './model-parts.js';

/**
 * @typedef {{low: number, high: number, from: string}} SpeedRange
 * @typedef {{node: string, holds: boolean, why: string, on_card: number | null, speed?: SpeedRange}} NodeFit
 * @typedef {{model: string, size: number, memory: number, generates?: boolean, nodes: NodeFit[], split: boolean}} Fit
 * @typedef {{name: string, at: number, fit?: Fit, problem?: string}} Asked
 */

/** Asks where a model fits. The result gets the answer when it comes. @type {(name: string) => Asked} */
export function fitOf(name) {
  /** @type {Asked} */
  const asked = { name, at: Date.now() };
  call('GET', path(name) + '/fit').then(fit => { asked.fit = fit; }, problem => { asked.problem = problem.message; }).then(redraw);
  return asked;
}

/** @type {(share: number | null) => string} */
function where(share) {
  if (share === null) return 'on a GPU with unknown VRAM';
  if (share === 100) return 'entirely on the GPU';
  return share ? `${share} % on the GPU and the rest on the CPU, which is slower` : 'on the CPU';
}

/** @type {(n: number) => string} */
const rough = n => n.toLocaleString('en', { maximumSignificantDigits: 2 });

/** @type {(f: NodeFit) => string} */
function details({ on_card, speed }) {
  const parts = [where(on_card)];
  if (speed) parts.push(`about ${rough(speed.low)}–${rough(speed.high)} tokens/s, estimated from ${tag(speed.from)}`);
  return parts.join('; ');
}

/** Returns a sign and a few words for the share of a model that is on the GPU. @type {(share: number | null) => [string, string]} */
function onGPU(share) {
  if (share === null) return ['unknown', 'May fit'];
  return share === 100 ? ['fine', 'Fits'] : ['look', `${100 - share} % on the CPU`];
}

/** @type {(f: NodeFit) => HTMLElement} */
function row(f) {
  const n = /** @type {import('./model.js').Machine[]} */ (nodes()).find(n => n.name === f.node), memory = n ? room(n) : 0;
  const [kind, word] = f.why ? ['look', n?.unavailable ? 'Reserved' : 'No'] : onGPU(f.on_card);
  return h('tr', { 'data-key': f.node }, h('th', { scope: 'row' }, f.node, f.holds && h('small', {}, 'Has this model')),
    h('td', {}, h('span', { class: 'state ' + kind }, sign(kind), word)),
    h('td', {}, f.why ? code(f.why) : details(f)),
    h('td', { class: 'num opt' }, memory ? memorySize(memory) : 'unknown'));
}

/** Returns a sign, which is 'fine' if the model fits on a GPU, and what to say after the model's name. @type {(fit: Fit) => [string, string]} */
export function fitVerdict(fit) {
  const able = fit.nodes.filter(f => !f.why);
  const count = able.filter(f => f.on_card === 100).length;
  if (count) return ['fine', `fits on the GPU of ${count} of ${plural(fit.nodes.length, 'node')}.`];

  const all = /** @type {import('./model.js').Machine[]} */ (nodes());
  const reserved = fit.nodes.find(f => f.on_card === 100 && all.some(n => n.name === f.node && n.unavailable));
  if (reserved) return ['look', `fits on the GPU of ${reserved.node}, but that node is reserved now.`];

  const unknown = able.find(f => f.on_card === null);
  if (unknown) return ['unknown', `may fit on the GPU of ${unknown.node}, whose VRAM is unknown.`];

  const [best] = able.toSorted((a, b) => Number(b.on_card) - Number(a.on_card));
  if (best?.on_card) return ['look', `would run ${100 - best.on_card} % on the CPU at best, on ${best.node}, which is slower.`];
  if (best) return ['look', 'would run entirely on the CPU, which is slower than a GPU.'];

  return ['look', fit.split ? 'does not fit on a single node, but it can be split across several.' : 'does not fit on any node' + (all.some(n => n.unavailable) ? ' that is not reserved.' : '.')];
}

/** @type {(asked: Asked) => HTMLElement} */
export function fitSection({ name, at, fit, problem }) {
  const needs = fit && ` It needs ${size(fit.size)} of disk space. Once loaded, it takes at least ${memorySize(fit.memory)} of memory, or more with a large context window.`;
  const unmeasured = fit?.generates && fit.nodes.some(f => !f.why && !f.speed);
  return h('section', { class: 'fit', 'data-key': 'fit' },
    h('p', { role: 'status' }, fit ? [h('b', {}, `${tag(fit.model)} ${fitVerdict(fit)[1]}`), needs] : problem || `Looking up ${name}…`),
    fit && table('', [['Node'], ['Fits'], ['Details'], ['Memory for models', 'num opt']], fit.nodes.map(row)),
    fit && h('small', {}, 'Checked ', when(at), '.', unmeasured && code(' Run `ollamamax selftest` to get speed estimates.')));
}
