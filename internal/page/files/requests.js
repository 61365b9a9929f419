// @ts-check
// The view Requests: filters, one list of running, queued and finished requests, and the history's charts.
import { h, code, head, num } from './parts.js';
import { now, may, me, redraw } from './feed.js';
import { running, waiting } from './overview.js';
import { button, choice, field } from './forms.js';
import { gaps, lacking, loaded } from './loaded.js';
import { charts, moment, totals } from './history-charts.js';
import { finished, fromListed, isLive, matches, oneForEachResponse } from './request-records.js';
import { gainSearch, gainTitles, uncounted } from './request-gains.js';
import { opened, requestTable, results } from './request-rows.js';

/** @typedef {import('./history-charts.js').Point} Point */
/** @typedef {import('./loaded.js').Entry} Loaded */
/** @typedef {import('./request-records.js').Request} Request */
/** @typedef {{since: number, until: number}} Span */

const minute = 60_000;
/** @type {Record<string, {step: number, steps: number}>} */
const periods = {
  hour: { step: 2 * minute, steps: 30 },
  day: { step: 60 * minute, steps: 24 },
  week: { step: 240 * minute, steps: 42 },
};
/** @type {Record<string, string>} */
const groups = { user: 'User', model: 'Model', node: 'Node' };

const pageSize = 20; // finished requests that one click adds
const mostFinished = 1000; // the history lists no more at once
const mostQueued = 200; // a queue can hold thousands of requests, which are too many to draw every second

/** @type {Record<string, string>} */
const filters = { period: 'day', by: 'user', user: '', model: '', node: '', result: '' };
let chosen = 0; // the start of the bar whose requests are listed; 0 for the whole period
let shown = pageSize;
let chartsShown = matchMedia('(min-width: 761px)').matches; // on a phone they take several screens

/** @type {(name: string, value: string) => void} */
function filter(name, value) {
  filters[name] = value.trim();
  /** @type {HTMLInputElement} */ (document.querySelector(`.filters [name=${name}]`)).value = value;
  if (name === 'period') chosen = 0;
  shown = pageSize;
  redraw();
}

/** @type {(at: number) => void} */
function choose(at) {
  chosen = at === chosen ? 0 : at;
  shown = pageSize;
  if (chosen) document.querySelector('.found h2')?.scrollIntoView({ block: 'nearest' });
  redraw();
}

/** @type {(event: {target: HTMLInputElement}) => void} */
const onchange = ({ target }) => filter(target.name, target.value);

function showMore() {
  shown += pageSize;
  redraw();
}

function form() {
  const anyResult = [['', 'All'], ['error', 'Any error']];
  const eachResult = Object.entries(results).map(([name, [, word]]) => [name, word]);
  return h('div', { class: 'filters', 'data-key': 'filters', onchange },
    choice('Period', 'period', Object.keys(periods).map(name => [name, 'Last ' + name]), filters.period),
    Object.entries(groups).map(([name, title]) => field(title, name, { type: 'search', placeholder: 'all', value: filters[name] })),
    choice('Result', 'result', [...anyResult, ...eachResult], filters.result));
}

/** The last response for the period and for a bar. @type {Record<string, {question: string, value: unknown}>} */
const previous = {};

/**
 * Searches the history. While the period moves on or the list grows, the previous response stays, so that nothing flickers.
 * @param {Span} span
 * @param {number} bar 0 for the whole period
 * @returns {Loaded}
 */
function search({ since, until }, bar) {
  const { period, ...rest } = filters;
  const query = new URLSearchParams({
    ...rest,
    limit: String(Math.ceil(shown / 100) * 100),
    step: periods[period].step + 'ms',
    since: new Date(since).toISOString(),
    until: new Date(until).toISOString(),
  });
  const entry = loaded('/api/v1/history?' + query, 15_000);
  const slot = bar ? 'bar' : 'period';
  const question = JSON.stringify([{ ...filters, by: '' }, bar, me.user, me.role]);
  if (entry.value) previous[slot] = { question, value: entry.value };
  const isAwaited = !entry.value && !entry.problem;
  return isAwaited && previous[slot]?.question === question ? { ...entry, value: previous[slot].value } : entry;
}

