// @ts-check
// Whether a model can be used now, and if not, why. The node decides that, and this file puts it into words.
import { h, sign, tag } from './parts.js';
import { now } from './feed.js';
import { holders } from './engines.js';

/**
 * @typedef {import('./engines.js').Model} Model
 * @typedef {import('./engines.js').Replica} Replica
 * @typedef {{subject: string, state: string}} Obstacle what keeps a replica from serving, such as "pc" and "reserved"
 * @typedef {{subjects: string[], state: string, models: string[]}} Outage
 */

const maxNames = 5;
const maxSentences = 3;
const withAnd = new Intl.ListFormat('en-GB');

const models = () => /** @type {Model[]} */ (now.models);

/** Lists the first names, and counts the rest. @type {(names: string[]) => string} */
function listOf(names) {
  const rest = names.length - maxNames;
  return withAnd.format(rest > 1 ? [...names.slice(0, maxNames), `${rest} more`] : names);
}

/** @type {(names: string[]) => string} */
const isOrAre = names => names.length === 1 ? 'is' : 'are';

/** Returns a clause such as "pc and tower are away". @type {(names: string[], state: string) => string} */
export const clause = (names, state) => `${listOf(names)} ${isOrAre(names)} ${state}`;

/** @type {(m: Model) => boolean} */
export const isUnavailable = m => m.available === false && holders(m).length > 0;

/** Whether the model is available although none of its replicas serves. @type {(m: Model) => boolean} */
export const hasOnlyFallback = m => m.available === true && holders(m).every(r => r.outage);

/** A replica on a drained or reserved node can still be copied and unloaded. @type {(r: Replica) => boolean} */
export const isReachable = r => !['away', 'offline', 'engine_offline'].includes(r.outage ?? '');

/** @type {(r: Replica) => Obstacle} */
function obstacle({ node, outage = '' }) {
  if (outage === 'engine_offline') return { subject: `the engine of ${node}`, state: 'offline' };
  return { subject: node, state: outage === 'cannot_run' ? 'short of nodes that lend memory' : outage };
}

/** @type {(m: Model) => Obstacle[]} */
const obstaclesOf = m => isUnavailable(m) ? holders(m).map(obstacle) : [];

/** Groups the unavailable models by node. Nodes with the same state and models share an entry. @type {(list: Model[]) => Outage[]} */
function outages(list) {
  const lost = list.flatMap(m => obstaclesOf(m).map(found => ({ ...found, model: tag(m.name) })));
  const states = new Map(lost.map(({ subject, state }) => [subject, state]));

  /** @type {Map<string, Outage>} */
  const merged = new Map();
  for (const [subject, state] of states) {
    const names = new Set(lost.filter(found => found.subject === subject).map(found => found.model));
    const key = JSON.stringify([state, ...names]);

    /** @type {Outage} */
    const outage = merged.get(key) ?? { subjects: [], state, models: [...names] };
    outage.subjects.push(subject);
    merged.set(key, outage);
  }
  return [...merged.values()];
}

/** Says why no node can serve a model, or ''. @type {(name: string) => string} */
export function whyUnavailable(name) {
  const named = models().filter(m => tag(m.name) === tag(name).toLowerCase());
  return outages(named).map(({ subjects, state }) => clause(subjects, state)).join(' and ');
}

/** Returns the names of the nodes that can serve a model now. @type {(name: string) => string[]} */
export function servingNodes(name) {
  const replicas = models().filter(m => tag(m.name) === tag(name).toLowerCase()).flatMap(holders);
  return [...new Set(replicas.filter(r => !r.outage).map(r => r.node))];
}

/** Whether a model is unavailable for another reason than that its nodes are away. */
export const hasUnexpectedOutage = () => models().flatMap(obstaclesOf).some(found => found.state !== 'away');

/** Names the models that a node can serve now. @returns {HTMLElement | false} */
export function availableModels() {
  const names = models().filter(m => m.available).map(m => tag(m.name));
  return names.length > 0 && h('p', { class: 'advice available', 'data-key': 'available' },
    h('b', {}, listOf(names)), ` ${isOrAre(names)} available.`);
}

/** @type {(outage: Outage) => unknown[]} */
const sentence = ({ subjects, state, models }) =>
  [' ', h('b', {}, listOf(models)), ` ${isOrAre(models)} unavailable, because ${clause(subjects, state)}.`];

/** Names the models that no node can serve now, below the Overview's verdict. @returns {HTMLElement | false} */
export function unavailableModels() {
  const all = outages(models());
  return all.length > 0 && h('p', { class: 'advice unavailable', 'data-key': 'unavailable' },
    hasUnexpectedOutage() && sign('look'),
    all.slice(0, maxSentences).map(sentence),
    all.length > maxSentences && [' ', h('a', { href: '#/models' }, 'See all models.')]);
}

/** Says the same in the other views, about all models or those of a list. @type {(list?: Model[]) => HTMLElement | false} */
export function outageBanner(list = models()) {
  const all = outages(list);
  const isExpected = all.every(outage => outage.state === 'away');
  return all.length > 0 && h('div', { class: 'banner outages', 'data-key': 'outages' },
    sign(isExpected ? 'rest' : 'look'), h('p', {}, all.map(sentence)));
}
