// @ts-check
// The view Models: what lies where, and how to get more. model.js has the page of one model.
import { h, sign, pie, size, sum, table, tell, tag, code, when } from './parts.js';
import { icon, iconButton, squareButton } from './icons.js';
import { now, isGuest, may, call, redraw } from './feed.js';
import { dead, isAway, isSingleNode, nodes } from './members.js';
import { looking } from './overview.js';
import { holders, where } from './engines.js';
import { disk } from './views.js';
import { cell, kinds } from './replica-state.js';
import { model, offersDelete } from './model.js';
import { coming, countSingles, path, link, sizeOf } from './model-parts.js';
import { addReplica, canAdd, editReplicas, replicateOnce } from './replicas.js';
import { fitOf, fitSection } from './fit.js';
import { checkForUpdates } from './update.js';
import { button } from './forms.js';
import { deleteModel, freed } from './delete-model.js';
import { copyProgress } from './copying.js';
import { failedPulls, pullProgress } from './pulling.js';
import { available, shortage } from './shortage.js';
import { isUnavailable, outageBanner } from './availability.js';
import { notFound } from './not-found.js';
import { mayPlace, withoutQuorum } from './quorum.js';
import { forgetSuggestions, suggestions } from './suggestions.js';
import { originalMark, originalsLegend } from './originals.js';
import { aliasSection } from './aliases.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Machine} Machine
 */

const most = 16; // with more machines, the table has no column for each

/** Why the last pull failed. It stays on the screen until the next attempt. */
let pullProblem = '';

/** The result of "Check fit". @type {import('./fit.js').Asked | null} */
let checked = null;

/** Whether the user has opened or closed the suggestions. Until then, only an empty cluster shows them. @type {boolean | null} */
let suggesting = null;
addEventListener('hashchange', () => { [pullProblem, checked, suggesting] = ['', null, null]; });

/** @type {(form: HTMLFormElement, name: string) => HTMLInputElement} */
const field = (form, name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));

/** A model's page on ollama.com offers a whole command to copy. @type {(input: HTMLInputElement) => string} */
const modelIn = input => input.value.trim().replace(/^ollama\s+(run|pull)\s+(\S+).*/, '$2');

/** @type {(form: HTMLFormElement) => void} */
function check(form) {
  const name = field(form, 'model');
  if (!modelIn(name)) return name.focus();
  pullProblem = '';
  checked = fitOf(modelIn(name));
  form.togglePopover(false);
  redraw();
}

/** @type {(form: HTMLFormElement) => Promise<void>} */
async function get(form) {
  const name = field(form, 'model'), wanted = modelIn(name), count = field(form, 'replicas')?.value;
  if (!wanted) return name.focus();
  pullProblem = '';
  tell(`Looking up ${wanted}…`);
  try {
    const begun = await call('POST', path(wanted) + '/download', count ? { replicas: count === 'all' ? 'all' : Number(count) } : {});
    name.value = '';
    checked = null;
    form.togglePopover(false);
    tell(begun?.warning ? `${wanted}: ${begun.warning}` : `Pulling ${wanted}.`);
  } catch (problem) {
    pullProblem = `Could not pull ${wanted}: ${/** @type {Error} */ (problem).message}.`;
    tell(`Could not pull ${wanted}.`);
    if (form.isConnected && !form.checkVisibility()) form.showPopover(); // a suggestion is pulled with the form closed
  }
  redraw();
}

/** Enters a model's name into the pull form, and returns the form. @type {(name: string) => HTMLFormElement} */
function formWith(name) {
  const form = /** @type {HTMLFormElement} */ (document.querySelector('form.pull'));
  field(form, 'model').value = name;
  return form;
}

/** @type {import('./suggestions.js').Actions} */
const onSuggestion = { pull: name => get(formWith(name)), checkFit: name => check(formWith(name)) };

