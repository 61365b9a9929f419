// @ts-check
// Says what a response is waiting for before its first token.
import { tag } from './parts.js';
import { now } from './feed.js';
import { holders } from './engines.js';

/** @type {(model: string, requestID: string) => string} */
export function whyNoTokenYet(model, requestID) {
  const request = /** @type {import('./request-records.js').Listed[]} */ (now.requests).find(r => r.id === requestID);
  const name = tag(request?.model ?? model).toLowerCase(); // the request has the model behind an alias
  const replicas = /** @type {import('./engines.js').Model[]} */ (now.models).filter(m => tag(m.name) === name).flatMap(holders);

  if (request?.waiting_for_vram) return 'Waiting for another model’s response to end…';
  if (request?.state === 'waiting') return 'Waiting in the queue…';

  const candidates = replicas.filter(r => !request?.node || r.node === request.node);
  const isLoading = candidates.length > 0 && !candidates.some(r => r.loaded);
  if (!isLoading) return 'Waiting for the first token…';
  return request?.node ? `Loading ${model} on ${request.node}…` : `Loading ${model}…`;
}
