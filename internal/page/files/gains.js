// @ts-check
// The Overview's section on what OllamaMax has gained over Ollama alone in the last seven days.
import { h, factList, num } from './parts.js';
import { me, may, call, redraw, self } from './feed.js';
import { dead, isSingleNode, nodes } from './members.js';
import { gainSearch, gainTitles, uncounted } from './request-gains.js';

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

/** @type {(gain: string, count: number) => HTMLElement} */
function figure(gain, count) {
  const number = h('b', { class: 'num' }, num(count));
  if (count === 0) return number;
  return h('a', { href: '#/requests/?gain=' + gain }, number, count === 1 ? ' request' : ' requests');
}

/** Returns the section, or false while there is no count. Nodes up to 0.7.0 send none. @type {() => HTMLElement | false} */
export function gains() {
  refresh();
  if (!last.value?.gains) return false;

  const { gains: counts, gaps } = last.value;
  const applicable = [...gainTitles].filter(([gain]) => !isSingleNode() || gain === 'long_prompts' || counts[gain] > 0);
  const whose = may('operator') ? '' : 'for your requests ';
  return h('section', { class: 'gains', 'data-key': 'gains' },
    h('h2', {}, `What OllamaMax did ${whose}in the last 7 days`),
    factList(applicable.map(([gain, title]) => [title, figure(gain, counts[gain])])),
    uncounted(gaps));
}
