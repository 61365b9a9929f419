// @ts-check
// The table of requests, in which a row opens to say why.
import { h, sign, num, when, table, ask, tag } from './parts.js';
import { may, call, redraw } from './feed.js';
import { who } from './overview.js';
import { where } from './engines.js';
import { isLive } from './request-records.js';
import { brief, cause, failover, why, reason } from './request-why.js';

/** @typedef {import('./request-records.js').Request} Request */
/** @typedef {import('./request-records.js').Listed} Listed */

/** The keys of the rows that somebody has opened. @type {Set<string>} */
export const opened = new Set();

const columns = [['Client'], ['Model', 'opt'], ['Node', 'opt'], ['State'], ['Duration'], ['Started', 'num opt'], ['Actions', 'mute']];

/** @type {Record<string, [string, string]>} */
export const results = {
  done: ['fine', 'Done'],
  cancelled: ['rest', 'Cancelled'],
  rejected: ['down', 'Rejected'],
  limited: ['down', 'Rate limited'],
  unavailable: ['down', 'Unavailable'],
  failed: ['down', 'Failed'],
};

/** @type {(r: Listed) => void} */
const stop = r => ask({
  title: `Stop the request from ${who(r)}?`, danger: true, yes: 'Stop request',
  text: ['Generation stops immediately. The client keeps what it has received so far, and can send the request again.'],
  run: async () => {
    const path = `/api/v1/requests/${encodeURIComponent(r.id)}?node=${encodeURIComponent(r.asked)}`;
    await call('DELETE', path);
    return 'The request was stopped.';
  },
});

/** @type {(r: Request) => unknown} */
function state({ result, listed }) {
  if (result === 'waiting') {
    if (listed?.waiting_for_vram) return [h('b', {}, 'Queued'), h('small', {}, 'waiting for VRAM')];
    const place = listed?.place === 1 ? 'next in the queue' : `number ${listed?.place} in the queue`;
    return [h('b', {}, 'Queued'), h('small', {}, listed?.place ? place : '')];
  }
  if (result === 'running') {
    const speed = listed?.pieces ? `${num(Math.round(listed.rate || 0))} tok/s, ${num(listed.pieces)} tokens` : '';
    return [h('b', { class: 'runs' }, 'Running'), h('small', {}, speed)];
  }
  const [kind, word] = results[result] || ['rest', 'Ended'];
  return h('span', { class: 'state ' + kind }, sign(kind), word);
}

/** Returns the row of a request, and the explanation below it. @type {(r: Request, alone: boolean) => (HTMLElement | false)[]} */
function rows(r, alone) {
  const { key, listed } = r;
  const keys = [key, r.historyKey ?? key]; // the history may respond before the nodes do, and remembers a request longer
  const open = alone || keys.some(k => opened.has(k));
  const toggle = () => {
    for (const k of keys) {
      if (open) opened.delete(k);
      else opened.add(k);
    }
    redraw();
  };
  const mayStop = listed && isLive(r) && may('operator');
  return [
    h('tr', { 'data-key': key, class: isLive(r) ? 'live' : 'finished' },
      h('th', { scope: 'row' }, r.sender || '–',
        listed?.priority === 'low' && h('small', {}, 'low priority'),
        h('small', { class: 'phone' }, tag(r.model), r.node && ` on ${where(r)}`)),
      h('td', { class: 'opt' }, tag(r.model) || '–'),
      h('td', { class: 'opt' }, where(r) || '–', h('small', {}, listed?.error || failover(r) || reason(r))),
      h('td', {}, state(r), failover(r) && h('small', {}, 'failed over')),
      h('td', {}, brief(r.total_ms), h('small', {}, cause(r))),
      h('td', { class: 'num opt' }, when(r.start)),
      h('td', { class: 'num acts' },
        !alone && h('button', { type: 'button', class: 'plain', 'aria-expanded': String(open), onclick: toggle }, 'Details'),
        mayStop && h('button', { type: 'button', onclick: () => stop(listed) }, 'Stop'))),
    open && h('tr', { class: 'below', 'data-key': 'why ' + key }, h('td', { colspan: columns.length }, why(r))),
  ];
}

/**
 * @param {Request[]} list
 * @param {boolean} [alone] the page is about these requests, so their rows are always open
 * @returns {HTMLElement}
 */
export function requestTable(list, alone = false) {
  const scroller = table('reqs', columns, list.map(r => rows(r, alone)));
  scroller.dataset.key = 'requests';
  return scroller;
}
