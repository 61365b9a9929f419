// @ts-check
// Where a model would fit, before it is downloaded.
import { h, sign, gb, code, table, tag } from './parts.js';
import { call, redraw } from './feed.js';
import { nodes } from './overview.js';
import { room } from './hardware.js';
import { path, size } from './model.js';

/**
 * @typedef {{node: string, holds: boolean, why: string, on_card: number | null}} NodeFit
 * @typedef {{model: string, size: number, memory: number, nodes: NodeFit[], split: boolean}} Fit
 * @typedef {{name: string, fit?: Fit, problem?: string}} Asked
 */

/** Asks where a model fits. The result gets the answer when it comes. @type {(name: string) => Asked} */
export function fitOf(name) {
  /** @type {Asked} */
  const asked = { name };
  call('GET', path(name) + '/fit').then(fit => { asked.fit = fit; }, problem => { asked.problem = problem.message; }).then(redraw);
  return asked;
}

/** @type {(share: number | null) => string} */
function speed(share) {
  if (share === null) return 'on a graphics card of unknown size';
  if (share === 100) return 'wholly on the graphics card';
  return share ? `${share} % on the graphics card, so it is slower` : 'on the processor';
}

/** @type {(f: NodeFit) => HTMLElement} */
function row(f) {
  const n = /** @type {import('./model.js').Machine[]} */ (nodes()).find(n => n.name === f.node), memory = n ? room(n) : 0;
  const [kind, word] = f.why ? ['look', 'No'] : ['fine', f.holds ? 'Has it' : memory ? 'Fits' : 'May fit'];
  return h('tr', { 'data-key': f.node }, h('th', { scope: 'row' }, f.node),
    h('td', {}, h('span', { class: 'state ' + kind }, sign(kind), word)),
    h('td', {}, f.why ? code(f.why) : speed(f.on_card)),
    h('td', { class: 'num opt' }, memory ? gb(memory) : 'unknown'));
}

/** @type {(fit: Fit) => string} */
function verdict(fit) {
  const count = fit.nodes.filter(f => !f.why).length, name = tag(fit.model);
  if (count) return `${name} fits on ${count} of ${fit.nodes.length} ${fit.nodes.length === 1 ? 'machine' : 'machines'}.`;
  return fit.split ? `${name} fits on no machine alone, but several can run it together.` : `${name} fits on no machine.`;
}

/** @type {(asked: Asked) => HTMLElement} */
export function fitSection({ name, fit, problem }) {
  const needs = fit && ` It takes ${size(fit.size)} of disk and at least ${size(fit.memory)} of memory; long questions need more.`;
  return h('section', { class: 'fit', 'data-key': 'fit' },
    h('p', { role: 'status' }, fit ? [h('b', {}, verdict(fit)), needs] : problem || `Looking for ${name}.`),
    fit && table('', [['Machine'], ['Room'], ['How'], ['Memory for models', 'num opt']], fit.nodes.map(row)));
}
