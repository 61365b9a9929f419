// @ts-check
// What the removal of a node means for the placements that name it, and the dialog that names another node instead.
import { size, tag } from './parts.js';
import { now, call } from './feed.js';
import { nodes, dead } from './members.js';
import { usesGPU } from './hardware.js';
import { choice, fillIn } from './forms.js';
import { path, sizeOf, typed } from './model-parts.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Machine & import('./hardware.js').Machine} Machine
 * @typedef {{model: Model, remaining: string[]}} Loss a model that loses a desired replica, and the nodes that it may still use
 */

/** Returns the models that lose a desired replica with a node, because their placement allows no other. @type {(name: string) => Loss[]} */
export function lossesWith(name) {
  /** @type {Loss[]} */
  const losses = [];
  for (const model of /** @type {Model[]} */ (now.models)) {
    const named = model.wanted?.nodes || [], replicas = model.wanted?.replicas;
    const needsAll = named.length > 1 && (replicas === 'all' || Number(replicas) >= named.length);
    if (needsAll && named.includes(name)) losses.push({ model, remaining: named.filter(other => other !== name) });
  }
  return losses;
}

/** @type {(loss: Loss) => string} */
export const lossNotice = ({ model, remaining }) =>
  `The desired replicas of ${tag(model.name)} go from ${remaining.length + 1} to ${remaining.length}, because its placement names this node. ` +
  'If another node can take its place, you can choose it in the next step.';

/** @type {(n: Machine) => string[]} */
const option = n => [n.name, usesGPU(n) ? n.name : `${n.name} (no GPU)`];

/** Asks which node replaces a removed one in each placement, unless no other node could. @type {(removed: string, losses: Loss[]) => void} */
export function offerReplacement(removed, losses) {
  const usable = /** @type {Machine[]} */ (nodes()).filter(n => n.name !== removed && !dead(n) && n.engine);
  const gpusFirst = [...usable.filter(usesGPU), ...usable.filter(n => !usesGPU(n))];
  const offers = losses.map(loss => ({ ...loss, candidates: gpusFirst.filter(n => !loss.remaining.includes(n.name)) }))
    .filter(offer => offer.candidates.length > 0);
  if (offers.length === 0) return;

  /** @type {(values: import('./forms.js').Values) => {model: Model, named: string[]}[]} */
  const chosen = values => offers.flatMap(({ model, remaining }, i) => values[i] ? [{ model, named: [...remaining, values[i]] }] : []);
  fillIn({
    title: `Replace the replicas of ${removed}?`,
    yes: 'Replace replicas',
    text: [`These models were placed on ${removed} by name. Choose the node that takes its place.`],
    fields: offers.map(({ model, candidates }, i) =>
      choice(`${tag(model.name)} (${size(sizeOf(model))})`, String(i), [...candidates.map(option), ['', 'No replacement']])),
    same: values => chosen(values).map(({ model, named }) => `ollamamax place ${typed(model)} --nodes ${named.join(',')}`).join('; '),
    run: async values => {
      const changes = chosen(values);
      for (const { model, named } of changes) await call('PUT', path(model.name) + '/placement', { nodes: named });
      if (changes.length > 0) return `Replicating ${changes.map(({ model }) => tag(model.name)).join(', ')}.`;
    },
  });
}
