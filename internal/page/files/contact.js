// @ts-check
// Warns when what is on the screen is out of date. It covers every view and dialog, so they need no code for that.
import { h, sign, code, morphKids } from './parts.js';
import { now, me, self, exposedURL, nearestURL } from './feed.js';
import { outdated } from './loaded.js';

/** @typedef {{id: string, name: string, condition: string}} Node */

const maxLinks = 3;
const banner = /** @type {HTMLElement} */ (document.getElementById('contact'));
const dialog = /** @type {HTMLDialogElement} */ (document.getElementById('ask'));
const inDialog = h('p', { class: 'banner', role: 'alert' });

// The banner stays at the top, so whatever else stays there needs its height.
new ResizeObserver(() => document.body.style.setProperty('--banner', banner.offsetHeight + 'px')).observe(banner, { box: 'border-box' });

/** Shows or removes the warning. Call it after drawing a view. */
export function showContact() {
  const old = outdated(), lost = now.lost && !me.out;
  const warning = lost ? lostConnection() : old && failedRefresh(old);
  document.body.classList.toggle('stale', Boolean(warning));
  morphKids(banner, warning ? [h('p', { class: 'banner' }, sign('look'), h('span', {}, warning))] : []);
  if (!warning || !dialog.open) return inDialog.remove();
  inDialog.textContent ||= 'The connection to the cluster is interrupted, so this dialog may be out of date.';
  if (!inDialog.isConnected) dialog.firstChild?.after(inDialog);
}

/** A time of day does not tick, so screen readers announce the warning only once. @type {(at: number) => string} */
function timeOf(at) {
  const date = new Date(at), today = date.toDateString() === new Date().toDateString();
  return today ? date.toLocaleTimeString('en-GB') : date.toLocaleString('en-GB');
}

/** @type {(old: {at: number, problem: string}) => unknown[]} */
const failedRefresh = ({ at, problem }) =>
  [h('b', {}, 'Part of this view is out of date.'), ` It was last updated at ${timeOf(at)}. `, code(problem)];

/** @returns {unknown[]} */
function lostConnection() {
  /** @type {Node | undefined} */
  const node = self();
  if (!node) return [h('b', {}, 'Cannot connect to this node.'), ' Retrying…'];
  const all = /** @type {Node[]} */ (/** @type {any} */ (now).nodes.nodes);
  const others = all.filter(n => n !== node && n.condition !== 'dead'), exposed = others.filter(exposedURL);
  const links = exposed.slice(0, maxLinks).map((n, i) =>
    [i > 0 && ', ', h('a', { href: nearestURL(n) + '/ui/' + location.hash }, n.name)]);
  return [
    h('b', {}, 'Connection lost.'), ` What you see is from ${timeOf(now.at)} and may no longer be true. `,
    `${node.name} stopped responding, or this device is offline. ${whyNoFailover(others, exposed)} Retrying…`,
    links.length > 0 && [' You can also open the web UI on ', links, '.'],
  ];
}

/** @type {(others: Node[], exposed: Node[]) => string} */
function whyNoFailover(others, exposed) {
  if (others.length === 0) return 'No other node is online.';
  if (exposed.length === 0) return 'The web UI cannot fail over, because no other node is exposed on the network.';
  if (!me.user) return 'The web UI can only fail over if you sign in with an API key.';
  return 'No other node could be reached.';
}
