// @ts-check
// Drain, Undrain and Remove, and the notices of those that have not finished.
import { h, ask, sign, tag, tell } from './parts.js';
import { now, call, may, redraw } from './feed.js';
import { button } from './forms.js';
import { dead, nodes } from './members.js';
import { lossesWith, lossNotice, offerReplacement } from './replace-node.js';
import { Departure, begun, copiesOf, forget, hasDeparted, nodePath, takeOut, unfinished, verbs } from './departure.js';
import { headingOf, showDeparture } from './departure-dialog.js';
import { acceptsChanges, explainRecovery } from './quorum.js';

/**
 * @typedef {import('./departure.js').Node & {unavailable?: string, engine?: {condition: string}}} Node
 * @typedef {import('./departure.js').Verb} Verb
 */

const lostSecrets = 'If it was lost or stolen, rotate the API keys that you gave to programs on it, and replace the keys of its engines, '
  + 'the secrets in its configuration file, and its Ollama’s key at ollama.com.';

/** @type {(n: Node) => void} */
export const drain = n => ask({
  title: `Drain ${n.name}?`, yes: 'Drain node', same: 'ollamamax drain ' + n.name,
  text: [
    'The node gets no new requests. Running responses either finish there or are resumed on another node.',
    'It stays in the cluster and keeps its models, and is drained until you undrain it. To free its memory for a few hours, reserve it instead.',
  ],
  run: () => depart(n, 'drain', () => tell(`Draining ${n.name}.`)),
});

/** @type {(n: Node) => void} */
export function remove(n) {
  if (!acceptsChanges()) return explainRecovery();

  const losses = lossesWith(n.name);
  ask({
    title: `Remove ${n.name} from the cluster?`, danger: true, yes: 'Remove node', same: 'ollamamax remove ' + n.name,
    text: ['It will need a new join token to rejoin.', dead(n) ? lostSecrets : 'For maintenance, drain it instead.', ...losses.map(lossNotice)],
    run: () => depart(n, 'remove', () => {
      tell(`Removed ${n.name}.`);
      offerReplacement(n.name, losses);
    }),
  });
}

/** Takes a node out of service. If a model needs it, the user decides. @type {(n: Node, verb: Verb, onDeparted: () => void) => Promise<void>} */
async function depart(n, verb, onDeparted) {
  try {
    await takeOut(n, verb);
    onDeparted();
  } catch (error) {
    const problem = /** @type {import('./departure.js').Problem} */ (error);
    if (problem.code === 'last_lender') {
      return ask({
        title: `A split model needs ${n.name}`, danger: true, yes: `${verbs[verb].button} anyway`, same: `ollamamax ${verb} ${n.name} --force`,
        text: [problem.reason + '.', 'If you continue, that model cannot run.'],
        run: () => takeOut(n, verb, '?force=true').then(onDeparted),
      });
    }
    if (problem.code === 'no_quorum' && verb === 'remove') return explainRecovery();
    if (!problem.lastReplicas) throw problem;

    const running = begun.get(n.id);
    showDeparture(running && running.stage !== 'failed' ? running : new Departure(n, verb, problem.lastReplicas, onDeparted));
  }
}

/** Ends a drain or a reservation. @type {(n: Node) => Promise<void>} */
export async function undrain(n) {
  try {
    const obstacle = obstacleOf(await call('POST', nodePath(n) + '/undrain'));
    const ended = n.state === 'active' ? 'has ended its reservation' : 'is no longer drained';
    tell(obstacle ? `${n.name} ${ended}, but ${obstacle}.` : `${n.name} accepts requests again.`);
  } catch (problem) {
    tell(/** @type {Error} */ (problem).message);
  }
}

/** Says what, other than a drain, keeps a node from serving requests. @type {(n: Node) => string | false} */
function obstacleOf(n) {
  if (n.condition !== 'alive') return 'it is not responding';
  if (n.unavailable) return `it is reserved by its owner: ${n.unavailable}`;
  return ['down', 'starting'].includes(n.engine?.condition ?? '') && 'its engine is not serving';
}

/** Returns a notice for each drain or removal that this browser has begun, until it has happened or is dismissed. @returns {unknown[]} */
export function departureNotices() {
  return Object.entries(unfinished()).map(([id, verb]) => {
    const d = begun.get(id);
    const awaitsResult = d && d.stage !== 'failed';
    if (!awaitsResult && hasDeparted(id, verb)) return d ? d.end() : forget(id);

    const n = /** @type {Node[]} */ (nodes()).find(n => n.id === id);
    if (!n || !may('operator')) return false;
    return h('div', { class: 'banner unfinished', 'data-key': 'unfinished ' + id }, d ? ofThisTab(d) : ofAnotherTab(n, verb));
  });
}

/** @type {(d: Departure) => unknown[]} */
const ofThisTab = d => [
  sign(d.stage === 'failed' ? 'look' : 'rest'),
  h('p', {}, h('b', {}, headingOf(d) + '. '), d.stage === 'failed' ? d.problem : 'Keep this tab open.'),
  button('Show', () => showDeparture(d), d.node.name),
];

/** The other tab may still be open, so the text holds either way. @type {(n: Node, verb: Verb) => unknown[]} */
function ofAnotherTab(n, verb) {
  const held = /** @type {import('./model.js').Model[]} */ (now.models).filter(m => m.replicas.some(r => r.node === n.name));
  const copies = held.flatMap(m => copiesOf(m.name)).filter(t => t.state === 'running' && t.node !== n.name);
  return [
    sign('look'),
    h('p', {}, h('b', {}, `${n.name} has not been ${verbs[verb].past}. `),
      'That happens after its models have been copied, but only if the tab that asked for it is still open.',
      copies.map(t => ` ${tag(t.model)} is still being copied to ${t.node}.`)),
    h('span', { class: 'row' },
      button('Continue…', () => (verb === 'drain' ? drain : remove)(n)),
      button('Dismiss', () => { forget(n.id); redraw(); })),
  ];
}
