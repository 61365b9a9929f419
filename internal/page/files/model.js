// @ts-check
// One model: its details, its replicas, and what users can do with it.
import { h, sign, num, size, factList, table, ask, tell, tag, when } from './parts.js';
import { may, call, redraw } from './feed.js';
import { isSingleNode, nodes } from './members.js';
import { looking } from './overview.js';
import { holders, where } from './engines.js';
import { loaded, lies, takes } from './hardware.js';
import { memorySize } from './memory-units.js';
import { running } from './overview.js';
import { cell } from './replica-state.js';
import { hasOnlyFallback, isReachable, isUnavailable, outageBanner } from './availability.js';
import { mayPlace, withoutQuorum } from './quorum.js';
import { coming, sizeOf, typed } from './model-parts.js';
import { button } from './forms.js';
import { canDelete, deleteModel } from './delete-model.js';
import { copyProgress, stopButton } from './copying.js';
import { pullOf, pullProgress } from './pulling.js';
import { originalMark, originalsLegend } from './originals.js';
import { shortage } from './shortage.js';
import { addReplica, canAdd, editPreload, editReplicas, keptNotices, removeReplica, replicateOnce } from './replicas.js';

/**
 * @typedef {import('./engines.js').Replica & {digest?: string, weights?: string, spread?: string,
 *   shared_size?: number, added_by_user?: boolean, damaged?: boolean}} Replica
 * @typedef {{name: string, replicas: Replica[], in_other_engines?: Replica[], conflict?: boolean, only_copy?: boolean, last_used?: string,
 *   available?: boolean, aliases?: string[], suggested_nodes?: string[], reranker?: boolean,
 *   wanted: {digest?: string, replicas: number | 'all', preload?: boolean, nodes?: string[], also?: string[], version?: number} | null}} Model
 * @typedef {import('./hardware.js').Machine & {name: string, state?: string, asleep?: boolean, unavailable?: string, manual_models?: boolean,
 *   engine?: {kind?: string, condition?: string, folder?: boolean, no_copies?: object}}} Machine
 * @typedef {{details?: Record<string, unknown>, model_info?: Record<string, unknown>, capabilities?: unknown, parameters?: unknown,
 *   system?: unknown, template?: unknown, license?: unknown}} Shown what an engine answers to /api/show
 */

/** A first pull is cancelled instead. @type {(m: Model) => boolean} */
export const offersDelete = m => mayPlace() && canDelete(m) && (m.replicas.length > 0 || !pullOf(m));

/** The names of the models that this page is loading. @type {Set<string>} */
const loading = new Set();

/** A request without a prompt loads a model, on the machine that would answer it. @type {(m: Model) => Promise<void>} */
async function load(m) {
  if (loading.has(m.name)) return;
  loading.add(m.name);
  redraw();
  /** @type {(route: string, more: object) => Promise<unknown>} */
  const send = (route, more) => call('POST', route, { model: m.name, ...more });
  try {
    await send('/api/generate', { stream: false }).catch(problem => {
      if (problem.status !== 400) throw problem;
      return send('/api/embed', { input: [] }); // a model for embeddings does not generate
    });
    tell(`${tag(m.name)} is loaded.`);
  } catch (problem) {
    tell(/** @type {Error} */ (problem).message);
  }
  loading.delete(m.name);
  redraw();
}

/** Only Ollama unloads a model on request. @type {(r: Replica) => boolean} */
function canUnload(r) {
  const n = /** @type {import('./engines.js').Machine[]} */ (nodes()).find(n => n.name === r.node);
  const engine = r.engine ? n?.other_engines?.find(e => e.engine.name === r.engine)?.engine : n?.engine;
  return engine?.kind === 'ollama';
}

