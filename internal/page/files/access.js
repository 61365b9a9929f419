// @ts-check
// The view Access: people, keys and usage. Each role gets only the parts that the API gives it.
import { h, code, factList, table } from './parts.js';
import { may, me, redraw } from './feed.js';
import { audit } from './audit.js';
import { button } from './forms.js';
import { gaps, loaded } from './loaded.js';
import { changeKey, changePerson, expired, invite, makeKey, noun, removePerson, revokeKey } from './people.js';
import { programs } from './programs.js';
import { dailyTokens, restrictions, roles } from './rights.js';
import { newSecret } from './secret.js';
import { days, grouped, lastUsed, smallCharts, today, usage, usagePath } from './usage.js';

/**
 * @typedef {import('./rights.js').Key} Key
 * @typedef {import('./people.js').Person} Person
 * @typedef {import('./usage.js').Use} Use
 */

const rows = 50; // of a table; the search finds the others
let search = '';
addEventListener('hashchange', () => { search = ''; });

/** @type {(text: string, ...actions: HTMLElement[]) => HTMLElement} */
const top = (text, ...actions) => h('div', { class: 'head' },
  h('div', {}, h('h1', {}, 'Access'), h('p', {}, code(text))),
  actions.length > 0 && h('div', { class: 'row' }, actions));

/**
 * @param {string} rest the part of the address behind #/access/
 * @returns {unknown[]}
 */
export function access(rest) {
  if (!me.token) return [top('You are not signed in. On this machine, `ollamamax ui` opens this page for its owner.'), programs()];
  const own = me.user ? loaded('/api/v1/me', may('administrator') ? 30000 : 5000) : undefined;
  if (own && !own.value) return [top(''), gaps(own)];
  /** @type {Key | undefined} */
  const key = own?.value.key;
  if (may('administrator') && !key?.models.length) {
    return ['changes', 'refused'].includes(rest) ? audit(rest === 'refused') : everybody();
  }
  return [
    top('What you may do, and how much you have used.'),
    own && key && [yours(key, own.value.usage), usage('Your use', own)],
    may('operator') && usage('Everybody’s use', loaded(usagePath), true),
    programs(),
  ];
}

/** @type {(key: Key, used: Use[]) => HTMLElement} */
function yours(key, used) {
  const facts = [
    ['Name', key.user], ['Role', `${roles[key.role]} (${key.role})`],
    ['Limits of your key', restrictions(key) || 'none'],
    ['Its tokens today', today(used.filter(u => u.key === key.id), dailyTokens(key))],
  ];
  if (key.expires_at) facts.push(['Valid until', new Date(key.expires_at).toLocaleString('en-GB')]);
  return factList(facts);
}

function everybody() {
  const people = loaded('/api/v1/users'), keys = loaded('/api/v1/keys'), use = loaded(usagePath);
  /** @type {Key[]} */
  const all = keys.value?.keys || [];
  /** @type {Use[]} */
  const used = use.value?.usage || [];
  const find = (/** @type {any} */ event) => { search = event.target.value.trim().toLowerCase(); redraw(); };
  return [
    top('Who may use the cluster, and how much of it.',
      button('Make a key', makeKey),
      h('button', { type: 'button', class: 'main', onclick: () => invite() }, 'Invite a person')),
    newSecret(),
    (search || Math.max(all.length, people.value?.users.length) > rows)
      && h('div', { class: 'pull', 'data-key': 'search' },
        h('label', {}, 'Find a name or a key’s id', h('input', { type: 'search', oninput: find }))),
    h('section', { 'data-key': 'people' }, h('h2', {}, 'People and programs'),
      gaps(people), people.value && keys.value && peopleTable(people.value.users, all, used)),
    (all.length > 0 || keys.problem)
      && h('section', { 'data-key': 'keys' }, h('h2', {}, 'Keys and invitations'), gaps(keys), keysTable(all, used)),
    usage('Use', use, true),
    programs(),
    h('section', {}, h('h2', {}, 'Audit'), h('p', { class: 'row audits' },
      h('a', { href: '#/access/changes' }, 'Who changed what'),
      h('a', { href: '#/access/refused' }, 'Who was refused'))),
  ];
}

