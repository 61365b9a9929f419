// @ts-check
// The Overview's headline, which says whether all is well, and the advice below it.
import { h, plural, sign, when } from './parts.js';
import { isGuest, may, now, self } from './feed.js';
import { availableModels, clause, hasUnexpectedOutage, unavailableModels } from './availability.js';
import { holders } from './engines.js';
import { copiesUnderWay, failoverButton } from './failover-offer.js';
import { problemsFound } from './findings.js';
import { cacheAdvice } from './kv-cache.js';
import { dead, isAway, isSingleNode, nodes } from './members.js';
import { countSingles } from './model-parts.js';
import { acceptsChanges, recoveryAdvice } from './quorum.js';
import { kind, silent, steps, troubles } from './problems.js';
import { spillSentence, spillsOn } from './spills.js';

/**
 * @typedef {import('./members.js').Presence & {name: string, last_seen: string, cause?: string}} Machine
 * @typedef {unknown[] | undefined} Verdict a headline with its advice, or undefined if it does not apply
 */

/** @returns {{quorum: boolean, apart?: string}} */
const status = () => /** @type {any} */ (now.nodes);
const models = () => /** @type {import('./model.js').Model[]} */ (now.models);

/** @type {(...text: unknown[]) => HTMLElement} */
const advice = (...text) => h('p', { class: 'advice' }, text);

/** @type {(n: Machine, text?: string) => HTMLElement} */
const link = (n, text = n.name) => h('a', { href: '#/nodes/' + encodeURIComponent(n.name) }, text);

/** What to do about a dead node whose machine has shown the cause. @type {Record<string, string | undefined>} */
const remedies = {
  refused: 'The machine is on, but OllamaMax is not running there. Start it again. ',
  closed: 'OllamaMax has crashed there, or the machine was shut down. Start it again. ',
};

/** @type {(n: Machine) => string | undefined} */
const knownRemedy = n => remedies[n.cause ?? ''];

/** @type {(n: Machine) => boolean} */
const hasFailed = n => dead(n) && !isAway(n);

/** With alarm, the detail stands out. @type {(kind: string, title: unknown, detail?: unknown, alarm?: boolean) => HTMLElement} */
export const headline = (kind, title, detail, alarm) => h('div', { class: `verdict ${kind}${alarm ? ' alarm' : ''}` },
  sign(kind),
  h('h1', {}, title, detail && [' ', h('span', {}, detail)]));

/** Returns the most urgent verdict, and what it means for the models. @returns {unknown[]} */
export function verdict() {
  const warning = notAMember() ?? cutOff() ?? failedNodes() ?? activeFault() ?? silentNodes() ?? noQuorum() ?? needsAttention();
  const availability = [nodes().some(isAway) && availableModels(), unavailableModels()];
  const copies = copiesUnderWay();
  if (warning) return [warning, availability, copies];

  return [nodesAway() ?? noModels() ?? healthy(), availability, singleReplicas(Boolean(copies)), copies, cacheAdvice(nodes())];
}

/** @returns {Verdict} */
function notAMember() {
  const node = self();
  const advice = 'It only serves its own models. To keep it as a single node, create an API key.';
  if (node?.left) return [headline('look', `${node.name} is no longer in a cluster.`, advice)];

  const { apart } = status();
  if (apart) return [headline('look', `${node.name} serves requests, but cannot take part in configuration changes.`, apart + '.', true)];
}

/** @returns {Verdict} */
function cutOff() {
  const node = self();
  const others = nodes().filter(n => n !== node);
  const reachesNone = others.every(n => dead(n) && !n.asleep && !knownRemedy(n));
  if (!reachesNone || !others.some(hasFailed)) return;

  return [
    headline('down', `${node.name} cannot reach the other nodes.`, 'It is running on its own for now.'),
    advice('It still serves its own models. ',
      !status().quorum && 'Without a quorum, you cannot add nodes or make other configuration changes. ',
      !isGuest() && 'Check its network cable or Wi-Fi, and whether the other machines have power.'),
    // A laptop that has left its network must not take over a cluster that is healthy.
    !acceptsChanges() && !node.portable && recoveryAdvice(),
  ];
}

