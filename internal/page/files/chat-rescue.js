// @ts-check
// Carries a chat's last changes across a reload. The database cannot finish a write while the page closes, but localStorage can.
// That holds only a few megabytes, so a copy refers to its pictures, which the database has already.
import { reference } from './chat-merge.js';
import { readChat, thisPage } from './chat-store.js';

/** @typedef {import('./chat-store.js').Chat} Chat */

const prefix = 'ollamamax-unsaved-chat ';

/** Two tabs may each leave a copy of one chat. @type {(chat: Chat) => string} */
export const rescueKey = chat => `${prefix}${chat.id} ${chat.rescuedFrom ?? thisPage}`;

/** Whether another tab has just left a copy. @type {(event: StorageEvent) => boolean} */
export const isRescue = ({ key, newValue }) => Boolean(newValue && key?.startsWith(prefix));

/** Returns whether the copy was written. @type {(chat: Chat) => boolean} */
export function rescue(chat) {
  const copy = { ...chat, rescuedFrom: chat.rescuedFrom ?? thisPage };
  try {
    localStorage.setItem(rescueKey(chat), JSON.stringify(copy, (key, value) => key === 'pictures' ? value.map(reference) : value));
    return true;
  } catch {
    return false; // the storage is full or forbidden
  }
}

/** @param {string} key */
export function dropRescued(key) {
  try { localStorage.removeItem(key); } catch { /* the browser may forbid storage */ }
}

/** Drops the copies that any tab has left of a chat. @param {string} id */
export function dropAllRescued(id) {
  try {
    Object.keys(localStorage).filter(key => key.startsWith(`${prefix}${id} `)).forEach(dropRescued);
  } catch { /* the browser may forbid storage */ }
}

/** Returns the chats that closed pages have left. @returns {Promise<Chat[]>} */
export async function rescuedChats() {
  const copies = Object.entries(localStorage).filter(([key]) => key.startsWith(prefix));
  const results = await Promise.allSettled(copies.map(([, json]) => withPictures(json)));
  return results.flatMap(result => result.status === 'fulfilled' ? result.value : []); // the others stay for the next page
}

/** @type {(json: string) => Promise<Chat>} */
async function withPictures(json) {
  const copy = JSON.parse(json);
  if (picturesIn(copy).length === 0) return copy;

  const stored = await readChat(copy.owner, copy.id);
  const pictures = new Map(picturesIn(stored).map(picture => [reference(picture), picture]));

  const lookUp = (/** @type {string} */ name) => pictures.get(name) ?? [];
  return JSON.parse(json, (key, value) => key === 'pictures' ? value.flatMap(lookUp) : value);
}

/** Finds the pictures of a chat's draft, and of all versions of its turns. @type {(part: unknown) => string[]} */
function picturesIn(part) {
  if (typeof part !== 'object' || part === null) return [];
  return Object.entries(part).flatMap(([key, value]) => key === 'pictures' ? value : picturesIn(value));
}
