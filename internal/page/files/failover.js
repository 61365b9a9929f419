// @ts-check
// Decides which addresses the web UI tries when its node fails, and which of them may get the session.
import { realmFor } from './reach.js';

/** @typedef {{id: string, condition: string, api_addr: string, api_vpn_addrs?: string[], api_tls?: boolean}} Node */

const probeTimeout = 2000; // milliseconds
const maxVPNAddresses = 4; // the Content-Security-Policy names no more

/** @type {(n: Node) => string[]} */
const vpnAddresses = n => n.api_vpn_addrs?.slice(0, maxVPNAddresses) ?? [];

/** Returns each HOST:PORT of a node's API. @type {(n: Node) => string[]} */
export const addressesOf = n => [n.api_addr, ...vpnAddresses(n)];

/** Reports whether a URL has a node's VPN address, or may be a name of MagicDNS. @type {(url: string, nodes: Node[]) => boolean} */
function usesVPN(url, nodes) {
  const { host, hostname } = new URL(url);
  const isBareName = /^[\w-]+$/.test(hostname) && hostname !== 'localhost';
  return isBareName || hostname.endsWith('.ts.net') || nodes.flatMap(vpnAddresses).includes(host);
}

/**
 * Returns a node's URLs, beginning with the network that the browser is using.
 * @type {(n: Node, nodes: Node[], currentURL: string) => string[]}
 */
export function urlsOf(n, nodes, currentURL) {
  const addresses = usesVPN(currentURL, nodes) ? [...vpnAddresses(n), n.api_addr] : addressesOf(n);
  return addresses.map(address => (n.api_tls ? 'https://' : 'http://') + address);
}

/**
 * Returns the URLs of the exposed nodes, the most promising first. The current node and those that were down come last: they may be back.
 * @type {(nodes: Node[], current: Node | undefined, currentURL: string) => string[]}
 */
export function failoverURLs(nodes, current, currentURL) {
  const others = nodes.filter(n => n !== current && n.condition !== 'dead');
  return [...new Set([...others, ...nodes])].flatMap(n => urlsOf(n, nodes, currentURL));
}

/**
 * Asks an address for its node id, without the session. On another network, a node's private address may belong to a stranger.
 * @type {(url: string, nodes: Node[]) => Promise<boolean>}
 */
export async function isMember(url, nodes) {
  try {
    const signal = AbortSignal.timeout(probeTimeout);
    const response = await realmFor(url).fetch(url + '/api/v1/health', { credentials: 'omit', redirect: 'error', signal });
    const health = await response.json();
    return nodes.some(n => n.id === health.node_id);
  } catch {
    return false;
  }
}
