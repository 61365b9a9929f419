// @ts-check
// The models that the engine recommends, and the nodes whose VRAM they fit into. If none fits, some well-known ones are added.
import { h, sign, size, table, tag } from './parts.js';
import { now, call, redraw } from './feed.js';
import { nodes, dead } from './members.js';
import { button } from './forms.js';
import { fitOf, fitVerdict } from './fit.js';
import { memorySize } from './memory-units.js';
import { link } from './model-parts.js';

/**
 * @typedef {{model: string, description?: string, vram_bytes?: number, lookUp?: import('./fit.js').Asked}} Recommendation
 * @typedef {{list?: Recommendation[], problem?: string}} Answer
 * @typedef {import('./model.js').Machine} Machine
 * @typedef {{pull: (name: string) => void, checkFit: (name: string) => void}} Actions
 */

const route = '/api/experimental/model-recommendations';
const none = 'The cluster’s engines recommend no models that run locally.';
const mostNamed = 3; // nodes

/** The engine is asked once for each visit, and again if the nodes' engines change. @type {{key: string, answer: Answer} | null} */
let asked = null;

/** For GPUs of 4 to 16 GiB, the largest first. Their sizes come from the registry. */
const wellKnown = ['gpt-oss:20b', 'gemma4:12b', 'qwen3.5:9b', 'gemma4:e4b', 'llama3.2:3b'];

/** The well-known models, once they have been looked up during this visit. @type {Recommendation[] | null} */
let lookedUp = null;

export function forgetSuggestions() {
  lookedUp = null;
  asked = null;
}
addEventListener('hashchange', forgetSuggestions);

/** Ollama lists its cloud models even with OLLAMA_NO_CLOUD. @type {(r: Recommendation) => boolean} */
const isLocal = r => typeof r?.model === 'string' && r.model !== '' && !/[:-]cloud$/i.test(r.model);

/** @returns {Promise<Answer>} */
async function askEngine() {
  try {
    const list = (await call('GET', route))?.recommendations;
    return { list: Array.isArray(list) ? list.filter(isLocal) : [] };
  } catch (problem) {
    const { status, message } = /** @type {Error & {status?: number}} */ (problem);
    const lacksRoute = status === 404 || status === 501;
    return lacksRoute ? { list: [] } : { list: [], problem: `Could not get the engine’s recommendations: ${message}` };
  }
}

/** The nodes that a pull can put a model on. @returns {Machine[]} */
const candidates = () => /** @type {Machine[]} */ (nodes()).filter(n => n.engine?.kind === 'ollama' && (!dead(n) || n.asleep));

/** @returns {Answer} */
function recommendations() {
  const key = JSON.stringify(nodes().map((/** @type {import('./engines.js').Machine} */ n) => [dead(n), n.engine?.condition === 'ready']));
  if (asked?.key !== key) {
    const current = { key, answer: asked?.answer || {} };
    asked = current;
    askEngine().then(answer => {
      current.answer = answer;
      redraw();
    });
  }
  return asked.answer;
}

/** Bytes of VRAM or unified memory; 0 if there is none, or its size is unknown. @type {(n: Machine) => number} */
const vram = n => n.room?.fast.total || 0;

/** @type {(n: Machine) => boolean} */
const hasGPU = n => Boolean(n.accelerators?.some(a => a.use !== 'unused'));

/** @type {(list: Machine[]) => string} */
function names(list) {
  const named = list.slice(0, mostNamed).map(n => n.name).join(', ');
  return list.length > mostNamed ? `${named} and ${list.length - mostNamed} more` : named;
}

