// @ts-check
// What an administrator does with people and keys. Each function opens a dialog.
import { ask, exact, h, tell } from './parts.js';
import { byClusterName, clusterName, steadiestNode } from './address.js';
import { call, home, me, now, signIn } from './feed.js';
import { choice, field, fillIn, tick } from './forms.js';
import { reload } from './loaded.js';
import { changedRights, checkRights, flags, isGuest, quoted, rightsFields, usual } from './rights.js';
import { showOnce } from './secret.js';

/**
 * @typedef {import('./rights.js').Key} Key
 * @typedef {import('./rights.js').Rights} Rights
 * @typedef {import('./forms.js').Values} Values
 * @typedef {{name: string, role: string, keys: number, invited: boolean, expiredKey?: Key}} Person
 * @typedef {{user: string, other_keys?: number, restored?: string, inherited?: string}} Made
 */

/** @type {(k: Key) => boolean} */
export const expired = k => !!k.expires_at && new Date(k.expires_at) <= new Date();

/** Adds the users whom the node does not list, because all their keys have expired. @type {(people: Person[], all: Key[]) => Person[]} */
export function withExpired(people, all) {
  const byName = new Map(people.map(p => [p.name, p]));
  for (const k of all.toReversed()) { // the newest key stands for its user
    if (expired(k) && !byName.has(k.user)) byName.set(k.user, { name: k.user, role: k.role, keys: 0, invited: false, expiredKey: k });
  }
  return byName.size === people.length ? people : [...byName.values()].sort((a, b) => a.name < b.name ? -1 : 1);
}

/** @type {(k: Key) => string} */
export const noun = k => k.kind === 'invitation' ? 'invitation' : 'API key';

/** @type {(note: string, value?: string) => HTMLElement} */
const nameField = (note, value) => field('Name', 'user', { required: true, maxlength: 63, value },
  note + ' Use letters, digits, dots and dashes.');

/** @type {(m: Made) => (string | false)[]} */
const notes = m => [
  !!m.other_keys && `${m.user} already has an API key. If you meant a different user, revoke this one and choose another name.`,
  !!m.restored && `${m.user} was restored from a backup and gets these permissions: ${m.restored}.`,
  !!m.inherited && `The key inherits the restrictions of ${m.user}: ${m.inherited}.`,
];

const inheritField = () => tick('If the user exists, keep their restrictions in fields left unchanged', 'inherit', true);

const lifetimes = [['', 'Never'], ['1d', 'After 1 day'], ['30d', 'After 30 days'], ['90d', 'After 90 days'],
  ['365d', 'After 1 year']];

/** @type {(defaults: Rights, values: Values) => string} */
const newKeyArguments = (defaults, values) => quoted(values.user || 'NAME') + flags(changedRights(defaults, values))
  + (values.inherit ? '' : ' --no-inherit') + (values.expires && ' --expires ' + values.expires);

/** It leaves out the defaults, so that an existing user's restrictions apply there. @type {(defaults: Rights, values: Values) => object} */
function newKeyRequest(defaults, values) {
  const { set_limits: limits, ...rights } = changedRights(defaults, values);
  return { user: values.user, expires: values.expires || undefined, no_inherit: values.inherit ? undefined : true, limits, ...rights };
}

/** The address for a link, if this page came through a proxy or by a name. Else the cluster knows a better one. */
function publicAddress() {
  const { host, hostname, origin } = location;
  const machines = /** @type {{nodes: {api_addr: string}[]} | null} */ (now.nodes)?.nodes || [];
  const direct = /^(localhost|127\.[\d.]+|0\.0\.0\.0|\[::1?\]|ollamamax\.local)$/.test(hostname)
    || machines.some(n => n.api_addr === host);
  return direct && home === origin ? undefined : home;
}

/** Offers the cluster's name for the link. It is never the default, because any device can claim it. @returns {HTMLElement | false} */
function addressField() {
  const node = steadiestNode(), byName = node && byClusterName(node);
  if (!byName) return false;

  const address = choice('Address in the link', 'address', [['', publicAddress() || 'A node’s address'], [byName, clusterName]]);
  address.append(h('small', {}, `${clusterName} works through any node, but any device on the user’s network can claim that name.`));
  return address;
}

