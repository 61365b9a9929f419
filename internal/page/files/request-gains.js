// @ts-check
// What the Overview's gains and their lists of requests have in common.
import { h } from './parts.js';

/** The title of each gain, by its name in the API. */
export const gainTitles = new Map([
  ['long_prompts', 'Long prompts that were saved from truncation'],
  ['saved_tokens', 'Requests that reused a part of their prompt which Ollama alone would have processed again'],
  ['failovers', 'Responses that survived a failure'],
  ['other_nodes', 'Requests that another node served'],
]);

/** Returns the path that counts a gain, and lists its newest requests. @type {(gain: string, limit: number) => string} */
export const gainSearch = (gain, limit) => `/api/v1/history?since=7d&gain=${gain}&limit=${limit}`;

/** Says whose requests were not counted, in one sentence for each reason. @type {(gaps: {node: string, reason: string}[]) => unknown[]} */
export function uncounted(gaps) {
  const reasons = new Set(gaps.map(gap => gap.reason));
  return [...reasons].map(reason => {
    const nodes = gaps.filter(gap => gap.reason === reason).map(gap => gap.node);
    return h('p', { class: 'dim' }, `Requests sent to ${nodes.join(' or ')} may be missing: ${reason}.`);
  });
}