/** @type {(m: Model, fixed: Replica[]) => void} */
const unload = (m, fixed) => ask({
  title: `Unload ${tag(m.name)}?`, yes: 'Unload model', same: 'ollamamax stop ' + typed(m),
  text: ['The model is unloaded on all nodes once its running requests have finished. The next request loads it again.',
    !may('operator') && 'It stays loaded wherever somebody else has used it.',
    fixed.length > 0 && `It stays loaded on ${fixed.map(where).join(', ')}, because only Ollama can unload a model.`,
    m.wanted?.preload && 'Preloading is on for this model, so the cluster will load it again shortly.'],
  run: async () => {
    const still = (await call('POST', '/api/generate', { model: m.name, keep_alive: 0 }))?.still_loaded;
    const isGenerating = running().some((/** @type {{model: string}} */ r) => tag(r.model) === tag(m.name));
    const result = isGenerating ? `${tag(m.name)} stays loaded until its running responses have finished.` : `Unloading ${tag(m.name)}.`;
    return result + (still ? ` It is not unloaded on ${still.join(', ')}.` : '');
  },
});

/** @type {(m: Model) => HTMLElement | false} */
function loadOrUnload(m) {
  const inMemory = holders(m).filter(r => isReachable(r) && r.loaded && !r.asleep);
  if (loading.has(m.name)) return button('Loading…', () => {});
  if (inMemory.some(canUnload)) return button('Unload…', () => unload(m, inMemory.filter(r => !canUnload(r))));
  return inMemory.length === 0 && holders(m).some(r => !r.outage) && button('Load', () => load(m));
}

/** @type {(m: Model) => HTMLElement} */
const placementButton = m => isSingleNode() ? button('Preload…', () => editPreload(m)) : button('Replicas…', () => editReplicas(m));

/** @type {(m: Model) => HTMLElement} */
const actions = m => h('span', { class: 'row end' },
  may('user') && loadOrUnload(m),
  mayPlace() && m.replicas.length > 0 && placementButton(m),
  offersDelete(m) && button('Delete…', () => deleteModel(m)));

/** The details of the model that was shown last. @type {{name?: string, key?: string, shown?: Shown, problem?: string}} */
let last = {};

/** Returns a model's details. It asks again if the model, or a machine with it, has changed. @type {(m: Model) => typeof last} */
function detailsOf(m) {
  const key = JSON.stringify([m.name, .../** @type {Replica[]} */ (holders(m)).map(r => [r.digest, r.condition, r.outage])]);
  if (key !== last.key) {
    /** @type {typeof last} */
    const asked = last = { name: m.name, key, shown: last.name === m.name ? last.shown : undefined };
    call('POST', '/api/show', { model: m.name }).then(shown => { asked.shown = shown; }, problem => { asked.problem = problem.message; }).then(redraw);
  }
  return last;
}

/** @type {(m: Model, shown: Shown) => HTMLElement} */
function facts(m, { details, model_info: info, capabilities }) {
  const context = info?.[info['general.architecture'] + '.context_length'];
  const all = [
    ['Size', sizeOf(m) > 0 && size(sizeOf(m))], ['Family', details?.family], ['Parameters', details?.parameter_size],
    ['Quantization', details?.quantization_level], ['Context length', typeof context === 'number' && num(context) + ' tokens'],
    ['Capabilities', m.reranker ? 'reranking' : Array.isArray(capabilities) && capabilities.join(', ')],
    ['Last used', m.last_used ? when(m.last_used) : 'unknown'],
    ['Desired replicas', !isSingleNode() && m.wanted?.replicas], ['Preload', m.wanted && (m.wanted.preload ? 'on' : 'off')],
  ];
  return factList(all.filter(([, value]) => value));
}

/** @type {(name: string, text: string) => HTMLElement} */
const nodeHeader = (name, text) => h('th', { scope: 'row' }, h('a', { href: '#/nodes/' + encodeURIComponent(name) }, text));

