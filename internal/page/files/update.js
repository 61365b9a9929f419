// @ts-check
// The button that updates all models.
import { h, ask, plural, size, sum, tag, tell } from './parts.js';
import { call, self } from './feed.js';

/**
 * @typedef {{node: string, digest: string, needs_confirmation?: boolean, created?: boolean, why?: string}} OutdatedReplica
 * @typedef {{model: string, state: string, why?: string, download_size: number, outdated: OutdatedReplica[]}} Update
 */

const route = '/api/v1/updates';
const whyCreated = 'a user created it';

/** @type {(list: Update[]) => string} */
const names = list => list.map(m => tag(m.model)).join(', ');

/** @type {(list: Update[], state: string) => Update[]} */
const inState = (list, state) => list.filter(m => m.state === state);

/** Groups the models that were skipped or have failed by the reason. @type {(list: Update[]) => Update[][]} */
const byReason = list => [...new Set(list.map(m => m.why))].filter(Boolean).map(why => list.filter(m => m.why === why));

/** Says which models were left out, and why. @type {(list: Update[]) => string[]} */
const leftOut = list => byReason(list).map(group =>
  `${names(group)} ${group.length === 1 ? 'was left out' : 'were left out, each for this reason'}: ${group[0].why}.`);

/** The errors are folded away, because they may name every model. @type {(failed: Update[]) => unknown[]} */
const failures = failed => [
  `Check that ${self().name} can reach the registry, and try again.`,
  h('details', { class: 'reasons' }, h('summary', {}, 'Details'),
    byReason(failed).map(group => h('p', {}, h('b', {}, names(group)), `: ${group[0].why}.`))),
];

/** Says which replicas are not updated now, and why. @type {(list: Update[]) => string[]} */
const delayed = list => list.flatMap(m => m.outdated.filter(r => r.why).map(r => `${tag(m.model)} on ${r.node} is not updated now: ${r.why}.`));

/**
 * Takes the replicas that users have created out of a model's update. Only `ollamamax update MODEL` replaces them.
 * @type {(m: Update) => Update}
 */
function withoutCreated(m) {
  const outdated = m.outdated.filter(r => !r.created);
  const isOnlyCreated = m.state === 'outdated' && outdated.length === 0;
  return isOnlyCreated ? { ...m, outdated, state: 'skipped', why: whyCreated } : { ...m, outdated };
}

/** Asks the registries, and then the user. @returns {Promise<void>} */
export async function checkForUpdates() {
  tell('Checking for updates…');
  try {
    offer((await call('GET', route)).models.map(withoutCreated));
  } catch (problem) {
    tell(/** @type {Error} */ (problem).message);
  }
}

/** @type {(all: Update[]) => void} */
function offer(all) {
  const outdated = inState(all, 'outdated'), failed = inState(all, 'failed');
  const notChecked = `Could not check ${plural(failed.length, 'model')} for updates`;
  if (outdated.length === 0 && failed.length > 0) {
    return ask({ title: notChecked, text: failures(failed), yes: 'Check again', run: checkForUpdates });
  }
  if (outdated.length === 0) return tell(['No model has a newer version.', ...leftOut(all.filter(m => m.why === whyCreated))].join(' '));

  const confirmed = outdated.flatMap(m =>
    m.outdated.filter(r => r.needs_confirmation).map(r => ({ model: m.model, node: r.node, digest: r.digest })));
  const own = confirmed.map(c => `${tag(c.model)} on ${c.node}`).join(', ');
  const bytes = sum(outdated, (/** @type {Update} */ m) => m.download_size);
  ask({
    title: `Update ${names(outdated)}?`, yes: outdated.length > 1 ? 'Update all' : 'Update', same: 'ollamamax update', danger: confirmed.length > 0,
    text: [
      `This downloads ${size(bytes)} once for all nodes. The old versions serve until the new ones are ready.`,
      own && `It also replaces these originals: ${own}. Any change made to them by hand is lost.`,
      ...delayed(outdated),
      ...leftOut(inState(all, 'skipped')),
      ...failed.length > 0 ? [notChecked + '.', ...failures(failed)] : [],
    ],
    run: async () => {
      const request = { models: outdated.map(m => m.model), confirmed };
      const { models } = await call('POST', route, request);
      const begun = inState(models, 'begun');
      return [begun.length > 0 ? `Updating ${names(begun)}.` : 'No update has begun.', ...leftOut(models)].join(' ');
    },
  });
}
