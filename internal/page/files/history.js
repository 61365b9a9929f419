// @ts-check
// The view History: charts of finished requests, and the requests behind them.
import { code, exact, h, head, num, table, tag } from './parts.js';
import { may, me, redraw } from './feed.js';
import { choice, field } from './forms.js';
import { gaps, loaded } from './loaded.js';
import { charts, duration, moment, totals } from './history-charts.js';

/** @typedef {import('./history-charts.js').Point} Point */

/** @type {Record<string, {minutes: number, steps: number}>} */
const periods = { hour: { minutes: 2, steps: 30 }, day: { minutes: 60, steps: 24 }, week: { minutes: 240, steps: 42 } };
/** @type {Record<string, string>} */
const groups = { user: 'User', model: 'Model', node: 'Node' };
const results = ['done', 'cancelled', 'rejected', 'limited', 'unavailable', 'failed'];

/** @type {Record<string, string>} */
const filters = { period: 'day', by: 'user', user: '', model: '', node: '', result: '' };
let chosen = 0; // the start of the step whose requests are listed; 0 for the whole period

/** @type {(name: string, value: string) => void} */
function filter(name, value) {
  filters[name] = value.trim();
  /** @type {HTMLInputElement} */ (document.querySelector(`.filters [name=${name}]`)).value = value;
  if (name === 'period') chosen = 0;
  redraw();
}

/** @type {(at: number) => void} */
function choose(at) {
  chosen = at === chosen ? 0 : at;
  if (chosen) document.querySelector('.found')?.scrollIntoView({ block: 'nearest' });
  redraw();
}

/** @type {(event: {target: HTMLInputElement}) => void} */
const onchange = ({ target }) => filter(target.name, target.value);

const form = () => h('div', { class: 'filters', onchange },
  choice('Period', 'period', Object.keys(periods).map(p => [p, 'Last ' + p]), filters.period),
  choice('Group by', 'by', Object.entries(groups), filters.by),
  Object.entries(groups).map(([name, title]) =>
    field(title, name, { type: 'search', placeholder: 'all', value: filters[name] })),
  choice('Result', 'result', [['', 'all'], ['error', 'any error'], ...results.map(r => [r, r])], filters.result));

/** @type {(since: number, until: number) => import('./loaded.js').Entry} */
function search(since, until) {
  const { period, ...rest } = filters;
  return loaded('/api/v1/history?' + new URLSearchParams({ ...rest, limit: '100', step: periods[period].minutes + 'm',
    since: new Date(since).toISOString(), until: new Date(until).toISOString() }), 15_000);
}

/** @type {(entries: Record<string, any>[]) => HTMLElement} */
function list(entries) {
  const figures = ['Tokens in', 'Out', 'Context', 'Queued', 'Load', 'Prompt', 'Generate', 'Total'].map(t => [t, 'num']);
  const rows = entries.map(e => h('tr', {},
    [exact(new Date(e.at)), e.user || e.client, tag(e.model), e.node, e.result].map(text => h('td', {}, text || '–')),
    [e.prompt_tokens, e.output_tokens, e.context].map(n => h('td', { class: 'num' }, n ? num(n) : '–')),
    [e.queue_ms, e.load_ms, e.prompt_ms, e.generate_ms, e.total_ms].map(n => h('td', { class: 'num' }, duration(n)))));
  const scroller = table('entries', [['Started'], ['User'], ['Model'], ['Node'], ['Result'], ...figures], rows);
  scroller.tabIndex = 0;
  return scroller;
}

/** @type {(title: string, entry: import('./loaded.js').Entry) => HTMLElement} */
function found(title, entry) {
  const { total = 0, points = [], entries = [] } = entry.value || {};
  return h('section', { class: 'found', 'data-key': 'found' },
    h('h2', {}, title, ' ',
      chosen > 0 && h('button', { type: 'button', onclick: () => choose(0) }, 'Show the whole period')),
    gaps(entry),
    entry.value && total === 0 && h('p', { class: 'dim' }, 'No requests match.'),
    total > 0 && [totals(groups[filters.by], points, group => filter(filters.by, group)), list(entries)],
    total > entries.length && h('p', { class: 'dim' }, `These are the newest ${entries.length} of ${num(total)}.`));
}

/** @returns {unknown[]} */
export function history() {
  const period = periods[filters.period], step = period.minutes * 60_000;
  const until = Math.ceil(Date.now() / step) * step, since = until - period.steps * step;
  const whole = search(since, until);
  const steps = Array.from({ length: period.steps },
    (_, i) => ({ at: since + i * step, points: /** @type {Point[]} */ ([]) }));
  for (const point of whole.value?.points || []) steps[(Date.parse(point.at) - since) / step]?.points.push(point);
  const whose = may('operator') ? 'The finished requests of the whole cluster.' : 'Your own finished requests.';
  return [
    head('History', whose + ' Click a bar to see its requests, or a name to chart it alone.'),
    !me.role && h('p', { class: 'advice' },
      code('You are not signed in. To see the requests of all users, run `ollamamax ui` on this machine.')),
    form(),
    whole.value?.gaps.map((/** @type {{node: string, reason: string}} */ gap) =>
      h('p', { class: 'dim' }, `Requests sent to ${gap.node} may be missing: ${gap.reason}.`)),
    whole.value?.total > 0 && charts(steps, chosen, choose),
    chosen ? found(`${moment(chosen)} to ${moment(chosen + step)}`, search(chosen, chosen + step))
      : found('The last ' + filters.period, whole),
  ];
}
