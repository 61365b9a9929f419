// @ts-check
// Signs the browser out. What the user sees ends at once and needs no node. The session then ends through any node that responds.
import { cookieIsGone, hasVoidCookie, pageSecret, voidCookie } from './cookie.js';
import { disconnect, home, machines, mayGetSession, me, signIn } from './feed.js';
import { realmFor } from './reach.js';

const requestTimeout = 10_000; // milliseconds
const nextNodeAfter = 1000; // milliseconds; a node without power refuses no connection
const retryAfter = 2000; // milliseconds

/** Each tab holds a token of its own, so the others are told. */
const otherTabs = new BroadcastChannel('ollamamax-sign-out');
otherTabs.onmessage = () => leave(false);

/** Emits "out" when this tab must hide all that it shows of its user. */
export const session = new EventTarget();

export function signOut() {
  voidCookie();
  otherTabs.postMessage('');
  leave(true);
}

/** Ends the session of a cookie whose node was down at the sign-out. */
export async function finishSignOut() {
  if (hasVoidCookie()) await logOut(home, '', true);
}

/** Signs in with a key, and signs out whoever has used this browser before. @param {string} key */
export async function switchUser(key) {
  await logOut(home, '', true);
  await signIn(key);
  otherTabs.postMessage('');
}

/**
 * Ends this tab's session, and then reloads the page, which drops all of the user's data. Only the page's own node can serve it again.
 * @param {boolean} endsCookie is false in the other tabs, whose requests may come so late that the cookie is the next user's
 */
async function leave(endsCookie) {
  if (me.leaving) return;
  const { token } = me;
  disconnect();
  session.dispatchEvent(new Event('out'));

  const atHome = () => logOut(home, token, endsCookie && hasVoidCookie());
  let attempt = atHome();
  if (token) await tellCluster(token, attempt);

  while (!await attempt) attempt = pause(retryAfter).then(atHome);
  location.reload();
}

/**
 * Asks one node after the other, until one of them has ended the session for all.
 * @param {string} token
 * @param {Promise<number>} atHome the request to the page's own node
 */
async function tellCluster(token, atHome) {
  let isEnded = false;
  const waitFor = (/** @type {Promise<number>} */ request) =>
    Promise.race([request.then(status => { isEnded ||= status === 204; }), pause(nextNodeAfter)]);

  await waitFor(atHome);
  for (const url of machines()) {
    if (!isEnded && url !== home) await waitFor(logOut(url, token, false));
  }
}

/** Returns the node's status, or 0 if no node has responded. @type {(url: string, token: string, withCookie: boolean) => Promise<number>} */
async function logOut(url, token, withCookie) {
  if (!await mayGetSession(url)) return 0;

  /** @type {Record<string, string>} */
  const headers = {};
  if (token) headers.Authorization = 'Bearer ' + token;
  if (url === home) headers['X-Page-Half'] = pageSecret();
  const credentials = withCookie ? 'same-origin' : 'omit';

  const response = await realmFor(url).fetch(url + '/api/v1/auth/logout',
    { method: 'POST', headers, credentials, signal: AbortSignal.timeout(requestTimeout) }).catch(() => null);
  if (!response || response.status >= 500) return 0; // a proxy responds for a node that is down

  if (withCookie && response.ok) cookieIsGone();
  return response.status;
}

/** @type {(milliseconds: number) => Promise<void>} */
const pause = milliseconds => new Promise(resolve => { setTimeout(resolve, milliseconds); });