/** @returns {Verdict} */
function failedNodes() {
  const [first, ...others] = nodes().filter(hasFailed);
  if (!first) return;

  const online = nodes().filter(n => !dead(n)).length;
  const title = `${online} of ${nodes().length} nodes ${online === 1 ? 'is' : 'are'} online.`;
  const wasSeen = first.last_seen > '1'; // Go's zero time begins with 0001
  const ending = others.length > 0 ? `, and so did ${others.length} more.` : '.';
  const remedy = knownRemedy(first) ?? 'Check its power and network connection, and that OllamaMax is running there. ';

  return [
    headline('down', title, [link(first), ' stopped responding', wasSeen && [' ', when(first.last_seen)], ending], true),
    advice(!hasUnexpectedOutage() && 'Its requests fail over to other nodes that have the same models. ',
      !isGuest() && remedy,
      may('administrator') && acceptsChanges() && ['If it is gone for good, ', link(first, 'remove it'), '.']),
    !acceptsChanges() && recoveryAdvice(),
  ];
}

/** @returns {Verdict} */
function activeFault() {
  const [worst, ...others] = /** @type {{what: string}[]} */ (troubles());
  if (!worst) return;

  const more = others.length > 0 && h('a', { href: '#/faults' }, `And ${others.length} more.`);
  return [headline(kind(worst), worst.what + '.', more), steps(worst)];
}

/** @returns {Verdict} */
function silentNodes() {
  const [first, ...others] = silent();
  if (!first) return;

  const more = others.length > 0 && `Neither ${others.length > 1 ? 'are' : 'is'} ${plural(others.length, 'other node')}.`;
  return [headline('look', [link(first), ' is not responding.'], more)];
}

/** A single node lacks a quorum only while it starts, and nodesAway covers the voters that are away. @returns {Verdict} */
function noQuorum() {
  const isExpected = isSingleNode() || nodes().some(n => n.role === 'voter' && isAway(n));
  if (status().quorum || isExpected) return;

  const detail = 'Requests are served, but configuration changes must wait until more nodes are back.';
  return [headline('look', 'The cluster has no quorum.', detail)];
}

/** The Overview lists the details of these below the verdict. @returns {Verdict} */
function needsAttention() {
  const spills = nodes().flatMap(spillsOn);
  if (spills.length > 0) {
    const [title, detail] = spillSentence(spills);
    return [headline('look', title, detail)];
  }

  const problems = problemsFound();
  if (problems > 0) return [headline('look', `The cluster has ${plural(problems, 'problem')} to fix.`)];

  if (hasUnexpectedOutage()) return [headline('look', 'Some models are unavailable now.')];
}

/** @returns {Verdict} */
function nodesAway() {
  const away = nodes().filter(isAway);
  if (away.length === 0) return;

  const title = models().every(m => m.available === false) ? 'No model is available now.' : 'The cluster is healthy.';
  const who = clause(away.map(n => n.name), away.every(n => n.asleep) ? 'asleep' : 'away');
  const wakeable = away.filter(n => n.asleep && !n.no_wake);

  return [
    headline('rest', title, who + '.'),
    wakeable.length > 0 && advice('A sleeping node is woken when a request needs it.'),
    !acceptsChanges() && advice('Configuration changes must wait until enough nodes are back for a quorum.'),
  ];
}

/** @returns {Verdict} */
function noModels() {
  if (models().some(m => holders(m).length > 0)) return;

  // An engine that is starting has not listed its models yet.
  const starting = nodes().find(n => n.engine?.condition === 'starting');
  if (starting) return [headline('rest', `The engine of ${starting.name} is starting.`)];

  return [
    headline('fine', `${self().name} is ready.`, 'It has no models yet.'),
    !isGuest() && advice(h('a', { href: '#/models' }, 'Pull a model'), ' to get started.'),
  ];
}

/** @returns {Verdict} */
function healthy() {
  return [headline('fine', 'The cluster is healthy.', `${plural(nodes().length, 'node')}, ${plural(models().length, 'model')}.`)];
}

/** It is silent if each single replica is intended, or has nowhere to go. @type {(isCopying: boolean) => HTMLElement | false} */
function singleReplicas(isCopying) {
  const count = isCopying || models().some(m => m.only_copy) ? countSingles(models()) : 0;
  const subject = count === 1 ? 'One model has' : `${count} models have`;
  return count > 0 && h('div', { class: 'advice row', 'data-key': 'single replicas' },
    h('p', {}, `${subject} only one replica. `, h('a', { href: '#/models' }, 'See Models'), '.'),
    failoverButton());
}