/** @type {(found: unknown[]) => HTMLElement | false} */
const more = found => found.length > rows
  && h('p', { class: 'dim' }, `And ${found.length - rows} more, which the search finds.`);

/** @type {(people: Person[], all: Key[], used: Use[]) => unknown} */
function peopleTable(people, all, used) {
  if (people.length === 0) return h('p', { class: 'dim' },
    'Nobody has a key yet. Invite a person, or make a key for a program.');
  const found = people.filter(p => p.name.includes(search)), shown = found.slice(0, rows);
  const keysOf = grouped(all.filter(k => !expired(k)), k => k.user), useOf = grouped(used, u => u.user);
  const bars = smallCharts(shown.map(p => useOf.get(p.name) || []));
  const row = (/** @type {Person} */ p) => {
    const own = (keysOf.get(p.name) || []).filter(k => p.invited || k.kind !== 'invitation');
    const use = useOf.get(p.name) || [];
    const strongest = own.find(k => k.role === p.role);
    const alike = new Set(own.map(k => k.role + restrictions(k))).size === 1;
    const state = p.invited ? 'invited' : ['no key yet', '1 key'][p.keys] || `${p.keys} keys`;
    return h('tr', { 'data-key': p.name },
      h('th', { scope: 'row' }, p.name, h('small', {}, p.name === me.user && 'you, ', state)),
      h('td', {}, roles[p.role], strongest && h('small', {}, alike ? restrictions(strongest) : 'the keys differ')),
      h('td', { class: 'opt' }, bars(use)),
      h('td', { class: 'num today' }, today(use, own.length === 1 ? dailyTokens(own[0]) : undefined)),
      h('td', { class: 'acts' },
        strongest ? button('Change', () => changePerson(p, strongest), p.name)
          : button('Invite', () => invite(p.name), p.name),
        button('Remove…', () => removePerson(p, all), p.name)));
  };
  const columns = [['Name'], ['Role'], [`Last ${days} days`, 'opt'], ['Tokens today', 'num'], ['Actions', 'mute']];
  return [table('cards people', columns, shown.map(row)), more(found)];
}

/** @type {(all: Key[], used: Use[]) => unknown} */
function keysTable(all, used) {
  const found = all.filter(k => k.user.includes(search) || k.id.startsWith(search)), useOf = grouped(used, u => u.key);
  const row = (/** @type {Key} */ k) => {
    const use = useOf.get(k.id) || [], about = `${noun(k)} ${k.id} of ${k.user}`;
    const day = k.expires_at && new Date(k.expires_at).toLocaleDateString('en-GB', { dateStyle: 'medium' });
    const end = day && `${expired(k) ? 'expired' : 'until'} ${day}`;
    const kind = { invitation: 'invitation', ssh: 'for the ollama command' }[k.kind];
    return h('tr', { 'data-key': k.id },
      h('th', { scope: 'row' }, k.user, h('small', {}, h('code', {}, k.id)),
        h('small', {}, [kind, end].filter(Boolean).join(', '))),
      h('td', {}, roles[k.role], h('small', {}, restrictions(k))),
      h('td', { class: 'opt' }, k.kind === 'invitation' ? '–' : lastUsed(use)),
      h('td', { class: 'num today' }, today(use, dailyTokens(k))),
      h('td', { class: 'acts' }, !expired(k) && button('Change', () => changeKey(k), about),
        button('Revoke…', () => revokeKey(k, all), about)));
  };
  const columns = [['Of'], ['Role'], ['Last prompt', 'opt'], ['Tokens today', 'num'], ['Actions', 'mute']];
  return [table('cards keys', columns, found.slice(0, rows).map(row)), more(found)];
}
