// @ts-check
// A node's page: what it does now, its memory, its models and requests, and its details.
import { h, num, plural, size, tag } from './parts.js';
import { may, now } from './feed.js';
import { called, holders, otherEngines } from './engines.js';
import { describeGPU, gpuNames, lies, loaded, room } from './hardware.js';
import { links } from './links.js';
import { dead, isSingleNode, nodes } from './members.js';
import { memoryHead, poolBar, shownPools } from './memory-bars.js';
import { memorySize } from './memory-units.js';
import { settingsSection, showsLending } from './node-settings.js';
import { answersOn, how, state, who } from './overview.js';
import { hasOnlyFallback, isUnavailable, outageBanner, servingNodes } from './availability.js';
import { notFound } from './not-found.js';
import { cell } from './replica-state.js';
import { acts, disk, machines, reserveOrDrain } from './views.js';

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

/** @type {(name: string) => unknown} */
export function nodePage(name) {
  const n = follow(name);
  if (!n) return [notFound('node', name), machines()];

  const manages = may('administrator');
  const held = /** @type {Model[]} */ (now.models).filter(m => holders(m).some(r => r.node === n.name));
  const remarks = [n.why, n.engine?.why, n.unavailable].filter(Boolean).join('. ');
  return [
    h('div', { class: 'head node-head' },
      h('div', {},
        h('p', { class: 'crumb' }, h('a', { href: '#/nodes' }, 'All nodes')),
        h('h1', {}, n.name, ' ', h('span', {}, activity(n))),
        state(n)),
      acts(n, true)),
    h('p', { class: 'advice remarks' }, remarks), // it stays when empty, so that a new remark moves no control
    reserveOrDrain([n]),
    outageBanner(held),
    memory(n),
    h('div', { class: 'two', 'data-key': 'work' }, models(n), activeRequests(n)),
    otherEngines(n, now.models),
    h('div', { class: 'two', 'data-key': 'details' }, details(n, manages), links(n)),
    manages && settingsSection(n),
  ];
}

/** What follows the name of a node that generates nothing, by the word for its state. @type {Record<string, string>} */
const activities = {
  Unknown: 'is in an unknown state.',
  Removed: 'was removed.',
  Asleep: 'is asleep.',
  Offline: 'is offline.',
  Away: 'is away.',
  'Did not wake up': 'did not wake up.',
  Unreachable: 'is unreachable.',
  'Not responding': 'is not responding.',
  Stopping: 'is stopping.',
  Drained: 'is drained.',
  'Reserved by owner': 'is reserved by its owner.',
  'Engine offline': 'has an engine that is offline.',
  'Gateway only': 'passes requests on.',
  Starting: 'is starting.',
  Busy: 'is busy.',
};

/** @type {(n: Machine) => string} */
function activity(n) {
  const count = answersOn(n.name).length;
  const isHeard = n.condition === 'alive' && !now.lost;
  if (isHeard && count > 0) return `is generating ${plural(count, 'response')}.`;
  return activities[how(n)[1]] ?? 'is idle.';
}

/** @type {(name: string, remark?: string) => HTMLElement} */
const poolName = (name, remark) => h('p', {}, h('b', {}, name), h('small', { class: 'num' }, remark));

/** Says what the first bar stands for, and names each GPU. @type {(n: Machine, pool: import('./memory-pools.js').Pool) => unknown} */
function hardware(n, pool) {
  const isOfGPUs = pool.kind === 'VRAM' || pool.kind === 'unified';
  const gpus = dead(n) ? [] : n.accelerators || [];
  const names = gpuNames(n).join(', ');
  const title = pool.kind === 'RAM' ? 'System memory' : 'Memory';
  if (gpus.length === 0) return isOfGPUs ? poolName(names) : poolName(title, names);

  const described = gpus.map(a => describeGPU(a, gpus.length > 1 || pool.kind !== 'VRAM'));
  return [!isOfGPUs && poolName(title), described.map(gpu => poolName(gpu.name, gpu.state))];
}

