// @ts-check
// The models' aliases. They are entries of the cluster settings schedule.aliases and schedule.think, so only admins can see and change them.
import { h, ask, sign, table, tag } from './parts.js';
import { now, self } from './feed.js';
import { holders } from './engines.js';
import { button, choice, field, fillIn } from './forms.js';
import { gaps, loaded, reload } from './loaded.js';
import { isSameModel } from './name-matching.js';
import { quoted } from './rights.js';
import { changeSetting, storedValue } from './setting-dialogs.js';
import { thinkControl, thinkOptions } from './settingwords.js';

/**
 * @typedef {{values: {name: string, value: string}[], conflicts: {name: string, what: string}[]}} ClusterConfig
 * @typedef {{aliases?: Record<string, string[]>, think?: Record<string, string>}} Schedule
 * @typedef {{config: {schedule?: Schedule}, sources?: Record<string, string>}} NodeConfig
 * @typedef {{name: string, models: string, think?: string, inFile?: boolean}} Alias
 */

const route = '/api/v1/cluster/config';
const setting = 'schedule.aliases';
const prefix = setting + '.';
const thinkPrefix = 'schedule.think.';
const askEvery = 15_000; // milliseconds

/** @returns {string[]} */
const modelNames = () => /** @type {import('./model.js').Model[]} */ (now.models).filter(m => holders(m).length > 0).map(m => tag(m.name));

/** The cluster's aliases, and those in the configuration file of the entry node. @type {(cluster: ClusterConfig, node?: NodeConfig) => Alias[]} */
function listed(cluster, node) {
  const shared = cluster.values.filter(v => v.name.startsWith(prefix)).map(v => ({ name: v.name.slice(prefix.length), models: v.value }));
  const fileHasSome = (node?.sources?.[setting] ?? 'cluster') !== 'cluster';
  const inEffect = Object.entries(fileHasSome && node?.config.schedule?.aliases || {});
  const own = inEffect.filter(([name]) => !shared.some(a => isSameModel(a.name, name)));
  const all = [...shared, ...own.map(([name, models]) => ({ name, models: models.join(', '), inFile: true }))];
  return all.map(alias => ({ ...alias, think: thinkOf(alias.name, node) }));
}

/** Returns the default for thinking that an alias has on the entry node. @type {(alias: string, node?: NodeConfig) => string | undefined} */
function thinkOf(alias, node) {
  const [, value] = Object.entries(node?.config.schedule?.think ?? {}).find(([name]) => isSameModel(name, alias)) ?? [];
  return value && thinkControl.words(value);
}

/** @type {(chosen?: string) => HTMLElement} */
const thinkChoice = chosen =>
  choice('Thinking, unless the client chooses', 'think', [['', 'the model’s default'], ...Object.entries(thinkOptions)], chosen);

/** @type {(alias: string, think: string) => string} */
const thinkCommand = (alias, think) => `ollamamax config ${think ? 'set' : 'unset'} ${quoted(thinkPrefix + alias)} ${think}`.trim();

/** Sets an alias's default for thinking, or removes it if think is ''. @type {(alias: string, think: string) => Promise<unknown>} */
const setThink = (alias, think) => changeSetting({ name: thinkPrefix + alias, ...think ? { value: think } : { unset: true } });

/** Throws if a new alias would replace another one, or would have no effect. @type {(name: string, models: string, aliases: Alias[]) => Promise<void>} */
async function checkName(name, models, aliases) {
  if (!/^\S+$/.test(name)) throw new Error('An alias needs a name without spaces.');
  if (modelNames().some(model => isSameModel(model, name))) throw new Error(`A model is already named ${name}. Choose another name.`);

  // A stored alias with the same models may be from an attempt whose response was lost.
  const stored = await storedValue({ name: setting }, name);
  const taken = stored ? stored.value !== models && stored.name.slice(prefix.length) : aliases.find(a => a.inFile && isSameModel(a.name, name))?.name;
  if (taken) throw new Error(`The alias ${taken} already exists. Remove it first, or choose another name.`);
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
      thinkChoice(),
    ],
    same: form => {
      const name = form.alias || 'NAME';
      const command = `ollamamax config set ${quoted(prefix + name)} ${quoted(value(form))}`;
      return form.think ? `${command} && ${thinkCommand(name, form.think)}` : command;
    },
    run: async form => {
      await checkName(form.alias, value(form), aliases);
      await changeSetting({ name: prefix + form.alias, value: value(form) });
      if (form.think) {
        await setThink(form.alias, form.think).catch(problem => {
          throw new Error(`The alias was added, but without its default for thinking. ${problem.message}`);
        });
      }
      return `Added the alias ${form.alias}.`;
    },
  });
}

/** @type {(alias: Alias) => void} */
function changeThink({ name, think = '' }) {
  fillIn({
    title: `Thinking for the alias ${name}`,
    yes: 'Save',
    text: ['This default is for clients that cannot turn thinking off or on. It is left out for a model that cannot think.'],
    fields: [thinkChoice(think)],
    same: form => thinkCommand(name, form.think),
    run: async form => {
      if (form.think !== think) await setThink(name, form.think);
      return `Saved the alias ${name}.`;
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
      await changeSetting({ name: prefix + name, unset: true }).finally(reload);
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
    h('td', {}, alias.models.replace(/,\s*/g, ', '), alias.think && h('small', {}, 'Thinking: ' + alias.think), warnings.map(warning)),
    h('td', { class: 'num' }, !alias.inFile && [
      button('Thinking…', () => changeThink(alias), 'for the alias ' + alias.name), ' ',
      button('Remove…', () => remove(alias), 'the alias ' + alias.name),
    ]));
}

/** The models at the time of the last request. The node's warnings depend on them. */
let lastModels = '';

/** @returns {HTMLElement | false} */
export function aliasSection() {
  const models = modelNames().join(' ');
  if (models !== lastModels) reload();
  lastModels = models;
  const entry = loaded(route, askEvery);
  const node = loaded('/api/v1/config', askEvery);
  const aliases = entry.value ? listed(entry.value, node.value) : [];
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
