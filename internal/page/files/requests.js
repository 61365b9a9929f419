// @ts-check
// The view Requests: who gets an answer, who waits, what has finished, and why each request went where it did.
import { h, sign, num, span, when, head, factList, table, ask, tag } from './parts.js';
import { may, call, urlOf, redraw } from './feed.js';
import { who, running, waiting } from './overview.js';
import { where } from './engines.js';

/**
 * @typedef {{id: string, path: string, model: string, caller: string, asked: string, state: string, place?: number, node: string,
 *   engine?: string, why: string, priority: string, since: string, pieces: number, resumes: number, rate?: number,
 *   waited?: string, first?: string, took?: string, status?: number}} Request
 */

const step = 20; // finished requests that one click adds
let most = step;
/** The requests whose reason is shown. @type {Set<string>} */
const opened = new Set();

/** Clients choose the ids, so two requests may have the same. @type {(r: Request) => string} */
const keyOf = r => [r.asked, r.since, r.id].join(' ');

/** @type {Record<string, number>} */
const units = { h: 3600e3, m: 60e3, s: 1e3, ms: 1, µs: 1e-3, ns: 1e-6 };
/** The milliseconds of a duration such as 1m2.5s. @type {(text?: string) => number} */
const ms = (text = '') => [...text.matchAll(/([\d.]+)([^\d.]+)/g)].reduce((all, [, n, unit]) => all + Number(n) * (units[unit] || 0), 0);
/** @type {(time: number) => string} */
const brief = time => time < 100 ? 'under 0.1 s' : span(time);
/** @type {(r: Request) => number} */
const endOf = r => Date.parse(r.since) + ms(r.took);

// The feed has only running requests. The machines remember hundreds of finished ones each, so the view asks for them while it is open.
const finished = { list: /** @type {Request[] | null} */ (null), missing: /** @type {string[]} */ ([]), problem: '', next: 0 };

async function askForFinished() {
  const began = performance.now();
  if (began < finished.next) return;
  finished.next = Infinity;
  try {
    /** @type {{requests: Request[], missing?: string[]}} */
    const { requests, missing } = await call('GET', '/api/v1/requests?recent&all');
    const list = requests.filter(r => !['running', 'waiting'].includes(r.state)).sort((a, b) => endOf(b) - endOf(a));
    Object.assign(finished, { list, missing: missing || [], problem: '' });
  } catch (problem) {
    finished.problem = /** @type {Error} */ (problem).message;
  }
  const took = performance.now() - began;
  finished.next = performance.now() + Math.min(30000, Math.max(2000, 10 * took)); // a large cluster is asked less often
  redraw();
}

/** @type {Record<number, string>} */
const failures = {
  400: 'The request was not valid.', 403: 'The key does not allow it.', 404: 'No machine has that model.', 413: 'The request was too large.',
  429: 'A limit was reached.', 503: 'No machine could answer.', 504: 'Its time ran out.',
};

/** Says how a request that is not done has ended, or "". @type {(r: Request) => string} */
function ending({ state, status = 0 }) {
  if (state === 'left') return 'The program that asked left before the end.';
  if (state !== 'failed') return '';
  return status < 400 ? 'The answer broke off.' : `${failures[status] || 'It failed.'} (status ${status})`;
}

/** Draws how a request spent its time. @type {(r: Request) => HTMLElement} */
function times(r) {
  const all = r.took ? ms(r.took) : Math.max(0, Date.now() - Date.parse(r.since));
  const waited = Math.min(all, ms(r.waited)), first = r.first ? Math.max(waited, ms(r.first)) : all;
  /** @type {[string, string, number][]} */
  const parts = [
    ['wait', 'waiting for a machine', waited < 100 ? 0 : waited],
    ['read', r.first ? 'until the first word' : 'working', r.node ? first - waited : 0],
    ['write', 'writing', all - first],
  ];
  const spent = parts.filter(([, , time]) => time > 0);
  return h('div', {},
    h('p', { class: 'times', 'aria-hidden': 'true' }, spent.map(([kind, , time]) => h('i', { class: kind, css: { 'flex-grow': time } }))),
    h('p', { class: 'spent num' }, spent.map(([kind, word, time]) => h('span', {}, h('i', { class: kind }), `${brief(time)} ${word}`))));
}

/** @type {(r: Request) => HTMLElement} */
function reason(r) {
  const title = r.state === 'waiting' ? 'It waits until a machine with the model is free.' : r.node && r.why ? `${where(r)}: ${r.why}.` : r.why;
  const facts = [['Sent by', r.caller], ['Sent to', r.asked], ['Route', r.path], ['Request id', r.id]];
  return h('div', { class: 'why' }, h('p', {}, title && h('b', {}, title), ' ', ending(r)), times(r), factList(facts));
}

/**
 * The row of a request, and below it the reason if somebody has asked for it.
 * @param {Request} r
 * @param {HTMLElement[]} cells
 * @param {HTMLElement | false} action
 * @returns {(HTMLElement | false)[]}
 */
