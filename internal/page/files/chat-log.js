// @ts-check
// Shows the turns of the open chat, and keeps its scroll position.
import { h } from './parts.js';
import { responses } from './chat-responses.js';
import { followText, notePosition, restorePosition } from './chat-scroll.js';
import { loadMarkdown, turnView } from './chat-turn.js';

/**
 * @typedef {import('./chat-store.js').Chat} Chat
 * @typedef {import('./chat-store.js').Turn} Turn
 */

export class Log {
  el = h('div', { class: 'log', role: 'log', 'aria-label': 'Conversation' });
  /** @type {{turn: Turn, view: import('./chat-turn.js').TurnView, drawn?: string}[]} */
  #shown = [];
  #isPlanned = false;
  #notBefore = 0;
  #isRestoring = false;

  /**
   * @param {() => Chat} open returns the chat that is open
   * @param {(index: number) => import('./chat-turn.js').Actions} actionsFor
   */
  constructor(open, actionsFor) {
    this.open = open;
    this.actionsFor = actionsFor;
    addEventListener('scroll', () => {
      if (this.el.isConnected && !this.#isRestoring) notePosition(open().id);
    });
  }

  /** Shows the chat as it is now. The turns that were shown before keep their elements. */
  draw() {
    const chat = this.open();
    const firstChanged = this.#shown.findIndex(({ turn }, i) => turn !== chat.turns[i]);
    if (firstChanged >= 0) this.#shown.splice(firstChanged).forEach(({ view }) => view.el.remove());

    for (const turn of chat.turns.slice(this.#shown.length)) {
      const view = turnView(turn, this.actionsFor(this.#shown.length));
      this.#shown.push({ turn, view });
      this.el.append(view.el);
    }

    // Another tab can add turns behind the one that is being written here, and can write any of them.
    const writing = responses.get(chat);
    for (const shown of this.#shown) {
      const { answer } = shown.turn, isWritten = answer === writing?.answer;
      const state = [answer.revision, answer.text.length, answer.foot, isWritten].join(); // responses stored by 0.10.0 have no revision
      if (isWritten) shown.view.draw(writing.status(), writing.hasLostNode());
      else if (state !== shown.drawn) shown.view.draw();
      shown.drawn = state;
    }
  }

  /** Draws new text, and follows it. */
  drawGrowth() {
    this.draw();
    if (this.el.isConnected && !this.#isRestoring) followText(this.open().id);
  }

  /** Calls drawGrowth soon. Drawing takes at most a fifth of the time, even if one block is very long. */
  drawSoon() {
    if (this.#isPlanned) return;
    this.#isPlanned = true;

    const drawNow = () => {
      const began = performance.now();
      this.drawGrowth();
      this.#isPlanned = false;
      this.#notBefore = performance.now() + 4 * (performance.now() - began);
    };
    setTimeout(() => requestAnimationFrame(drawNow), Math.min(2000, this.#notBefore - performance.now()));
  }

  /** Scrolls to where the user has left the chat. The text has its final height only as Markdown. */
  async restorePosition() {
    this.#isRestoring = true;
    await (this.#shown.length > 0 && loadMarkdown());
    if (this.el.isConnected) restorePosition(this.open().id);
    this.#isRestoring = false;
  }
}
