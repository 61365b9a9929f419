// @ts-check
// Lets the web UI connect to nodes that were exposed, joined or changed their address after it loaded.
//
// A document's Content-Security-Policy names the nodes that existed when it was served, and cannot change afterwards.
// So we load an empty, hidden frame from the same node. The frame gets the current policy, and connections to the new
// nodes use its fetch and WebSocket.

/** @typedef {typeof globalThis} Realm */

const retryAfter = 10_000; // milliseconds

/** The addresses that a document's policy allows, as HOST:PORT. @type {(doc: Document | null) => string[]} */
function allowedIn(doc) {
  const list = doc?.querySelector('meta[name=nodes]')?.getAttribute('content') || '';
  return list.split(' ').filter(Boolean);
}

/** The window that may connect to each address. @type {Map<string, Realm>} */
const realms = new Map(allowedIn(document).map(address => [address, globalThis]));

/** The last attempt. Its frame is set until it has proved useful. @type {{wanted: string, at: number, frame?: HTMLElement}} */
let attempt = { wanted: '', at: 0 };

/** Returns the window whose fetch and WebSocket may connect to the API at a URL. @type {(url: string) => Realm} */
export const realmFor = url => realms.get(url.replace(/^\w+:\/\//, '')) || globalThis;

/**
 * Gets a policy for the addresses that none allows yet. Call it regularly: it retries if the node that served the UI
 * is down or has not heard of an address yet.
 * @param {string[]} addresses HOST:PORT
 */
export function allow(addresses) {
  const wanted = addresses.filter(address => !realms.has(address)).join(' ');
  const justTried = wanted === attempt.wanted && Date.now() - attempt.at < retryAfter;
  if (!wanted || justTried) return;
  attempt.frame?.remove();
  const frame = document.createElement('iframe');
  attempt = { wanted, at: Date.now(), frame };
  frame.hidden = true;
  frame.src = new URL('nodes.html', import.meta.url).href;
  frame.onload = () => {
    for (const address of allowedIn(frame.contentDocument).filter(address => !realms.has(address))) {
      realms.set(address, /** @type {any} */ (frame.contentWindow));
      attempt.frame = undefined; // it must stay, because removing a frame ends its connections
    }
  };
  document.body.append(frame);
}
