// @ts-check
// One model: its details, its copies, and what people can do with it.
import { h, sign, num, gb, factList, table, ask, tell, tag } from './parts.js';
import { may, self, call, redraw } from './feed.js';
import { nodes, looking } from './overview.js';
import { holders, where } from './engines.js';
import { loaded, lies, takes } from './hardware.js';
import { cell } from './views.js';

/**
 * @typedef {import('./engines.js').Replica & {digest?: string, spread?: string, down?: boolean}} Replica
 * @typedef {{name: string, replicas: Replica[], in_other_engines?: Replica[], conflict?: boolean, only_copy?: boolean,
 *   wanted: {replicas: number | 'all', preload?: boolean} | null}} Model
 * @typedef {import('./hardware.js').Machine & {name: string, asleep?: boolean}} Machine
 * @typedef {{details?: Record<string, unknown>, model_info?: Record<string, unknown>, capabilities?: unknown, parameters?: unknown,
 *   system?: unknown, template?: unknown, license?: unknown}} Shown what an engine answers to /api/show
 */

/** @type {(name: string) => string} */
export const path = name => '/api/v1/models/' + encodeURIComponent(name);
/** @type {(m: Model) => HTMLElement} */
export const link = m => h('a', { href: '#/models/' + encodeURIComponent(m.name) }, tag(m.name));
/** @type {(m: Model) => number} */
export const sizeOf = m => Math.max(0, ...holders(m).map(r => r.size));
/** Models for embeddings may have far less than a gigabyte. @type {(bytes: number) => string} */
export const size = bytes => bytes >= 1e8 ? gb(bytes) : num(Math.ceil(bytes / 1e6)) + ' MB';

/** A model's name for a command. An engine may list any text. @type {(m: Model) => string} */
const typed = m => /^\w[\w.:/-]*$/.test(m.name) ? tag(m.name) : 'MODEL';

/** @type {(m: Model, n: Machine) => void} */
export const keep = (m, n) => ask({
  title: `Keep ${tag(m.name)} on ${n.name} too?`, yes: 'Keep it there', same: `ollamamax place ${typed(m)} --also ${n.name}`,
  text: [`It takes ${size(sizeOf(m))} of its disk and comes from a machine that has it, not from the internet.`],
  run: async () => { await call('PUT', path(m.name) + '/placement', { also: [n.name] }); return `${tag(m.name)} is on its way to ${n.name}.`; },
});

/** @type {(m: Model) => void} */
export const forget = m => ask({
  title: `Delete ${tag(m.name)}?`, yes: 'Delete it', same: 'ollamamax rm ' + typed(m), danger: true,
  text: [`This deletes it from ${self().name}, and the copies that the cluster made. Copies that people put on other machines stay.`,
    m.replicas.length === 1 && 'This is the only copy.'],
  run: async () => {
    const kept = (await call('DELETE', path(m.name)))?.kept;
    return kept ? `Deleted. Copies that people put on ${kept.join(', ')} stay.` : `${tag(m.name)} is deleted.`;
  },
});

/** Gives each model a second copy. A model that fails does not stop the others. @type {(list: Model[]) => Promise<void>} */
export async function copyOnce(list) {
  /** @type {string[]} */
  const problems = [];
  for (const m of list) await call('PUT', path(m.name) + '/placement', { replicas: 2 }).catch(problem => problems.push(problem.message));
  if (!problems.length) return tell(list.length === 1 ? 'The copy is on its way.' : 'The copies are on their way.');
  tell(list.length === 1 ? problems[0] : `${problems.length} of ${list.length} get no copy. ${problems[0]}`);
}

/** The names of the models that this page is loading. @type {Set<string>} */
const loading = new Set();
const loadTakes = 15 * 60 * 1000; // at most

/** A request without a prompt loads a model, on the machine that would answer it. @type {(m: Model) => Promise<void>} */
async function load(m) {
  if (loading.has(m.name)) return;
  loading.add(m.name);
  redraw();
  /** @type {(route: string, more: object) => Promise<unknown>} */
  const send = (route, more) => call('POST', route, { model: m.name, ...more }, undefined, undefined, loadTakes);
  try {
    await send('/api/generate', { stream: false }).catch(problem => {
      if (problem.status !== 400) throw problem;
      return send('/api/embed', { input: [] }); // a model for embeddings does not generate
    });
    tell(`${tag(m.name)} is ready.`);
  } catch (problem) {
    tell(/** @type {Error} */ (problem).message);
  }
  loading.delete(m.name);
  redraw();
}

/** @type {(m: Model) => void} */
const unload = m => ask({
  title: `Unload ${tag(m.name)}?`, yes: 'Unload it', same: 'ollamamax stop ' + typed(m),
  text: ['It leaves the memory of all machines when its running answers have ended. The next question loads it again.',
    m.wanted?.preload && 'This model is set to stay loaded, so the cluster loads it again soon.'],
  run: async () => { await call('POST', '/api/generate', { model: m.name, keep_alive: 0 }); return `${tag(m.name)} is being unloaded.`; },
});

