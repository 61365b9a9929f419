// The view Faults: what is wrong now, and what is over.
import { h, sign, span, when, head, code, exact, clock, tell, plural } from './parts.js';
import { call, isGuest, may, now } from './feed.js';
import { hasUnexpectedOutage } from './availability.js';
import { isAway } from './members.js';

const day = 24 * 3600 * 1000;
export const kind = f => ({ critical: 'down', warning: 'look' })[f.severity] || 'rest';
const open = () => now.faults.filter(f => !f.ended);
// troubles returns the open problems that need attention, the worst first.
export const troubles = () => open().filter(f => f.severity !== 'notice' && !f.clearing);

// silent returns the nodes that should respond and do not. The cluster waits a while before it reports that as a fault.
export const silent = () => now.nodes.nodes.filter(n => n.condition !== 'alive' && !isAway(n));

// summary says what is wrong now.
function summary() {
  if (now.lost) return 'The current state is unknown.';
  const count = troubles().length, names = silent().filter(n => !troubles().some(f => f.machines.some(m => m.id === n.id))).map(n => n.name);
  const who = names.length > 3 ? plural(names.length, 'node') : names.join(', ');
  return [count > 0 && plural(count, 'active fault') + '.', who && `${who} ${names.length > 1 ? 'are' : 'is'} not responding.`].filter(Boolean).join(' ') || summaryWithoutFaults();
}

/** A fault that has just begun is only a notice, but requests may already fail. @returns {string} */
function summaryWithoutFaults() {
  if (hasUnexpectedOutage()) return 'Some models are unavailable now.';

  const notices = open().filter(f => !f.clearing).length;
  return notices > 0 ? `Nothing needs attention, apart from ${plural(notices, 'notice')}.` : 'No active faults.';
}

// began returns when a problem began, or came back.
const began = f => f.timeline.findLast(e => e.text === 'again')?.at || f.since;

// track shows what happened step by step.
const track = steps => h('ol', { class: 'track' }, steps.filter(Boolean).map(([shape, what, after, text]) => h('li', { class: shape === 'yours' ? 'yours' : '' }, sign(shape),
  h('div', {}, h('b', {}, what), after && h('span', { class: 'after num' }, after)), h('p', {}, text))));
const after = (f, at) => 'after ' + span(Math.max(0, new Date(at) - new Date(f.since)));

// remedy shows what the cluster has tried.
const remedy = p => ['fine', { running: 'Repair running', failed: 'Repair failed', cancelled: 'Repair cancelled' }[p.state] || 'Repair done', '', p.what[0].toUpperCase() + p.what.slice(1) + '.'];

// part says what a person could do. If the cluster asks for an approval, that is easier than anything else.
const part = f => {
  const asked = now.plans.find(p => p.fault === f.id && p.state === 'proposed');
  return asked ? `Approve the repair in the Faults view: ${asked.what}.` : code(f.person + '.');
};

// steps shows when a problem was noticed, what the cluster does about it, and what a person could do.
export const steps = f => track([['fine', 'Detected', began(f) === f.since && after(f, f.noticed), `Probable cause: ${f.cause}.`],
  ...now.plans.filter(p => p.fault === f.id && p.state !== 'proposed' && new Date(p.since) >= new Date(f.since)).map(remedy),
  f.ended ? ['fine', 'Resolved', 'after ' + span(new Date(f.ended) - new Date(began(f))), ''] : ['fine', 'Self-healing', '', code(f.cluster + '.')],
  !f.ended && !isGuest() && ['yours', 'What you can do', '', part(f)]]);

const problem = f => h('details', { class: 'incident', open: !f.ended, 'data-key': f.id + f.since },
  h('summary', {}, sign(f.ended ? 'fine' : kind(f), f.ended ? 'resolved' : 'active'), h('b', {}, f.what), h('span', { class: 'dim' }, when(began(f))), f.ended && h('span', { class: 'took num' }, 'lasted ' + span(new Date(f.ended) - new Date(began(f))))),
  steps(f),
  f.timeline.length > 0 && h('ul', { class: 'seen' }, f.timeline.map(e => h('li', {}, h('time', { class: 'num', datetime: e.at, title: exact(new Date(e.at)) }, clock(new Date(e.at))), ' ', e.text))));

