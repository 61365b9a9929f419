// @ts-check
// Changes a cluster setting, and says what became of the change.
import { h, ask, tell } from './parts.js';
import { call } from './feed.js';
import { isOn, plainText, secretURL } from './controls.js';
import { field, fillIn } from './forms.js';
import { loaded, reload } from './loaded.js';
import { isSameModel } from './name-matching.js';
import { failedChange, sentence } from './refusals.js';
import { quoted } from './rights.js';
import { inWords, withLabels } from './settingwords.js';

/**
 * @typedef {{name: string, description: string, default: string, entries?: boolean, per_node?: boolean}} Info
 * @typedef {{name: string, node?: string, value?: string, unset?: boolean}} Value
 * @typedef {{name: string, what: string, remedy: string}} Conflict
 * @typedef {{settings: Info[], values: Value[], conflicts: Conflict[], missing: string[]}} Config
 * @typedef {Info & import('./settingwords.js').Setting & {node?: string, values: Value[]}} Target
 *   a setting of all nodes or of one, with the values that the cluster keeps for it
 */

const path = '/api/v1/cluster/config';

export const clusterConfig = () => loaded(path, 15000);

/**
 * Returns the values that the cluster keeps for a setting now. A row's own values are those of its last drawing, which can be from before
 * the last change.
 * @type {(setting: {name: string, node?: string}) => Value[]}
 */
export function valuesOf({ name, node }) {
  /** @type {Value[]} */
  const all = clusterConfig().value?.values || [];
  return all.filter(v => v.node === node && `${v.name}.`.startsWith(name + '.'));
}

/** These maps have the names of models or nodes as keys, which have several spellings. See config.Shared.SameEntry. */
const looseMaps = ['schedule.aliases', 'schedule.think', 'schedule.weights'];

/**
 * Asks the node for a setting's value, or for one entry of a map, because another admin may have changed it since the view was drawn.
 * @type {(setting: {name: string, node?: string}, key?: string) => Promise<Value | undefined>}
 */
export async function storedValue({ name, node }, key) {
  /** @type {Config} */
  const { values } = await call('GET', path).catch(problem => { throw new Error(problem.message); }); // nothing was changed yet
  if (key === undefined) return values.find(v => v.node === node && v.name === name);

  const isSameKey = (/** @type {string} */ other) => looseMaps.includes(name) ? isSameModel(other, key) : other === key;
  return values.find(v => v.node === node && v.name.startsWith(name + '.') && isSameKey(v.name.slice(name.length + 1)));
}

/**
 * Returns a warning if a dialog would overwrite a value that it has not shown, or ''.
 * @type {(target: Target, texts: {shown?: string, stored?: string, next: string}) => string}
 */
function overwriteWarning({ name }, { shown, stored, next }) {
  if (stored === undefined || stored === shown || stored === next) return '';
  return `This was changed to ${inWords(name, stored)} while the dialog was open. Saving replaces that value.`;
}

/** Sends a change. A refused value is explained without the node's hint, which names a command. @type {(change: Value) => Promise<Config>} */
export const changeSetting = change => call('PATCH', path, change).catch(problem => {
  throw [400, 404].includes(problem.status) ? new Error(sentence(withLabels(problem.reason))) : problem;
});

/** Throws if a control's fields cannot be saved. @type {(control: import('./controls.js').Control, form: import('./forms.js').Values) => void} */
function check(control, form) {
  const mistake = control.mistake?.(form);
  if (mistake) throw new Error(mistake);
}

/** The name of an entry in a map. @type {(target: Target, value: Value) => string} */
export const keyOf = (target, value) => value.name.slice(target.name.length + 1);

/** @type {(change: Value) => string} */
const commandFor = ({ name, node, value = '', unset }) =>
  ['ollamamax config', unset ? 'unset' : 'set', node && '--node ' + node, quoted(name), !unset && quoted(value)]
    .filter(Boolean).join(' ');

/** @type {(target: Target) => string[]} */
const explain = ({ name, description, help, node }) => [
  help || description.replace(/^\w+/, key => name.endsWith('.' + key) ? name : key), // a description begins with the YAML key
  `The change applies to ${node || 'all nodes'} without a restart.`,
];

/** Makes a change, and returns what to tell the user. @type {(target: Target, change: Value) => Promise<string>} */
async function send(target, change) {
  const config = await changeSetting(change);
  reload();
  clusterConfig().value = config; // a dialog that is opened right away must not start from the old value
  const absent = config.missing.filter(name => !change.node || name === change.node);
  return [
    `“${target.label}” was saved.`,
    ...config.conflicts.filter(c => c.name === change.name).map(c => c.what + '.'),
    ...absent.map(name => `${name} will follow when it is back.`),
  ].join(' ');
}

