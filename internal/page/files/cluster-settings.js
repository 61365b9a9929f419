// @ts-check
// The settings of the whole cluster. The node describes them, so a new setting needs no code here.
import { h, ask, code, sign } from './parts.js';
import { call } from './feed.js';
import { button, choice, field, fillIn } from './forms.js';
import { gaps, loaded, reload } from './loaded.js';
import { groups } from './settingwords.js';

/**
 * @typedef {{name: string, description: string, default: string, entries?: boolean, per_node?: boolean, secret?: boolean}} Info
 * @typedef {{name: string, node?: string, value?: string, unset?: boolean}} Value
 * @typedef {{name: string, what: string, remedy: string}} Conflict
 * @typedef {{settings: Info[], values: Value[], conflicts: Conflict[], missing: string[]}} Config
 */

const path = '/api/v1/cluster/config';
const labels = new Map(groups.flatMap(([, list]) => list.map(([name, label]) => [name, label])));

/** Examples for the values whose form is not obvious. @type {Record<string, string>} */
const hints = {
  'schedule.aliases': 'One or more models, separated by commas, such as qwen3:30b, llama3.2',
  'context.max': 'A number of tokens, such as 16384 or 16k',
};

/** Replaces the YAML key that begins a description with the setting's full name. @type {(info: Info) => string} */
const described = ({ name, description }) => description.replace(/^\w+/, key => name.endsWith('.' + key) ? name : key);

/** @type {(word: string) => string} */
const quoted = word => /^[\w.,:/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

/** @type {(change: Value) => string} */
const commandFor = ({ name, node, value = '', unset }) =>
  ['ollamamax config', unset ? 'unset' : 'set', node && '--node ' + node, quoted(name), !unset && quoted(value)]
    .filter(Boolean).join(' ');

/** Makes a change, and returns what to tell the person. @type {(change: Value) => Promise<string>} */
async function send(change) {
  /** @type {Config} */
  const { conflicts, missing } = await call('PATCH', path, change);
  return [
    `${change.name} was ${change.unset ? 'unset' : 'saved'}.`,
    ...conflicts.filter(c => c.name === change.name).map(c => c.what + '.'),
    ...missing.filter(name => !change.node || name === change.node).map(name => `${name} will follow when it is back.`),
  ].join(' ');
}

/** @type {(info: Info, nodes: string[], old?: Value) => void} */
function edit(info, nodes, old) {
  /** @type {(form: import('./forms.js').Values) => Value} */
  const change = ({ entry, node, value }) => ({ name: info.entries ? `${info.name}.${entry || 'NAME'}` : info.name, node, ...old, value });
  const value = info.secret ? '' : old?.value ?? info.default;
  fillIn({
    title: labels.get(info.name) || info.name, yes: 'Save',
    text: [described(info), `The change applies to ${old?.node || (info.per_node ? 'one node' : 'all nodes')} without a restart.`],
    fields: [
      !old && info.per_node && choice('Node', 'node', nodes.map(name => [name, name])),
      !old && info.entries && field('Name', 'entry', { required: true }),
      ['true', 'false'].includes(info.default) && ['true', 'false'].includes(value)
        ? choice('Value', 'value', [['true', 'true'], ['false', 'false']], value)
        : field('Value', 'value', { value, required: true }, hints[info.name]),
    ],
    same: form => commandFor(change(info.secret ? { value: 'URL' } : form)),
    run: form => send(change(form)),
  });
}

/** @type {(old: Value) => void} */
function unset({ name, node }) {
  const change = { name, node, unset: true };
  ask({
    title: `Unset ${name}?`, yes: 'Unset', same: commandFor(change), run: () => send(change).finally(reload),
    text: `The default will apply on ${node || 'all nodes'}, unless a configuration file has a value.`,
  });
}

/** @type {(info: Info, config: Config) => Value[]} */
const valuesOf = (info, config) => config.values.filter(v => `${v.name}.`.startsWith(info.name + '.'));

/** @type {(info: Info, values: Value[], nodes: string[]) => HTMLElement} */
function row(info, values, nodes) {
  const several = info.entries || info.per_node;
  const shown = (/** @type {Value} */ v) => h('div', { class: 'row' },
    h('b', {}, [v.node, v.name.slice(info.name.length + 1), v.value || 'none'].filter(Boolean).join(': ')),
    button('Edit', () => edit(info, nodes, v), v.name), button('Unset', () => unset(v), v.name));
  return h('div', { 'data-key': 'cluster ' + info.name },
    h('dt', {}, labels.get(info.name), h('code', {}, info.name)),
    h('dd', {}, values.map(shown), (several || values.length === 0) && h('div', { class: 'row' },
      h('span', {}, values.length === 0 && (info.default || 'none')),
      button(several ? 'Add' : 'Edit', () => edit(info, nodes), info.name))));
}

/** @type {(config: Config, nodes: string[]) => unknown[]} */
function form(config, nodes) {
  const common = (/** @type {Info} */ info) => labels.has(info.name) || valuesOf(info, config).length > 0;
  const list = (/** @type {Info[]} */ infos) => h('dl', {}, infos.map(info => row(info, valuesOf(info, config), nodes)));
  return [
    config.conflicts.map(c => h('p', {}, sign('look', 'Warning'), ` ${c.what}. `, code(c.remedy + '.'))),
    list(config.settings.filter(common)),
    h('details', { 'data-key': 'more cluster settings' }, h('summary', {}, 'Other cluster settings'),
      list(config.settings.filter(info => !common(info)))),
  ];
}

/** @type {(nodes: string[]) => HTMLElement} */
export function clusterSettings(nodes) {
  const entry = loaded(path, 15000);
  return h('section', { class: 'set shared', 'data-key': 'cluster settings' }, h('h2', {}, 'Cluster settings'),
    h('div', {}, gaps(entry), entry.value && form(entry.value, nodes)));
}
