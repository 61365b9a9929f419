// @ts-check
// Shows what `ollamamax doctor` finds. Only a visible Overview asks for it, and the node responds from what it already knows.
import { h, sign, code, plural, tell } from './parts.js';
import { call, may, me, now, redraw } from './feed.js';

/**
 * @typedef {{status: string, where: string, what: string, remedy?: string, topic?: string}} Finding
 * @typedef {{id: string, condition: string, state: string, engine?: {condition: string}}} Machine
 */

const every = 30_000; // milliseconds
const soonest = 3000; // after a change of the cluster
const maxUnfolded = 3;
/** The Overview has its own words for these topics, from the live feed. */
const shownLive = ['quorum', 'offline', 'drained', 'fault', 'offload', 'kv_cache', 'replicas'];

/** @type {Finding[]} */
let found = [];
let askedAt = 0;
let askedAbout = ''; // see situation
let asking = false;
let refusedTo = ''; // see asker

/** @returns {{self: string, nodes: Machine[]}} */
const status = () => /** @type {any} */ (now.nodes);
const asker = () => `${me.user} ${me.role} ${status().self}`;
/** Changes when the findings have probably changed. */
const situation = () => asker() + status().nodes.map(n => [n.id, n.condition, n.state, n.engine?.condition]).join();

/**
 * @param {string} query
 * @returns {Promise<string>} why it failed, or ''
 */
async function ask(query) {
  asking = true;
  askedAbout = situation();
  try {
    /** @type {{findings: Finding[]}} */
    const { findings } = await call('GET', '/api/v1/doctor' + query);
    found = findings.filter(f => f.status !== 'ok' && !shownLive.includes(f.topic ?? ''));
    return '';
  } catch (error) {
    const problem = /** @type {Error & {status?: number}} */ (error);
    found = [];
    if (problem.status === 403) refusedTo = asker(); // a restricted API key
    return problem.message;
  } finally {
    asking = false;
    askedAt = Date.now();
    redraw();
  }
}

/** Returns the last findings, and asks again if they are old. @returns {Finding[]} */
function current() {
  const mayAsk = may('operator') || !me.role; // on the node's own machine, nobody has to sign in
  if (!mayAsk || refusedTo === asker()) return [];
  const age = Date.now() - askedAt;
  const isDue = age > (situation() === askedAbout ? every : soonest);
  if (age > 10 * every) found = []; // the Overview was not visible
  if (isDue && !asking && !document.hidden) ask('');
  return found;
}

/** @type {(f: Finding) => boolean} */
const isProblem = f => f.status === 'fix';

/** @type {(f: Finding) => boolean} */
const isOutdatedOllama = f => f.topic === 'outdated_ollama';

/** The number of findings that need a fix. The others are warnings. */
export const problemsFound = () => current().filter(isProblem).length;

async function checkAgain() {
  tell('Checking…');
  const failure = await ask('?fresh=true');
  tell(failure || (found.length ? 'Checked again.' : 'Checked again. Nothing is left to fix.'));
}

/** @type {(f: Finding) => HTMLElement} */
function item(f) {
  const steps = f.remedy ? `${f.remedy}.`.split('\n') : [];
  return h('li', {}, sign('look', isProblem(f) ? 'problem' : 'warning'),
    h('p', {}, h('b', {}, `${f.where}: `), code(`${f.what}.`)),
    steps.map(step => h('p', {}, code(step.trim()))));
}

/**
 * Lists the first problems and outdated Ollamas. Other warnings are folded away, because their cause may be intended.
 * @returns {HTMLElement | false}
 */
export function findings() {
  const all = current();
  const problems = all.filter(isProblem);
  const warnings = all.filter(f => !isProblem(f) && !isOutdatedOllama(f));
  const unfolded = [...problems.slice(0, maxUnfolded), ...all.filter(isOutdatedOllama)];
  const further = problems.slice(maxUnfolded);
  const counts = [further.length && plural(further.length, 'more problem'), warnings.length && plural(warnings.length, 'warning')];
  const folded = [...further, ...warnings];
  const again = h('button', { type: 'button', 'data-key': 'again', onclick: checkAgain }, 'Check again');
  return all.length > 0 && h('div', { class: 'warnings findings', 'data-key': 'findings' },
    h('ul', {}, unfolded.map(item)),
    folded.length > 0 && h('details', {},
      h('summary', {}, counts.filter(Boolean).join(' and '), ' from ', h('code', {}, 'ollamamax doctor')),
      h('ul', {}, folded.map(item)),
      unfolded.length === 0 && again),
    unfolded.length > 0 && again);
}
