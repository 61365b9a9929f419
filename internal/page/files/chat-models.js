// @ts-check
// Finds out which models can chat, and which of them see or think. It asks as every client of Ollama does, so a key for some models gets only those.
import { tag } from './parts.js';
import { now, me, call, redraw } from './feed.js';
import { holders } from './engines.js';
import { isUnavailable, whyUnavailable } from './availability.js';

/**
 * @typedef {{name: string, sees: boolean, thinks: boolean}} Offer
 * @typedef {{name: string, capabilities?: string[]}} Listed
 */

const outagePollMs = 5000;

/** @type {Offer[] | undefined} */
let offers;
let askedFor = '', asking = false, notBefore = 0;

async function ask() {
  /** @type {Offer[]} */
  const found = [];
  for (const m of (await call('GET', '/api/tags')).models) {
    const can = m.capabilities ?? ['completion']; // a model that nobody describes may be tried
    if (can.includes('completion')) found.push({ name: tag(m.name), sees: can.includes('vision'), thinks: can.includes('thinking') });
  }
  return found;
}

/**
 * Returns the models that can chat, or undefined until they are known. It asks again when the cluster's models have changed, and every
 * few seconds during an outage, because an alias leaves the list only some time after its models have become unavailable.
 */
export function chatModels() {
  const models = /** @type {import('./engines.js').Model[]} */ (now.models);
  const held = models.map(m => [m.name, m.available, holders(m).map(r => ({ ...r, loaded: undefined, last_used: undefined }))]);
  const state = JSON.stringify([me.user, held, models.some(isUnavailable) && Math.floor(Date.now() / outagePollMs)]);
  if (state !== askedFor && !asking && !now.lost && Date.now() >= notBefore) {
    asking = true;
    ask().then(found => { [offers, askedFor] = [found, state]; }, () => { notBefore = Date.now() + 2000; })
      .finally(() => { asking = false; redraw(); });
  }
  // The list of the API keeps a model for a while after its last machine has failed.
  const gone = models.filter(isUnavailable).map(m => tag(m.name));
  // Ollama lists most rerankers as chat models.
  const rerankers = models.filter(m => m.reranker).map(m => tag(m.name));
  return offers?.filter(m => ![...gone, ...rerankers].includes(m.name.toLowerCase()));
}

/** Says what a model can do. @type {(name: string) => Offer} */
export const offerOf = name => (chatModels() && offers)?.find(m => m.name === name) ?? { name, sees: false, thinks: false };

/** Whether a model is known to have no vision. Any other gets the images, and its node says if it cannot take them. @type {(name: string) => boolean} */
export const isBlind = name => Boolean(offers?.some(m => m.name === name && !m.sees));

/** Rates how surely a model responds. Two nodes that are up are enough for failover. @type {(name: string) => {nodes: number, loaded: number}} */
function rate(name) {
  if (whyUnavailable(name)) return { nodes: -1, loaded: 0 };

  const model = /** @type {import('./engines.js').Model[]} */ (now.models).find(m => tag(m.name) === name.toLowerCase());
  const up = model ? holders(model).filter(r => !r.outage && !r.asleep) : [];
  return { nodes: Math.min(2, new Set(up.map(r => r.node)).size), loaded: Number(up.some(r => r.loaded)) };
}

/**
 * Returns the model to preselect: one that is available, if possible on two nodes. Among equals, the current one stays, and otherwise
 * a loaded one comes first.
 * @type {(names: string[], current: string) => string}
 */
export function bestModel(names, current) {
  const rated = names.map(name => ({ name, stays: Number(name === current), ...rate(name) }));
  rated.sort((a, b) => b.nodes - a.nodes || b.stays - a.stays || b.loaded - a.loaded);
  return rated[0]?.name ?? current;
}

/** Forgets the models of the person who was signed in before. */
export function forgetModels() { [offers, askedFor] = [undefined, '']; }