/**
 * Returns a control and its fields. A value in a spelling that the setting's own control cannot show is edited as text.
 * @type {(target: Target, label: string, text: string) => [import('./controls.js').Control, unknown]}
 */
function controlFor({ control }, label, text) {
  const fields = control.fields(label, text);
  return fields ? [control, fields] : [plainText, plainText.fields(label, text)];
}

/** @type {(target: Target) => void} */
export function edit(target) {
  const { name, node, label } = target;
  const [old] = valuesOf(target);
  const [control, fields] = controlFor(target, label, old?.value ?? target.default);
  /** @type {(value: string) => Value} */
  const change = value => value ? { name, node, value } : { name, node, unset: true };
  fillIn({
    title: node ? `${label}: ${node}` : label, text: explain(target), fields: [fields], yes: 'Save',
    same: form => commandFor(change(control === secretURL ? 'URL' : control.read(form))),
    warn: async form => overwriteWarning(target, { shown: old?.value, stored: (await storedValue(target))?.value, next: control.read(form) }),
    async run(form) {
      check(control, form);
      const value = control.read(form);
      if (value || old) return send(target, change(value));
    },
  });
}

/** Adds an entry to a map, or edits an old one. @type {(target: Target, old?: Value) => void} */
export function editEntry(target, old) {
  const { node, entry = { noun: 'entry', key: 'Name', value: target.label } } = target;
  const current = valuesOf(target).find(value => value.name === old?.name);
  const [control, fields] = controlFor(target, entry.value, current?.value ?? '');
  /** @type {(form: import('./forms.js').Values) => Value} */
  const change = form => ({ name: old?.name ?? `${target.name}.${form.key || 'NAME'}`, node, value: control.read(form) });
  const keyField = field(entry.key, 'key', { required: true, pattern: '\\s*\\S+\\s*', title: 'A name without spaces' });
  fillIn({
    title: old ? `Edit ${entry.noun} ${keyOf(target, old)}` : `Add ${entry.noun}`,
    text: explain(target), yes: old ? 'Save' : 'Add',
    fields: [old ? fields : h('div', { class: 'pairs quantity' }, keyField, fields)],
    same: form => commandFor(change(form)),
    async warn(form) {
      const stored = old && await storedValue(target, keyOf(target, old));
      return overwriteWarning(target, { shown: current?.value, stored: stored?.value, next: control.read(form) });
    },
    async run(form) {
      check(control, form);

      // An entry with the same value may be from an attempt whose response was lost.
      const taken = !old && await storedValue(target, form.key);
      if (taken && taken.value !== control.read(form)) {
        throw new Error(`The ${entry.noun} ${keyOf(target, taken)} already exists. Edit it, or choose another name.`);
      }
      return send(target, change(form));
    },
  });
}

/** Removes an entry of a map, or returns a setting to its default. @type {(target: Target, old: Value) => void} */
export function unset(target, old) {
  const change = { name: old.name, node: old.node, unset: true };
  const where = old.node || 'all nodes';
  const question = target.entries
    ? { title: `Remove ${target.entry?.noun || 'entry'} ${keyOf(target, old)}?`, yes: 'Remove', text: `It is removed from ${where}.` }
    : { title: `Reset “${target.label}”?`, yes: 'Reset', text: `The default (${inWords(target.name, target.default)}) will apply to ${where}.` };
  ask({ ...question, same: commandFor(change), run: () => send(target, change) });
}

/** The switches whose change is on its way. @type {Set<Target['name']>} */
const switching = new Set();

/** Flips a switch. The cluster keeps no value for one that is back at its default. @type {(target: Target) => Promise<void>} */
export async function flip(target) {
  const { name, node } = target;
  const [old] = valuesOf(target);
  if (switching.has(name)) return;
  switching.add(name);
  const on = !isOn(old?.value ?? target.default);
  const change = on === isOn(target.default) ? { name, node, unset: true } : { name, node, value: String(on) };
  tell(await send(target, change).catch(failedChange));
  switching.delete(name);
}

/** @returns {Promise<void>} */
export const testWebhook = () => call('POST', '/api/v1/webhook/test')
  .then(() => tell('The webhook has accepted a test message.'), problem => tell(problem.message));
