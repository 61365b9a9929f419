// @ts-check
// The responses that are being generated. A chat has at most one, which goes on whichever chat or view is open.
import { offerOf } from './chat-models.js';
import { changed, saveNow } from './chat-keeper.js';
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
  return { question, pictures, answer: { text: '', thoughts: '', node: '', seams: [], foot } };
}

/**
 * Gets the response to a chat's last turn.
 * @param {Chat} chat
 * @param {{grew: () => void, ended: () => void}} view
 */
export async function respond(chat, view) {
  const { answer } = chat.turns[chat.turns.length - 1];
  const { sees, thinks } = offerOf(chat.model);

  // Ollama lets a model think by default, so only the exception is sent.
  const think = thinks && chat.think === false ? false : undefined;
  const writing = new Writing(answer, { model: chat.model, messages: messages(chat, sees), think }, () => {
    changed(chat);
    view.grew();
  });

  responses.set(chat, writing);
  changed(chat);
  saveNow();
  await writing.run();

  responses.delete(chat);
  changed(chat);
  saveNow();
  view.ended();
  await writing.lookBack();
}

/** Returns a chat as models get it, without earlier questions that got no response. @type {(chat: Chat, sees: boolean) => import('./chat-stream.js').Message[]} */
function messages({ system, turns }, sees) {
  const all = system ? [{ role: 'system', content: system }] : [];

  for (const turn of turns) {
    const { question, pictures, answer } = turn;
    if (!answer.text && turn !== turns.at(-1)) continue;

    all.push({ role: 'user', content: question, ...sees && pictures.length > 0 && { images: pictures } });
    if (answer.text) all.push({ role: 'assistant', content: answer.text });
  }
  return all;
}
