// @ts-check
// The dialog of a departure. It lists the models that only the node has, and stays open while they are copied.
import { h, code, morphKids, size, table, tag, tell } from './parts.js';
import { copiesOf, otherHolder, verbs } from './departure.js';

/** @typedef {import('./departure.js').Departure} Departure */

const box = /** @type {HTMLDialogElement} */ (document.getElementById('ask'));
const title = h('h2', { id: 'ask-title' }), content = h('div', { class: 'departure' });

/** @type {Departure | undefined} */
let shown;

/** @type {(d: Departure) => void} */
export function showDeparture(d) {
  shown = d;
  box.replaceChildren(title, content);
  draw(d);
  box.showModal();
}

/** Call it after drawing a view. */
export function updateDepartureDialog() {
  // Another dialog may have taken its place.
  if (!shown || !box.open || !content.isConnected) return;
  if (shown.stage === 'over') box.close(); else draw(shown);
}

/** @type {(d: Departure) => void} */
function draw(d) {
  const columns = [['Model'], ['Size', 'num'], ...d.stage === 'asking' ? [] : [['Progress']]];
  const flag = d.last.offline || d.stage === 'ending' ? '--force' : '--copy';
  morphKids(title, [new Text(headingOf(d))]);
  morphKids(content, [
    d.stage === 'failed' && h('p', { class: 'problem', role: 'alert', 'data-key': 'problem' }, code(d.problem)),
    h('p', { 'data-key': 'explanation' }, explanation(d)),
    d.last.models.length > 0 && table('', columns, d.last.models.map(m => row(d, m))),
    h('p', { class: 'same', 'data-key': 'same' }, 'Equivalent command: ', h('code', {}, `ollamamax ${d.verb} ${d.node.name} ${flag}`)),
    h('div', { class: 'row end', 'data-key': 'buttons' }, buttons(d)),
  ].filter(Boolean));
}

/** @type {(d: Departure) => string} */
export function headingOf({ stage, node, verb }) {
  if (stage === 'asking') return `${node.name} has the only replica of some models`;
  if (stage === 'copying') return `Copying the models of ${node.name}`;
  return `${node.name} has not been ${verbs[verb].past}` + (stage === 'failed' ? '' : ' yet');
}

/** @type {(d: Departure) => string} */
function explanation({ stage, node, verb, last }) {
  const { past } = verbs[verb];
  const without = verb === 'drain' ? `unavailable until you undrain ${node.name}` : 'no longer available in the cluster';
  if (last.offline) return `${node.name} is offline, so nothing can be copied from it. Start it, or go on without these models.`;
  if (stage === 'asking') return `Copy them to other nodes first, or go on without them. If you go on, they are ${without}.`;
  if (stage === 'copying') return `${node.name} is ${past} when all copies are complete. Keep this tab open until then.`;
  return `If you go on, the models that were not copied are ${without}.`;
}

/** @type {(d: Departure, m: {name: string, size: number}) => HTMLElement} */
const row = (d, m) => h('tr', { 'data-key': m.name },
  h('th', { scope: 'row' }, tag(m.name)),
  h('td', { class: 'num' }, size(m.size)),
  d.stage !== 'asking' && h('td', {}, copyState(d, m.name)));

/** @type {Record<string, string>} */
const stateWords = { waiting: 'Waiting', retrying: 'Retrying', failed: 'Failed' };

/** @type {(d: Departure, model: string) => unknown} */
function copyState(d, model) {
  const holder = otherHolder(d.node, model);
  if (holder) return `Copied to ${holder}`;

  const copies = copiesOf(model);
  const copy = copies.find(t => t.state !== 'failed') ?? copies[0];
  if (!copy) return d.stage === 'copying' ? 'Waiting' : 'Not copied';

  // The error of a failed departure has one of the reasons already.
  const reason = d.stage !== 'failed' && copy.reason;
  const percent = copy.size > 0 ? Math.floor(100 * copy.have / copy.size) : 0;
  const bar = h('span', { class: 'cell part' }, h('i', {}, h('i', { css: { width: percent + '%' } })), h('span', { class: 'num' }, `${percent} %`));
  return [stateWords[copy.state] ?? bar, h('small', {}, `to ${copy.node}`, reason && [': ', code(reason)])];
}

/** Each button has a key, so that the focus never passes from one to another that takes its place. @type {(d: Departure) => unknown[]} */
function buttons(d) {
  /** @type {(key: string, label: string, onclick: (event: MouseEvent) => unknown, cls?: string) => HTMLElement} */
  const keyed = (key, label, onclick, cls) => h('button', { type: 'button', class: cls, 'data-key': key, onclick }, label);

  // The buttons change under the pointer, so the second half of a double click must not count.
  const anyway = keyed('anyway', `${verbs[d.verb].button} anyway`, event => event.detail < 2 && d.goOnWithout(), 'danger');
  const hide = keyed('hide', 'Hide', () => box.close());
  if (d.stage === 'ending') return [hide];
  if (d.stage === 'copying') return [keyed('stop', 'Stop copying', () => stop(d)), anyway, hide];

  // After a failure, the cluster would go on trying by itself.
  const hasFailed = d.stage === 'failed';
  const cancel = keyed('cancel', 'Cancel', () => hasFailed ? stop(d) : d.end());
  const copy = hasFailed ? 'Try again' : `Copy ${d.last.size ? size(d.last.size) : 'them'} first`;
  return [cancel, anyway, !d.last.offline && keyed('copy', copy, () => d.copyFirst(), 'main')];
}

/** @type {(d: Departure) => Promise<void>} */
const stop = d => d.stop().then(() => tell(`Stopped copying the models of ${d.node.name}.`), problem => tell(problem.message));
