// Gets the UI's data over one WebSocket. If the node fails, the UI fails over to another one.
import { allow, realmFor } from './reach.js';
import { tell } from './parts.js';
import { cookieIsGone, hadSession, noteSession, pageSecret } from './cookie.js';
import { hintFor, sentence } from './refusals.js';
import { rateMeter } from './rates.js';
import { addressesOf, failoverURLs, isMember, urlsOf } from './failover.js';

const staleAfter = 6000; // milliseconds without a message; a node sends one at least every 2 s
let unreachable = false; // every node has been tried

// now has the latest value of each topic, and the time of the last message. lost says that the values are out of date.
export const now = { nodes: null, models: [], requests: [], transfers: [], faults: [], plans: [], predictions: { predictions: [] }, speed: [], links: [], at: 0,
  missing: [], // the nodes whose requests are not in the list
  get lost() { return unreachable || this.at > 0 && Date.now() - this.at > staleAfter; } };
const received = new Set(); // the topics that have arrived
// hasData reports whether a view can be drawn. Before that, it would say that there are no models.
export const hasData = () => received.has('nodes') && received.has('models');
// me is the person who is signed in. The token is '' if nobody is; a page on the machine itself can still read.
// out says that the page needs a key, and whyOut what has happened. leaving says that it has signed out and waits to be reloaded.
const nobody = { token: '', user: '', account: '', role: '' };
export const me = { ...nobody, out: false, whyOut: '', leaving: false };
const ranks = ['viewer', 'user', 'operator', 'administrator'];
export const may = role => ranks.indexOf(me.role) >= ranks.indexOf(role);
// isGuest reports whether the person was invited only to use models. They get no advice that only an operator can follow.
export const isGuest = () => me.role === 'user';
// isViewer reports whether the person's key cannot use models.
export const isViewer = () => me.role === 'viewer';