/** @type {(m: Model) => HTMLElement} */
function actions(m) {
  const here = /** @type {Replica[]} */ (holders(m)).filter(r => !r.down && (r.condition !== 'dead' || r.asleep));
  const inMemory = here.some(r => r.loaded && !r.asleep) && !loading.has(m.name);
  const label = loading.has(m.name) ? 'Loading…' : inMemory ? 'Unload…' : 'Load';
  return h('span', { class: 'row end' },
    may('user') && here.length > 0 && h('button', { type: 'button', onclick: () => inMemory ? unload(m) : load(m) }, label),
    may('operator') && m.replicas.length > 0 && h('button', { type: 'button', onclick: () => forget(m) }, 'Delete…'));
}

/** The details of the model that was shown last. @type {{name?: string, key?: string, shown?: Shown, problem?: string}} */
let last = {};

/** Returns a model's details. It asks again if the model, or a machine with it, has changed. @type {(m: Model) => typeof last} */
function detailsOf(m) {
  const key = JSON.stringify([m.name, .../** @type {Replica[]} */ (holders(m)).map(r => [r.digest, r.condition, r.down])]);
  if (key !== last.key) {
    /** @type {typeof last} */
    const asked = last = { name: m.name, key, shown: last.name === m.name ? last.shown : undefined };
    call('POST', '/api/show', { model: m.name }).then(shown => { asked.shown = shown; }, problem => { asked.problem = problem.message; }).then(redraw);
  }
  return last;
}

/** @type {Map<unknown, string>} */
const abilities = new Map([['completion', 'write'], ['tools', 'call tools'], ['vision', 'see pictures'], ['thinking', 'think'],
  ['embedding', 'make embeddings'], ['insert', 'fill in code'], ['audio', 'hear']]);

/** @type {(m: Model, shown: Shown) => HTMLElement} */
function facts(m, { details, model_info: info, capabilities }) {
  const context = info?.[info['general.architecture'] + '.context_length'];
  const all = [
    ['Size', sizeOf(m) > 0 && size(sizeOf(m))], ['Family', details?.family], ['Parameters', details?.parameter_size],
    ['Quantization', details?.quantization_level], ['Longest context', typeof context === 'number' && num(context) + ' tokens'],
    ['Can', Array.isArray(capabilities) && capabilities.map(c => abilities.get(c) || c).join(', ')],
    ['Copies wanted', m.wanted?.replicas],
  ];
  return factList(all.filter(([, value]) => value));
}

/** @type {(m: Model, r: Replica) => HTMLElement} */
function copyRow(m, r) {
  const n = /** @type {Machine[]} */ (nodes()).find(n => n.name === r.node);
  const inMemory = n && !r.engine && r.condition !== 'dead' ? loaded(n, m.name) : undefined;
  return h('tr', { 'data-key': where(r) },
    h('th', { scope: 'row' }, h('a', { href: '#/nodes/' + encodeURIComponent(r.node) }, where(r))),
    h('td', {}, n && cell({ name: m.name, replicas: [r] }, n), r.spread && h('small', {}, r.spread)),
    h('td', {}, n && inMemory ? size(takes(n, inMemory) || r.size) + lies(n, inMemory) : '–'),
    h('td', { class: 'opt' }, r.digest ? h('code', {}, r.digest.slice(0, 12)) : '–'));
}

/** @type {(m: Model) => HTMLElement | false | undefined} */
const warning = m => m.only_copy && h('div', { class: 'banner only' }, sign('look'),
  h('p', {}, h('b', {}, 'This is the only copy.'), ` It cannot answer while ${m.replicas[0].node} is off.`),
  may('operator') && h('button', { type: 'button', onclick: () => copyOnce([m]) }, 'Copy it'));

/** The page of one model. @type {(m: Model) => unknown[]} */
export function model(m) {
  const copies = holders(m), { shown, problem } = copies.length ? detailsOf(m) : { shown: undefined, problem: 'No machine has it yet.' };
  const texts = [['Settings', shown?.parameters], ['System prompt', shown?.system], ['Template', shown?.template], ['Licence', shown?.license]];
  const crumb = h('p', { class: 'crumb' }, h('a', { href: '#/models' }, 'All models'));
  const columns = [['Machine'], ['State'], ['In memory'], ['Version', 'opt']];
  return [
    h('div', { class: 'head' }, h('div', {}, crumb, h('h1', {}, tag(m.name))), actions(m)), looking(),
    facts(m, shown || {}), !shown && h('p', { class: 'dim' }, problem || 'Reading its details.'), warning(m),
    copies.length > 0 && h('section', { 'data-key': 'copies' }, h('h2', {}, 'Copies'), table('', columns, copies.map(r => copyRow(m, r)))),
    h('div', { class: 'texts', 'data-key': 'texts ' + m.name }, texts.filter(([, text]) => text).map(([name, text]) =>
      h('details', { 'data-key': name }, h('summary', {}, name), h('pre', {}, String(text))))),
  ];
}
