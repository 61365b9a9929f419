// @ts-check
// The view Settings: the colours of this page, each machine's settings and engines, and backups.
import { h, code, head, sign } from './parts.js';
import { may, me, now, self } from './feed.js';
import { backups } from './backup.js';
import { clusterSettings } from './cluster-settings.js';
import { gaps, loaded } from './loaded.js';
import { enginesAndReserves } from './reserves.js';
import { groups, inWords } from './settingwords.js';
import { chooseTheme, theme } from './theme.js';

/**
 * @typedef {{id: string, name: string, bad_settings?: string}} Machine
 * @typedef {{config: object, sources: Record<string, string> | null, waiting: string[] | null, file?: string}} Settings
 */

const themes = [['', 'System'], ['light', 'Light'], ['dark', 'Dark']];

const colours = () => h('section', { class: 'set', 'data-key': 'colours' }, h('h2', {}, 'Theme'),
  h('fieldset', { class: 'themes' }, h('legend', { class: 'hide' }, 'Theme'),
    themes.map(([value, text]) => h('label', { class: 'tick' },
      h('input', { type: 'radio', name: 'theme', checked: value === theme(), onchange: () => chooseTheme(value) }),
      text))));

/**
 * @param {string} name the machine in the address; '' is the one that serves the page
 * @returns {unknown[]}
 */
export function settings(name) {
  const own = me.user ? loaded('/api/v1/me', 60000) : undefined;
  if (own && !own.value) return [head('Settings', ''), colours(), gaps(own)];
  if (own?.value.key?.models.length) {
    return [head('Settings', 'An API key that is restricted to certain models cannot view node settings.'), colours()];
  }
  const machines = /** @type {{nodes: Machine[]} | null} */ (now.nodes)?.nodes || [];
  /** @type {Machine | undefined} */
  const machine = name ? machines.find(n => n.name === name) : self();
  const manages = may('administrator'), here = machine === self();
  if (!machine) return [head('Settings', `There is no node named ${name}.`), chooser(machines)];
  const entry = manages && loaded(`/api/v1/nodes/${machine.id}/config`);
  const text = entry ? whereFrom(machine.name, entry.value)
    : 'Only admins can view node settings.';
  return [
    head('Settings', code(text)),
    entry && notices(machine, entry.value),
    manages && !name && clusterSettings(machines.map(n => n.name)),
    machines.length > 1 && chooser(machines, machine),
    manages && !!name && h('p', {}, h('a', { href: '#/settings' }, 'Change cluster settings, availability and labels')),
    colours(),
    enginesAndReserves(machine.name, manages, here),
    entry && [gaps(entry), entry.value && inEffect(entry.value)],
    manages && backups(),
  ];
}

/** @type {(machines: Machine[], chosen?: Machine) => HTMLElement} */
const chooser = (machines, chosen) => h('nav', { class: 'row which', 'aria-label': 'Nodes' }, machines.map(n =>
  h('a', { href: '#/settings/' + encodeURIComponent(n.name), 'aria-current': n === chosen && 'true' }, n.name)));

/** @type {(machine: Machine, s?: Settings) => unknown} */
function notices({ name, bad_settings: mistake }, s) {
  const notice = (/** @type {string} */ title, /** @type {string} */ text) =>
    h('section', { class: 'made notice' }, h('h2', {}, sign('look'), ' ', title), h('p', {}, code(text)));
  return [
    mistake && notice(`The configuration file has an error, so ${name} would fail to restart`, mistake),
    !!s?.waiting?.length && notice(`Restart OllamaMax on ${name}`,
      `These settings have changed and take effect after a restart: \`${s.waiting.join('`, `')}\``),
  ];
}

/**
 * All values in a tree, by their paths.
 * @type {(tree: object, before?: string) => [string, unknown][]}
 */
const flat = (tree, before = '') => Object.entries(tree).flatMap(([name, value]) =>
  value?.constructor === Object && !maps.includes(before + name)
    ? flat(value, `${before}${name}.`) : [[before + name, value]]);

// These settings are maps of names that a person has chosen, and no sections.
const maps = ['node.labels', 'context.models', 'engine.env', 'schedule.weights', 'schedule.aliases', 'telemetry.traces.headers'];

/** Words for FILE:LINE:COLUMN or a flag. @type {(source: string) => string} */
function origin(source) {
  if (source === 'cluster') return 'cluster setting';
  if (source.startsWith('cluster and ')) return 'cluster setting and ' + origin(source.replace('cluster and ', ''));
  const line = source.match(/:(\d+):\d+$/)?.[1];
  return line ? `line ${line} of the configuration file` : 'set by ' + source;
}

/** @type {(name: string, s?: Settings) => string} */
function whereFrom(name, s) {
  const order = 'A node’s configuration file overrides the cluster settings. ';
  if (!s) return order;
  const file = s.file ? `To change local settings, edit \`${s.file}\` on ${name}. It is reloaded within seconds.`
    : `${name} has no configuration file yet. To use one, start it with \`--config FILE\`.`;
  return order + file;
}

/** @type {(s: Settings) => unknown[]} */
function inEffect(s) {
  const values = new Map(flat(s.config)), sources = s.sources || {};
  /** @type {(path: string, label?: string, say?: import('./settingwords.js').Say) => HTMLElement} */
  const row = (path, label, say) => h('div', { 'data-key': path },
    h('dt', {}, label, h('code', {}, path)),
    h('dd', {}, h(sources[path] ? 'b' : 'span', {}, inWords(values.get(path), say)),
      s.waiting?.includes(path) && ', after a restart',
      sources[path] && h('small', {}, origin(sources[path]))));
  const named = new Set(['engines', ...groups.flatMap(([, list]) => list.map(([path]) => path))]);
  const others = [...values.keys()].filter(path => !named.has(path)), changed = others.filter(path => sources[path]);
  const section = (/** @type {string} */ title, /** @type {unknown} */ content) =>
    h('section', { class: 'set', 'data-key': title }, h('h2', {}, title), content);
  return [
    groups.map(([title, list]) => section(title,
      h('dl', {}, list.filter(([path]) => values.has(path)).map(one => row(...one))))),
    section('Other settings', h('div', {}, changed.length > 0 && h('dl', {}, changed.map(path => row(path))),
      h('details', { 'data-key': 'defaults' },
        h('summary', {}, `${others.length - changed.length} more settings with default values`),
        h('dl', {}, others.filter(path => !sources[path]).map(path => row(path)))),
      h('p', { class: 'dim' }, code('`ollamamax config example` explains each setting.')))),
  ];
}
