// @ts-check
// Says where a request's time went, and why its node was chosen. Every sentence rests on a recorded value.
import { h, exact, factList, num, span, sum } from './parts.js';
import { where } from './engines.js';
import { isLive } from './request-records.js';

/** @typedef {import('./request-records.js').Request} Request */
/** @typedef {{kind: string, name: string, time: number, text: string}} Phase */

const shortest = 100; // milliseconds; a shorter phase gets no sentence
const shortestLoad = 500; // Ollama also reports its check of a loaded model as load time
const slow = 1000; // a quicker request needs no cause

/** @type {(time: number) => string} */
export const brief = time => time < shortest ? 'under 0.1 s' : span(time);

/** @type {(n: number) => string} */
const tokens = n => `${num(n)} ${n === 1 ? 'token' : 'tokens'}`;

/** @type {(r: Request) => boolean} */
const failedOver = r => Boolean(r.failed_node || r.resumes);

/** @type {(r: Request) => Phase[]} */
function queuePhases(r) {
  const asleep = Math.min(r.wake_ms || 0, r.queue_ms);
  const queued = r.queue_ms - asleep;
  const sleeper = r.resumes ? 'The first node' : r.node;
  const verb = r.result === 'waiting' ? 'has waited' : 'waited';
  return [
    { kind: 'wake', name: 'waking the node', time: asleep,
      text: `${sleeper} was asleep, and waking it took at least ${brief(asleep)}.` },
    { kind: 'wait', name: 'in the queue', time: queued,
      text: `The request ${verb} ${asleep ? 'another ' : ''}${brief(queued)} in the queue.` },
  ];
}

/** Returns the phases that the engine has reported. @type {(r: Request) => Phase[]} */
function reportedPhases(r) {
  const { prompt_ms: prompt = 0, prompt_tokens: count = 0 } = r;
  const size = count > 0 && !r.resumes ? ` of ${tokens(count)}` : '';
  return [
    loadPhase(r),
    { kind: 'read', name: 'processing the prompt', time: prompt, text: `Processing the prompt${size} took ${brief(prompt)}.` },
    generationPhase(r, r.generate_ms || 0),
  ];
}

/** Returns the phases as the entry node saw them, which cannot tell loading from processing. @type {(r: Request) => Phase[]} */
function observedPhases(r) {
  const load = loadPhase(r);
  const runs = r.result === 'running';
  const streamed = Boolean(r.generate_ms || r.listed?.pieces);
  const end = streamed && r.first_token_ms ? r.first_token_ms : r.total_ms;
  const before = Math.max(0, end - r.queue_ms - load.time);
  const generation = generationPhase(r, r.generate_ms || r.total_ms - end);
  if (streamed) {
    const further = load.time || r.queue_ms >= shortest ? 'another ' : '';
    const unknown = load.time ? '' : ' That may include waiting in the engine and loading the model, besides processing the prompt.';
    const text = `The first token came after ${further}${brief(before)}.${unknown}`;
    return [load, { kind: 'read', name: 'before the first token', time: before, text }, generation];
  }
  const text = runs
    ? `Nothing has been streamed for ${brief(before)}.`
    : `The request ran for ${brief(before)}, and that time was not recorded in more detail.`;
  return [load, { kind: 'other', name: 'not broken down', time: before, text }];
}

/** @type {(r: Request) => Phase} */
function loadPhase({ load_ms: reported = 0 }) {
  const time = reported >= shortestLoad ? reported : 0;
  return { kind: 'load', name: 'loading the model', time, text: `Loading the model took ${brief(time)}.` };
}

/** @type {(r: Request, time: number) => Phase} */
function generationPhase(r, time) {
  const count = r.output_tokens || 0;
  let text = `Generating took ${brief(time)}.`;
  if (r.result === 'running') {
    text = `It has been generating for ${brief(time)}.`;
  } else if (r.work) {
    text = `Generating took ${brief(time)}: ${r.work.map(part => `${brief(part.generate_ms || 0)} on ${part.node}`).join(', ')}.`;
  } else if (count > 1 && !r.resumes) {
    const about = r.timed_by ? '' : 'about ';
    text = `Generating ${about}${tokens(count)} took ${brief(time)}, at ${about}${num(1000 * count / time)} tokens/s.`;
  }
  return { kind: 'write', name: 'generating', time, text };
}

/** Returns the phases that took noticeable time, in their order. @type {(r: Request) => Phase[]} */
function phases(r) {
  const all = queuePhases(r);
  if (r.node && r.result !== 'waiting') all.push(...r.timed_by ? reportedPhases(r) : observedPhases(r));
  const rest = r.total_ms - sum(all, (/** @type {Phase} */ p) => p.time);
  if (rest >= Math.max(shortestLoad, r.total_ms / 10)) {
    const includes = failedOver(r) ? ' It includes the wait for the failover.' : '';
    const text = `${r.timed_by ? "The engine's" : 'These'} timings do not account for the remaining ${brief(rest)}.${includes}`;
    all.push({ kind: 'other', name: 'not accounted for', time: rest, text });
  }
  return all.filter(p => p.time >= shortest);
}

/** Returns the phase that took more than half of a slow request's time. @type {(r: Request) => Phase | undefined} */
function dominant(r) {
  return phases(r).find(p => r.total_ms >= slow && p.kind !== 'other' && p.time > r.total_ms / 2);
}

/** Says in a few words that a request failed over, or "". @type {(r: Request) => string} */
export function failover({ resumes, failed_node: failed, gains }) {
  if (!failed && resumes) return 'resumed from another node';
  if (!failed) return gains?.failovers ? 'the client reconnected after a failure' : '';
  return `${resumes ? 'resumed' : 'retried'} after ${failed} failed`;
}

