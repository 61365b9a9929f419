// @ts-check
// What a key allows: in words, and as the fields of a form.
import { h } from './parts.js';
import { choice, count, field, tick } from './forms.js';

/**
 * @typedef {{role: string, models: string[], limits: string[], priority?: string, no_reserve?: boolean}} Rights
 * @typedef {Rights & {id: string, user: string, kind: string, created_at: string, expires_at?: string}} Key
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

/** @type {(r: Rights) => number | undefined} */
export const dailyTokens = r => limit(r, ' tokens/d');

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
  r.no_reserve && 'no fallback providers',
].filter(Boolean).join('; ');

/** @type {Rights} */
export const usual = { role: 'user', models: [], limits: [] };

/**
 * @param {Rights} r
 * @param {...HTMLElement} more further fields, which few people need
 * @returns {HTMLElement[]}
 */
export function rightsFields(r, ...more) {
  const [daily, ...others] = kinds.map(([name, end, words]) =>
    count(words[0].toUpperCase() + words.slice(1), name, limit(r, end)));
  const open = restrictions({ ...r, limits: r.limits.filter(text => !text.endsWith(' tokens/d')) }) !== '';
  return [
    choice('Role', 'role', Object.entries(roles).map(([role, words]) => [role, `${words} (${abilities[role]})`]), r.role),
    daily,
    h('details', { open }, h('summary', {}, 'Rate limits and other restrictions'), h('div', { class: 'fields' },
      field('Allowed models', 'models', { value: r.models.join(', '), placeholder: 'all' },
        'Names or patterns, such as llama*, qwen3:8b'),
      h('div', { class: 'pairs' }, others),
      choice('Queue priority', 'priority',
        [['high', 'High'], ['normal', 'Normal'], ['low', 'Low: a background job, which pauses for other requests']], r.priority || 'normal'),
      more,
      tick('Never send requests to a fallback provider', 'no_reserve', r.no_reserve))),
  ];
}

/** Quotes a value for a shell if it needs that. @type {(value: string) => string} */
export const quoted = value => /^[\w.:/,-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;

/** The flags that make the same change in a command, each with a space before it. @type {(changed: Partial<Rights>) => string} */
export function flags({ role, models, limits, priority, no_reserve: noFallback }) {
  return [
    role && `--role ${role}`,
    models && (models.length > 0 ? `--models ${quoted(models.join(','))}` : '--all-models'),
    limits && (limits.map(text => `--limit ${quoted(text)}`).join(' ') || '--no-limits'),
    priority && `--priority ${priority}`,
    noFallback !== undefined && (noFallback ? '--no-fallback' : '--no-fallback=false'),
  ].filter(Boolean).map(flag => ' ' + flag).join('');
}

/**
 * The rights in a form that differ from those that it began with.
 * @param {Rights} before
 * @param {import('./forms.js').Values} values
 * @returns {Partial<Rights>}
 */
export function changedRights(before, values) {
  const old = { ...before, priority: before.priority || 'normal', no_reserve: !!before.no_reserve };
  const next = {
    role: values.role, priority: values.priority, no_reserve: 'no_reserve' in values,
    models: values.models === before.models.join(', ') ? before.models : values.models.split(/[\s,]+/).filter(Boolean),
    limits: kinds.filter(([name]) => values[name]).map(([name, end]) => Number(values[name]) + end),
  };
  const text = (/** @type {unknown} */ value) => [value].flat().sort().join();
  return Object.fromEntries(Object.entries(next).filter(([name, value]) =>
    text(value) !== text(old[/** @type {keyof Rights} */ (name)])));
}
