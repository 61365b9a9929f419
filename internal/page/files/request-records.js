// @ts-check
// Joins the three sources of requests into one list. The feed has those that run or wait. Each node remembers its last finished ones,
// with their IDs and errors, even if the history is off. The history has the older ones.
import { tag } from './parts.js';
import { who } from './overview.js';

/**
 * A request of GET /api/v1/requests.
 * @typedef {{id: string, path: string, model: string, caller: string, asked: string, state: string, place?: number, node: string,
 *   engine?: string, why: string, priority: string, since: string, pieces: number, resumes: number, rate?: number,
 *   waited?: string, first?: string, took?: string, status?: number, error?: string, failed_node?: string, context?: number,
 *   wake_ms?: number, cpu_percent?: number, waiting_for_vram?: boolean, result?: string, timings?: Partial<Entry>}} Listed
 */

/**
 * An entry of GET /api/v1/history. A time that is missing or 0 was not recorded.
 * @typedef {{at: string, user: string, client: string, model: string, node: string, result: string, status?: number,
 *   queue_ms: number, total_ms: number, first_token_ms: number, load_ms?: number, prompt_ms?: number, generate_ms?: number,
 *   prompt_tokens?: number, output_tokens?: number, context?: number, loads?: number, timed_by?: string, entry_node?: string,
 *   engine?: string, why?: string, failed_node?: string, resumes?: number, wake_ms?: number, cpu_percent?: number,
 *   work?: {node: string, generate_ms?: number}[], saved_tokens?: number, gains?: {failovers: number, saved_tokens?: number}}} Entry
 */

/**
 * All that is known of a request. Its result may also be running or waiting. historyKey is the key that it has while only the history lists it.
 * @typedef {Entry & {key: string, historyKey?: string, start: number, sender: string, listed?: Listed}} Request
 */

/** @type {Record<string, number>} */
const units = { h: 3600e3, m: 60e3, s: 1e3, ms: 1, µs: 1e-3, ns: 1e-6 };

/** Returns the milliseconds of a duration such as 1m2.5s. @type {(text?: string) => number} */
function ms(text = '') {
  const parts = [...text.matchAll(/([\d.]+)([^\d.]+)/g)];
  return Math.round(parts.reduce((all, [, n, unit]) => all + Number(n) * (units[unit] || 0), 0));
}

/** @type {(r: {result: string}) => boolean} */
export const isLive = r => ['running', 'waiting'].includes(r.result);

/** @type {(r: {result: string}) => boolean} */
const isError = r => !isLive(r) && !['done', 'cancelled'].includes(r.result);

/** @type {(r: Listed) => Request} */
export function fromListed(r) {
  const [user, program] = r.caller.includes(' at ') ? r.caller.split(' at ') : ['', r.caller];
  const address = program.split(' ')[0];
  const isLoopback = address === '::1' || address.startsWith('127.');
  const start = Date.parse(r.since);
  const state = r.waiting_for_vram ? 'waiting' : r.state;
  return {
    key: [r.asked, r.since, r.id].join(' '), // clients choose the IDs, so two requests may have the same
    start,
    sender: who(r),
    listed: r,
    at: r.since,
    user,
    client: isLoopback ? r.asked : address, // as in the history
    entry_node: r.asked,
    model: r.model,
    node: r.node,
    engine: r.engine,
    why: r.why,
    result: r.result || state, // a request has no result until it has ended
    status: r.status,
    context: r.context,
    failed_node: r.failed_node,
    resumes: r.resumes,
    wake_ms: r.wake_ms,
    cpu_percent: r.cpu_percent,
    queue_ms: ms(r.waited),
    first_token_ms: ms(r.first),
    total_ms: r.took ? ms(r.took) : Math.max(0, Date.now() - start),
    ...r.timings,
  };
}

/** The list rounds a duration, and the history truncates it. @type {(r: Request, e: Entry) => boolean} */
function isSame(r, e) {
  const sameNodes = r.node === e.node && (!e.entry_node || e.entry_node === r.entry_node);
  return sameNodes && r.user === e.user && Math.abs(r.total_ms - e.total_ms) <= 1;
}

/**
 * Returns each finished request once, the newest first.
 * @param {Listed[]} recent
 * @param {Entry[]} entries
 * @returns {Request[]}
 */
export function finished(recent, entries) {
  const all = recent.map(fromListed).filter(r => !isLive(r));
  /** @type {Map<number, Request[]>} */
  const unmatched = new Map();
  for (const r of all) unmatched.set(r.start, [...unmatched.get(r.start) || [], r]);
  const keys = new Set();
  for (const e of entries) {
    const start = Date.parse(e.at);
    const candidates = unmatched.get(start) || [];
    const index = candidates.findIndex(r => isSame(r, e));
    let key = `${e.at} ${e.total_ms}`;
    while (keys.has(key)) key += '+';
    keys.add(key);
    if (index >= 0) {
      Object.assign(candidates.splice(index, 1)[0], e, { historyKey: key });
      continue;
    }
    all.push({ ...e, key, start, sender: e.user || e.client });
  }
  return all.sort((a, b) => b.start - a.start);
}

/** A client that fails over to another entry node numbers its requests: ID#2-resume. @type {(r: Request) => [string, number]} */
function responseOf({ listed, user, key }) {
  const [, id, attempt] = listed?.id.match(/^(.+)#(\d+)(-prepare|-resume)?$/) || [];
  return id ? [`${user} ${id}`, Number(attempt)] : [key, 1];
}

/** Keeps only the last request for each response, and says there if it has failed over. @type {(list: Request[]) => Request[]} */
export function oneForEachResponse(list) {
  /** @type {Map<string, Request[]>} */
  const responses = new Map();
  for (const r of list) {
    const [name] = responseOf(r);
    responses.set(name, [...responses.get(name) || [], r]);
  }

  return [...responses.values()].map(attempts => {
    const [last, ...earlier] = attempts.sort((a, b) => responseOf(b)[1] - responseOf(a)[1]);
    const failed = earlier.find(r => r.entry_node !== last.entry_node)?.entry_node;
    const lacksSome = attempts.length < responseOf(last)[1]; // a node that is down lists nothing
    return failed || lacksSome ? { ...last, failed_node: last.failed_node || failed, resumes: (last.resumes || 0) + 1 } : last;
  });
}

/** Applies the filters as the history's search does. @type {(r: Request, filters: Record<string, string>) => boolean} */
export function matches(r, { user, model, node, result }) {
  const is = (/** @type {string} */ wanted, /** @type {string} */ value) => !wanted || wanted.toLowerCase() === value.toLowerCase();
  const hasResult = result === 'error' ? isError(r) : is(result, r.result);
  const hasWorked = [r, ...r.work || []].some(part => is(node, part.node));
  return hasResult && is(user, r.user || r.client) && is(tag(model), tag(r.model)) && hasWorked;
}