function rows(r, cells, action) {
  const key = keyOf(r), open = opened.has(key);
  const toggle = () => { if (!opened.delete(key)) opened.add(key); redraw(); };
  const question = r.state === 'waiting' ? 'Why wait?' : r.node && r.why ? `Why ${r.node}?` : 'Why?';
  const label = [h('span', { class: 'opt' }, question), h('span', { class: 'phone' }, 'Why?')];
  return [
    h('tr', { 'data-key': key },
      h('th', { scope: 'row' }, who(r), r.priority === 'low' && h('small', {}, 'can wait'), h('small', { class: 'phone' }, tag(r.model))),
      h('td', {}, tag(r.model)), cells,
      h('td', { class: 'num acts' }, h('button', { type: 'button', class: 'plain', 'aria-expanded': String(open), onclick: toggle }, label), action)),
    open && h('tr', { class: 'below', 'data-key': 'why ' + key }, h('td', { colspan: 7 }, reason(r))),
  ];
}

/** @type {(r: Request) => void} */
const stop = r => ask({
  title: `Stop the answer for ${who(r)}?`, danger: true, text: ['It ends where it is now. They can ask again.'], yes: 'Stop it',
  run: async () => {
    const path = `/api/v1/requests/${encodeURIComponent(r.id)}?node=${encodeURIComponent(r.asked)}`;
    await call('DELETE', path).catch(problem => {
      if (![404, 409].includes(problem.status)) throw problem;
      return call('DELETE', path, undefined, urlOf(r.asked)); // an older node passes nothing on, and takes it only from the page itself
    });
    return 'Stopped.';
  },
});

/** @type {(r: Request) => (HTMLElement | false)[]} */
function liveRows(r) {
  const runs = r.state === 'running', place = r.place === 1 ? 'next in line' : r.place ? `number ${r.place} in line` : 'waiting';
  return rows(r, [
    h('td', {}, runs ? [where(r), r.resumes > 0 && h('small', {}, 'went on with it')] : h('b', {}, place)),
    h('td', { class: 'num' }, runs && num(Math.round(r.rate || 0)) + ' tok/s'),
    h('td', { class: 'num opt' }, r.pieces > 0 && num(r.pieces) + ' tokens'),
    h('td', { class: 'num opt' }, when(r.since, '')),
  ], may('operator') && h('button', { type: 'button', class: 'opt', onclick: () => stop(r) }, 'Stop'));
}

/** @type {Record<string, [string, string]>} */
const results = { done: ['fine', 'Done'], failed: ['down', 'Failed'], left: ['rest', 'Left'] };

/** @type {(r: Request) => (HTMLElement | false)[]} */
function finishedRows(r) {
  const [kind, word] = results[r.state] || ['rest', 'Over'];
  return rows(r, [
    h('td', {}, where(r) || '–', h('small', { class: 'opt' }, r.why)),
    h('td', {}, h('span', { class: 'state ' + kind }, sign(kind), word)),
    h('td', { class: 'num opt' }, brief(ms(r.took))),
    h('td', { class: 'num opt' }, when(endOf(r))),
  ], false);
}

/** @returns {HTMLElement} */
function finishedSection() {
  const { list, missing, problem } = finished;
  const columns = [['Who'], ['Model'], ['Machine'], ['Result'], ['Took', 'num opt'], ['Ended', 'num opt'], ['Actions', 'mute']];
  const more = () => { most += step; redraw(); };
  return h('section', { class: 'finished', 'data-key': 'finished' }, h('h2', {}, 'Finished'),
    problem && h('p', { class: 'dim' }, problem),
    missing.length > 0 && h('p', { class: 'dim' }, `Requests that were sent to ${missing.join(', ')} are missing: no answer came from there.`),
    list?.length === 0 && h('p', { class: 'dim' }, 'None since the machines started.'),
    !!list?.length && table('reqs', columns, list.slice(0, most).map(finishedRows)),
    !!list && list.length > most && h('p', {}, h('button', { type: 'button', onclick: more }, 'Show earlier ones')));
}

/** @returns {(HTMLElement | false)[]} */
export function requests() {
  askForFinished();
  /** @type {Request[][]} */
  const [go, wait] = [running(), waiting()];
  const columns = [['Who'], ['Model'], ['Machine'], ['Speed', 'num'], ['So far', 'num opt'], ['Time', 'num opt'], ['Actions', 'mute']];
  const line = wait.length > 0 && h('tr', { class: 'split' }, h('th', { colspan: 7, scope: 'colgroup' }, 'Waiting'));
  const any = go.length + wait.length > 0;
  return [
    head('Requests', any ? `${go.length} being answered, ${wait.length || 'nobody'} waiting.` : 'Nobody is asking anything.'),
    any && table('reqs', columns, [go.map(liveRows), line, wait.map(liveRows)]),
    finishedSection(),
  ];
}
