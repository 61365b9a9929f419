// @ts-check
// What a key allows: in words, and as the fields of a form.
import { h } from './parts.js';
import { now } from './feed.js';
import { choice, count, field, tick } from './forms.js';
import { allows } from './name-matching.js';

/**
 * @typedef {{role: string, models: string[], limits: string[], priority?: string, no_reserve?: boolean}} Rights
 * @typedef {Rights & {id: string, user: string, kind: string, created_at: string, expires_at?: string, key_expires_at?: string}} Key
 * @typedef {Partial<Omit<Rights, 'limits'>> & {set_limits?: string[], remove_limits?: string[]}} Change
 */

/** @type {Record<string, string>} */
export const roles = { viewer: 'Viewer', user: 'User', operator: 'Operator', administrator: 'Admin' };

/** @type {Record<string, string>} */
const abilities = {
  viewer: 'read-only', user: 'can use models', operator: 'can also manage models', administrator: 'full access',
};

// Each kind of limit: its field, the end of its text in the API, and its words.
const kinds = [
  ['tokensADay', ' tokens/d', 'tokens per day'], ['tokensAMinute', ' tokens/m', 'tokens per minute'],
  ['promptsADay', '/d', 'requests per day'], ['promptsAMinute', '/m', 'requests per minute'],
  ['streams', ' streams', 'concurrent requests'],
];

/** @type {(r: Rights, end: string) => number | undefined} */
const limit = (r, end) => r.limits.map(text => text === parseInt(text) + end ? parseInt(text) : 0).find(Boolean);

/** A number such as 1.8 M. @type {(n: number) => string} */
export function short(n) {
  const [unit, sign] = n >= 999500 ? [1e6, ' M'] : n >= 1000 ? [1e3, ' k'] : [1, ''];
  return (n / unit).toLocaleString('en', { maximumFractionDigits: n / unit < 10 ? 1 : 0 }) + sign;
}

/** @type {(n: number | undefined, words: string) => string | false} */
const counted = (n, words) => !!n && `${n.toLocaleString('en')} ${n === 1 ? words.replace(/s\b/, '') : words}`;

/** Everything that narrows a role, or ''. @type {(r: Rights) => string} */
export const restrictions = r => [
  r.models.length > 0 && 'only ' + r.models.join(', '),
  ...kinds.map(([, end, words]) => counted(limit(r, end), words)),
  r.priority && r.priority + ' priority',
  r.no_reserve && 'no cloud models or fallback providers',
].filter(Boolean).join('; ');

/** @type {Rights} */
export const usual = { role: 'user', models: [], limits: [] };

/** The limits that each user has across all of their keys, or ''. @type {(limits?: string[]) => string} */
export const userLimits = (limits = []) => limits.length > 0 ? restrictions({ ...usual, limits }) + ' across all API keys' : '';

/** Says whether an invitation for a role leaves out the cloud by default. @type {(role: string) => boolean} */
export const isGuest = role => role === 'viewer' || role === 'user';

/**
 * @param {Rights} r
 * @param {...HTMLElement} more further fields, which few people need
 * @returns {HTMLElement[]}
 */
export function rightsFields(r, ...more) {
  const [daily, ...others] = kinds.map(([name, end, words]) =>
    count(words[0].toUpperCase() + words.slice(1), name, limit(r, end)));
  const open = restrictions({ ...r, no_reserve: false, limits: r.limits.filter(text => !text.endsWith(' tokens/d')) }) !== '';
  return [
    choice('Role', 'role', Object.entries(roles).map(([role, words]) => [role, `${words} (${abilities[role]})`]), r.role),
    daily,
    tick('Allow Ollama’s cloud and fallback providers, which use your accounts', 'cloud', !r.no_reserve),
    h('details', { open }, h('summary', {}, 'Rate limits and other restrictions'), h('div', { class: 'fields' },
      field('Allowed models', 'models', { value: r.models.join(', '), placeholder: 'all' },
        'Names or patterns, such as llama*, qwen3:8b'),
      h('div', { class: 'pairs' }, others),
      choice('Queue priority', 'priority',
        [['high', 'High'], ['normal', 'Normal'], ['low', 'Low: a background job, which pauses for other requests']], r.priority || 'normal'),
      more)),
  ];
}

/** Quotes a value for a shell if it needs that. @type {(value: string) => string} */
export const quoted = value => /^[\w.:/,-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;

/** The flags that make the same change in a command, each with a space before it. @type {(changed: Change) => string} */
export function flags({ role, models, set_limits: set = [], remove_limits: removed = [], priority, no_reserve: noFallback }) {
  return [
    role && `--role ${role}`,
    models && (models.length > 0 ? `--models ${quoted(models.join(','))}` : '--all-models'),
    ...set.map(text => `--limit ${quoted(text)}`),
    ...removed.map(kind => `--remove-limit ${kind}`),
    priority && `--priority ${priority}`,
    noFallback !== undefined && (noFallback ? '--no-fallback' : '--allow-cloud'),
  ].filter(Boolean).map(flag => ' ' + flag).join('');
}

/**
 * The rights in a form that differ from those that it began with.
 * @param {Rights} before
 * @param {import('./forms.js').Values} values
 * @returns {Change}
 */
export function changedRights(before, values) {
  const old = { ...before, priority: before.priority || 'normal', no_reserve: !!before.no_reserve };
  const next = {
    role: values.role, priority: values.priority, no_reserve: !('cloud' in values),
    models: values.models === before.models.join(', ') ? before.models : values.models.split(/[\s,]+/).filter(Boolean),
  };
  const text = (/** @type {unknown} */ value) => [value].flat().sort().join();
  const changed = Object.entries(next).filter(([name, value]) => text(value) !== text(old[/** @type {keyof Rights} */ (name)]));
  return { ...Object.fromEntries(changed), ...changedLimits(before, values) };
}

/**
 * Returns a warning if a form newly allows models that the cluster does not have, or ''. It throws for an admin who could manage nothing.
 * @type {(before: Rights, values: import('./forms.js').Values) => string}
 */
export function checkRights(before, values) {
  const changed = changedRights(before, values);
  if (values.role === 'administrator' && values.models && (changed.role || changed.models)) {
    throw new Error('An admin who is restricted to some models cannot manage users or settings. Clear “Allowed models”, or choose another role.');
  }

  const models = /** @type {{name: string}[]} */ (now.models);
  const isKnown = (/** @type {string} */ pattern) => /[:-]cloud$/i.test(pattern) || models.some(m => allows(pattern, m.name));
  const unknown = (changed.models ?? []).filter(pattern => !before.models.includes(pattern) && !isKnown(pattern));
  if (unknown.length === 0) return '';
  return `No model matches ${unknown.join(' or ')}. Check the name and its tag in the Models view, unless you will pull the model later.`;
}

/**
 * Names only the limits whose fields were edited, because a user's other keys may have limits that the form does not show.
 * @type {(before: Rights, values: import('./forms.js').Values) => Change}
 */
function changedLimits(before, values) {
  const edited = kinds.filter(([name, end]) => Number(values[name]) !== (limit(before, end) ?? 0));
  const set = edited.filter(([name]) => values[name]).map(([name, end]) => Number(values[name]) + end);
  const removed = edited.filter(([name]) => !values[name]).map(([, end]) => end.startsWith('/') ? 'requests' + end : end.trim());
  return { ...set.length > 0 && { set_limits: set }, ...removed.length > 0 && { remove_limits: removed } };
}
