// @ts-check
// The view Models: what lies where, and how to get more. model.js has the page of one model.
import { h, sign, pie, gb, size, sum, head, table, tell, tag, code } from './parts.js';
import { now, may, call, redraw } from './feed.js';
import { nodes, dead, looking } from './overview.js';
import { holders, where } from './engines.js';
import { cell, coming, kinds, disk } from './views.js';
import { model, path, link, sizeOf, forget } from './model.js';
import { addReplica, canAdd, editReplicas, replicateOnce } from './replicas.js';
import { fitOf, fitSection } from './fit.js';
import { checkForUpdates } from './update.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Machine} Machine
 */

const most = 16; // with more machines, the table has no column for each

/** Why the last pull failed. It stays on the screen until the next attempt. */
let pullProblem = '';

/** The result of "Check fit". @type {import('./fit.js').Asked | null} */
let checked = null;
addEventListener('hashchange', () => { [pullProblem, checked] = ['', null]; });

/** @type {(form: HTMLFormElement, name: string) => HTMLInputElement} */
const field = (form, name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));

/** @type {(form: HTMLFormElement) => void} */
function check(form) {
  const name = field(form, 'model');
  if (!name.value.trim()) return name.focus();
  pullProblem = '';
  checked = fitOf(name.value.trim());
  redraw();
}

/** @type {(event: SubmitEvent & {target: HTMLFormElement}) => Promise<void>} */
async function get(event) {
  event.preventDefault();
  const name = field(event.target, 'model'), wanted = name.value.trim(), count = field(event.target, 'replicas').value;
  if (!wanted) return name.focus();
  pullProblem = '';
  tell(`Looking up ${wanted}…`);
  try {
    const begun = await call('POST', path(wanted) + '/download', count ? { replicas: count === 'all' ? 'all' : Number(count) } : {});
    name.value = '';
    checked = null;
    tell(begun?.warning ? `${wanted}: ${begun.warning}` : `Pulling ${wanted}.`);
  } catch (problem) {
    pullProblem = `Could not pull ${wanted}: ${/** @type {Error} */ (problem).message}.`;
    tell(`Could not pull ${wanted}.`);
  }
  redraw();
}

/** @type {(machines: number) => HTMLElement} */
function pullForm(machines) {
  const counts = [['', 'Default'], ['1', '1'], ['2', '2'], ['3', '3'], ['all', 'All nodes']]
    .filter(([count]) => count === 'all' || Number(count) <= Math.max(1, machines));
  /** @type {(event: {target: {form: HTMLFormElement}}) => void} */
  const onclick = event => check(event.target.form);
  return h('form', { class: 'pull', 'data-key': 'pull', onsubmit: get },
    h('label', {}, 'Pull a model', h('input', { name: 'model', placeholder: 'llama3.2', autocomplete: 'off', spellcheck: 'false' })),
    h('label', {}, 'Replicas', h('select', { name: 'replicas' }, counts.map(([value, text]) => h('option', { value }, text)))),
    h('button', { class: 'main' }, 'Pull'),
    h('button', { type: 'button', onclick }, 'Check fit'),
    h('button', { type: 'button', onclick: checkForUpdates }, 'Check for updates'),
    pullProblem && h('p', { class: 'problem', role: 'alert' }, code(pullProblem)));
}

/** Warns of the models that only one machine has. @type {(list: Model[]) => HTMLElement | false} */
function onlyCopies(list) {
  const only = list.filter(m => m.only_copy), one = only.length === 1;
  const title = one ? `Only ${only[0].replicas[0].node} has ${tag(only[0].name)}.` : `${only.length} models have only one replica.`;
  const risk = one ? 'The model is unavailable while that node is offline.' : 'Each is unavailable while its node is offline.';
  const cost = ` ${one ? 'A second replica takes' : 'Second replicas take'} ${size(sum(only, sizeOf))} of disk space and no download.`;
  return only.length > 0 && h('div', { class: 'banner only', 'data-key': 'only' }, sign('look'),
    h('p', {}, h('b', {}, title), ' ', risk, cost),
    may('operator') && h('button', { type: 'button', onclick: () => replicateOnce(only) }, 'Replicate'));
}