/** Returns a sign and a sentence. The sign is 'fine' if the model fits. @type {(r: Recommendation) => [string, string]} */
function verdict({ vram_bytes: needs = 0, lookUp }) {
  if (lookUp?.fit) {
    const [kind, words] = fitVerdict(lookUp.fit);
    return [kind, 'It ' + words];
  }
  if (lookUp) return ['unknown', lookUp.problem ? 'Its size could not be looked up.' : 'Looking up its size…'];
  if (!(needs > 0)) return ['unknown', 'Ollama does not say how much VRAM it needs.'];
  const all = candidates();
  const fitting = all.filter(n => vram(n) >= needs);
  const unknown = all.filter(n => hasGPU(n) && vram(n) === 0);
  if (fitting.length > 0) return ['fine', `Fits in the VRAM of ${names(fitting)}.`];
  if (unknown.length > 0) return ['unknown', `It may not fit: the VRAM of ${names(unknown)} is unknown.`];
  if (all.some(n => vram(n) > 0)) return ['look', 'No online node has that much VRAM, so it may run partly on the CPU.'];
  return ['look', 'No online node uses a GPU, so it would run on the CPU, which is slower.'];
}

/** @type {(r: Recommendation) => boolean} */
const fits = r => verdict(r)[0] === 'fine';

/** @type {(r: Recommendation, actions: Actions) => HTMLElement} */
function row(r, { pull, checkFit }) {
  const [kind, sentence] = verdict(r);
  const held = /** @type {import('./model.js').Model[]} */ (now.models).find(m => tag(m.name) === tag(r.model).toLowerCase());
  const download = r.lookUp?.fit && `A download of ${size(r.lookUp.fit.size)}`;
  const mayFit = fits(r) || (r.lookUp && kind === 'unknown');
  const needs = download || Number(r.vram_bytes) > 0 && `Needs about ${memorySize(Number(r.vram_bytes))} of VRAM`;
  const buttons = [mayFit && button('Pull', () => pull(r.model), r.model), button('Check fit', () => checkFit(r.model), 'of ' + r.model)];
  return h('tr', { 'data-key': r.model },
    h('th', { scope: 'row' }, held ? link(held) : tag(r.model), h('small', {}, r.description)),
    h('td', {}, h('span', { class: 'state ' + kind }, sign(kind), sentence), needs && h('small', {}, needs)),
    h('td', { class: 'num' }, held ? h('span', { class: 'dim' }, 'In the cluster') : h('span', { class: 'row end' }, buttons)));
}

/** @type {(recommended: Recommendation[]) => Recommendation[]} */
function withWellKnown(recommended) {
  const anyGPU = candidates().some(n => vram(n) > 0 || hasGPU(n));
  if (recommended.some(fits) || !anyGPU) return recommended;
  lookedUp ??= wellKnown.map(model => ({ model, lookUp: fitOf(model) }));
  return [...lookedUp.filter(known => !recommended.some(r => r.model === known.model)), ...recommended];
}

/** @type {(list: Recommendation[], actions: Actions) => unknown[]} */
function suggested(list, actions) {
  const byName = 'Enter the name of any model from ollama.com/library above, and choose Check fit.';
  if (list.length === 0) return [h('p', { class: 'dim' }, none, ' ', byName)];
  const fittingFirst = [...list.filter(fits), ...list.filter(r => !fits(r))];
  return [
    table('', [['Model'], ['Fit'], ['Actions', 'mute']], fittingFirst.map(r => row(r, actions))),
    h('small', {}, 'What a model “needs” is Ollama’s own figure. Check fit estimates from the model’s own files. ',
      !list.some(fits) && 'Most models also come in smaller sizes. ', byName),
  ];
}

/** @type {(actions: Actions) => HTMLElement} */
export function suggestions(actions) {
  const hasOllama = candidates().length > 0;
  const { list, problem } = hasOllama ? recommendations() : { list: undefined, problem: 'Suggestions come from Ollama, and no online node runs one.' };
  return h('section', { class: 'suggestions', 'data-key': 'suggestions' },
    h('h2', {}, 'Suggested models'),
    list && problem && h('p', { class: 'dim' }, problem),
    list ? suggested(withWellKnown(list), actions) : h('p', { class: 'dim' }, problem || 'Asking the engine…'));
}