/** The form stands in the page, and on a phone it is a popover. @type {(machines: number, suggests: boolean) => HTMLElement} */
function pullForm(machines, suggests) {
  const counts = [['', 'Default'], ['1', '1'], ['2', '2'], ['3', '3'], ['all', 'All nodes']]
    .filter(([count]) => count === 'all' || Number(count) <= Math.max(1, machines));
  /** @type {(event: {target: {form: HTMLFormElement}}) => void} */
  const onclick = event => check(event.target.form);
  /** @type {(event: SubmitEvent & {target: HTMLFormElement}) => void} */
  const onsubmit = event => {
    event.preventDefault();
    get(event.target);
  };
  /** @type {(event: {target: {form: HTMLFormElement}}) => void} */
  const toggle = event => {
    event.target.form.togglePopover(false);
    suggesting = !suggests;
    forgetSuggestions();
    redraw();
  };
  return h('form', { id: 'pull', class: 'pull', popover: true, 'data-key': 'pull', onsubmit },
    h('label', {}, 'Pull a model', h('input', { name: 'model', placeholder: 'llama3.2', autocomplete: 'off', spellcheck: 'false' })),
    !isSingleNode() && h('label', {}, 'Replicas',
      h('select', { name: 'replicas' }, counts.map(([value, text]) => h('option', { value }, text)))),
    h('button', { class: 'main' }, 'Pull'),
    h('button', { type: 'button', onclick }, 'Check fit'),
    h('button', { type: 'button', 'aria-expanded': String(suggests), onclick: toggle }, suggests ? 'Hide suggestions' : 'Suggest models'),
    squareButton('close', 'Close', { class: 'plain square close', popovertarget: 'pull' }),
    pullProblem && h('p', { class: 'problem', role: 'alert' }, code(pullProblem)));
}

/** Warns of the models that only one machine has. @type {(list: Model[]) => HTMLElement | false} */
function onlyCopies(list) {
  const only = list.filter(m => m.only_copy), count = countSingles(list), one = count === 1;
  if (only.length === 0) return false;

  const title = one ? `Only ${only[0].replicas[0].node} has ${tag(only[0].name)}.` : `${count} models have only one replica.`;
  const risk = one ? 'The model is unavailable while that node is offline.' : 'Each is unavailable while its node is offline.';
  const cost = ` ${one ? 'A second replica takes' : 'Second replicas take'} disk space, but no download.`;
  const bytes = size(sum(only, sizeOf));
  const label = only.length < count ? `Replicate ${only.length} of them (${bytes})` : `Replicate ${bytes}`;
  return h('div', { class: 'banner only', 'data-key': 'only' }, sign('look'),
    h('p', {}, h('b', {}, title), ' ', h('span', { class: 'long' }, risk, !isGuest() && cost)),
    mayPlace() && h('button', { type: 'button', onclick: () => replicateOnce(only) }, label));
}

/** @type {(n: Machine) => string | false} */
function columnNote(n) {
  if (n.asleep) return 'asleep';
  if (dead(n)) return isAway(n) ? 'away' : 'unreachable';
  if (n.state !== 'active') return 'drained';
  if (n.unavailable) return 'reserved';
  return disk(n) < Infinity && size(disk(n)) + ' free';
}

/** @type {(n: Machine) => [HTMLElement, string]} */
function column(n) {
  return [h('span', {}, n.name, h('small', { class: 'num' }, columnNote(n))), isAway(n) ? '' : n.condition];
}

/** A model on a machine. An operator can add a replica where there is none. @type {(m: Model, n: Machine) => HTMLElement} */
function place(m, n) {
  if (!canAdd(m, n)) return h('td', {}, cell(m, n), originalMark(m.replicas.find(r => r.node === n.name)));
  const label = `Add replica of ${tag(m.name)} on ${n.name}`;
  const add = iconButton('plus', h('span', {}, 'Add replica'), { class: 'plain add', 'aria-label': label, onclick: () => addReplica(m, n) });
  return h('td', {}, holders(m).some(r => r.node === n.name) && cell(m, n), add); // an added engine may have the same name
}

/** @type {(m: Model, all: Machine[]) => HTMLElement} */
function copies(m, all) {
  const has = available(m);
  const eligible = all.filter(n => !n.manual_models || m.replicas.some(r => r.node === n.name));
  const wanted = m.wanted?.replicas === 'all' ? eligible.length : m.wanted?.replicas || 0;
  const few = has < wanted && (all.some(n => coming(m, n)) ? pie(0.5) : sign('look', 'fewer than desired'));
  const elsewhere = !m.replicas.length && !wanted && m.in_other_engines;
  const count = [h('b', {}, elsewhere ? '–' : has), wanted > 0 && ` of ${wanted}`];
  const edit = mayPlace() && m.replicas.length > 0
    && h('button', { type: 'button', class: 'plain count', title: 'Set replicas and preloading', onclick: () => editReplicas(m) }, count);
  const none = isUnavailable(m) && sign('look', 'no replica is available');
  return h('td', { class: 'num' }, none || few || m.only_copy && sign('look', 'only one replica'), ' ', edit || count);
}