// home is the URL of the API that serves this page. Behind a proxy it may have a path.
export const home = new URL('..', import.meta.url).href.slice(0, -1);
let base = home, changed = () => {};
export const redraw = () => changed(); // for views that change without new data
export const self = () => now.nodes?.nodes.find(n => n.id === now.nodes.self);
const scheme = n => n.api_tls ? 'https://' : 'http://';
const open = n => n.api_addr && !/^(127\.|localhost|\[::)/.test(n.api_addr);
// exposedURL returns the URL of a node's API, or '' if the node is not exposed on the network.
export const exposedURL = n => open(n) ? scheme(n) + n.api_addr : '';
const exposed = () => (now.nodes?.nodes || []).filter(open);
// machines returns the URLs of the nodes' APIs, beginning with the current one.
export const machines = () => [...new Set([base, home, ...failoverURLs(exposed(), self(), base)])];
// nearestURL returns the URL of an exposed node in the network that the browser is using.
export const nearestURL = n => urlsOf(n, exposed(), base)[0];

// mayGetSession reports whether a URL is known to lead to this cluster. A name or a proxy that the person has opened is taken on trust.
export async function mayGetSession(url) {
  const isConnected = url === base && !now.lost;
  if (isConnected) return true;

  const isListed = failoverURLs(exposed(), self(), base).includes(url);
  return (url === home && !isListed) || isMember(url, now.nodes.nodes);
}
const notResponding = () => new Error('The node is not responding. Try again in a moment.');

// call sends a request to the operators' API. Its errors say what to do.
export const call = (method, path, body, at, token, patience) => send(method, path, { body, at, token, patience });

/**
 * Is call with named options. It returns the response, or the last record of a stream, however long the node works on it.
 * @param {string} method @param {string} path
 * @param {{body?: unknown, at?: string, token?: string, patience?: number, signal?: AbortSignal}} [options] patience: see abortOnSilence
 * @returns {Promise<any>}
 */
export async function send(method, path, { body, at = base, token = me.token, patience = 30000, signal } = {}) {
  if (!await mayGetSession(at)) throw notResponding();
  const headers = {};
  if (at === home && path.startsWith('/api/v1/auth/')) headers['X-Page-Half'] = pageSecret();
  if (token) headers.Authorization = 'Bearer ' + token;
  if (body !== undefined) headers['Content-Type'] = 'application/json';

  const request = new AbortController(), watching = abortOnSilence(request, at, patience);
  signal?.addEventListener('abort', () => request.abort());
  let response, text;
  try {
    signal?.throwIfAborted();
    response = await realmFor(at).fetch(at + path, { method, headers, body: JSON.stringify(body), signal: request.signal });
    text = await response.text();
  } catch {
    throw Object.assign(notResponding(), { isUnanswered: true });
  } finally {
    clearInterval(watching);
  }
  return resultOf(response, text);
}

// abortOnSilence aborts a request when the feed has not shown its node alive for patience milliseconds. It returns its interval.
// A fixed limit would cut off whatever takes long, such as a copy or a load.
function abortOnSilence(request, at, patience) {
  const id = at === base && now.nodes?.self;
  let heardAt = Date.now();
  return setInterval(() => {
    if (now.nodes?.nodes.some(n => n.id === id && n.condition === 'alive')) heardAt = Math.max(heardAt, now.at);
    if (Date.now() - heardAt >= patience) request.abort();
  }, 250);
}

// resultOf returns a response's value, or throws its error. A node that has already sent the status 200 puts the error in the body.
function resultOf(response, text) {
  const isStream = response.headers.get('Content-Type')?.includes('ndjson');
  let value;
  try { value = JSON.parse(isStream ? text.trimEnd().split('\n').at(-1) : text); } catch { value = null; }

  const e = value?.error;
  if (response.ok && !e) {
    const isComplete = !isStream || value?.status === 'success' || value?.done;
    if (!isComplete) throw new Error('The connection closed before the node had finished.');
    return value;
  }

  const reason = typeof e === 'string' ? e : e?.message || `The node responded with status ${response.status}.`;
  const problem = new Error(e?.hint ? `${reason}: ${hintFor(e)}` : reason);
  throw Object.assign(problem, { status: response.status, code: e?.code, reason, hint: e?.hint, lastReplicas: e?.last_replicas });
}

// signIn uses a key, or the code with which `ollamamax ui` opened the page. Without either, it renews the session.
export async function signIn(key) {
  const refresh = '/api/v1/auth/refresh'; // try the cookie first: it lasts longer than a session, but only the page's own machine gets it
  const session = key ? await call('POST', '/api/v1/auth/login', {}, base, key) : await call('POST', refresh, {}, home, '', 5000).catch(() => call('POST', refresh, {}));
  if (key && base === home) cookieIsGone();
  if (me.leaving) return;
  Object.assign(me, { token: session.token, user: session.user, account: session.account, role: session.role, out: false, whyOut: '' });
  noteSession();
}
/** Says why the node has refused a session. It cannot tell if the browser has dropped an old cookie. @param {{reason: string, hint?: string}} refusal */
function whySessionEnded({ reason, hint }) {
  if (hint === 'sign in again') return 'Your session has ended. ' + sentence(reason);
  return hadSession() ? 'Your session has ended, probably because it was not used for a long time.' : '';
}
/** A node that needs no API key treats an ended session as none, and refuses to renew it. @param {{status?: number}} problem */
function forgetSession({ status }) {
  if (status === 400) Object.assign(me, nobody);
}
// disconnect forgets the user, and ends the feed for good.
export const disconnect = () => Object.assign(me, nobody, { out: true, leaving: true });

const codeInAddress = () => location.hash.match(/^#(omx_once_\w+)/)?.[1];
const codeRefused = 'This link has expired or was already used. Run `ollamamax ui` again, and open its link within a minute.';

// watch signs in, connects, and calls callback after each change of the data.
export async function watch(callback) {
  changed = callback;
  addEventListener('hashchange', () => { if (codeInAddress()) location.reload(); }); // a link was pasted into this tab
  const code = codeInAddress();
  if (code) history.replaceState(null, '', location.pathname + '#/');
  const isCodeRefused = code && await signIn(code).then(() => false, problem => problem.status === 401);
  // A page on the machine itself can read without a session. Behind a proxy it may seem to be there, but then this request is refused.
  try { if (!me.token) await signIn(); } catch (problem) {
    me.out = [401, 403].includes(problem.status);
    if (me.out) me.whyOut = whySessionEnded(problem);
  }
  if (isCodeRefused && me.token) tell(codeRefused);
  else if (isCodeRefused) Object.assign(me, { out: true, whyOut: codeRefused });
  setInterval(() => { if (me.token) signIn().catch(() => {}); }, 10 * 60 * 1000);
  if (me.out) changed(); else connect();
}

// connected resolves with the URL of the machine that the page uses, once it is connected.
let found;
const search = () => { connected = new Promise(resolve => { found = resolve; }); };
export let connected;
search();

// untilGone returns a signal that aborts when the machine that is asked now has failed. A machine without power closes no connection, so the page waits
// until another machine reports that it does not hear that one either. Until then the answer may still come, for example after the browser was offline.
let asked;
export const untilGone = () => (asked = { node: now.nodes.self, gone: new AbortController() }).gone.signal;

const unresponsiveAfter = 4000; // milliseconds without a heartbeat; a busy node may be suspect for a moment
/** Both times are by the clock of the node that reports. @type {(node: {condition: string, last_seen: string}, time: string) => boolean} */
function isUnresponsive(node, time) {
  const silence = Date.parse(time) - Date.parse(node.last_seen);
  return node.condition === 'dead' || node.condition === 'suspect' && silence > unresponsiveAfter;
}

let tries = 0, renewed = false;
async function connect() {
  if (me.leaving) return;
  const all = machines(), at = all[tries % all.length];
  try { await call('GET', '/api/v1/cluster/leader', undefined, at, me.token, 2000); } catch (problem) {
    if (![401, 403].includes(problem.status) || !me.user && at !== home) return again(); // the person who runs this machine has no rights on other machines
    if (!me.token || renewed) { Object.assign(me, { out: true, whyOut: whySessionEnded(problem) }); return changed(); }
    // The session may have expired while the computer slept. A restart of the node ends the session of the person who runs the machine; the page then reads without one.
    try { await signIn(); renewed = true; } catch (p) { if (p.status) { renewed = true; if (!me.user) me.token = me.role = ''; } }
    return again();
  }
  const socket = new (realmFor(at).WebSocket)(at.replace(/^http/, 'ws') + '/api/v1/ws', ['ollamamax', ...(me.token ? ['bearer.' + me.token] : [])]);
  let heard = false, over = false;
  const end = () => { if (over) return; over = true; clearInterval(watching); socket.close(); if (heard) search(); again(); };
  const since = Date.now(), watching = setInterval(() => { if (Date.now() - Math.max(now.at, since) > 4500) end(); }, 500); // a machine sends a message at least every 2 s
  const withRates = rateMeter();
  socket.onclose = end;
  socket.onmessage = event => {
    if (me.leaving) end();
    if (over) return;
    const m = JSON.parse(event.data);
    now.at = Date.now();
    if (!heard) {
      heard = true; tries = 0; renewed = false; base = at; unreachable = false; found(at);
      // A node ends the connection when the role changes, and its restart ends a session from `ollamamax ui`.
      // This must follow the change of base, or the failed node's address would count as connected, and get the session.
      if (now.nodes && me.token) signIn().catch(forgetSession).then(changed);
    }
    if (m.type === 'nodes') now.nodes = m.data;
    allow(exposed().flatMap(addressesOf));
    if (asked && now.nodes?.nodes.some(n => n.id === asked.node && isUnresponsive(n, m.time))) asked.gone.abort();
    if (m.type === 'time') return;
    if (m.type === 'requests') { now.missing = m.data.missing || []; m.data = withRates(m.data.requests, m.time); }
    if (m.type === 'transfers') m.data = m.data.transfers;
    if (m.type === 'plans') m.data = m.data.plans || [];
    now[m.type] = m.data;
    received.add(m.type);
    changed();
  };
}
function again() {
  tries++;
  unreachable = tries > machines().length; // before that, the next machine may answer at once
  changed();
  setTimeout(connect, unreachable ? 1000 : 50);
}
// back connects after a person has signed in.
export const back = () => { tries = 0; connect(); };
