// @ts-check
// Who changed what, and who was refused.
import { h, table, when } from './parts.js';
import { gaps, loaded } from './loaded.js';

/** @typedef {{at: string, node: string, user: string, key: string, from: string, action: string, what: string, status: number}} Entry */

const shown = 200;

// Words for the changes that a node records only by their routes.
/** @type {[RegExp, string][]} */
const actions = [
  [/^DELETE \/api\/v1\/users\/(.+)/, 'removed $1'], [/^DELETE \/api\/v1\/keys\/(.+)/, 'revoked key $1'],
  [/^DELETE \/api\/v1\/engines\/(.+)/, 'removed engine $1'], [/^DELETE \/api\/v1\/nodes\/(.+)/, 'removed machine $1'],
  [/^POST \/api\/v1\/nodes\/(.+)\/drain$/, 'paused $1'], [/^POST \/api\/v1\/nodes\/(.+)\/undrain$/, 'resumed $1'],
  [/^POST \/api\/v1\/tokens$/, 'made a join token'], [/^POST \/api\/v1\/auth\/code$/, 'made a link that signs in'],
];

/** @type {(e: Entry) => string | HTMLElement} */
function what(e) {
  const known = e.status < 400 && actions.find(([route]) => route.test(e.action));
  return e.what || (known ? e.action.replace(...known).replaceAll('%2F', '/') : h('code', {}, e.action));
}

/** @type {(e: Entry) => HTMLElement} */
const row = e => h('tr', {},
  h('th', { scope: 'row' }, e.key === 'machine' ? `the owner of ${e.node}` : e.user || 'without a key',
    h('small', {}, `from ${e.from} at ${e.node}`)),
  h('td', {}, what(e), e.status >= 400
    && h('small', {}, `${e.status < 500 ? 'refused' : 'failed'} with status ${e.status}`)),
  h('td', { class: 'num' }, when(e.at)));

/**
 * @param {boolean} refused
 * @returns {unknown[]}
 */
export function audit(refused) {
  const entry = loaded(refused ? '/api/v1/audit?refused' : '/api/v1/audit', 15000);
  /** @type {Entry[]} */
  const all = entry.value?.entries || [];
  const same = h('code', {}, refused ? 'ollamamax audit --refused' : 'ollamamax audit');
  return [
    h('div', { class: 'head' }, h('div', {}, h('p', { class: 'crumb' }, h('a', { href: '#/access' }, 'Access')),
      h('h1', {}, refused ? 'Who was refused' : 'Who changed what'),
      h('p', {}, 'The newest first, from all machines.'))),
    h('section', {}, gaps(entry),
      entry.value && all.length === 0
        && h('p', { class: 'dim' }, refused ? 'Nobody was refused.' : 'Nothing was changed.'),
      all.length > 0 && table('audit', [['Who'], ['What'], ['When', 'num']], all.slice(-shown).reverse().map(row)),
      all.length > shown && h('p', { class: 'dim' }, `These are the last ${shown}. `, same, ' shows more.')),
  ];
}