/** Each node remembers hundreds of finished requests. They are not in the feed, so the view polls them. */
const recentRequests = () => loaded('/api/v1/requests?recent&all', 2000);

/** @type {{recent?: unknown, history?: unknown, list: Request[]}} */
let joined = { list: [] };

/** Joins two responses once, and not for each frame. @type {(recent: Loaded, history?: Loaded) => Request[]} */
function finishedIn(recent, history) {
  if (recent.value !== joined.recent || history?.value !== joined.history) {
    const list = finished(recent.value?.requests || [], history?.value?.entries || []);
    joined = { recent: recent.value, history: history?.value, list };
  }
  return joined.list;
}

/** The live requests of the last frame. leftAt is when one left the feed. @type {(Request & {leftAt?: number})[]} */
let lastLive = [];
addEventListener('hashchange', () => { lastLive = []; });

/**
 * Returns the running requests, and then the queued ones. One that has just left the feed is not yet listed as finished, so it stays
 * until the next poll if somebody is reading it.
 * @param {Loaded} recent
 * @param {Request[]} ended
 * @param {(r: Request) => boolean} isRead
 * @returns {Request[]}
 */
function liveIn(recent, ended, isRead) {
  const fed = [...running(), ...waiting()].map(fromListed);
  const fedKeys = new Set(fed.map(r => r.key));
  const endedKeys = new Set(ended.map(r => r.key));
  const leaving = lastLive
    .filter(r => isRead(r) && !fedKeys.has(r.key))
    .map(r => ({ ...r, leftAt: r.leftAt ?? Date.now() }))
    .filter(r => r.leftAt >= (recent.at ?? 0));

  lastLive = [...leaving, ...fed].filter(r => !endedKeys.has(r.key));
  return lastLive;
}

/** @type {(span: Span, history: Loaded, listed: Loaded) => HTMLElement | false} */
function chartSection({ since }, history, listed) {
  if (!history.value?.total) return false;
  const { step, steps } = periods[filters.period];
  const bars = Array.from({ length: steps }, (_, i) => ({ at: since + i * step, points: /** @type {Point[]} */ ([]) }));
  for (const point of history.value.points) bars[(Date.parse(point.at) - since) / step]?.points.push(point);
  const toggle = () => {
    chartsShown = !chartsShown;
    redraw();
  };
  const whose = may('operator') ? 'the finished requests of the whole cluster' : 'your own finished requests';
  return h('section', { class: 'charts', 'data-key': 'charts' },
    h('h2', {}, 'Charts ', h('button', { type: 'button', onclick: toggle }, chartsShown ? 'Hide charts' : 'Show charts')),
    chartsShown && [
      h('p', { class: 'dim' }, `They count ${whose}. Click a bar to list its requests.`),
      charts(bars, chosen, choose),
      h('details', {}, h('summary', {}, 'Totals by user, model or node'),
        h('div', { class: 'filters', onchange }, choice('Group by', 'by', Object.entries(groups), filters.by)),
        totals(groups[filters.by], listed.value?.points || [], group => filter(filters.by, group))),
    ]);
}

/** Says which requests the list lacks. @type {(recent: Loaded, history: Loaded) => HTMLElement} */
function missing(recent, history) {
  /** @type {{node: string, reason: string}[]} */
  const historyGaps = history.value?.gaps || [];
  const silent = [...new Set([...now.missing, ...recent.value?.missing || []])];
  const unanswered = [recent, history].find(entry => !entry.value);
  return h('div', { class: 'missing', 'data-key': 'missing' },
    unanswered && gaps(unanswered),
    lacking(silent),
    historyGaps.filter(gap => !silent.includes(gap.node)).map(gap =>
      h('p', { class: 'dim' }, `Older requests sent to ${gap.node} may be missing, also from the charts: ${gap.reason}.`)));
}

