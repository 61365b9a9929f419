// @ts-check
// A node's page: its state, its controls, its models and its hardware.
import { h, factList, num, size, sum, table, tag, tell } from './parts.js';
import { call, may, now, self } from './feed.js';
import { nodeSettings } from './cluster-settings.js';
import { called, otherEngines } from './engines.js';
import { button, field, fillIn } from './forms.js';
import { accelerators, lies, loaded, room } from './hardware.js';
import { links } from './links.js';
import { dead, isSingleNode, nodes } from './members.js';
import { GiB, memorySize } from './memory-units.js';
import { answersOn, state } from './overview.js';
import { quoted } from './rights.js';
import { acts, cell, disk, machines } from './views.js';

/**
 * @typedef {import('./engines.js').Model} Model
 * @typedef {import('./hardware.js').Machine & import('./engines.js').Machine & {id: string, why?: string, unavailable?: string,
 *   api_addr?: string, version?: string, role?: string, leader?: boolean, intermittent?: boolean, labels?: Record<string, string>,
 *   lends?: {total: number, version?: string}}} Machine
 */

/** The node that was shown last, under the name that it had then. @type {Machine | undefined} */
let shown;

/** Finds the node in the address. If it has just been renamed, the address follows. @type {(name: string) => Machine | undefined} */
function follow(name) {
  /** @type {Machine[]} */
  const all = nodes();
  const renamed = shown?.name === name ? all.find(n => n.id === shown?.id) : undefined;
  shown = all.find(n => n.name === name) || renamed;
  if (shown && shown.name !== name) history.replaceState(null, '', '#/nodes/' + encodeURIComponent(shown.name));
  return shown;
}

/** @type {(n: Machine) => boolean} */
const showsLending = n => !isSingleNode() || Boolean(n.lends);

/** @type {(name: string) => unknown} */
export function nodePage(name) {
  const n = follow(name);
  if (!n) return machines();
  const manages = may('administrator');
  const remarks = [n.why, n.engine?.why, n.unavailable].filter(Boolean).join('. ');
  return [
    h('div', { class: 'head' },
      h('div', {},
        h('p', { class: 'crumb' }, h('a', { href: '#/nodes' }, 'All nodes')),
        h('div', { class: 'row node-name' }, h('h1', {}, n.name), manages && button('Rename…', () => rename(n))),
        state(n)),
      acts(n, true)),
    h('p', { class: 'advice remarks' }, remarks), // it stays when empty, so that a new remark moves no control
    facts(n, manages),
    manages && nodeSettings(n),
    models(n),
    otherEngines(n, now.models),
    accelerators(n),
    links(n),
    manages && showsLending(n) && lending(n),
  ];
}

/** @type {(n: Machine) => void} */
const rename = n => fillIn({
  title: `Rename ${n.name}`, yes: 'Rename',
  text: ['The node keeps its models, placements and settings.'],
  fields: [field('Name', 'name', { value: n.name, required: true }, 'Use letters, digits, dots, dashes and underscores.')],
  same: ({ name }) => `ollamamax rename ${n.name} ${quoted(name || 'NEW-NAME')}`,
  async run({ name }) {
    if (name === n.name) return;
    await call('POST', `/api/v1/nodes/${n.id}/rename`, { name });
    return `Renamed ${n.name} to ${name}.`;
  },
});

/** @type {(n: Machine, manages: boolean) => HTMLElement} */
function facts(n, manages) {
  const voter = n.leader ? 'leader' : 'voter';
  const labels = Object.entries(n.labels || {}).map(([name, value]) => `${name}: ${value}`).join('; ');
  const list = [
    ['Address', n.api_addr || '–'],
    ['Version', n.version || '–'],
    ['Engine', n.engine ? called(n.engine) : 'none'],
    ['Memory for models', room(n) ? memorySize(room(n)) : '–'],
    showsLending(n) && ['Lent to split models', n.lends ? memorySize(n.lends.total) : 'none'],
    ['Presence', n.intermittent ? 'intermittent' : 'always on'],
    ['Free disk', !dead(n) && disk(n) < Infinity ? size(disk(n)) : '–'],
    !isSingleNode() && ['Quorum role', n.role === 'voter' ? voter : 'non-voter'],
  ];
  if (labels && !manages) list.push(['Labels', labels]);
  return factList(list.filter(fact => fact !== false));
}

/** The node's models, the largest first. @type {(n: Machine) => HTMLElement} */
function models(n) {
  const replica = (/** @type {Model} */ m) => m.replicas.find(r => r.node === n.name);
  const bytes = (/** @type {Model} */ m) => replica(m)?.size || 0;
  const here = /** @type {Model[]} */ (now.models).filter(replica).sort((a, b) => bytes(b) - bytes(a));
  const row = (/** @type {Model} */ m) => {
    /** @type {{rate: number}[]} */
    const running = answersOn(n.name, m.name);
    const speed = sum(running, (/** @type {{rate: number}} */ r) => r.rate);
    return h('tr', { 'data-key': m.name },
      h('th', { scope: 'row' }, h('a', { href: '#/models/' + encodeURIComponent(m.name) }, tag(m.name))),
      h('td', {}, cell(m, n), lies(n, loaded(n, m.name))),
      h('td', { class: 'num opt' }, running.length > 0 ? `${num(Math.round(speed))} tok/s` : '–'),
      h('td', { class: 'num' }, bytes(m) ? size(bytes(m)) : '–'));
  };
  const columns = [['Model'], ['State'], ['Speed', 'num opt'], ['Size', 'num']];
  return h('section', { 'data-key': 'models' },
    h('h2', {}, 'Models ', h('span', { class: 'num' }, h('b', {}, here.length))),
    here.length > 0 && table('node-models', columns, here.map(row)));
}

/** @param {SubmitEvent} event */
async function lend(event) {
  event.preventDefault();
  const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
  const bytes = Math.round(Number(form.get('gigabytes')) * GiB);
  try {
    await call('PUT', '/api/v1/lend', { bytes });
    tell(bytes ? `This node now lends ${memorySize(bytes)} to split models.` : 'This node no longer lends memory.');
  } catch (problem) {
    tell(/** @type {Error} */ (problem).message);
  }
}

/** @type {(n: Machine) => HTMLElement} */
function lending(n) {
  const lacksProgram = n.lends && !n.lends.version;
  const form = h('form', { class: 'pull', onsubmit: lend },
    h('label', {}, 'Memory in GiB', h('input', { name: 'gigabytes', type: 'number', min: '0', step: 'any', required: true })),
    h('button', {}, 'Lend'));
  return h('section', { 'data-key': 'lending' }, h('h2', {}, 'Lend memory to split models'),
    h('p', { class: 'dim' }, 'A model that fits on no single node can be split across worker nodes that lend their memory. ',
      'The memory is only used while such a model is loaded.'),
    lacksProgram && h('p', { class: 'advice' },
      'This requires ggml-rpc-server. ', h('code', {}, 'ollamamax doctor'), ' explains how to install it.'),
    n === self() ? form : h('p', { class: 'dim' },
      'This can only be changed on the node itself. Run ', h('code', {}, 'ollamamax ui'), ` on ${n.name}.`));
}
