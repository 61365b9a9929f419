// @ts-check
// The view Models: what lies where, and how to get more. model.js has the page of one model.
import { h, sign, pie, gb, sum, head, table, tell, tag } from './parts.js';
import { now, may, call, redraw } from './feed.js';
import { nodes, dead, looking } from './overview.js';
import { holders, where } from './engines.js';
import { cell, coming, kinds, disk } from './views.js';
import { model, path, link, size, sizeOf, keep, forget, copyOnce } from './model.js';
import { fitOf, fitSection } from './fit.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Machine} Machine
 */

const most = 16; // with more machines, the table has no column for each

/** The answer to "Where does it fit?". @type {import('./fit.js').Asked | null} */
let checked = null;

/** @type {(form: HTMLFormElement, name: string) => HTMLInputElement} */
const field = (form, name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));

/** @type {(form: HTMLFormElement) => void} */
function check(form) {
  const name = field(form, 'model');
  if (!name.value.trim()) return name.focus();
  checked = fitOf(name.value.trim());
  redraw();
}

/** @type {(event: SubmitEvent & {target: HTMLFormElement}) => Promise<void>} */
async function get(event) {
  event.preventDefault();
  const name = field(event.target, 'model'), wanted = name.value.trim(), count = field(event.target, 'replicas').value;
  if (!wanted) return name.focus();
  tell(`Looking for ${wanted}.`);
  try {
    const begun = await call('POST', path(wanted) + '/download', count ? { replicas: count === 'all' ? 'all' : Number(count) } : {});
    name.value = '';
    checked = null;
    tell(begun?.warning ? `${wanted}: ${begun.warning}` : `${wanted} is on its way.`);
  } catch (problem) {
    tell(/** @type {Error} */ (problem).message);
  }
}

/** @type {(machines: number) => HTMLElement} */
function pullForm(machines) {
  const counts = [['', 'as many as usual'], ['1', '1 machine'], ['2', '2 machines'], ['3', '3 machines'], ['all', 'all machines']]
    .filter(([count]) => count === 'all' || Number(count) <= Math.max(1, machines));
  /** @type {(event: {target: {form: HTMLFormElement}}) => void} */
  const onclick = event => check(event.target.form);
  return h('form', { class: 'pull', 'data-key': 'pull', onsubmit: get },
    h('label', {}, 'Get a model', h('input', { name: 'model', placeholder: 'llama3.2', autocomplete: 'off', spellcheck: 'false' })),
    h('label', {}, 'On', h('select', { name: 'replicas' }, counts.map(([value, text]) => h('option', { value }, text)))),
    h('button', { class: 'main' }, 'Get it'),
    h('button', { type: 'button', onclick }, 'Where does it fit?'));
}

/** Warns of the models that only one machine has. @type {(list: Model[]) => HTMLElement | false} */
function onlyCopies(list) {
  const only = list.filter(m => m.only_copy), one = only.length === 1;
  const title = one ? `Only ${only[0].replicas[0].node} has ${tag(only[0].name)}.` : `${only.length} models have only one copy.`;
  const risk = one ? 'It cannot answer while that machine is off.' : 'They cannot answer while their machine is off.';
  const cost = ` ${one ? 'A second copy takes' : 'Second copies take'} ${size(sum(only, sizeOf))} of disk, and no download.`;
  return only.length > 0 && h('div', { class: 'banner only', 'data-key': 'only' }, sign('look'),
    h('p', {}, h('b', {}, title), ' ', risk, cost),
    may('operator') && h('button', { type: 'button', onclick: () => copyOnce(only) }, one ? 'Copy it' : 'Copy them'));
}

/** @type {(n: Machine) => [HTMLElement, string]} */
function column(n) {
  const note = n.asleep ? 'asleep' : dead(n) ? 'not answering' : disk(n) < Infinity && gb(disk(n)) + ' free';
  return [h('span', {}, n.name, h('small', { class: 'num' }, note)), n.asleep ? '' : n.condition];
}

/** A model on a machine. An operator can press an empty place to get a copy there. @type {(m: Model, n: Machine) => HTMLElement} */
function place(m, n) {
  const empty = m.replicas.length > 0 && !m.replicas.some(r => r.node === n.name) && !coming(m, n);
  if (!may('operator') || !empty || dead(n) || !n.engine) return h('td', {}, cell(m, n));
  const label = h('span', { class: 'hide' }, `Keep ${tag(m.name)} on ${n.name} too: `);
  return h('td', {}, h('button', { type: 'button', class: 'plain', onclick: () => keep(m, n) }, label, cell(m, n)));
}

/** @type {(m: Model, all: Machine[]) => HTMLElement} */
function copies(m, all) {
  const has = m.replicas.filter(r => r.condition !== 'dead' || r.asleep).length;
  const wanted = m.wanted?.replicas === 'all' ? all.length : m.wanted?.replicas || 0;
  const few = has < wanted && (all.some(n => coming(m, n)) ? pie(0.5) : sign('look', 'fewer than wanted'));
  const elsewhere = !m.replicas.length && !wanted && m.in_other_engines;
  return h('td', { class: 'num' }, few || m.only_copy && sign('look', 'the only copy'), ' ', h('b', {}, elsewhere ? '–' : has), wanted > 0 && ` of ${wanted}`);
}

/** @type {(m: Model, all: Machine[]) => HTMLElement} */
function row(m, all) {
  const names = () => holders(m).map((r, i) => [i > 0 && ', ', h('a', { href: '#/nodes/' + encodeURIComponent(r.node) }, where(r))]);
  const held = m.replicas.length > 0;
  return h('tr', { 'data-key': m.name },
    h('th', { scope: 'row' }, link(m), m.conflict && h('small', {}, 'differs between machines'), m.replicas.map(r => r.spread && h('small', {}, r.spread))),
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
  const columns = [['Model'], ['Size', 'num opt'], ...all.length > most ? [['Where']] : all.map(column), ['Copies', 'num'], ['Actions', 'mute opt']];
  const legend = Object.entries(kinds).filter(([kind]) => kind !== 'bad').map(([kind, word]) => h('span', { class: 'cell ' + kind }, h('i', {}), word));
  return [
    head('Models', 'Downloaded from the internet once, then copied between the machines.'), looking(),
    onlyCopies(list),
    may('operator') && [pullForm(all.length), checked && fitSection(checked)],
    h('p', { class: 'legend', 'aria-hidden': 'true', 'data-key': 'legend' }, legend),
    list.length ? table(all.length > 6 ? 'matrix many' : 'matrix', columns, list.map(m => row(m, all))) : h('p', { class: 'dim' }, 'There are no models yet.'),
  ];
}
