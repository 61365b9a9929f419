// @ts-check
// The view Access: people, keys and usage. Each role gets only the parts that the API gives it.
import { h, code, factList, table } from './parts.js';
import { isViewer, may, me, redraw } from './feed.js';
import { audit } from './audit.js';
import { button } from './forms.js';
import { gaps, loaded } from './loaded.js';
import { changeKey, changePerson, expired, invite, inviteAgain, makeKey, noun, removePerson, revokeKey, rotateKey, withExpired } from './people.js';
import { bookmark } from './address.js';
import { programs } from './programs.js';
import { restrictions, roles, userLimits } from './rights.js';
import { newSecret } from './secret.js';
import { themeChoice } from './theme-choice.js';
import { days, grouped, lastUsed, smallCharts, today, usage, usagePath } from './usage.js';

/**
 * @typedef {import('./rights.js').Key} Key
 * @typedef {import('./people.js').Person} Person
 * @typedef {import('./usage.js').Use} Use
 * @typedef {{quotas?: import('./usage.js').Quota[], user_limits?: string[]}} Limits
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
  if (!me.token) {
    return [top('You are not signed in. To manage users and API keys, run `ollamamax ui` on this machine.'), programs(), themeChoice()];
  }
  const own = me.user ? loaded('/api/v1/me', may('administrator') ? 30000 : 5000) : undefined;
  if (own && !own.value) return [top(''), gaps(own)];
  /** @type {Key | undefined} */
  const key = own?.value.key;
  if (may('administrator') && !key?.models.length) {
    return ['changes', 'refused'].includes(rest) ? audit(rest === 'refused') : everybody();
  }
  return [
    top(isViewer() ? 'You can see the cluster, but not use its models. An admin can change your role.' : 'Your role, limits and usage.'),
    !isViewer() && programs(),
    own && key && [yours(key, own.value.usage, own.value), !isViewer() && usage('Your usage', own)],
    may('operator') && usage('Usage of all users', loaded(usagePath), true),
    bookmark(),
    themeChoice(),
  ];
}

/** @type {(key: Key, used: Use[], limits: Limits) => HTMLElement} */
function yours(key, used, limits) {
  const facts = [
    ['User', key.user], ['Role', roles[key.role]],
    ['Limits', [restrictions(key), userLimits(limits.user_limits)].filter(Boolean).join('; ') || 'none'],
    ['Tokens today', today(used.filter(u => u.key === key.id), limits.quotas || [])],
  ];
  if (key.expires_at) facts.push(['Expires', new Date(key.expires_at).toLocaleString('en-GB')]);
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
    top('Manage users, API keys, rate limits and quotas.',
      button('Create API key', makeKey),
      h('button', { type: 'button', class: 'main', onclick: () => invite() }, 'Invite a user')),
    newSecret(all.filter(k => !expired(k))),
    programs(),
    (search || Math.max(all.length, people.value?.users.length) > rows)
      && h('div', { class: 'pull', 'data-key': 'search' },
        h('label', {}, 'Search by user or key ID', h('input', { type: 'search', oninput: find }))),
    h('section', { 'data-key': 'people' }, h('h2', {}, 'Users and API keys'),
      gaps(people) || gaps(keys),
      people.value && keys.value && usersTable(withExpired(people.value.users, all), all, used, keys.value)),
    usage('Usage', use, true),
    bookmark(),
    h('section', {}, h('h2', {}, 'Audit log'), h('p', { class: 'row audits' },
      h('a', { href: '#/access/changes' }, 'Changes'),
      h('a', { href: '#/access/refused' }, 'Refused requests'))),
  ];
}

/** @type {(found: unknown[]) => HTMLElement | false} */
const more = found => found.length > rows
  && h('p', { class: 'dim' }, `And ${found.length - rows} more. Use the search to find them.`);

