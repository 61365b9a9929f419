// @ts-check
// Shows a question with its answer. If another machine continued the answer, the text gets a small mark with its name.
import { h, code, morphKids, sign } from './parts.js';
import { icon, iconButton, squareButton } from './icons.js';
import { copy } from './copy.js';
import { questionView } from './chat-question.js';
import { forReader } from './chat-advice.js';

/** @type {typeof import('./markdown.js') | undefined} */
let library;
/** @type {Promise<unknown> | undefined} */
let loading;

/** The page is drawn first. If its machine fails before the library is there, answers show as plain text. */
export const loadMarkdown = () => loading ??= import('./markdown.js').then(loaded => { library = loaded; }, () => {});

/** @type {(node: string | undefined) => HTMLElement | string} */
function seam(node) {
  if (!node) return '';
  const label = `The response failed over here. ${node} resumed it.`;
  return h('span', { class: 'seam', tabindex: 0, role: 'note', 'aria-label': label, title: label },
    icon('resume'), h('span', {}, h('b', {}, node), ' resumed'));
}

/** Names the nodes that have generated a response, in their order. @type {(answer: import('./chat-store.js').Answer) => Node[]} */
function byline({ node, seams }) {
  // A node that has restarted may resume its own response.
  const names = [node, ...seams.map(s => s.node)].filter((name, i, all) => name && name !== all[i - 1]);
  if (names.length === 0) return [];
  return [icon('node'), h('span', {}, names.map((name, i) => [i > 0 && ', then ', h('b', {}, name)]))];
}

/** Changes a text only if it differs, so that a selection in it stays. @type {(el: HTMLElement, text: string) => void} */
export const setText = (el, text) => { if (el.textContent !== text) el.textContent = text; };

/** The buttons that step through a turn's versions. @type {(turn: Turn, step: Actions['step']) => HTMLElement | false} */
function versions({ earlier = [], later = [] }, step) {
  const count = earlier.length + 1 + later.length;
  return count > 1 && h('span', { class: 'versions num' },
    squareButton('left', 'Previous version', { disabled: earlier.length === 0, onclick: () => step(-1) }),
    `${earlier.length + 1} of ${count}`,
    squareButton('right', 'Next version', { disabled: later.length === 0, onclick: () => step(1) }));
}

/** @type {(texts: string[]) => HTMLElement[]} */
const interruptedTexts = texts => texts.map(text => h('details', { class: 'thoughts' },
  h('summary', {}, icon('right'), 'Text before the interruption'), h('p', { dir: 'auto' }, text)));

/**
 * @typedef {import('./chat-store.js').Turn} Turn
 * @typedef {import('./chat-question.js').Actions & {retry: () => void, step: (by: number) => void}} Actions
 */

/**
 * @typedef {object} TurnView
 * @property {HTMLElement} el
 * @property {(status?: string, warns?: boolean) => void} draw Shows the answer as it is now. A status says that it is still being written.
 */

/**
 * @param {Turn} turn
 * @param {Actions} actions
 * @returns {TurnView}
 */
export function turnView(turn, actions) {
  const { answer } = turn;
  const by = h('p', { class: 'by' });
  const summary = h('span', {}), thought = h('p', { dir: 'auto' }), plain = h('p', { class: 'raw' });
  const thoughts = h('details', { class: 'thoughts' }, h('summary', {}, icon('right'), summary), thought);
  const restarted = h('p', { class: 'note', role: 'note' }, 'The response was interrupted, so it was regenerated from the beginning.');
  const body = h('div', { class: 'a' }, thoughts, plain);
  const foot = h('p', { class: 'foot num', 'aria-live': 'off' });
  const copyIt = iconButton('copy', 'Copy', { onclick: () => copy(answer.text) });
  const acts = h('div', { class: 'acts' }, versions(turn, actions.step), copyIt,
    iconButton('retry', 'Retry', { class: 'plain retry', onclick: actions.retry }));
  const interrupted = h('div', { class: 'interrupted' });
  const notes = h('div', { class: 'notes' });
  const el = h('div', { class: 'turn' }, questionView(turn, actions), by, notes, interrupted, body, h('div', { class: 'below' }, acts, foot));
  /** @type {ReturnType<typeof import('./markdown.js').markdown> | undefined} */
  let text;
  let drawn = '', ended = false;

  function drawText() {
    const state = [answer.text.length, answer.seams.length, answer.restarts, ended, Boolean(library)].join();
    if (state === drawn) return;
    drawn = state;
    if (!library) return setText(plain, answer.text);
    if (!text) plain.replaceWith((text = library.markdown(n => seam(answer.seams[n]?.node))).el);
    text.show(answer.text, answer.seams.map(s => s.at), ended);
  }
  if (!library) loadMarkdown().then(drawText);

  /** @type {TurnView['draw']} */
  function draw(status, warns) {
    ended = status === undefined;
    body.classList.toggle('on', !ended);
    body.setAttribute('aria-busy', String(!ended));
    morphKids(by, byline(answer));
    morphKids(notes, (answer.notes ?? []).map(note => h('p', { role: 'note' }, sign('look'), note)));
    if (answer.restarts && !restarted.parentNode) interrupted.before(restarted);
    interrupted.append(...interruptedTexts(answer.interrupted?.slice(interrupted.childElementCount) ?? []));
    thoughts.hidden = !answer.thoughts;
    setText(summary, answer.text || ended ? 'Reasoning' : 'Thinking…');
    if (thoughts.open) setText(thought, answer.thoughts);
    drawText();
    foot.classList.toggle('failed', Boolean(answer.failed));
    foot.setAttribute('aria-live', answer.failed ? 'polite' : 'off');
    morphKids(foot, [...h('p', {}, warns && sign('look'), answer.failed === true && sign('down'), code(status ?? forReader(answer.foot))).childNodes]);
    acts.hidden = !ended;
    copyIt.hidden = !answer.text;
  }
  thoughts.ontoggle = () => setText(thought, answer.thoughts);
  return { el, draw };
}
