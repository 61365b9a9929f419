// @ts-check
// The Overview's section on what OllamaMax has gained over Ollama alone in the last seven days.
import { h, num, s } from './parts.js';
import { icon } from './icons.js';
import { me, may, call, redraw, self } from './feed.js';
import { dead, isSingleNode, nodes } from './members.js';
import { gainSearch, uncounted } from './request-gains.js';

/** @typedef {{gains?: Record<string, number>, gaps: {node: string, reason: string}[]}} Counted */

// Each count makes every node read a week of its history.
const refreshEvery = 60_000;

/** The last count. loaded.js does not keep it, because one failed request would then mark the whole Overview as outdated for a minute. */
const last = { caller: '', sources: '', at: 0, value: /** @type {Counted | undefined} */ (undefined) };
addEventListener('hashchange', () => { last.at = 0; });

/** Counts again if the last count is old, or if the user or the online nodes have changed. @type {() => Promise<void>} */
async function refresh() {
  const caller = `${me.user} ${me.role}`;
  if (caller !== last.caller) Object.assign(last, { caller, at: 0, value: undefined });

  const online = nodes().filter(n => !dead(n)).map(n => n.name);
  const sources = [self()?.id, ...online].join();
  const at = Date.now();
  const isFresh = sources === last.sources && at - last.at < refreshEvery;
  if (isFresh || document.hidden) return;

  Object.assign(last, { sources, at });
  const value = await call('GET', gainSearch('any', 0)).catch(() => undefined);
  if (last.at !== at) return; // a newer count has begun
  last.value = value;
  redraw();
}

/** @type {(kind: string, x: number, y: number, width: number) => SVGElement} */
const bar = (kind, x, y, width) => s('rect', { class: kind, x, y, width, height: 8, rx: 2 });

/**
 * @typedef {object} Gain
 * @property {string} name in the API
 * @property {() => SVGElement[]} drawing compares Ollama alone, in grey, with the cluster
 * @property {string[]} labels what follows a count of none, one and several
 * @property {string} tooltip
 * @property {string} [promise] stands in place of the figure while all counts are zero; a gain without one is shown only if it has occurred
 * @property {string} [promiseToOneNode]
 */

/** @type {Gain[]} */
const all = [
  {
    name: 'long_prompts',
    drawing: () => [s('path', { class: 'limit', 'stroke-dasharray': '2 3.5', d: 'M32 9v39' }), bar('without', 9, 16, 20), bar('with', 9, 32, 38)],
    labels: ['long prompts', 'long prompt was kept whole', 'long prompts were kept whole'],
    tooltip: 'These prompts did not fit a context window, and were read whole on another node or after a reload.',
    promise: 'A prompt that does not fit gets a larger context window, if another node or a reload has room for it.',
  },
  {
    name: 'saved_tokens',
    drawing: () => [bar('without', 9, 16, 38), s('path', { class: 'way', 'stroke-dasharray': '2 3.5', d: 'M10 36h24' }), bar('with', 37, 32, 10)],
    labels: ['prompt tokens', 'prompt token was not processed again', 'prompt tokens were not processed again'],
    tooltip: 'These tokens of shared system prompts and agents’ histories came from a checkpoint. Ollama alone would have processed them again.',
  },
  {
    name: 'failovers',
    drawing: () => [bar('without', 9, 16, 19), s('path', { class: 'limit', d: 'M33 16.5l7 7M40 16.5l-7 7' }),
      s('path', { class: 'way', d: 'M17 28v4a4 4 0 0 0 4 4h3' }), bar('with', 28, 32, 19)],
    labels: ['failovers', 'response survived a failure', 'responses survived a failure'],
    tooltip: 'These responses were resumed or retried after a failure.',
    promise: 'If a node fails in mid-sentence, another one that has the model finishes the response.',
    promiseToOneNode: 'With a second node, a response is resumed if one of them fails.',
  },
  {
    name: 'other_nodes',
    drawing: () => [bar('without', 9, 24, 11), s('path', { class: 'way', d: 'M23 28h2c5 0 2-10 7-10M25 28c5 0 2 10 7 10' }),
      bar('with', 35, 14, 12), bar('with', 35, 34, 12)],
    labels: ['requests on another node', 'request ran on another node', 'requests ran on another node'],
    tooltip: 'The entry node passed these requests on to another node.',
    promise: 'A request runs on another node if it should finish sooner there.',
    promiseToOneNode: 'With a second node, each request goes where it should finish first.',
  },
];

/** @type {(gain: Gain, ...text: unknown[]) => unknown[]} */
const illustrated = (gain, ...text) => [s('svg', { viewBox: '0 0 56 56', 'aria-hidden': 'true' }, gain.drawing()), h('p', {}, text)];

/** @type {(gain: Gain, count: number) => HTMLElement} */
function figure(gain, count) {
  const text = [h('b', { class: 'num' }, num(count)), ' ', h('span', {}, gain.labels[Math.min(count, 2)])];
  if (count === 0) return h('div', { class: 'gain' }, illustrated(gain, text));
  return h('a', { class: 'gain', href: '#/requests/?gain=' + gain.name, title: gain.tooltip }, illustrated(gain, text, icon('right')));
}

/** @type {(gain: Gain) => HTMLElement} */
const promise = gain => h('div', { class: 'gain' }, illustrated(gain, isSingleNode() && gain.promiseToOneNode || gain.promise));

/** Returns the section, or false while there is no count. @type {() => HTMLElement | false} */
export function gains() {
  refresh();
  if (!last.value?.gains) return false;

  const { gains: counts, gaps } = last.value;
  const period = `${may('operator') ? '' : 'for your requests '}in the last 7 days`;
  const shown = all.filter(gain => gain.promise || counts[gain.name] > 0);
  if (shown.every(gain => counts[gain.name] === 0)) {
    return h('section', { class: 'gains none', 'data-key': 'gains' },
      h('h2', {}, 'What OllamaMax can do ', h('span', {}, `None of this has happened ${period}.`)),
      h('ul', {}, shown.map(gain => h('li', {}, promise(gain)))),
      uncounted(gaps));
  }

  const applicable = shown.filter(gain => !isSingleNode() || !gain.promiseToOneNode || counts[gain.name] > 0);
  return h('section', { class: 'gains', 'data-key': 'gains' },
    h('h2', {}, 'What OllamaMax did ' + period),
    h('ul', {}, applicable.map(gain => h('li', {}, figure(gain, counts[gain.name])))),
    uncounted(gaps));
}
