// @ts-check
// The dialogs that change a model's replicas, and the replicas that stay although the placement excludes them.
import { h, sign, size, sum, plural, ask, tell, tag } from './parts.js';
import { call, redraw } from './feed.js';
import { nodes, dead } from './members.js';
import { button, choice, fillIn, tick } from './forms.js';
import { coming, path, sizeOf, typed } from './model-parts.js';
import { freed } from './delete-model.js';
import { isReachable } from './availability.js';
import { mayPlace } from './quorum.js';

/**
 * @typedef {import('./model.js').Model} Model
 * @typedef {import('./model.js').Machine} Machine
 * @typedef {{node: string, why: string, removable?: boolean}} Kept
 * @typedef {{kept?: Kept[], left_out?: {node: string, why: string}[], wanted: Model['wanted']}} Placed
 */

/** What the last change of each model's placement kept. @type {Map<string, {version?: number, kept: Kept[]}>} */
const lastKept = new Map();

/** Changes a placement, and returns a message that also says what was not done. @type {(m: Model, change: object, done: string) => Promise<string>} */
async function place(m, change, done) {
  /** @type {Placed} */
  const { kept = [], left_out: leftOut = [], wanted } = await call('PUT', path(m.name) + '/placement', change);
  lastKept.set(m.name, { version: wanted?.version, kept });
  redraw();
  return [done, ...kept.map(stays), ...leftOut.map(l => `${l.node} gets no replica: ${l.why}.`)].join(' ');
}

/** @type {(k: Kept) => string} */
const stays = k => `The replica on ${k.node} stays: ${k.why}.`;

/** The API gives reasons only in response to a change, so a change made elsewhere gets a general one. @type {(m: Model) => Kept[]} */
function keptOf(m) {
  const last = lastKept.get(m.name), holders = m.replicas.map(r => r.node);
  if (last && last.version === m.wanted?.version) return last.kept.filter(k => holders.includes(k.node));
  const only = m.wanted?.nodes || [], allowed = [...only, ...m.wanted?.also || []];
  const why = `the placement allows only ${allowed.join(', ')}, but the cluster has not removed it`;
  return holders.filter(node => only.length > 0 && !allowed.includes(node)).map(node => ({ node, why, removable: true }));
}

/** @type {(m: Model) => HTMLElement[]} */
export const keptNotices = m => keptOf(m).map(k => h('div', { class: 'banner only kept', 'data-key': 'kept ' + k.node },
  sign('look'), h('p', {}, stays(k)),
  k.removable && mayPlace() && button('Remove it…', () => removeReplica(m, k.node))));

/** Says what keeps a node from getting any replica now, or ''. @type {(n: Machine) => string} */
export function whyCannotReceive(n) {
  if (dead(n)) return 'it is offline';
  if (n.state !== 'active') return 'it is drained';
  if (n.unavailable) return 'it is reserved';
  if (n.manual_models) return 'its owner manages its models manually';

  // A node's own llama-server starts only when it has its first model.
  const { kind, folder, condition, no_copies: noCopies } = n.engine ?? {};
  if (noCopies || (kind !== 'ollama' && !folder)) return 'it has no engine that can receive models';
  return condition === 'ready' || (folder && condition === 'starting') ? '' : 'its engine is not ready';
}

/** Whether this user can add a replica on a node now. @type {(m: Model, n: Machine) => boolean} */
export function canAdd(m, n) {
  const missing = !m.replicas.some(r => r.node === n.name) && !coming(m, n);
  return mayPlace() && missing && m.replicas.some(isReachable) && !whyCannotReceive(n);
}

/** The node may have changed since the dialog was opened. @type {(m: Model, name: string, problem: Error) => never} */
function explainRefusal(m, name, problem) {
  const n = nodes().find(n => n.name === name);
  const why = n && whyCannotReceive(n);
  throw why ? new Error(`${name} cannot get a replica of ${tag(m.name)} now, because ${why}.`) : problem;
}

/** @type {(m: Model, n: Machine) => void} */
export const addReplica = (m, n) => ask({
  title: `Add a replica of ${tag(m.name)} on ${n.name}?`, yes: `Copy ${size(sizeOf(m))}`,
  same: `ollamamax place ${typed(m)} --also ${n.name}`,
  text: `The model is copied from another node, not pulled from the internet. It takes ${size(sizeOf(m))} of disk space on ${n.name}.`,
  run: () => place(m, { also: [n.name] }, `Replicating ${tag(m.name)} to ${n.name}.`).catch(problem => explainRefusal(m, n.name, problem)),
});