/** One row for each user, followed by the user's keys. @type {(people: Person[], all: Key[], used: Use[], limits: Limits) => unknown} */
function usersTable(people, all, used, limits) {
  if (people.length === 0) return h('p', { class: 'dim' }, 'There are no API keys yet. Create one, or invite a user.');
  const keysOf = grouped(all, k => k.user), useOf = grouped(used, u => u.user);
  const matches = (/** @type {Person} */ p) =>
    p.name.includes(search) || keysOf.get(p.name)?.some(k => k.id.startsWith(search));
  const found = people.filter(matches), shown = found.slice(0, rows);
  const bars = smallCharts(shown.map(p => useOf.get(p.name) || []));
  const userRows = (/** @type {Person} */ p) => {
    const keys = keysOf.get(p.name) || [], use = useOf.get(p.name) || [];
    const listed = keys.length > rows && search ? keys.filter(k => k.id.startsWith(search) || p.name.includes(search)) : keys;
    return [userRow(p, all, use, bars(use), limits), listed.slice(0, rows).map(k => keyRow(k, all, use, keys.length > 1, limits)),
      listed.length > rows && h('tr', { class: 'of-user' }, h('td', { colspan: 5 }, more(listed)))];
  };
  const columns = [['User'], ['Role and limits'], [`Last ${days} days`, 'opt'], ['Tokens today', 'num'], ['Actions', 'mute']];
  return [table('cards people', columns, shown.map(userRows)), more(found)];
}

/** @type {(p: Person, all: Key[], use: Use[], chart: HTMLElement, limits: Limits) => HTMLElement} */
function userRow(p, all, use, chart, { quotas = [], user_limits: shared }) {
  const own = all.filter(k => k.user === p.name && !expired(k) && (p.invited || k.kind !== 'invitation'));
  const strongest = own.find(k => k.role === p.role);
  const alike = new Set(own.map(k => k.role + restrictions(k))).size === 1;
  const state = p.invited ? 'invited' : p.expiredKey ? 'access has expired' : p.keys === 0 && 'no API key';
  const meters = quotas.filter(q => q.key ? own.length === 1 && q.key === own[0].id : q.user === p.name);
  return h('tr', { 'data-key': 'user ' + p.name },
    h('th', { scope: 'row' }, p.name, h('small', {}, [p.name === me.user && 'you', state].filter(Boolean).join(', '))),
    h('td', {}, roles[p.role], strongest && h('small', {}, alike ? restrictions(strongest) : 'differs by key'),
      shared && h('small', {}, userLimits(shared))),
    h('td', { class: 'opt' }, chart),
    h('td', { class: 'num today' }, today(use, meters)),
    h('td', { class: 'acts' },
      strongest ? button('Edit', () => changePerson(p, strongest), p.name)
        : button('Invite', () => p.expiredKey ? inviteAgain(p.expiredKey) : invite(p), p.name),
      button('Remove…', () => removePerson(p, all), p.name)));
}

/** @type {(time: string) => string} */
const dayOf = time => new Date(time).toLocaleDateString('en-GB', { dateStyle: 'medium' });

/**
 * The only key of a user does not repeat the user's row.
 * @type {(k: Key, all: Key[], used: Use[], several: boolean, limits: Limits) => HTMLElement}
 */
function keyRow(k, all, used, several, { quotas = [] }) {
  const use = used.filter(u => u.key === k.id), about = `${noun(k)} ${k.id} of ${k.user}`;
  const kind = { invitation: 'Invitation', ssh: 'Key of the ollama CLI' }[k.kind] || 'API key';
  return h('tr', { class: 'of-user', 'data-key': 'key ' + k.id },
    h('th', { scope: 'row' }, kind, ' ', h('code', {}, k.id),
      k.expires_at && h('small', {}, `${expired(k) ? 'expired' : 'expires'} ${dayOf(k.expires_at)}`),
      k.key_expires_at && h('small', {}, `its API key expires ${dayOf(k.key_expires_at)}`)),
    h('td', {}, several && [roles[k.role], h('small', {}, restrictions(k))]),
    h('td', { class: 'opt' }, k.kind !== 'invitation' && lastUsed(use, k.created_at)),
    h('td', { class: 'num today' }, several && today(use, quotas.filter(q => q.key === k.id))),
    h('td', { class: 'acts' }, several && !expired(k) && button('Edit', () => changeKey(k), about),
      k.kind === 'key' && !expired(k) && button('Rotate…', () => rotateKey(k), about),
      button('Revoke…', () => revokeKey(k, all), about)));
}