/** @type {(role: string) => Rights} */
const invited = role => ({ ...usual, no_reserve: isGuest(role) });

/** The box for the cloud shows the default of the chosen role, until the admin clicks it. @type {(role: string) => HTMLElement} */
function invitedRightsFields(role) {
  let isChosen = false;
  const onchange = (/** @type {any} */ { target }) => {
    isChosen ||= target.name === 'cloud';
    if (target.name !== 'role' || isChosen) return;
    target.form.elements.cloud.checked = !isGuest(target.value);
    target.form.dispatchEvent(new Event('input'));
  };
  return h('div', { class: 'fields', onchange }, rightsFields(invited(role), inheritField()));
}

/** @type {(values: Values, request: object) => Promise<void>} */
async function sendInvitation(values, request) {
  const made = await call('POST', '/api/v1/invitations', { address: values.address || publicAddress(), ...request });
  const text = `Send this link to ${made.user}, or let them scan the QR code. It can be used once, until ${exact(new Date(made.expires_at))}.`;
  showOnce({ title: `Invitation for ${made.user}`, text: [text, 'It will not be shown again.', ...notes(made)],
    id: made.id, secret: made.link, qr: made.qr });
}

/** @type {(defaults: Rights, values: Values) => string} */
const inviteCommand = (defaults, values) =>
  `ollamamax invite ${newKeyArguments(defaults, values)}` + (values.address ? ' --address ' + values.address : '');

/** Invites a new user, or one who was restored from a backup. @type {(restored?: Person) => void} */
export function invite(restored) {
  // The role of a restored user is always named, because the node would otherwise take the one from the backup.
  const defaults = (/** @type {Values} */ values) => ({ ...invited(values.role), ...restored && { role: '' } });
  fillIn({
    title: 'Invite a user', yes: 'Invite',
    same: values => inviteCommand(defaults(values), values),
    text: [restored ? 'Fields that you leave unchanged keep their values from the backup.'
      : 'This creates a single-use link that gives the user an API key.'],
    fields: [nameField('For example, alice.', restored?.name), choice('The API key expires', 'expires', lifetimes), addressField(),
      invitedRightsFields(restored?.role ?? 'user')],
    warn: values => checkRights(usual, values),
    run: values => sendInvitation(values, newKeyRequest(defaults(values), values)),
  });
}

/** Invites the user of an expired key. Nothing is inherited, so the invitation has exactly what the form shows. @type {(old: Key) => void} */
export function inviteAgain(old) {
  const expiry = choice('The API key expires', 'expires', [['', 'Choose…'], ['never', 'Never'], ...lifetimes.slice(1)]);
  expiry.querySelector('select')?.setAttribute('required', '');
  fillIn({
    title: `Invite ${old.user} again`, yes: 'Invite',
    same: values => inviteCommand(invited(values.role), { ...values, user: old.user }),
    text: [`This creates a single-use link that gives ${old.user} a new API key. The form starts with the permissions that have expired.`],
    fields: [expiry, addressField(), rightsFields(old)],
    warn: values => checkRights(old, values),
    run: values => sendInvitation(values, { ...newKeyRequest(usual, { ...values, user: old.user }), no_reserve: !values.cloud }),
  });
}

export const makeKey = () => fillIn({
  title: 'Create an API key', yes: 'Create', text: ['The key works on every node, and is shown only once.'],
  same: values => `ollamamax key create ${newKeyArguments(usual, values)}`,
  fields: [nameField('The user or app that gets the key, such as open-webui.'),
    rightsFields(usual, choice('Expires', 'expires', lifetimes), inheritField())],
  warn: values => checkRights(usual, values),
  run: async values => {
    const made = await call('POST', '/api/v1/keys', newKeyRequest(usual, values));
    showOnce({ title: `API key for ${made.user}`,
      text: ['Copy the key now. It is not stored and will not be shown again.', ...notes(made)], id: made.id, secret: made.key });
  },
});

/**
 * @param {{title: string, text: string | false, path: string, same: string}} what
 * @param {Rights & {user: string}} before
 */
