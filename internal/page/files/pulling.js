// @ts-check
// A pull or update that is running: its progress, and the button that cancels it. Also why a pull has failed.
import { h, ask, size, tag } from './parts.js';
import { now, may, call } from './feed.js';
import { path, typed } from './model-parts.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {{model: string, node: string, digest: string, size: number, have: number, state: string, reason?: string}} Transfer
 */

/** The transfer that is furthest with a version that no node has yet. Others are replications. @type {(m: Model) => Transfer | undefined} */
export function pullOf(m) {
  const wanted = m.wanted?.digest;
  const isHeld = (/** @type {string | undefined} */ digest) => Boolean(digest) && m.replicas.some(r => (r.digest || r.weights) === digest);
  const pulls = transfersOf(m).filter(t => !t.digest || !(isHeld(t.digest) || isHeld(wanted)));
  return pulls.sort((a, b) => b.have - a.have)[0];
}

/** @type {Record<string, string>} */
const stateWords = { waiting: 'Waiting', retrying: 'Retrying', failed: 'Failed' };

/** Says why transfers make no progress, as their nodes report it. @type {(transfers: Transfer[]) => HTMLElement[]} */
export const reasons = transfers => transfers.filter(t => t.reason).map(t =>
  h('span', { class: t.state === 'waiting' ? 'reason' : 'reason problem', role: 'status' }, `${stateWords[t.state] ?? t.state} on ${t.node}: ${t.reason}`));

/** @type {(m: Model) => Transfer[]} */
export const transfersOf = m => /** @type {Transfer[]} */ (now.transfers).filter(t => tag(t.model).toLowerCase() === tag(m.name).toLowerCase());

const downloadIsKept = 'The downloaded part is kept for a day, so that the next pull resumes it.';

/** @type {(m: Model, kind: string) => void} */
function cancel(m, kind) {
  ask({
    title: `Cancel the ${kind} of ${tag(m.name)}?`,
    yes: `Stop the ${kind}`, // the dialog's other button is Cancel
    same: `ollamamax pull ${typed(m)} --cancel`,
    text: ['The download stops on all nodes, whoever started it.', downloadIsKept, kind === 'update' && 'The version that the nodes have now stays.'],
    run: async () => {
      await call('DELETE', path(m.name) + '/download');
      return `Cancelled the ${kind} of ${tag(m.name)}. ${downloadIsKept}`;
    },
  });
}

/** @type {(m: Model) => HTMLElement | false} */
export function pullProgress(m) {
  const pull = pullOf(m);
  if (!pull) return false;
  const [kind, doing] = m.replicas.length > 0 ? ['update', 'Updating'] : ['pull', 'Pulling'];
  const progress = pull.size > 0 ? `: ${Math.floor(100 * pull.have / pull.size)} % of ${size(pull.size)}` : '…';
  const label = `Cancel the ${kind} of ${tag(m.name)}`;
  return h('small', { class: 'pulling num', 'data-key': 'pulling' },
    h('span', {}, pull.state === 'failed' ? `The ${kind} has failed` : doing + progress), ' ',
    may('operator') && h('button', { type: 'button', class: 'plain', 'aria-label': label, onclick: () => cancel(m, kind) }, 'Cancel…'),
    reasons(transfersOf(m)));
}

/** @typedef {{id: string, class: string, what: string, ended?: string, timeline: {text: string}[]}} Fault */

/** The pulls that have failed after their download had begun, each with its error. @returns {HTMLElement[]} */
export function failedPulls() {
  const faults = /** @type {Fault[]} */ (now.faults).filter(f => f.class === 'pull_failed' && !f.ended);
  return faults.map(f => {
    const error = f.timeline.findLast(e => e.text.includes(': ')); // an error follows its node's name, unlike the fault's own events
    return h('p', { class: 'problem', role: 'alert', 'data-key': f.id }, `${f.what}. `, error?.text);
  });
}