/** The Overview's bars, each at the full width. @type {(n: Machine) => HTMLElement} */
function memory(n) {
  const rows = shownPools(n).map((pool, index) => {
    const isMinor = index > 0;
    const length = pool.total || 1.25 * pool.used || 1; // a bar of unknown size fades out behind its models
    return h('div', { class: isMinor ? 'node-pool minor' : 'node-pool' },
      h('div', { class: 'gpus' }, isMinor ? poolName('System memory') : hardware(n, pool)),
      poolBar(n, pool, length, answersOn(n.name), isMinor));
  });
  return h('section', { 'data-key': 'memory' }, memoryHead([]), rows);
}

/** A section with a table whose columns need no visible heads. @type {(title: string, columns: string[], rows: HTMLElement[], none: string) => HTMLElement} */
const counted = (title, columns, rows, none) => h('section', { 'data-key': title },
  h('h2', {}, title, ' ', h('span', { class: 'num' }, h('b', {}, rows.length))),
  rows.length === 0 ? h('p', { class: 'nothing' }, none) : h('table', {},
    h('thead', { class: 'hide' }, h('tr', {}, columns.map(name => h('th', { scope: 'col' }, name)))),
    h('tbody', {}, rows)));

/** Says whether other nodes serve a model that this one does not. @type {(m: Model) => HTMLElement} */
function availability(m) {
  if (hasOnlyFallback(m)) return h('small', {}, 'Available from a fallback provider');

  const others = servingNodes(m.name);
  const where = others.length > 2 ? `${others.length} other nodes` : others.join(' and ');
  return h('small', {}, isUnavailable(m) ? 'Unavailable' : `Available on ${where}`);
}

/** The node's models, the largest first. @type {(n: Machine) => HTMLElement} */
function models(n) {
  const replica = (/** @type {Model} */ m) => m.replicas.find(r => r.node === n.name);
  const bytes = (/** @type {Model} */ m) => replica(m)?.size || 0;
  const here = /** @type {Model[]} */ (now.models).filter(replica).sort((a, b) => bytes(b) - bytes(a));

  const rows = here.map(m => h('tr', { 'data-key': m.name },
    h('th', { scope: 'row' }, h('a', { href: '#/models/' + encodeURIComponent(m.name) }, tag(m.name))),
    h('td', {}, cell(m, n), replica(m)?.outage ? availability(m) : lies(n, loaded(n, m.name))),
    h('td', { class: 'num' }, bytes(m) ? size(bytes(m)) : '–')));
  return counted('Models', ['Model', 'State', 'Size'], rows, 'This node has no models.');
}

/** @type {(n: Machine) => HTMLElement} */
function activeRequests(n) {
  /** @type {{id: string, model: string, rate: number}[]} */
  const running = answersOn(n.name);
  const rows = running.map(r => h('tr', { 'data-key': r.id },
    h('th', { scope: 'row' }, who(r)),
    h('td', { class: 'dim' }, tag(r.model)),
    h('td', { class: 'num' }, `${num(Math.round(r.rate))} tok/s`)));
  return counted('Active requests', ['Client', 'Model', 'Speed'], rows,
    'No requests are running on this node. Those that a program sends directly to Ollama are not shown.');
}

/** An admin finds the lent memory and the labels among the settings. @type {(n: Machine, manages: boolean) => HTMLElement} */
function details(n, manages) {
  const versions = [n.version && `OllamaMax ${n.version}`, n.engine ? called(n.engine) : 'no engine'];
  const voter = n.leader ? 'leader' : 'voter';
  const presence = n.intermittent ? 'intermittent' : 'always on';
  const labels = Object.entries(n.labels || {}).map(([name, value]) => `${name}: ${value}`).join('; ');

  const facts = [
    ['Address', n.api_addr || '–'],
    ['Versions', versions.filter(Boolean).join(', ')],
    ['Memory for models', room(n) ? memorySize(room(n)) : '–'],
    ['Free disk', !dead(n) && disk(n) < Infinity ? size(disk(n)) : '–'],
    isSingleNode() ? ['Presence', presence] : ['Quorum role', `${n.role === 'voter' ? voter : 'non-voter'}, ${presence}`],
  ];
  if (showsLending(n) && !manages) facts.push(['Lent to split models', n.lends ? memorySize(n.lends.total) : 'none']);
  if (labels && !manages) facts.push(['Labels', labels]);

  return h('section', {}, h('h2', {}, 'Details'),
    h('dl', { class: 'about' }, facts.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value)))));
}