const change = ({ title, text, path, same }, before) => fillIn({
  title, yes: 'Save', same: values => same + flags(changedRights(before, values)), fields: rightsFields(before),
  text: [text, before.user === me.user && 'This is your own account. If you lower your role, you cannot raise it again yourself.'],
  warn: values => checkRights(before, values),
  run: async values => {
    const changed = changedRights(before, values);
    if (Object.keys(changed).length === 0) return 'Nothing was changed.';
    await call('PATCH', path, changed);
    if (before.user === me.user) await signIn();
    return 'Saved. The change takes effect immediately.';
  },
});

/** @type {(p: Person, strongest: Key) => void} */
export const changePerson = (p, strongest) => change({
  title: `Edit ${p.name}`, path: '/api/v1/users/' + p.name, same: `ollamamax user change ${p.name}`,
  text: p.keys > 1 && `The fields that you change apply to all ${p.keys} API keys of ${p.name}, and each key keeps its other settings. `
    + 'Limits are counted separately for each key.',
}, strongest);

/** @type {(k: Key) => void} */
export const changeKey = k => change({
  title: `Edit this ${noun(k)} of ${k.user}`, text: false, path: '/api/v1/keys/' + k.id,
  same: `ollamamax key change ${k.id}`,
}, k);

/**
 * Asks, and then revokes keys. It refuses if the person who asks would leave the cluster without an administrator.
 * @param {{title: string, text: string, yes: string, path: string, same: string, done: string}} what
 * @param {Key[]} left the keys that stay
 */
function revoke({ title, text, yes, path, same, done }, left) {
  const manages = (/** @type {Key} */ k) =>
    k.role === 'administrator' && k.kind === 'key' && k.models.length === 0 && !expired(k);
  if (me.user && !left.some(manages)) return tell('The cluster would be left without an admin. Make another user an admin first.');
  const run = async () => { await call('DELETE', path).finally(reload); return done; };
  ask({ title, text: [text, 'This cannot be undone.'], yes, same, run, danger: true });
}

/** @type {(p: Person, all: Key[]) => void} */
export const removePerson = (p, all) => revoke({
  title: `Remove ${p.name}?`, yes: 'Remove', done: `Removed ${p.name}.`,
  text: p.name === me.user ? 'This is your own account. All your API keys are revoked, and you are signed out.'
    : `All API keys and invitations of ${p.name} are revoked immediately.`,
  path: '/api/v1/users/' + p.name, same: 'ollamamax user remove ' + p.name,
}, all.filter(k => k.user !== p.name));

/** @type {(k: Key, all: Key[]) => void} */
export const revokeKey = (k, all) => revoke({
  title: `Revoke this ${noun(k)} of ${k.user}?`, yes: 'Revoke', done: `Revoked the ${noun(k)}.`,
  text: k.kind === 'invitation' ? 'Its link stops working.' : 'Clients and web UI sessions that use it lose access immediately.',
  path: '/api/v1/keys/' + k.id, same: 'ollamamax key revoke ' + k.id,
}, all.filter(other => other.id !== k.id));

const graces = [['', 'Immediately'], ['1h', 'After 1 hour'], ['1d', 'After 1 day'], ['7d', 'After 7 days']];

/** Without a grace period, an admin's own session could end before they have copied the new key. @type {(k: Key) => void} */
export const rotateKey = k => fillIn({
  title: `Rotate this API key of ${k.user}`, yes: 'Rotate',
  text: ['This creates a new key with the same permissions and expiry date.',
    k.user === me.user && 'This is your own key. To end it immediately, sign in with the new key and revoke this one.'],
  same: values => `ollamamax key rotate ${k.id}` + (values.grace && ' --grace ' + values.grace),
  fields: [choice('The old key stops working', 'grace', k.user === me.user ? graces.slice(1) : graces)],
  run: async values => {
    const { key, old_expires_at: until, warning } = await call('POST', `/api/v1/keys/${k.id}/rotate`, { grace: values.grace });
    const old = until ? `The old key works until ${exact(new Date(until))}.` : 'The old key is revoked.';
    showOnce({ title: `New API key for ${k.user}`, id: key.id, secret: key.key,
      text: ['Copy the key now. It is not stored and will not be shown again.', warning || old] });
  },
});
