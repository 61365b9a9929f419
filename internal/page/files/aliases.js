// @ts-check
// The models' aliases. They are entries of the cluster setting schedule.aliases, so only admins can see and change them.
import { h, ask, sign, table, tag } from './parts.js';
import { now, call, self } from './feed.js';
import { holders } from './engines.js';
import { button, choice, field, fillIn } from './forms.js';
import { gaps, loaded, reload } from './loaded.js';
import { quoted } from './rights.js';

/**
 * @typedef {{values: {name: string, value: string}[], conflicts: {name: string, what: string}[]}} ClusterConfig
 * @typedef {{config: {schedule?: {aliases?: Record<string, string[]>}}, sources?: Record<string, string>}} NodeConfig
 * @typedef {{name: string, models: string, inFile?: boolean}} Alias
 */

const route = '/api/v1/cluster/config';
const setting = 'schedule.aliases';
const prefix = setting + '.';
const askEvery = 15_000; // milliseconds

/** @type {(a: string, b: string) => boolean} */
const isSame = (a, b) => tag(a.toLowerCase()) === tag(b.toLowerCase());

/** @returns {string[]} */
const modelNames = () => /** @type {import('./model.js').Model[]} */ (now.models).filter(m => holders(m).length > 0).map(m => tag(m.name));

/** The cluster's aliases, and those in the configuration file of the entry node. @type {(cluster: ClusterConfig, node?: NodeConfig) => Alias[]} */
function listed(cluster, node) {
  const shared = cluster.values.filter(v => v.name.startsWith(prefix)).map(v => ({ name: v.name.slice(prefix.length), models: v.value }));
  const fileHasSome = (node?.sources?.[setting] ?? 'cluster') !== 'cluster';
  const inEffect = Object.entries(fileHasSome && node?.config.schedule?.aliases || {});
  const own = inEffect.filter(([name]) => !shared.some(a => isSame(a.name, name)));
  return [...shared, ...own.map(([name, models]) => ({ name, models: models.join(', '), inFile: true }))];
}

/** Throws if a new alias would replace another one, or would have no effect. @type {(name: string, aliases: Alias[]) => void} */
function checkName(name, aliases) {
  if (!/^\S+$/.test(name)) throw new Error('An alias needs a name without spaces.');
  if (modelNames().some(model => isSame(model, name))) throw new Error(`A model is already named ${name}. Choose another name.`);
  if (aliases.some(a => isSame(a.name, name))) throw new Error(`The alias ${name} already exists. Remove it first, or choose another name.`);
}

/** @type {(aliases: Alias[]) => void} */
function add(aliases) {
  const options = modelNames().map(name => [name, name]);
  /** @type {(form: import('./forms.js').Values) => string} */
  const value = ({ model, fallback }) => fallback && fallback !== model ? `${model},${fallback}` : model;
  fillIn({
    title: 'Add an alias',
    yes: 'Add alias',
    text: ['Clients can use an alias like a model’s name, on every node.'],
    fields: [
      field('Alias', 'alias', { required: true, placeholder: 'gpt-4o' }),
      choice('Model', 'model', options),
      options.length > 1 && choice('Fallback while that model is unavailable', 'fallback', [['', 'None'], ...options]),
    ],
    same: form => `ollamamax config set ${quoted(prefix + (form.alias || 'NAME'))} ${quoted(value(form))}`,
    run: async form => {
      checkName(form.alias, aliases);
      await call('PATCH', route, { name: prefix + form.alias, value: value(form) });
      return `Added the alias ${form.alias}.`;
    },
  });
}

/** @type {(alias: Alias) => void} */
function remove({ name }) {
  ask({
    title: `Remove the alias ${name}?`,
    yes: 'Remove alias',
    danger: true,
    same: 'ollamamax config unset ' + quoted(prefix + name),
    text: 'Clients can no longer use this name. No model is deleted.',
    run: async () => {
      await call('PATCH', route, { name: prefix + name, unset: true }).finally(reload);
      return `Removed the alias ${name}.`;
    },
  });
}

/** @type {(alias: Alias, cluster: ClusterConfig) => HTMLElement} */
function row(alias, cluster) {
  const warnings = cluster.conflicts.filter(c => c.name === prefix + alias.name);
  const warning = (/** @type {{what: string}} */ w) => h('span', { class: 'state look' }, sign('look'), w.what.replace(prefix, '') + '.');
  return h('tr', { 'data-key': alias.name },
    h('th', { scope: 'row' }, alias.name, alias.inFile && h('small', {}, `Set in the configuration file of ${self().name}`)),
    h('td', {}, alias.models.replace(/,\s*/g, ', '), warnings.map(warning)),
    h('td', { class: 'num' }, !alias.inFile && button('Remove…', () => remove(alias), 'the alias ' + alias.name)));
}

/** The models at the time of the last request. The node's warnings depend on them. */
let lastModels = '';
/** @type {Alias[]} */
let lastAliases = [];

/** Returns the names of the aliases that use a model, as the view Models last showed them. @type {(model: string) => string[]} */
export const aliasesOf = model => lastAliases.filter(a => a.models.split(',').some(name => isSame(name.trim(), model))).map(a => a.name);

/** @returns {HTMLElement | false} */
export function aliasSection() {
  const models = modelNames().join(' ');
  if (models !== lastModels) reload();
  lastModels = models;
  const entry = loaded(route, askEvery);
  const node = loaded('/api/v1/config', askEvery);
  const aliases = entry.value ? listed(entry.value, node.value) : [];
  lastAliases = aliases;
  const hasModels = models !== '';
  if (!hasModels && aliases.length === 0) return false;
  const columns = [['Alias'], ['Models'], ['Actions', 'mute']];
  return h('section', { class: 'aliases', 'data-key': 'aliases' },
    h('h2', {}, 'Aliases'),
    h('p', { class: 'dim' }, 'An alias is another name for a model, for clients that insist on one. Its first available model responds.'),
    !entry.value && gaps(entry),
    aliases.length > 0 && table('', columns, aliases.map(alias => row(alias, entry.value))),
    entry.value && hasModels && h('p', { 'data-key': 'add' }, button('Add an alias…', () => add(aliases))));
}
