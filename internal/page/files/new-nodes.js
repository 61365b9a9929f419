// @ts-check
// Says which models a new node lacks, and offers to copy them. The node decides which these are.
import { h, sign, plural, tag, tell } from './parts.js';
import { isGuest, may, redraw } from './feed.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {{id: string, name: string}} Machine
 */

/** In a cluster that was just set up, all nodes are new. */
const maxShown = 2;

/** The ids of the nodes whose advice was dismissed in this browser. @type {string[]} */
let dismissed = [];
try { dismissed = localStorage.dismissedNodes?.split(' ') ?? []; } catch { /* The browser forbids storage. */ }

/** @type {(n: Machine) => void} */
function dismiss(n) {
  dismissed.push(n.id);
  try { localStorage.dismissedNodes = dismissed.join(' '); } catch { /* The choice then lasts until the page is left. */ }
  redraw();
}

/** @type {(n: Machine, models: Model[]) => HTMLElement | false} */
function advice(n, models) {
  const missing = models.filter(m => m.suggested_nodes?.includes(n.name));
  if (isGuest() || missing.length === 0 || dismissed.includes(n.id)) return false;

  const one = missing.length === 1;
  const what = one ? tag(missing[0].name) : plural(missing.length, 'model');
  const copy = () => import('./replicas.js').then(dialogs => dialogs.addReplicas(missing, n.name), problem => tell(problem.message));
  return h('div', { class: 'advice row', 'data-key': 'new ' + n.id },
    h('p', {}, sign('look'), ` The new node ${n.name} lacks ${what}, so its GPU gets no requests for ${one ? 'it' : 'them'}.`),
    h('span', { class: 'row' },
      may('operator') && h('button', { type: 'button', onclick: copy }, `Copy to ${n.name}…`),
      h('button', { type: 'button', 'aria-label': `Dismiss the advice about ${n.name}`, onclick: () => dismiss(n) }, 'Dismiss')));
}

/** @type {(nodes: Machine[], models: Model[]) => (HTMLElement | false)[]} */
export const newNodeAdvice = (nodes, models) => nodes.map(n => advice(n, models)).filter(Boolean).slice(0, maxShown);