/** @type {(span: Span, history: Loaded) => HTMLElement} */
function listSection({ since, until }, history) {
  const recent = recentRequests();
  const attempts = finishedIn(recent, history);
  const all = oneForEachResponse([...liveIn(recent, attempts, r => opened.has(r.key)), ...attempts]).filter(r => matches(r, filters));
  const inSpan = (/** @type {Request} */ r) => r.start >= since && (!chosen || r.start < until); // a node's clock may be ahead
  const ended = all.filter(r => !isLive(r) && inSpan(r));
  const live = all.filter(r => isLive(r) && (!chosen || inSpan(r)));
  const queued = live.filter(r => r.result === 'waiting');
  const list = [...live.filter(r => r.result === 'running'), ...queued.slice(0, mostQueued), ...ended.slice(0, shown)];
  const hasMore = Math.max(ended.length, history.value?.total || 0) > shown;
  const title = chosen ? `${moment(since)} to ${moment(until)}` : 'The last ' + filters.period;
  return h('section', { class: 'found', 'data-key': 'found' },
    h('h2', {}, title, ' ', chosen > 0 && button('Show the whole period', () => choose(0))),
    missing(recent, history),
    list.length > 0 && requestTable(list),
    list.length === 0 && recent.value && history.value && h('p', { class: 'dim' }, 'No requests match.'),
    queued.length > mostQueued && h('p', { class: 'dim' }, `The first ${mostQueued} queued requests are shown.`),
    hasMore && h('p', { 'data-key': 'more' }, shown < mostFinished
      ? button('Show more', showMore)
      : `These are the newest ${num(mostFinished)} requests. Use a filter or click a bar to see older ones.`));
}

/** Shows the requests with an ID. @type {(id: string) => unknown[]} */
function oneRequest(id) {
  const recent = recentRequests();
  const ended = finishedIn(recent);
  const hasID = (/** @type {Request} */ r) => r.listed?.id === id;
  const list = [...liveIn(recent, ended, hasID), ...ended].filter(hasID).slice(0, pageSize);
  const gone = 'No running or recent request has this ID. The history keeps no IDs, so look for an older request by its time.';
  return [
    h('div', { class: 'head' },
      h('div', {}, h('p', { class: 'crumb' }, h('a', { href: '#/requests' }, 'All requests')), h('h1', {}, 'Request ' + id))),
    h('section', { class: 'found', 'data-key': 'one' },
      h('h2', { class: 'hide' }, 'Details'),
      gaps(recent),
      list.length > 0 ? requestTable(list, true) : recent.value && h('p', { class: 'dim' }, gone)),
  ];
}

/** Shows the requests behind a number on the Overview. @type {(gain: string) => unknown[]} */
function requestsWithGain(gain) {
  const history = loaded(gainSearch(gain, mostFinished), minute);
  const heading = h('div', { class: 'head' },
    h('div', {}, h('p', { class: 'crumb' }, h('a', { href: '#/requests' }, 'All requests')), h('h1', {}, gainTitles.get(gain))));
  if (!history.value) return [heading, gaps(history)];

  const { total, entries } = history.value;
  const list = finished([], entries.slice(0, shown));
  const more = list.length < entries.length ? button('Show more', showMore) : `These are the newest ${num(list.length)} requests.`;
  return [
    heading,
    h('section', { class: 'found', 'data-key': 'gain' },
      h('h2', {}, `${num(total)} in the last 7 days`),
      uncounted(history.value.gaps),
      list.length > 0 && requestTable(list),
      list.length < total && h('p', { 'data-key': 'more' }, more)),
  ];
}

/** @type {(id: string) => unknown[]} */
export function requests(id) {
  const gain = [...gainTitles.keys()].find(name => id === '?gain=' + name);
  if (gain) return requestsWithGain(gain);
  if (id) return oneRequest(id);
  const { step, steps } = periods[filters.period];
  const until = Math.ceil(Date.now() / step) * step;
  const period = { since: until - steps * step, until };
  const span = chosen ? { since: chosen, until: chosen + step } : period;
  const history = search(period, 0);
  const listed = chosen ? search(span, chosen) : history;
  const isBusy = running().length + waiting().length > 0;
  const activity = isBusy ? `${running().length} running, ${waiting().length} queued.` : 'No requests are running.';
  const scope = may('operator') ? '' : ` Of ${me.user ? 'finished' : 'older'} requests, you see only your own.`;
  return [
    head('Requests', activity + scope),
    !me.role && h('p', { class: 'advice' },
      code('You are not signed in. To see the requests of all users, run `ollamamax ui` on this machine.')),
    form(),
    chartSection(period, history, listed),
    listSection(span, listed),
  ];
}
