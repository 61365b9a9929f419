// @ts-check
// The charts of the request history, and its table of totals.
import { h, num, sum, table, tag } from './parts.js';
import { short } from './rights.js';
import { grouped } from './usage.js';

/** @typedef {Record<string, any>} Point the sums of one group in one step of time */
/** @typedef {{title: string, of: (points: Point[]) => number, text: (value: number) => string}} Measure */
/** @typedef {{at: number, points: Point[]}} Step */

/** @type {(ms: number) => string} */
const duration = ms => ms ? ms < 1000 ? `${Math.round(ms)} ms` : `${num(ms / 1000)} s` : '–';

/** @type {(at: number) => string} */
export const moment = at =>
  new Date(at).toLocaleString('en-GB', { weekday: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit' });

/** @type {(points: Point[], field: string) => number} */
const total = (points, field) => sum(points, (/** @type {Point} */ p) => p[field]);
/** @type {(points: Point[], field: string, per: string) => number} */
const mean = (points, field, per) => total(points, field) / (total(points, per) || 1);
/** @type {(points: Point[]) => number} */
const tokens = points => total(points, 'prompt_tokens') + total(points, 'output_tokens');

/** @type {Measure[]} */
const measures = [
  { title: 'Requests', of: p => total(p, 'requests'), text: short },
  { title: 'Tokens', of: tokens, text: short },
  { title: 'Mean time to first token', of: p => mean(p, 'first_token_ms', 'first_tokens'), text: duration },
  { title: 'Speed', of: p => 1000 * mean(p, 'timed_tokens', 'generate_ms'), text: n => n ? `${num(n)} tokens/s` : '–' },
  { title: 'Model loads', of: p => total(p, 'loads'), text: short },
  { title: 'Errors', of: p => total(p, 'errors'), text: short },
];

/** The Tab key reaches a chart's peak, and the arrow keys its other bars. @type {(event: KeyboardEvent) => void} */
function moveFocus({ key, target, currentTarget }) {
  const bars = [.../** @type {HTMLElement} */ (currentTarget).querySelectorAll('button')];
  const move = { ArrowLeft: -1, ArrowRight: 1 }[key];
  if (move) bars[bars.findIndex(bar => bar === target) + move]?.focus();
}

/** @type {(steps: Step[], chosen: number, choose: (at: number) => void) => HTMLElement} */
export const charts = (steps, chosen, choose) => h('div', { class: 'plots' }, measures.map(({ title, of, text }) => {
  const values = steps.map(step => of(step.points)), top = Math.max(...values), peak = values.indexOf(top);
  const bars = steps.map(({ at }, i) => {
    if (!values[i]) return h('span', { 'data-key': at });
    const label = `${moment(at)}: ${text(values[i])}`;
    return h('button', { type: 'button', 'data-key': at, title: label, 'aria-label': label,
      tabindex: i === peak ? 0 : -1, 'aria-pressed': String(at === chosen), onclick: () => choose(at) },
    h('i', { css: { height: values[i] / top * 100 + '%' } }));
  });
  return h('figure', { class: title === 'Errors' && 'errors' },
    h('figcaption', {}, h('b', {}, title), h('span', { class: 'dim' }, top ? 'peak ' + text(top) : 'none')),
    h('div', { class: 'plot-bars', onkeydown: moveFocus }, bars),
    h('div', { class: 'plot-axis' }, h('span', {}, moment(steps[0].at)), h('span', {}, 'now')));
}));

/** @type {(title: string, points: Point[], choose: (group: string) => void) => HTMLElement} */
export function totals(title, points, choose) {
  const ranked = [...grouped(points, p => p.group)].sort((a, b) => tokens(b[1]) - tokens(a[1]));
  const name = (/** @type {string} */ group) => group && group !== '(others)'
    ? h('button', { type: 'button', class: 'plain', onclick: () => choose(group) }, tag(group)) : group || 'none';
  const scroller = table('totals', [[title], ...measures.map(m => [m.title, 'num'])], ranked.map(([group, list]) =>
    h('tr', {}, h('th', { scope: 'row' }, name(group)),
      measures.map(m => h('td', { class: 'num' }, m.text(m.of(list)))))));
  scroller.tabIndex = 0;
  return scroller;
}