/** @type {(m: Model, r: Replica) => HTMLElement} */
function replicaRow(m, r) {
  const n = /** @type {Machine[]} */ (nodes()).find(n => n.name === r.node), online = r.condition !== 'dead';
  const inMemory = n && online ? loaded(n, m.name, r.engine) : undefined, bytes = inMemory && (takes(inMemory) || r.size);
  const removable = mayPlace() && online && !r.engine && m.replicas.length > 1;
  return h('tr', { 'data-key': where(r) }, nodeHeader(r.node, where(r)),
    h('td', {}, n && cell({ name: m.name, replicas: [r] }, n), originalMark(r), r.spread && h('small', {}, r.spread)),
    h('td', { class: 'opt' }, n && bytes ? memorySize(bytes) + lies(n, inMemory) : '–',
      !!inMemory?.context_length && h('small', {}, `Context window: ${num(inMemory.context_length)} tokens`)),
    h('td', { class: 'opt' }, r.digest ? h('code', {}, r.digest.slice(0, 12)) : '–'),
    h('td', { class: 'num' }, removable && button('Remove…', () => removeReplica(m, r.node), 'the replica on ' + r.node)));
}

/** A node that is getting a replica, or could get one. @type {(m: Model, n: Machine) => HTMLElement} */
const vacantRow = (m, n) => h('tr', { 'data-key': n.name }, nodeHeader(n.name, n.name),
  h('td', { class: 'dim' }, coming(m, n) ? cell({ name: m.name, replicas: [] }, n) : 'No replica'),
  h('td', { class: 'opt' }, '–'), h('td', { class: 'opt' }, '–'),
  h('td', { class: 'num' }, canAdd(m, n) && button('Add replica', () => addReplica(m, n), 'on ' + n.name), stopButton(m, n.name)));

/** @type {(m: Model) => HTMLElement | false} */
function replicaTable(m) {
  const vacant = /** @type {Machine[]} */ (nodes()).filter(n => !m.replicas.some(r => r.node === n.name));
  const rows = [...holders(m).map(r => replicaRow(m, r)), ...vacant.filter(n => canAdd(m, n) || coming(m, n)).map(n => vacantRow(m, n))];
  const columns = [['Node'], ['State'], ['Memory', 'opt'], ['Digest', 'opt'], ['Actions', 'mute']];
  const title = isSingleNode() ? 'Status' : 'Replicas';
  return rows.length > 0
    && h('section', { 'data-key': 'replicas' }, h('h2', {}, title), table('replicas', columns, rows), originalsLegend([m]));
}

/** @type {(m: Model) => HTMLElement | false | undefined} */
const warning = m => m.only_copy && !isUnavailable(m) && !hasOnlyFallback(m) && h('div', { class: 'banner only' }, sign('look'),
  h('p', {}, h('b', {}, 'This model has only one replica.'), ` It is unavailable while ${m.replicas[0].node} is offline.`),
  mayPlace() && button(`Replicate ${size(sizeOf(m))}`, () => replicateOnce([m])));

/** @type {(m: Model) => HTMLElement | false} */
const fallbackNotice = m => hasOnlyFallback(m) && h('div', { class: 'banner outages', 'data-key': 'fallback' }, sign('look'),
  h('p', {}, 'No node can serve ', h('b', {}, tag(m.name)), ' now, so a fallback provider gets its requests.'));

/** The page of one model. @type {(m: Model) => unknown[]} */
export function model(m) {
  const copies = holders(m), { shown, problem } = copies.length ? detailsOf(m) : { shown: undefined, problem: 'No node has this model yet.' };
  const texts = [['Default options', shown?.parameters], ['System prompt', shown?.system], ['Template', shown?.template], ['License', shown?.license]];
  const whyNoDetails = problem && isUnavailable(m) ? 'More details are shown once the model is available.' : problem;
  const crumb = h('p', { class: 'crumb' }, h('a', { href: '#/models' }, 'All models'));
  return [
    h('div', { class: 'head' }, h('div', {}, crumb, h('h1', {}, tag(m.name)), pullProgress(m), copyProgress(m)), actions(m)), looking(),
    outageBanner([m]), fallbackNotice(m), facts(m, shown || {}),
    !shown && h('p', { class: 'dim' }, whyNoDetails || 'Loading details…'), warning(m),
    shortage([m]), keptNotices(m), replicaTable(m), withoutQuorum(),
    h('div', { class: 'texts', 'data-key': 'texts ' + m.name }, texts.filter(([, text]) => text).map(([name, text]) =>
      h('details', { 'data-key': name }, h('summary', {}, name), h('pre', {}, String(text))))),
  ];
}
