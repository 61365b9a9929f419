// @ts-check
// One node's log, for admins.
import { h, exact, head, sign } from './parts.js';
import { may, redraw } from './feed.js';
import { gaps, loaded } from './loaded.js';

/** @typedef {{time: string, level: string, message: string, details: string}} Entry */

const limit = 500;
/** @type {Record<string, string[]>} */
const levels = { WARN: ['look', 'Warning'], ERROR: ['down', 'Error'] };

let search = '', onlyProblems = false;
/** What is shown while the view is paused. @type {import('./loaded.js').Entry | undefined} */
let paused;
addEventListener('hashchange', () => { search = ''; onlyProblems = false; paused = undefined; redraw(); });

/** Spells out control characters, and those that reverse the text's direction. @type {(text: string) => string} */
const visible = text => text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu,
  c => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0'));

/** @type {(e: Entry) => boolean} */
const matches = e => (!onlyProblems || e.level in levels)
  && `${e.message} ${e.details}`.toLowerCase().includes(search.toLowerCase());

/** @type {(e: Entry) => HTMLElement} */
function row(e) {
  const [kind, word] = levels[e.level] || [];
  return h('li', {}, h('time', { class: 'dim', datetime: e.time }, exact(new Date(e.time))),
    h('div', {}, kind && h('b', {}, sign(kind), ` ${word}: `), visible(e.message),
      h('small', { class: 'dim' }, visible(e.details))));
}

/** @type {(name: string, log: import('./loaded.js').Entry) => HTMLElement} */
function controls(name, log) {
  const oninput = (/** @type {{target: HTMLInputElement}} */ event) => { search = event.target.value; redraw(); };
  const onchange = () => { onlyProblems = !onlyProblems; redraw(); };
  const onclick = () => { paused = paused ? undefined : { ...log }; redraw(); };
  return h('div', { class: 'row log-controls', 'data-key': 'log-' + name },
    h('input', { type: 'search', 'aria-label': 'Filter the log', placeholder: 'Filter', oninput }),
    h('label', { class: 'tick' }, h('input', { type: 'checkbox', onchange }), 'Only warnings and errors'),
    h('button', { type: 'button', onclick }, paused ? 'Resume' : 'Pause'));
}

/** @type {(name: string) => unknown} */
export function logs(name) {
  if (!may('administrator')) return head('Logs', 'Only admins can read logs.');
  const node = encodeURIComponent(name);
  const log = paused || loaded(`/api/v1/nodes/${node}/logs?limit=${limit}`, 2000);
  /** @type {Entry[]} */
  const all = log.value?.entries || [];
  const shown = all.filter(matches).reverse();
  return [
    h('div', { class: 'head' }, h('div', {}, h('p', { class: 'crumb' }, h('a', { href: '#/nodes/' + node }, name)),
      h('h1', {}, `Logs of ${name}`), h('p', {}, paused ? 'Updates are paused.' : 'New entries appear at the top.'))),
    h('section', {}, controls(name, log), gaps(log),
      log.value && shown.length === 0 && h('p', { class: 'dim' }, all.length ? 'No entries match.' : 'The log is empty.'),
      h('ol', { class: 'log-entries' }, shown.map(row)),
      all.length === limit && h('p', { class: 'dim' }, `This view covers the last ${limit} entries. `,
        h('code', {}, `ollamamax logs ${name} -n 10000`), ' shows more.')),
  ];
}
