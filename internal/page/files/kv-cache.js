// @ts-check
// Advice for nodes that lose time because their persistent KV cache is off.
import { h, sign, span } from './parts.js';
import { isGuest } from './feed.js';

/** @typedef {{name: string, os?: string, condition: string, cache_off?: {why?: string, seconds: number, costly?: boolean}}} Machine */

/**
 * Names the node that would gain most from `cache on`.
 * @param {Machine[]} nodes
 * @returns {HTMLElement | false}
 */
export function cacheAdvice(nodes) {
  const lost = (/** @type {Machine} */ n) => n.cache_off?.seconds ?? 0;
  const [worst] = nodes.filter(n => n.condition !== 'dead' && n.cache_off?.costly && !n.cache_off.why).sort((a, b) => lost(b) - lost(a));
  return !!worst && !isGuest() && h('p', { class: 'advice' }, sign('look'),
    ` The persistent KV cache is off on ${worst.name}, and processing prompts again has cost ${span(1000 * lost(worst))}. `,
    'The cache keeps long prompts when a model is unloaded, and stores them unencrypted on the node’s disk. To turn it on, run ',
    h('code', {}, (worst.os === 'linux' ? 'sudo ' : '') + 'ollamamax cache on'), ' there.');
}