/** @type {(n: Machine) => [HTMLElement, string]} */
function column(n) {
  const note = n.asleep ? 'asleep' : dead(n) ? 'unreachable' : disk(n) < Infinity && gb(disk(n)) + ' free';
  return [h('span', {}, n.name, h('small', { class: 'num' }, note)), n.asleep ? '' : n.condition];
}

/** A model on a machine. An operator can add a replica where there is none. @type {(m: Model, n: Machine) => HTMLElement} */
function place(m, n) {
  if (!canAdd(m, n)) return h('td', {}, cell(m, n));
  const label = `Add replica of ${tag(m.name)} on ${n.name}`;
  const add = h('button', { type: 'button', class: 'plain add', 'aria-label': label, onclick: () => addReplica(m, n) },
    'Add', h('span', {}, ' replica'));
  return h('td', {}, holders(m).some(r => r.node === n.name) && cell(m, n), add); // an added engine may have the same name
}

/** @type {(m: Model, all: Machine[]) => HTMLElement} */
function copies(m, all) {
  const has = m.replicas.filter(r => r.condition !== 'dead' || r.asleep).length;
  const wanted = m.wanted?.replicas === 'all' ? all.length : m.wanted?.replicas || 0;
  const few = has < wanted && (all.some(n => coming(m, n)) ? pie(0.5) : sign('look', 'fewer than desired'));
  const elsewhere = !m.replicas.length && !wanted && m.in_other_engines;
  const count = [h('b', {}, elsewhere ? '–' : has), wanted > 0 && ` of ${wanted}`];
  const edit = may('operator') && m.replicas.length > 0
    && h('button', { type: 'button', class: 'plain count', title: 'Set replicas and preloading', onclick: () => editReplicas(m) }, count);
  return h('td', { class: 'num' }, few || m.only_copy && sign('look', 'only one replica'), ' ', edit || count);
}

/** @type {(m: Model, all: Machine[]) => HTMLElement} */
function row(m, all) {
  const names = () => holders(m).map((r, i) => [i > 0 && ', ', h('a', { href: '#/nodes/' + encodeURIComponent(r.node) }, where(r))]);
  const held = m.replicas.length > 0;
  return h('tr', { 'data-key': m.name },
    h('th', { scope: 'row' }, link(m), m.conflict && h('small', {}, 'differs between nodes'),
      m.wanted?.preload && h('small', {}, 'preloaded'), m.replicas.map(r => r.spread && h('small', {}, r.spread))),
    h('td', { class: 'num dim opt' }, held && size(sizeOf(m))),
    all.length > most ? h('td', {}, names()) : all.map(n => place(m, n)),
    copies(m, all),
    h('td', { class: 'num opt' }, may('operator') && held && h('button', { type: 'button', class: 'plain', onclick: () => forget(m) }, 'Delete…')));
}

/** The cluster's models, and then those that are on their way. @returns {Model[]} */
function listed() {
  const held = /** @type {Model[]} */ (now.models), transfers = /** @type {{model: string}[]} */ (now.transfers);
  const names = new Set(transfers.map(t => t.model).filter(name => !held.some(m => tag(m.name) === tag(name))));
  return [...held, ...[...names].map(name => ({ name, replicas: [], wanted: null }))];
}

/** @type {(name: string) => unknown[]} */
export function models(name) {
  /** @type {Machine[]} */
  const all = nodes(), list = listed();
  const one = list.find(m => m.name === name);
  if (one) return model(one);
  const columns = [['Model'], ['Size', 'num opt'], ...all.length > most ? [['Nodes']] : all.map(column), ['Replicas', 'num'], ['Actions', 'mute opt']];
  const legend = Object.entries(kinds).filter(([kind]) => kind !== 'bad').map(([kind, word]) => h('span', { class: 'cell ' + kind }, h('i', {}), word));
  return [
    head('Models', 'Each model is pulled once and then replicated between the nodes. Open a model to manage its replicas.'), looking(),
    onlyCopies(list),
    may('operator') && [pullForm(all.length), checked && fitSection(checked)],
    h('p', { class: 'legend', 'aria-hidden': 'true', 'data-key': 'legend' }, legend),
    list.length ? table(all.length > 6 ? 'matrix many' : 'matrix', columns, list.map(m => row(m, all))) : h('p', { class: 'dim' }, 'There are no models yet.'),
  ];
}
