// @ts-check
// The cluster's nodes, as the feed last reported them.
import { now } from './feed.js';

/**
 * @typedef {{condition: string, asleep?: boolean, leaving?: boolean, intermittent?: boolean, sleep?: object, portable?: boolean}} Presence
 */

/** Each view has its own type for the fields that it reads. @returns {any[]} */
export const nodes = () => /** @type {any} */ (now).nodes.nodes;

/** @type {(n: {condition: string}) => boolean} */
export const dead = n => n.condition === 'dead';

/** Whether any silence of a node is expected. @type {(n: Presence) => boolean} */
const mayVanish = n => Boolean(n.intermittent && (!n.sleep || n.portable));

/** Whether a node is absent without that being a fault: it is asleep, shut down or intermittent. @type {(n: Presence) => boolean} */
export const isAway = n => n.condition !== 'alive' && (n.asleep || n.leaving || mayVanish(n));

/** With a single node, the views leave out quorum, replicas, lending and Wake-on-LAN. */
export const isSingleNode = () => nodes().length === 1;
