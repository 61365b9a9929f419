// @ts-check
// Who changed what, and who was refused.
import { h, table, when } from './parts.js';
import { gaps, loaded } from './loaded.js';

/** @typedef {{at: string, node: string, user: string, key: string, from: string, action: string, what: string, status: number}} Entry */

const shown = 200;

/** @type {(e: Entry) => string | HTMLElement} */
const what = e => e.what || h('code', {}, e.action);

/** @type {(e: Entry) => HTMLElement} */
const row = e => h('tr', {},
  h('th', { scope: 'row' }, e.key === 'machine' ? `local admin on ${e.node}` : e.user || 'no API key',
    h('small', {}, `from ${e.from} via ${e.node}`)),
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
      h('h1', {}, refused ? 'Audit log: refused requests' : 'Audit log: changes'),
      h('p', {}, 'Entries from all nodes, newest first.'))),
    h('section', {}, gaps(entry),
      entry.value && all.length === 0
        && h('p', { class: 'dim' }, refused ? 'No requests have been refused.' : 'No changes have been recorded.'),
      all.length > 0 && table('audit', [['User'], ['Action'], ['Time', 'num']], all.slice(-shown).reverse().map(row)),
      all.length > shown && h('p', { class: 'dim' }, `Only the last ${shown} entries are shown. `, same, ' shows more.')),
  ];
}
