// @ts-check
// The page of an invitation. Only its button uses the invitation up, because messengers open links to show a preview.
import { h, command } from './parts.js';
import { call, home, now } from './feed.js';
import { bookmark } from './address.js';
import { secretIn } from './pasted.js';
import { programs } from './programs.js';
import { session, switchUser } from './sign-out.js';

/** @typedef {{invitation: string, key: string, user?: string, role?: string}} Progress */

const main = /** @type {HTMLElement} */ (document.getElementById('main'));
const letters = 'abcdefghijklmnopqrstuvwxyz234567';

/**
 * The page chooses the key itself, so that it can repeat the request if the response is lost.
 * The tab keeps the key until the person goes on, because phones reload pages by themselves.
 * @returns {Progress}
 */
function begin() {
  const invitation = secretIn(location.hash);
  try {
    const kept = JSON.parse(sessionStorage.invitation);
    if (kept.invitation === invitation) return kept;
  } catch { /* nothing is kept, or the browser forbids storage */ }
  const random = crypto.getRandomValues(new Uint8Array(26));
  return keep({ invitation, key: 'omx_' + Array.from(random, b => letters[b % 32]).join('') });
}

/** @type {(next: Progress) => Progress} */
function keep(next) {
  try { sessionStorage.invitation = JSON.stringify(next); } catch { /* then a reload loses the key */ }
  return next;
}

function forgetKey() {
  try { sessionStorage.removeItem('invitation'); } catch { /* nothing was kept */ }
}

/** @type {(role?: string) => string} */
const firstView = role => role === 'user' ? './#/chat' : './';

/** Lets a bookmark of this page lead to the web UI. The invitation is used up, so it is no secret any more. @param {Progress} progress */
function noteAccepted({ invitation, role }) {
  try { localStorage.acceptedInvitation = JSON.stringify({ invitation, role }); } catch { /* the browser may forbid storage */ }
}

/** @returns {{invitation: string, role: string} | undefined} */
function lastAccepted() {
  try { return JSON.parse(localStorage.acceptedInvitation); } catch { return undefined; }
}

/**
 * The main button, with a place for its error.
 * @param {string} label
 * @param {() => Promise<void>} run
 * @returns {HTMLElement}
 */
function step(label, run) {
  const problem = h('p', { class: 'problem', role: 'alert' });
  const button = h('button', { type: 'button', class: 'main', onclick: async () => {
    button.disabled = true;
    problem.textContent = '';
    try { await run(); } catch (error) { problem.textContent = /** @type {Error} */ (error).message; }
    button.disabled = false;
  } }, label);
  return h('div', {}, button, problem);
}

/** @param {Progress} progress */
function offer(progress) {
  const accept = async () => {
    const { user, role } = await call('POST', '/api/v1/invitations/accept',
      { invitation: progress.invitation, key: progress.key });
    await switchUser(progress.key);

    const accepted = keep({ ...progress, user, role });
    noteAccepted(accepted);
    await welcome(accepted);
    main.focus();
  };
  main.replaceChildren(
    h('div', {}, h('h1', {}, 'You are invited'),
      h('p', { class: 'dim' }, 'You get access to this OllamaMax cluster of AI models, right in your browser. This invitation can be used once.')),
    step('Get my API key', accept));
}

/** @param {Progress} progress */
async function welcome({ key, user, role }) {
  // Without the list of nodes, the page offers its own address.
  now.nodes = await call('GET', '/api/v1/cluster/status', undefined, home, key, 3000).catch(() => null);
  const open = async () => {
    forgetKey();
    location.replace(firstView(role));
  };
  const line = command(key, { said: 'Copied.' });
  line.querySelector('code').id = 'key';
  const title = h('h1', {}, `Welcome, ${user}`);
  const keySection = (/** @type {string} */ heading, /** @type {string} */ text) =>
    h('section', { class: 'made' }, h('h2', {}, heading), h('p', {}, text), line);

  if (role === 'user') {
    return main.replaceChildren(
      h('div', {}, title, h('p', { class: 'dim' }, 'The chat is ready for you, and this browser stays signed in.')),
      step('Open OllamaMax', open),
      keySection('To chat on other devices too',
        'Copy this key first, because it will not be shown again. It is your password, and the API key for other apps.'),
      bookmark(),
      h('details', { class: 'other-apps' }, h('summary', {}, 'Use other apps'), programs(key, role)));
  }

  if (role === 'viewer') {
    return main.replaceChildren(
      h('div', {}, title, h('p', { class: 'dim' }, 'As a viewer, you can see the state of the cluster, but not use its models.')),
      keySection('Your API key', 'Save it now, because it will not be shown again. You need it to sign in on other devices.'),
      step('Open OllamaMax', open),
      bookmark());
  }

  main.replaceChildren(
    title,
    keySection('Your API key', 'Save it now, because it will not be shown again. You need it for API clients and to sign in on other devices. '
      + 'Anyone who has it can use the cluster in your name.'),
    step('Open OllamaMax', open),
    bookmark(),
    programs(key, role));
}

/** @param {Progress} progress */
function start(progress) {
  const accepted = lastAccepted();
  if (progress.user) welcome(progress);
  else if (accepted?.invitation === progress.invitation) location.replace(firstView(accepted.role));
  else offer(progress);
}

// Whoever comes next must not find the key. An invitation that is not accepted yet keeps its own, because its request may be repeated.
session.addEventListener('out', () => {
  if (begin().user) forgetKey();
  main.replaceChildren(h('h1', {}, 'You are signed out'));
});

start(begin());
addEventListener('hashchange', () => location.reload()); // another link was opened in this tab
