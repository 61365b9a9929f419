// @ts-check
// Who used how much: a chart of the last days, and small figures for tables.
import { h, sign, sum, table, tag } from './parts.js';
import { gaps } from './loaded.js';
import { short } from './rights.js';

/** @typedef {{day: string, user: string, key: string, model: string, requests: number, prompt_tokens: number, output_tokens: number}} Use */
/** @typedef {{user: string, key?: string, limit: string, used: number}} Quota */

export const days = 14;
export const usagePath = '/api/v1/usage?days=' + days;

/** The dates of the last days in UTC, as the cluster counts them. Today is the last. */
const dates = () => Array.from({ length: days },
  (_, i) => new Date(Date.now() - (days - 1 - i) * 864e5).toISOString().slice(0, 10));

/** @type {(list: Use[]) => number} */
const tokens = list => sum(list, (/** @type {Use} */ u) => u.prompt_tokens + u.output_tokens);

/** @type {(list: Use[]) => number[]} */
const byDay = list => dates().map(day => tokens(list.filter(u => u.day === day)));

/** @type {<T>(list: T[], name: (one: T) => string) => Map<string, T[]>} */
export function grouped(list, name) {
  const groups = new Map();
  for (const one of list) {
    if (!groups.has(name(one))) groups.set(name(one), []);
    groups.get(name(one)).push(one);
  }
  return groups;
}

/** Says when a key last sent a request to a model. @type {(list: Use[], created: string) => string} */
export function lastUsed(list, created) {
  const ago = dates().reverse().findIndex(day => list.some(u => u.day === day));
  if (ago >= 0) return 'last used ' + (['today', 'yesterday'][ago] || `${ago} days ago`);
  return Date.parse(created) >= Date.parse(dates()[0]) ? 'not used yet' : `not used in the last ${days} days`;
}

/** Draws the number by which the cluster refuses requests. @type {(quota: Quota) => HTMLElement} */
function meter({ key, limit: text, used }) {
  const limit = parseInt(text), near = used >= limit * 0.9;
  const unit = (text.includes('tokens') ? '' : ' requests') + (key ? '' : ' per user');
  return h('span', { class: near ? 'meter near' : 'meter' },
    h('span', {}, near && sign('look', used >= limit ? 'quota reached' : 'quota almost reached'), short(used),
      h('span', { class: 'dim' }, ` of ${short(limit)}${unit}`)),
    h('i', {}, h('i', { css: { width: Math.min(100, used / limit * 100) + '%' } })));
}

/** Today's tokens, and a meter for each daily quota. @type {(list: Use[], quotas: Quota[]) => HTMLElement} */
export const today = (list, quotas) => h('span', { class: 'quotas' },
  !quotas.some(q => q.limit.includes('tokens')) && h('span', {}, short(byDay(list)[days - 1])), quotas.map(meter));

/**
 * Returns a function that draws small charts for parts of a list, all to one scale.
 * @type {(parts: Use[][]) => (list: Use[]) => HTMLElement}
 */
export function smallCharts(parts) {
  const top = parts.reduce((most, part) => Math.max(most, ...byDay(part)), 1);
  return list => h('span', { class: 'bars', role: 'img',
    'aria-label': `${short(tokens(list))} tokens in ${days} days` },
    byDay(list).map(n => h('i', { class: !n && 'none', css: { height: n / top * 100 + '%' } })));
}

/** @type {(list: Use[]) => HTMLElement} */
function chart(list) {
  const values = byDay(list), top = Math.max(1, ...values);
  const names = dates().map(day => new Date(day).toLocaleDateString('en-GB',
    { day: 'numeric', month: 'short', timeZone: 'UTC' }));
  const words = values.map((n, i) => `${names[i]}: ${n.toLocaleString('en')} tokens`);
  const labelled = [values.lastIndexOf(top), days - 1];
  return h('figure', { class: 'days', role: 'img', 'aria-label': words.filter((_, i) => values[i]).join('; ') },
    h('div', { class: 'columns' }, values.map((n, i) =>
      h('i', { title: words[i], css: { height: n / top * 100 + '%' } },
        labelled.includes(i) && n > 0 && h('span', { class: 'num' }, short(n))))),
    h('div', { class: 'dayaxis' }, h('span', {}, names[0]), h('span', {}, 'today (UTC)')));
}

/** The largest parts of a list, as a table. @type {(title: string, groups: Map<string, Use[]>) => HTMLElement} */
function ranking(title, groups) {
  const shown = 5, ranked = [...groups].sort((a, b) => tokens(b[1]) - tokens(a[1]));
  const rest = ranked.length > shown + 1 ? ranked.splice(shown) : [];
  if (rest.length > 0) ranked.push([`${rest.length} others`, rest.flatMap(([, list]) => list)]);
  return table('ranking', [[title], ['Requests', 'num'], ['Tokens', 'num']], ranked.map(([name, list]) => h('tr', {},
    h('th', { scope: 'row' }, name),
    h('td', { class: 'num' }, short(sum(list, (/** @type {Use} */ u) => u.requests))),
    h('td', { class: 'num' }, short(tokens(list))))));
}

/**
 * @param {string} title
 * @param {import('./loaded.js').Entry} entry
 * @param {boolean} [byPerson] adds a table of the people
 * @returns {HTMLElement}
 */
export function usage(title, entry, byPerson) {
  /** @type {Use[]} */
  const list = entry.value?.usage || [];
  const who = (/** @type {Use} */ u) => u.user || (u.key ? 'local admin' : 'no API key');
  return h('section', { class: 'usage', 'data-key': title },
    h('h2', {}, title, ' ', list.length > 0
      && h('span', { class: 'num' }, h('b', {}, short(tokens(list))), ` tokens in ${days} days`)),
    gaps(entry),
    entry.value && list.length === 0 && h('p', { class: 'dim' }, `No requests in the last ${days} days.`),
    list.length > 0 && h('div', { class: 'two' }, chart(list),
      h('div', {}, ranking('Model', grouped(list, u => tag(u.model))),
        byPerson && ranking('User', grouped(list, who)))));
}