/** Says in a few words what took the time, or "". @type {(r: Request) => string} */
export function cause(r) {
  const most = !isLive(r) && dominant(r);
  return [most && `mostly ${most.name}`, r.cpu_percent && `${r.cpu_percent}\u00a0% on the CPU`].filter(Boolean).join(', ');
}

/** @type {Record<number, string>} */
const failures = {
  400: 'The request was not valid.',
  403: 'The API key does not allow this request.',
  404: 'The model or route was not found.',
  413: 'The request was too large.',
  429: 'A rate limit or quota was reached.',
  503: 'No node could serve the request.',
  504: 'The request timed out.',
};

/** @type {(r: Request) => string} */
function headline(r) {
  const { status = 0, listed } = r;
  switch (r.result) {
    case 'waiting':
      if (listed?.waiting_for_vram) return `The request is waiting for VRAM on ${r.node}, until another model's response has ended.`;
      return 'The request is queued until a node with this model can take it.';
    case 'running':
      return `The request has been running for ${brief(r.total_ms)}.`;
    case 'done': {
      const most = dominant(r);
      return `The request took ${brief(r.total_ms)}${most ? ', mostly ' + most.name : ''}.`;
    }
    case 'cancelled':
      if (listed?.state === 'left') return 'The client disconnected before the response was complete.';
      return listed?.error ? `The request was cancelled: ${listed.error}` : 'The request was cancelled, or reached its deadline.';
  }
  if (status < 400) return listed?.error ? `The response was interrupted: ${listed.error}` : 'The response was interrupted.';
  return `${listed?.error || failures[status] || 'The request failed.'} (status ${status})`;
}

/** @type {(r: Request) => string} */
function offload({ cpu_percent: percent, node, result }) {
  const ran = result === 'running' ? 'runs' : 'ran';
  if (percent === 100) return `The model ${ran} entirely on the CPU of ${node}.`;
  if (!percent) return '';
  return `${percent} % of the model ${ran} on the CPU of ${node}, which is slower than its GPU. `
    + 'A smaller model or context window, or more free VRAM, may let all of it fit.';
}

/** @type {(r: Request) => string[]} */
function timeSentences(r) {
  const loadedUntimed = r.loads && !r.resumes && !loadPhase(r).time;
  const sentences = phases(r).map(p => p.text);
  return [...sentences, loadedUntimed ? 'The model was not loaded when the node was chosen.' : '', offload(r)].filter(Boolean);
}

/**
 * The reason was recorded when the node was chosen. Its engine may then still have been loading the model, or have loaded it again.
 * @type {(r: Request) => string}
 */
export function reason(r) {
  const { why = '' } = r;
  return loadPhase(r).time ? why.replace(/\bmodel loaded\b/, 'model wrongly expected to be ready') : why;
}

/** @type {(r: Request) => string[]} */
function nodeSentences(r) {
  if (r.result === 'waiting' && !r.listed?.waiting_for_vram) return [];
  if (!r.node) return [r.why || 'No node got the request.'];
  const sentences = [r.why ? `Routed to ${where(r)}: ${reason(r)}.` : `Routed to ${where(r)}. The reason was not recorded.`];
  const others = (r.work || []).map(part => part.node).filter(node => node !== r.node && node !== r.failed_node);
  if (others.length) sentences.push(`${others.join(', ')} also worked on it.`);
  if (r.failed_node) {
    sentences.push(`${r.failed_node} failed, so the ${r.resumes ? 'response was resumed' : 'request was retried'}.`);
  }
  return sentences;
}

/** @type {(spent: Phase[]) => HTMLElement | false} */
function bar(spent) {
  return spent.length > 1 && h('div', { 'aria-hidden': 'true' },
    h('p', { class: 'times' }, spent.map(p => h('i', { class: p.kind, css: { 'flex-grow': p.time } }))),
    h('p', { class: 'spent num' }, spent.map(p => h('span', {}, h('i', { class: p.kind }), `${brief(p.time)} ${p.name}`))));
}

/** @type {(title: string, sentences: string[]) => HTMLElement | false} */
function answer(title, sentences) {
  return sentences.length > 0 && h('div', {}, h('h3', {}, title), h('ul', {}, sentences.map(text => h('li', {}, text))));
}

/** @type {(r: Request) => HTMLElement} */
export function why(r) {
  const { listed } = r;
  const exactCounts = r.timed_by && !r.resumes;
  const count = (/** @type {number | undefined} */ n) => n && (exactCounts ? '' : 'about ') + tokens(n);
  const saved = r.saved_tokens || r.gains?.saved_tokens;
  const facts = [
    ['Started', exact(new Date(r.start))],
    ['Client', listed?.caller || [r.user, r.client].filter(Boolean).join(' at ')],
    ['Entry node', r.entry_node],
    ['Prompt', count(r.prompt_tokens)],
    ['Saved by a checkpoint', saved && `at least ${tokens(saved)} of the prompt`],
    ['Response', count(r.output_tokens)],
    ['Context window', r.context && tokens(r.context)],
    ['Route', listed?.path],
    ['Request ID', listed && h('a', { href: '#/requests/' + encodeURIComponent(listed.id) }, listed.id)],
  ];
  return h('div', { class: 'why' },
    h('p', {}, h('b', {}, headline(r))),
    bar(phases(r)),
    h('div', { class: 'answers' }, answer('Where the time went', timeSentences(r)), answer('Why this node', nodeSentences(r))),
    factList(facts.filter(([, value]) => value)));
}
