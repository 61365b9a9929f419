// @ts-check
// Offers a second replica of the models that only one node has. The node decides which models go where.
import { h, ask, plural, size, sum, table, tag } from './parts.js';
import { call, may } from './feed.js';
import { loaded, reload } from './loaded.js';

/**
 * @typedef {{model: string, from: string, to: string, size: number, model_size?: number, shares_with?: string}} Copy
 * @typedef {{copies: Copy[], size: number, skipped: {model: string, why: string}[], warnings?: string[]}} Offer
 */

const route = '/api/v1/failover';

/** Starts the copies, and returns what to tell the user. @type {(offer: Offer) => Promise<string>} */
async function accept(offer) {
  /** @type {Offer} */
  const started = await call('POST', route, { copies: Object.fromEntries(offer.copies.map(c => [c.model, c.to])) });
  reload();

  const [failed] = started.skipped;
  return [
    started.copies.length > 0 && `Copying ${plural(started.copies.length, 'model')}. You can watch and cancel the copies in Models.`,
    failed && `${plural(started.skipped.length, 'model')} could not be copied. ${tag(failed.model)}: ${failed.why}.`,
    ...(started.warnings ?? []).map(warning => warning + '.'),
  ].filter(Boolean).join(' ');
}

/** Returns one row for all names that share their weights. @type {(copies: Copy[]) => HTMLElement[]} */
const rows = copies => copies.filter(c => !c.shares_with).map(first => {
  const group = copies.filter(c => c === first || c.shares_with === first.model);
  const total = sum(group, (/** @type {Copy} */ c) => c.size), whole = first.model_size ?? 0;
  return h('tr', {},
    h('th', { scope: 'row' }, group.map(c => tag(c.model)).join(', ')),
    h('td', {}, `${first.from} to ${first.to}`),
    h('td', { class: 'num' }, size(total), total < whole / 2 && ` of ${size(whole)} (the rest is shared or already there)`));
});

/** @type {(offer: Offer) => void} */
const confirm = offer => ask({
  title: `Copy ${plural(offer.copies.length, 'model')} for failover?`,
  yes: `Copy ${size(offer.size)}`,
  same: 'ollamamax failover',
  text: [
    'With a second replica, a model survives the failure of its node. The originals stay where they are.',
    table('', [['Model'], ['Nodes'], ['Size', 'num']], rows(offer.copies)),
    ...(offer.warnings ?? []).map(warning => `Warning: ${warning}.`),
    offer.skipped.length > 0 && `This leaves out ${plural(offer.skipped.length, 'model')}. The command below says why.`,
  ],
  run: () => accept(offer),
});

/** Returns the button that opens the offer, if there is one that this user can accept. @returns {HTMLElement | false} */
export function failoverButton() {
  /** @type {Offer | undefined} */
  const offer = may('operator') ? loaded(route).value : undefined;
  if (!offer?.copies.length) return false;
  return h('button', { type: 'button', onclick: () => confirm(offer) }, `Copy ${size(offer.size)} for failover…`);
}
