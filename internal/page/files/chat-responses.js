// @ts-check
// The responses that are being generated. A chat has at most one, which goes on whichever chat or view is open.
import { isBlind, offerOf } from './chat-models.js';
import { changed, saveNow } from './chat-keeper.js';
import { newID } from './chat-store.js';
import { Writing } from './chat-stream.js';

/**
 * @typedef {import('./chat-store.js').Chat} Chat
 * @typedef {import('./chat-store.js').Turn} Turn
 */

/** @type {Map<Chat, Writing>} */
export const responses = new Map();

/** @type {(id: string) => boolean} */
export const isResponding = id => [...responses.keys()].some(chat => chat.id === id);

/** Returns a turn that has no response yet. @type {(question: string, pictures: string[]) => Turn} */
export function newTurn(question, pictures) {
  const foot = 'This response is incomplete. Its page was closed, or it is still running in another tab.';
  return { id: newID(), question, pictures, answer: { text: '', thoughts: '', node: '', seams: [], foot } };
}

/**
 * Gets the response to a chat's last turn.
 * @param {Chat} chat
 * @param {{grew: () => void, ended: () => void}} view
 */
export async function respond(chat, view) {
  const { answer } = chat.turns[chat.turns.length - 1];
  const answerChanged = () => {
    answer.revision = (answer.revision ?? 0) + 1;
    changed(chat);
  };

  // Ollama lets a model think by default, so only the exception is sent.
  const think = offerOf(chat.model).thinks && chat.think === false ? false : undefined;
  const writing = new Writing(answer, { model: chat.model, messages: messages(chat), think }, () => {
    answerChanged();
    view.grew();
  });

  responses.set(chat, writing);
  changed(chat);
  saveNow();
  await writing.run();

  responses.delete(chat);
  answerChanged();
  saveNow();
  view.ended();
  await writing.lookBack();
}

/**
 * Returns a chat as its model gets it. A question that got no response is joined with the next one, because some templates refuse two
 * user messages in a row.
 * @param {Chat} chat
 */
function messages({ model, system, turns }) {
  /** @type {import('./chat-stream.js').Message[]} */
  const all = system ? [{ role: 'system', content: system }] : [];

  for (const { question, pictures, answer } of turns) {
    const unanswered = all.at(-1)?.role === 'user' ? all.pop() : undefined;
    const content = [unanswered?.content, question].filter(Boolean).join('\n\n');
    const images = isBlind(model) ? [] : [...unanswered?.images ?? [], ...pictures];

    all.push({ role: 'user', content, ...images.length > 0 && { images } });
    if (answer.text) all.push({ role: 'assistant', content: answer.text });
  }
  return all;
}
