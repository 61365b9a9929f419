// @ts-check
// The button that updates all models.
import { ask, size, sum, tag, tell } from './parts.js';
import { call } from './feed.js';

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

/** Says which models were skipped or have failed, and why. @type {(list: Update[]) => string[]} */
const leftOut = list => list.filter(m => m.why).map(m => `${tag(m.model)} was left out: ${m.why}.`);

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
  const outdated = inState(all, 'outdated');
  if (outdated.length === 0) {
    const failed = inState(all, 'failed');
    tell(failed.length > 0 ? leftOut(failed).join(' ') : ['No model has a newer version.', ...leftOut(all.filter(m => m.why === whyCreated))].join(' '));
    return;
  }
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
      ...leftOut(all),
    ],
    run: async () => {
      const request = { models: outdated.map(m => m.model), confirmed };
      const { models } = await call('POST', route, request);
      const begun = inState(models, 'begun');
      return [begun.length > 0 ? `Updating ${names(begun)}.` : 'No update has begun.', ...leftOut(models)].join(' ');
    },
  });
}
