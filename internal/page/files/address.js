// @ts-check
// Finds the address that is most likely to stay up, for bookmarks and clients.
import { h, command } from './parts.js';
import { exposedURL, home, now, self } from './feed.js';

/** @typedef {{name: string, condition: string, stays_on?: boolean, intermittent?: boolean}} Machine */

export const clusterName = 'ollamamax.local';

/** @type {(url: string) => boolean} */
export const isLoopback = url => /^((.+\.)?localhost|127\.[\d.]+|0\.0\.0\.0|\[::1?\])$/.test(new URL(url).hostname);

/** Returns a URL with the cluster's name, or '' unless it has a plain address of a LAN. @type {(url: string) => string} */
export function byClusterName(url) {
  const { hostname, origin } = new URL(url);
  const onLAN = /^(10|172\.(1[6-9]|2\d|3[01])|192\.168)(\.\d+)+$/.test(hostname) && url === origin;
  return onLAN ? url.replace(hostname, clusterName) : '';
}

/** @returns {Machine[]} */
const nodes = () => /** @type {{nodes: Machine[]} | null} */ (now.nodes)?.nodes || [];

/** @type {(n: Machine) => number} */
const steadiness = n => Number(Boolean(n.stays_on)) - Number(Boolean(n.intermittent));

/** @type {(n: Machine) => string} */
const subnet = n => exposedURL(n).replace(/\.\d+:\d+$/, '');

/** Returns the URL of the exposed node that is least likely to be turned off, or ''. View.LivingURLs has the same rule. @returns {string} */
export function steadiestNode() {
  const online = [self(), ...nodes()].filter(n => n?.condition === 'alive' && exposedURL(n));
  const [best] = online.filter(n => subnet(n) === subnet(online[0])).sort((a, b) => steadiness(b) - steadiness(a));
  return best ? exposedURL(best) : '';
}

/** Returns the address for bookmarks and clients. A host name, a proxy or a floating address is kept. @returns {string} */
export function steadiestURL() {
  const isOneNode = isLoopback(home) || nodes().some(n => exposedURL(n) === home);
  return (isOneNode && steadiestNode()) || home;
}

/** @type {(url: string) => string} */
function whenItWorks(url) {
  if (new URL(url).hostname === clusterName) return 'It works while any exposed node is on. Open it only on this network.';
  if (isLoopback(url)) return 'It works only on this machine.';
  const node = nodes().find(n => exposedURL(n) === url);
  return node ? `It works while ${node.name} is on.` : '';
}

/** The section that says which address to bookmark. @returns {HTMLElement} */
export function bookmark() {
  const url = isLoopback(home) ? home : steadiestURL();
  const elsewhere = url === home ? '' : ' You have to sign in there, and your chats stay here.';
  return h('section', { class: 'bookmark' }, h('h2', {}, 'Bookmark'),
    command(url + '/ui/', { said: 'Copied.', note: `Bookmark this address, or add it to your home screen. ${whenItWorks(url)}${elsewhere}` }),
    !isLoopback(url) && h('p', { class: 'dim' }, 'On an iPhone or iPad, turn off “Open as Web App” when you add it, so that you stay signed in. '
      + 'If the icon asks you to sign in, paste your API key there once.'));
}
