// @ts-check
// What an administrator does with people and keys. Each function opens a dialog.
import { ask, exact, tell } from './parts.js';
import { call, home, me, now, signIn } from './feed.js';
import { choice, field, fillIn } from './forms.js';
import { reload } from './loaded.js';
import { changedRights, rightsFields, usual } from './rights.js';
import { showOnce } from './secret.js';

/**
 * @typedef {import('./rights.js').Key} Key
 * @typedef {{name: string, role: string, keys: number, invited: boolean}} Person
 * @typedef {{user: string, other_keys?: number, restored?: string}} Made
 */

/** @type {(k: Key) => boolean} */
export const expired = k => !!k.expires_at && new Date(k.expires_at) <= new Date();

/** @type {(k: Key) => string} */
export const noun = k => k.kind === 'invitation' ? 'invitation' : 'key';

/** @type {(note: string, value?: string) => HTMLElement} */
const nameField = (note, value) => field('Name', 'user', { required: true, maxlength: 63, value },
  note + ' Letters, digits, dots and dashes.');

/** @type {(m: Made) => (string | false)[]} */
const notes = m => [
  !!m.other_keys && `${m.user} has a key already. If you meant somebody else, revoke this one and choose another name.`,
  !!m.restored && `${m.user} is from a backup, and gets these rights: ${m.restored}.`,
];

/** The address for a link, if this page came through a proxy or by a name. Else the cluster knows a better one. */
function publicAddress() {
  const { host, hostname, origin } = location;
  const machines = /** @type {{nodes: {api_addr: string}[]} | null} */ (now.nodes)?.nodes || [];
  const direct = /^(localhost|127\.[\d.]+|0\.0\.0\.0|\[::1?\]|ollamamax\.local)$/.test(hostname)
    || machines.some(n => n.api_addr === host);
  return direct && home === origin ? undefined : home;
}

/** @type {(name?: string) => void} */
export const invite = name => fillIn({
  title: 'Invite a person', yes: 'Invite', same: `ollamamax invite ${name || 'NAME'}`,
  text: [name ? 'What you leave as it is comes from the backup.' : 'You get a link that gives one person a key.'],
  fields: [nameField('Such as alice.', name), rightsFields(usual)],
  run: async values => {
    const made = await call('POST', '/api/v1/invitations',
      { user: values.user, address: publicAddress(), ...changedRights(usual, values) });
    const text = `Send this link to ${made.user}, or let them scan the code. It works once, until ${exact(new Date(made.expires_at))}.`;
    showOnce({ title: `The invitation for ${made.user}`, text: [text, 'It is not shown again.', ...notes(made)],
      secret: made.link, qr: made.qr });
  },
});

const lifetimes = [['', 'Until it is revoked'], ['1d', 'For a day'], ['30d', 'For 30 days'], ['90d', 'For 90 days'],
  ['365d', 'For a year']];

export const makeKey = () => fillIn({
  title: 'Make a key for a program', yes: 'Make it', same: 'ollamamax key create --name NAME',
  fields: [nameField('The program, such as open-webui, or the person who uses it.'),
    rightsFields(usual, choice('Valid', 'expires', lifetimes))],
  run: async values => {
    const made = await call('POST', '/api/v1/keys',
      { user: values.user, expires: values.expires, ...changedRights(usual, values) });
    showOnce({ title: `The key for ${made.user}`,
      text: ['Copy it now. It is shown this once and kept nowhere.', ...notes(made)], secret: made.key });
  },
});

/**
 * @param {{title: string, text: string | false, path: string, same: string}} what
 * @param {import('./rights.js').Rights & {user: string}} before
 */
const change = ({ title, text, path, same }, before) => fillIn({
  title, yes: 'Change it', same, fields: rightsFields(before),
  text: [text, before.user === me.user && 'This is you: with a lesser role, you cannot change it back yourself.'],
  run: async values => {
    const changed = changedRights(before, values);
    if (Object.keys(changed).length === 0) return 'Nothing was changed.';
    await call('PATCH', path, changed);
    if (before.user === me.user) await signIn();
    return 'Changed. It counts at once.';
  },
});

/** @type {(p: Person, strongest: Key) => void} */
export const changePerson = (p, strongest) => change({
  title: `What ${p.name} may do`, path: '/api/v1/users/' + p.name, same: `ollamamax user change ${p.name} --role ROLE`,
  text: p.keys > 1 && `What you change here changes in all ${p.keys} keys of ${p.name}. Each key counts its limits by itself.`,
}, strongest);

/** @type {(k: Key) => void} */
export const changeKey = k => change({
  title: `What this ${noun(k)} of ${k.user} may do`, text: false, path: '/api/v1/keys/' + k.id,
  same: `ollamamax key change ${k.id} --role ROLE`,
}, k);

/**
 * Asks, and then revokes keys. It refuses if the person who asks would leave the cluster without an administrator.
 * @param {{title: string, text: string, yes: string, path: string, same: string, done: string}} what
 * @param {Key[]} left the keys that stay
 */
function revoke({ title, text, yes, path, same, done }, left) {
  const manages = (/** @type {Key} */ k) =>
    k.role === 'administrator' && k.kind === 'key' && k.models.length === 0 && !expired(k);
  if (me.user && !left.some(manages)) return tell('No administrator would be left. First make somebody else an administrator.');
  const run = async () => { await call('DELETE', path); reload(); return done; };
  ask({ title, text: [text, 'This cannot be undone.'], yes, same, run, danger: true });
}

/** @type {(p: Person, all: Key[]) => void} */
export const removePerson = (p, all) => revoke({
  title: `Remove ${p.name}?`, yes: 'Remove', done: `${p.name} is removed.`,
  text: p.name === me.user ? 'This is you: all your keys end, and you are signed out.'
    : `All keys and invitations of ${p.name} end at once.`,
  path: '/api/v1/users/' + p.name, same: 'ollamamax user remove ' + p.name,
}, all.filter(k => k.user !== p.name));

/** @type {(k: Key, all: Key[]) => void} */
export const revokeKey = (k, all) => revoke({
  title: `Revoke this ${noun(k)} of ${k.user}?`, yes: 'Revoke it', done: `The ${noun(k)} is revoked.`,
  text: k.kind === 'invitation' ? 'Its link stops working.' : 'Programs and pages that use it are refused at once.',
  path: '/api/v1/keys/' + k.id, same: 'ollamamax key revoke ' + k.id,
}, all.filter(other => other.id !== k.id));