// about returns a time with its day, unless that is today.
const about = at => { const d = new Date(at); return (d.toDateString() === new Date().toDateString() ? '' : d.toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric' }) + ' ') + clock(d); };
const forecast = p => h('details', { class: 'incident', open: true, 'data-key': p.machine.id + p.class + p.since },
  h('summary', {}, sign('look', 'predicted'), h('b', {}, p.what), p.likely && h('span', { class: 'dim' }, 'around ' + about(p.likely))),
  track([['fine', 'Predicted', p.likely && `between ${about(p.earliest)} and ${about(p.latest)}`, p.evidence + '.'], ['fine', 'Self-healing', '', code(p.cluster + '.')], !isGuest() && ['yours', 'What you can do', '', code(p.person + '.')]]));

// lane draws the last day of a machine: a line, with a mark for each problem that is as long as the problem lasted.
const lane = n => h('div', { class: 'lane', role: 'img', 'aria-label': 'The last 24 hours of ' + n.name }, now.faults.filter(f => f.machines.some(m => m.id === n.id) && (!f.ended || Date.now() - new Date(f.ended) < day)).map(f => {
  const from = Math.max(0, 1 - (Date.now() - new Date(f.since)) / day), to = f.ended ? 1 - (Date.now() - new Date(f.ended)) / day : 1;
  return h('i', { class: kind(f), 'data-key': f.id + f.since, title: `${f.what}, ${exact(new Date(f.since))}`, css: { left: `min(${(from * 100).toFixed(1)}%, 100% - 5px)`, width: `max(5px, ${((to - from) * 100).toFixed(1)}%)` } });
}));

// proposal shows what the cluster would do if somebody agrees. It asks only with the setting fault.healing: propose.
const decide = (p, verb, said) => call('POST', `/api/v1/plans/${encodeURIComponent(p.id)}/${verb}`).then(() => tell(said), problem => tell(problem.message));
const proposal = p => h('li', { 'data-key': p.id }, h('p', {}, `${p.why}. The cluster proposes to `, h('b', {}, p.what), '.'),
  may('operator') && h('span', { class: 'row' }, h('button', { type: 'button', class: 'main', onclick: () => decide(p, 'approve', 'The repair has started.') }, 'Approve'), h('button', { type: 'button', onclick: () => decide(p, 'cancel', 'The repair will not be proposed again for an hour.') }, 'Dismiss')));

export function problems() {
  const { predictions: coming, scored, came_true: right } = now.predictions;
  const all = open(), over = now.faults.filter(f => f.ended), asks = now.plans.filter(p => p.state === 'proposed');
  return [
    head('Faults', summary() + ' The timeline shows the last 24 hours.'),
    h('section', { class: 'lanes' }, now.nodes.nodes.map(n => h('div', { 'data-key': n.id }, h('a', { href: '#/nodes/' + encodeURIComponent(n.name) }, n.name), lane(n))),
      h('div', {}, h('span', {}), h('div', { class: 'dayaxis num' }, [24, 18, 12, 6, 0].map(x => h('span', {}, x ? clock(new Date(Date.now() - x * day / 24)) : 'now'))))),
    asks.length > 0 && h('section', { 'data-key': 'asks' }, h('h2', {}, 'Repairs waiting for approval'), h('ul', { class: 'asks' }, asks.map(proposal))),
    all.length > 0 && h('section', { 'data-key': 'now' }, h('h2', {}, 'Active'), all.map(problem)),
    coming.length > 0 && h('section', { 'data-key': 'coming' }, h('h2', {}, 'Predicted'), coming.map(forecast), scored > 0 && h('p', { class: 'dim' }, `Of the last ${scored} predictions, ${right} came true.`)),
    over.length > 0 && h('section', { 'data-key': 'over' }, h('h2', {}, 'Resolved'), over.map(problem)),
  ];
}
