// @ts-check
// Adds files to a chat's draft. Reading a photo takes a while, so sending must wait for it.
import { tell } from './parts.js';
import { changed, saveNow } from './chat-keeper.js';
import { isBlind } from './chat-models.js';
import { maxPictures, readPicture } from './chat-pictures.js';

/** @typedef {import('./chat-store.js').Chat} Chat */

const maxNamedRefusals = 4;

/** The chats whose files are being read. Each promise has the reasons why some were refused. @type {Map<Chat, Promise<string[]>>} */
export const attaching = new Map();

/** Adds pictures after those that are still being read, and says which files were refused. @type {(chat: Chat, files: File[], redraw: () => void) => Promise<void>} */
export async function attach(chat, files, redraw) {
  const before = attaching.get(chat) ?? Promise.resolve([]);
  const reading = before.then(async earlier => [...earlier, ...await addEach(chat, files, redraw)]);
  attaching.set(chat, reading);
  redraw();

  const refusals = await reading;
  if (attaching.get(chat) !== reading) return; // later files will report for these too
  attaching.delete(chat);
  if (refusals.length > 0) tell(summary(refusals));
  redraw();
}

/** Waits for a chat's files, and returns whether all were added. @param {Chat} chat */
export async function allAttached(chat) {
  /** @type {string[]} */
  let refusals = [];
  while (attaching.has(chat)) refusals = await attaching.get(chat) ?? [];

  if (refusals.length > 0) tell(`Your message was not sent. ${summary(refusals)}`);
  return refusals.length === 0;
}

/** Returns the reasons why files were refused. @type {(chat: Chat, files: File[], redraw: () => void) => Promise<string[]>} */
async function addEach(chat, files, redraw) {
  if (isBlind(chat.model)) return [`${chat.model} does not support images. Choose a vision model, and add them again.`];

  const refusals = [];
  for (const file of files) {
    if (chat.draft.pictures.length >= maxPictures) {
      return [`A message can have at most ${maxPictures} images. Send the rest with the next one.`, ...refusals];
    }

    try {
      const picture = await readPicture(file);
      chat.draft.pictures.push(picture);
    } catch (problem) {
      refusals.push(/** @type {Error} */ (problem).message);
      continue;
    }
    changed(chat);
    saveNow(); // a picture is too large to be rescued when the page closes
    redraw();
  }
  return refusals;
}

/** @param {string[]} refusals */
function summary(refusals) {
  const named = refusals.slice(0, maxNamedRefusals).join(' ');
  return refusals.length > maxNamedRefusals ? `${named} ${refusals.length - maxNamedRefusals} more could not be added either.` : named;
}
