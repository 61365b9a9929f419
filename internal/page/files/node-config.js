// @ts-check
// What a node's configuration file and flags set. The web UI can only show it.
import { h, code } from './parts.js';
import { gaps, loaded } from './loaded.js';
import { fileOnly, inWords, isRelevant, known } from './settingwords.js';

/**
 * @typedef {{id: string, name: string, bad_settings?: string}} Machine
 * @typedef {{config: object, sources: Record<string, string> | null, waiting: string[] | null, file?: string}} Settings
 */

// These settings are maps of names that a user has chosen, and no sections.
const maps = [
  'node.labels', 'engine.env', 'schedule.weights', 'schedule.aliases', 'schedule.think', 'telemetry.traces.headers',
];

/** @param {Machine} machine */
export const nodeConfig = machine => loaded(`/api/v1/nodes/${machine.id}/config`);

/**
 * All values in a tree, by their paths.
 * @type {(tree: object, before?: string) => [string, unknown][]}
 */
const flat = (tree, before = '') => Object.entries(tree).flatMap(([name, value]) =>
  value?.constructor === Object && !maps.includes(before + name)
    ? flat(value, `${before}${name}.`) : [[before + name, value]]);

/**
 * Returns a setting's value on a node, if its file, a flag or the machine's owner sets it.
 * @type {(machine: Machine, path: string) => {value: unknown, origin: string, isOwners: boolean} | undefined}
 */
export function inFile(machine, path) {
  /** @type {Settings | undefined} */
  const settings = nodeConfig(machine).value;
  const source = settings?.sources?.[path]?.replace(/^cluster( and |$)/, '');
  if (!settings || !source) return undefined;
  const line = source.match(/:(\d+):\d+$/)?.[1];
  const isOwners = source === 'owner';
  const place = line ? `line ${line} of the configuration file` : source;
  return { value: new Map(flat(settings.config)).get(path), origin: isOwners ? 'the machine’s owner' : place, isOwners };
}

/** @type {(machine: Machine, settings: Settings, elsewhere: string[]) => unknown[]} */
function lists(machine, settings, elsewhere) {
  const values = new Map(flat(settings.config));
  const labelledFirst = new Set([...Object.keys(fileOnly), ...values.keys()]);
  const paths = [...labelledFirst].filter(path => values.has(path) && path !== 'engines' && !elsewhere.includes(path));
  const changed = paths.filter(path => inFile(machine, path));
  const others = paths.filter(path => !changed.includes(path) && isRelevant(path));
  const row = (/** @type {string} */ path) => {
    const local = inFile(machine, path);
    return h('div', { 'data-key': path },
      h('dt', {}, known[path]?.label, h('code', {}, path)),
      h('dd', {}, h(local ? 'b' : 'span', {}, inWords(path, values.get(path))),
        settings.waiting?.includes(path) && ', after a restart',
        local && h('small', {}, 'set by ' + local.origin)));
  };
  const howToChange = settings.file
    ? `To change these settings, edit \`${settings.file}\` on ${machine.name}. It is reloaded within seconds.`
    : `${machine.name} has no configuration file yet. To use one, start it with \`--config FILE\`.`;
  return [
    h('dl', {}, changed.map(row)),
    h('details', { 'data-key': 'others' }, h('summary', {}, `${others.length} more settings`), h('dl', {}, others.map(row))),
    h('p', { class: 'dim' }, code(howToChange + ' `ollamamax config example` explains each setting.')),
  ];
}

/**
 * @param {Machine} machine
 * @param {string[]} elsewhere the settings that the view shows in another section
 * @returns {HTMLElement}
 */
export function configurationFile(machine, elsewhere) {
  const entry = nodeConfig(machine);
  return h('section', { class: 'set', 'data-key': 'file' }, h('h2', {}, 'Configuration file'),
    h('div', {}, gaps(entry), entry.value && lists(machine, entry.value, elsewhere)));
}
