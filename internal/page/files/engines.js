// @ts-check
// The engines that a machine has beside its main one.
import { h, sign, tag, table } from './parts.js';
import { now } from './feed.js';

/**
 * @typedef {{name?: string, kind: string, product?: string, version: string, condition: string, why?: string, reserve?: object,
 *   site?: {host: string, port: string}}} Engine
 * @typedef {{engine: Engine, slots: {busy: number, total: number}, same_as?: string, standby?: boolean}} EngineState
 * @typedef {{name: string, condition: string, engine?: Engine, other_engines?: EngineState[]}} Machine
 * @typedef {{node: string, engine?: string, condition: string, asleep?: boolean, outage?: string, loaded: boolean, size: number}} Replica
 * @typedef {{name: string, replicas: Replica[], in_other_engines?: Replica[], available?: boolean, reranker?: boolean}} Model
 */

/** All engines of a machine. @type {(n: Machine) => Engine[]} */
export const enginesOf = n => [...n.engine ? [n.engine] : [], ...(n.other_engines || []).map(e => e.engine)];

/** The cluster's copies of a model, and then the same name in other engines. @type {(m: Model) => Replica[]} */
export const holders = m => [...m.replicas, ...m.in_other_engines || []];

/** Where a request runs or a model lies, such as pc or pc/vllm. @type {(r: {node: string, engine?: string}) => string} */
export const where = r => r.engine ? `${r.node}/${r.engine}` : r.node;

/** @type {(e: Engine) => string} */
export const called = e => `${e.product || e.kind || 'unknown'} ${e.version}`.trim();

/** @type {Record<string, [string, string]>} */
const conditions = { ready: ['fine', 'Healthy'], silent: ['fine', 'Busy'], starting: ['rest', 'Starting'], down: ['look', 'Offline'] };

/** The sign and the word for an engine's state. @type {(n: Machine, e: EngineState) => [string, string]} */
function stateOf(n, e) {
  if (now.lost) return ['unknown', 'Unknown'];
  if (n.condition === 'dead') return ['rest', 'Unreachable'];
  if (e.standby) return ['rest', 'Standby'];
  return conditions[e.engine.condition] || ['look', '–'];
}

/**
 * @param {Machine} n
 * @param {EngineState} e
 * @param {Model[]} models
 * @returns {HTMLElement}
 */
function row(n, e, models) {
  const { name, site, why, reserve } = e.engine;
  const [kind, word] = stateOf(n, e);
  const names = models.filter(m => m.in_other_engines?.some(r => r.node === n.name && r.engine === name)).map(m => tag(m.name));
  const shown = 8;
  const none = reserve ? h('small', {}, 'see ', h('code', {}, 'ollamamax engine list')) : '–'; // the page is not told a reserve's models
  return h('tr', { 'data-key': name },
    h('th', { scope: 'row' }, name, h('small', {}, reserve ? 'fallback provider' : called(e.engine), site && ` at ${site.host}:${site.port}`)),
    h('td', {}, h('span', { class: 'state ' + kind }, sign(kind), word), h('small', {}, e.same_as ? `same server as ${e.same_as}` : why)),
    h('td', {}, names.slice(0, shown).join(', ') || none, names.length > shown && ` and ${names.length - shown} more`),
    h('td', { class: 'num opt' }, n.condition === 'dead' ? '–' : [e.slots.busy, e.slots.total > 0 && ` of ${e.slots.total}`]));
}

/**
 * The section on a machine's other engines, if it has any.
 * @param {Machine} n
 * @param {Model[]} models
 * @returns {HTMLElement | false}
 */
export function otherEngines(n, models) {
  const list = n.other_engines || [];
  const columns = [['Name'], ['State'], ['Models'], ['Requests', 'num opt']];
  return list.length > 0 && h('section', { class: 'engines' }, h('h2', {}, 'Added engines'), table('list', columns, list.map(e => row(n, e, models))));
}