/** @type {(list: Model[], node: string) => void} */
export const addReplicas = (list, node) => ask({
  title: `Copy ${plural(list.length, 'model')} to ${node}?`, yes: `Copy ${size(sum(list, sizeOf))}`,
  same: `ollamamax place ${list.map(typed).join(' ')} --also ${node}`,
  text: [`${node} gets ${list.map(m => tag(m.name)).join(', ')} from the other nodes, not from the internet.`,
    `That takes up to ${size(sum(list, sizeOf))} of its disk space.`],
  run: () => replicateEach(list, { also: [node] }),
});

/** @type {(m: Model, node: string) => void} */
export const removeReplica = (m, node) => ask({
  title: `Remove the replica of ${tag(m.name)} from ${node}?`, yes: 'Remove replica', danger: true,
  same: `ollamamax place ${typed(m)} --remove ${node}`,
  text: [`The model is deleted from ${node}, even if it is an original. The other replicas stay.`,
    `That frees ${freed(m.replicas.filter(r => r.node === node))} on its disk.`,
    m.wanted && 'The number of desired replicas drops to the number that remain, so the cluster does not recreate it.',
    m.replicas.length === 2 && 'Only one replica will be left, so the model will be unavailable while that node is offline.'],
  run: () => place(m, { remove: node }, `Removed ${tag(m.name)} from ${node}.`),
});

/** Sets the number of replicas, and whether they are preloaded. @type {(m: Model) => void} */
export function editReplicas(m) {
  const before = String(m.wanted?.replicas || m.replicas.length), wasPreloaded = Boolean(m.wanted?.preload);
  const counts = new Set([...nodes().map((/** @type {Machine} */ _, /** @type {number} */ i) => String(i + 1)), before, 'all']);
  const options = [...counts].map(count => [count, count === 'all' ? 'One on every node' : count]);
  /** @type {(values: import('./forms.js').Values) => string} */
  const same = values => {
    const preload = 'preload' in values ? ' --preload' : wasPreloaded ? ' --preload=false' : '';
    return `ollamamax place ${typed(m)} --replicas ${values.replicas}${preload}`;
  };
  fillIn({
    title: `Replicas of ${tag(m.name)}`, yes: 'Save', same,
    text: ['The cluster adds or removes replicas until it has this many, and replaces a lost one if another node has room. '
      + `Each takes ${size(sizeOf(m))} of disk space. `
      + 'An original is never removed automatically.'],
    fields: [choice('Desired replicas', 'replicas', options, before),
      tick('Preload: keep the model loaded on every node that has it', 'preload', wasPreloaded)],
    run: values => {
      const replicas = values.replicas === 'all' ? 'all' : Number(values.replicas);
      return place(m, { replicas, preload: 'preload' in values, version: m.wanted?.version }, 'Saved.');
    },
  });
}

/** Sets only whether a model is preloaded. @type {(m: Model) => void} */
export const editPreload = m => fillIn({
  title: `Preload ${tag(m.name)}`,
  yes: 'Save',
  fields: [tick('Keep the model loaded', 'preload', Boolean(m.wanted?.preload))],
  same: values => `ollamamax place ${typed(m)} --preload${'preload' in values ? '' : '=false'}`,
  run: values => place(m, { preload: 'preload' in values, version: m.wanted?.version }, 'Saved.'),
});

/** Gives each model a second replica. @type {(list: Model[]) => Promise<void>} */
export const replicateOnce = list => replicateEach(list, { replicas: 2 });

/** Changes each model's placement. One that fails does not stop the others. @type {(list: Model[], change: object) => Promise<void>} */
async function replicateEach(list, change) {
  /** @type {string[]} */
  const problems = [];
  for (const m of list) await place(m, change, '').catch(problem => problems.push(problem.message));
  const one = list.length === 1;
  if (problems.length === 0) return tell(one ? 'Replicating the model.' : 'Replicating the models.');
  tell(one ? problems[0] : `${problems.length} of ${list.length} models could not be replicated. ${problems[0]}`);
}
