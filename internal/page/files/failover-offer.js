// @ts-check
// Offers a second replica of the models that only one node has. The node decides which models go where.
// The Overview then shows the progress of the copies.
import { h, code, plural, size, sum, table, tag } from './parts.js';
import { call, now } from './feed.js';
import { fillIn } from './forms.js';
import { loaded } from './loaded.js';
import { typed } from './model-parts.js';
import { mayPlace } from './quorum.js';

/**
 * @typedef {{model: string, from: string, to: string, size: number, model_size?: number, shares_with?: string}} Copy
 * @typedef {{copies: Copy[], size: number, skipped: {model: string, why: string}[], warnings?: string[]}} Offer
 * @typedef {import('./forms.js').Values} Values
 * @typedef {import('./pulling.js').Transfer} Transfer
 */

const route = '/api/v1/failover';
const maxCopiesShown = 3;

/** Starts the copies, and returns what to tell the user. @type {(copies: Copy[]) => Promise<string>} */
async function start(copies) {
  if (copies.length === 0) return 'Nothing was copied.';

  /** @type {Offer} */
  const started = await call('POST', route, { copies: Object.fromEntries(copies.map(c => [c.model, c.to])) });
  const [failed] = started.skipped;
  return [
    started.copies.length > 0 && `Copying ${plural(started.copies.length, 'model')}. You can watch and cancel the copies in Models.`,
    failed && `${plural(started.skipped.length, 'model')} could not be copied. ${tag(failed.model)}: ${failed.why}.`,
    ...(started.warnings ?? []).map(warning => warning + '.'),
  ].filter(Boolean).join(' ');
}

/** The name of a copy's checkbox. Names that share their weights have one together. @type {(c: Copy) => string} */
const groupOf = c => c.shares_with || c.model;

/** @type {(copies: Copy[]) => number} */
const total = copies => sum(copies, (/** @type {Copy} */ c) => c.size);

/** Returns one row for all names that share their weights. @type {(copies: Copy[]) => HTMLElement[]} */
const rows = copies => copies.filter(c => !c.shares_with).map(({ model: name, from, to, model_size: whole = 0 }) => {
  const group = copies.filter(c => groupOf(c) === name);
  const checkbox = h('input', { type: 'checkbox', name, checked: true });
  return h('tr', {},
    h('th', { scope: 'row' }, h('label', { class: 'tick' }, checkbox, group.map(c => tag(c.model)).join(', '))),
    h('td', {}, `${from} to ${to}`),
    h('td', { class: 'num' }, size(total(group)), total(group) < whole / 2 && ` of ${size(whole)} (the rest is shared or already there)`));
});

/** @type {(copies: Copy[]) => string} */
function diskUse(copies) {
  const nodes = [...new Set(copies.map(c => c.to))].sort();
  const parts = nodes.map(node => `${size(total(copies.filter(c => c.to === node)))} on the disk of ${node}`);
  return parts.length > 0 ? `The copies take ${parts.join(', and ')}.` : 'Nothing is copied.';
}

/** @type {(offer: Offer) => void} */
function confirm(offer) {
  /** @type {(values: Values) => Copy[]} */
  const chosen = values => offer.copies.filter(c => groupOf(c) in values);
  /** @type {(values: Values) => Copy[]} */
  const leftOut = values => offer.copies.filter(c => !(groupOf(c) in values));

  const disks = h('p', { role: 'status' }, diskUse(offer.copies));
  const onchange = (/** @type {any} */ event) => {
    disks.textContent = diskUse(chosen(/** @type {Values} */ (Object.fromEntries(new FormData(event.target.form)))));
  };

  fillIn({
    title: `Copy ${plural(offer.copies.length, 'model')} for failover?`,
    yes: 'Copy selected',
    same: values => {
      const except = leftOut(values).map(c => typed({ name: c.model })).join(',');
      return 'ollamamax failover' + (except && ' --except ' + except);
    },
    text: [
      'With a second replica, a model survives the failure of its node. The originals stay where they are.',
      'A model that you deselect is not copied.',
    ],
    fields: [
      h('div', { onchange }, table('', [['Model'], ['Nodes'], ['Size', 'num']], rows(offer.copies))),
      disks,
      (offer.warnings ?? []).map(warning => h('p', {}, `Warning: ${warning}.`)),
      offer.skipped.length > 0 && h('details', { class: 'reasons' },
        h('summary', {}, `This leaves out ${plural(offer.skipped.length, 'model')}.`),
        offer.skipped.map(({ model, why }) => h('p', {}, h('b', {}, tag(model)), ': ', code(why), '.'))),
    ],
    run: values => start(chosen(values)),
  });
}

/** Returns the button that opens the offer, if there is one that this user can accept. @returns {HTMLElement | false} */
export function failoverButton() {
  /** @type {Offer | undefined} */
  const offer = mayPlace() ? loaded(route).value : undefined;
  if (!offer?.copies.length) return false;
  return h('button', { type: 'button', onclick: () => confirm(offer) }, `Copy ${size(offer.size)} for failover…`);
}

/** A transfer of a version that no node has yet is a pull. @type {(t: Transfer) => boolean} */
const isCopy = t => /** @type {import('./model.js').Model[]} */ (now.models).some(m =>
  tag(m.name) === tag(t.model.toLowerCase()) && m.replicas.some(r => (r.digest || r.weights) === t.digest));

/** @type {(t: Transfer) => string} */
function progress(t) {
  const what = `${tag(t.model)} to ${t.node}`;
  if (t.state === 'failed') return `Copying ${what} has failed.`;
  if (t.state === 'retrying') return `Copying ${what} makes no progress.`;
  if (t.state === 'waiting' || !t.size) return `Waiting to copy ${what}.`;
  return `Copying ${what}: ${Math.floor(100 * t.have / t.size)} % of ${size(t.size)}.`;
}

/** Lists the copies between nodes that have not finished. @returns {HTMLElement | false} */
export function copiesUnderWay() {
  const copies = /** @type {Transfer[]} */ (now.transfers).filter(isCopy);
  const rest = copies.length - maxCopiesShown;
  return copies.length > 0 && h('div', { class: 'advice', 'data-key': 'copies' },
    copies.slice(0, maxCopiesShown).map(t => h('p', {}, progress(t))),
    h('a', { href: '#/models' }, rest > 0 ? `See all ${copies.length} copies` : 'See the copies'));
}