/** @type {(m: Model, all: Machine[]) => HTMLElement} */
function row(m, all) {
  const names = () => holders(m).map((r, i) =>
    [i > 0 && ', ', h('a', { href: '#/nodes/' + encodeURIComponent(r.node) }, where(r)), originalMark(r)]);
  const held = m.replicas.length > 0;
  const remove = offersDelete(m)
    && h('button', { type: 'button', class: 'plain', 'aria-label': `Delete… ${tag(m.name)}`, onclick: () => deleteModel(m) }, 'Delete…');
  const lastUse = () => m.last_used ? when(m.last_used) : 'unknown';
  const onPhone = held && h('small', { class: 'phone num' }, size(sizeOf(m)), m.last_used && [', used ', lastUse()]);
  return h('tr', { 'data-key': m.name },
    h('th', { scope: 'row' }, link(m), m.reranker && h('small', {}, 'reranker'), m.conflict && h('small', {}, 'differs between nodes'),
      m.wanted?.preload && h('small', {}, 'preloaded'), m.replicas.map(r => r.spread && h('small', {}, r.spread)),
      onPhone, pullProgress(m), copyProgress(m)),
    h('td', { class: 'num dim opt' }, held && size(sizeOf(m))),
    all.length > most ? h('td', {}, names()) : all.map(n => place(m, n)),
    !isSingleNode() && copies(m, all),
    h('td', { class: 'num dim opt usage' }, holders(m).length > 0 && lastUse()),
    h('td', { class: 'num dim opt usage' }, held && freed(m.replicas)),
    h('td', { class: 'num opt' }, remove));
}

/** The cluster's models, and then those that are on their way. @returns {Model[]} */
function listed() {
  const held = /** @type {Model[]} */ (now.models), transfers = /** @type {{model: string}[]} */ (now.transfers);
  const names = new Set(transfers.map(t => t.model).filter(name => !held.some(m => tag(m.name) === tag(name))));
  return [...held, ...[...names].map(name => ({ name, replicas: [], wanted: null }))];
}

/** @type {(offersUpdates: boolean) => HTMLElement} */
function title(offersUpdates) {
  const hint = isSingleNode() ? 'Open a model to see its details, or to keep it loaded.' : 'Open a model to manage its replicas.';
  return h('div', { class: 'head models-head' },
    h('div', {}, h('h1', {}, 'Models'), !isGuest() && h('p', {}, hint)),
    offersUpdates && h('button', { type: 'button', class: 'opt', onclick: checkForUpdates }, 'Check for updates'),
    mayPlace() && iconButton('plus', 'Pull a model', { class: 'main narrow', 'data-key': 'opener', popovertarget: 'pull' }));
}

/** Explains the marks where they have no words: on a phone, and with many nodes. @type {(list: Model[], all: Machine[]) => HTMLElement} */
function legend(list, all) {
  const hasOutage = list.flatMap(holders).some(r => r.outage);
  const shown = Object.entries(kinds).filter(([kind]) => kind !== 'bad' && (kind !== 'gone' || hasOutage));
  const offersAdd = all.length <= most && list.some(m => all.some(n => canAdd(m, n)));
  return h('p', { class: 'legend', 'aria-hidden': 'true', 'data-key': 'legend' },
    shown.map(([kind, word]) => h('span', { class: 'cell ' + kind }, h('i', {}), word)),
    offersAdd && h('span', { class: 'cell' }, icon('plus'), 'Add replica'));
}

/** @type {(name: string) => unknown[]} */
export function models(name) {
  /** @type {Machine[]} */
  const all = nodes(), list = listed();
  const one = list.find(m => tag(m.name.toLowerCase()) === tag(name.toLowerCase()));
  if (one) return model(one);
  const columns = [['Model'], ['Size', 'num opt'], ...all.length > most ? [['Nodes']] : all.map(column),
    ...isSingleNode() ? [] : [['Replicas', 'num']],
    ['Last used', 'num opt usage'], ['Deleting frees', 'num opt usage'], ['Actions', 'mute opt']];
  const suggests = suggesting ?? list.length === 0;
  const offersUpdates = may('operator') && list.some(m => m.replicas.length > 0);

  const isWide = all.length > 6;
  const matrix = table(isWide ? 'matrix many' : 'matrix', columns, list.map(m => row(m, all)));
  const withLegend = isWide ? [legend(list, all), matrix] : [matrix, legend(list, all)];
  matrix.dataset.key = 'matrix';

  return [
    name && notFound('model', name), title(offersUpdates), looking(),
    failedPulls(), outageBanner(list), shortage(list), onlyCopies(list), withoutQuorum(),
    mayPlace() && [pullForm(all.length, suggests), checked && fitSection(checked), suggests && suggestions(onSuggestion)],
    list.length ? withLegend : h('p', { class: 'dim' }, 'There are no models yet.'),
    originalsLegend(list),
    offersUpdates && h('p', { class: 'phone', 'data-key': 'updates' }, button('Check for updates', checkForUpdates)),
    may('administrator') && aliasSection(),
  ];
}
