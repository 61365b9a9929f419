// @ts-check
// Deleting a model: what that frees, and the dialog that lists the replicas.
import { h, ask, size, sum, table, tag } from './parts.js';
import { call, self } from './feed.js';
import { isSingleNode, nodes } from './members.js';
import { where } from './engines.js';
import { path, typed } from './model-parts.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Replica} Replica
 * @typedef {{kind: string, routes?: string[], abilities?: {any_route?: boolean}}} Engine
 */

/** Whether the replica's engine can delete it. The node decides by the same rule. @type {(r: Replica) => boolean} */
function isDeletable(r) {
  /** @type {Engine | undefined} */
  const engine = nodes().find((/** @type {{name: string}} */ n) => n.name === r.node)?.engine;
  const hasEveryRoute = engine?.abilities ? engine.abilities.any_route : engine?.kind === 'ollama';
  return Boolean(r.weights || hasEveryRoute || engine?.routes?.includes('/api/delete'));
}

/** Whether the replica is on another node that has models.manual set. @type {(r: Replica) => boolean} */
const isManual = r => r.node !== self()?.name
  && nodes().some((/** @type {import('./model.js').Machine} */ n) => n.name === r.node && n.manual_models);

/** The most that deleting a replica frees. Some nodes cannot tell which files other models share. @type {(r: Replica) => number} */
const uniqueSize = r => r.size - (r.shared_size || 0);

/** What deleting these replicas frees, in words. @type {(replicas: Replica[]) => string} */
export function freed(replicas) {
  const bytes = sum(replicas.filter(r => isDeletable(r) && !isManual(r)), uniqueSize);
  return bytes > 0 ? 'up to ' + size(bytes) : 'no space';
}

/** A model that no node has can still have a placement. @type {(m: Model) => boolean} */
export const canDelete = m => Boolean(m.wanted) || m.replicas.some(isDeletable);

/** @type {(r: Replica) => [string, string | false]} */
function outcome(r) {
  if (r.engine) return ['Stays', 'The cluster never changes an added engine.'];
  if (!isDeletable(r)) return ['Stays', 'Its engine cannot delete models.'];
  if (isManual(r)) return ['Stays', 'The node has models.manual set, so delete the model on that machine.'];
  const away = r.asleep ? 'asleep' : 'offline';
  if (r.condition === 'dead' && r.added_by_user) {
    return ['Not deleted now', `It is an original, and the node is ${away}. Delete the model again when the node is back.`];
  }
  if (r.condition === 'dead') return ['Deleted when the node is back', `The node is ${away}.`];
  const notes = [
    r.added_by_user && !isSingleNode() && 'This is an original.',
    Boolean(r.shared_size) && `Other models still use ${size(r.shared_size || 0)} of it.`,
  ];
  return [`Deleted, which frees ${freed([r])}`, notes.filter(Boolean).join(' ')];
}

/** @type {(r: Replica) => HTMLElement} */
function row(r) {
  const [result, note] = outcome(r);
  return h('tr', {}, h('th', { scope: 'row' }, where(r)), h('td', {}, result, note && h('small', {}, note)));
}

/** The node deletes nothing if the replicas differ from those in the dialog. @type {(m: Model) => Promise<string>} */
async function deleteAsShown(m) {
  const name = tag(m.name);
  const replicas = m.replicas.map(r => ({ node: r.node, digest: r.digest || r.weights || '', added_by_user: r.added_by_user }));
  /** @type {{deleted: string[], kept: {node: string, why: string}[]}} */
  const { deleted, kept } = await call('POST', path(m.name) + '/delete', { replicas });
  if (replicas.length === 0) return `The cluster no longer keeps ${name}.`;
  const done = deleted.length > 0 ? `Deleted ${name} from ${deleted.join(', ')}.` : `${name} was not deleted.`;
  return [done, ...kept.map(k => `It is still on ${k.node}: ${k.why}.`)].join(' ');
}

/** @type {(m: Model) => void} */
export function deleteModel(m) {
  const rows = [...m.replicas, ...m.in_other_engines || []].map(row);
  const aliases = m.aliases ?? [];
  ask({
    title: `Delete ${tag(m.name)}?`,
    yes: 'Delete model',
    danger: true,
    same: `ollamamax rm ${typed(m)} --everywhere`,
    text: [
      m.replicas.length > 0 ? 'This cannot be undone.' : 'No node has this model. The cluster stops trying to get it.',
      m.replicas.some(r => r.added_by_user) && 'Originals are deleted too. If a user created or edited one, it cannot be pulled again.',
      aliases.length > 0 && `These aliases can no longer use it: ${aliases.join(', ')}.`,
      rows.length > 0 && table('outcomes', [['Node'], ['Result']], rows),
      m.replicas.length > 1 && 'To delete only one replica, open the model and choose Remove.',
    ],
    run: () => deleteAsShown(m),
  });
}
