// @ts-check
// Stores chats in the browser's database. Each belongs to one account, and stays until its user deletes it.
import { outline } from './chat-merge.js';

/**
 * @typedef {{node: string, at: number}} Seam Another node went on at this place of the text.
 *
 * @typedef {object} Answer
 * @property {string} text
 * @property {string} thoughts
 * @property {string} node
 * @property {Seam[]} seams
 * @property {number} [restarts]
 * @property {string[]} [interrupted] what had been generated before each restart
 * @property {string} foot
 * @property {boolean} [failed] whether the foot is an error; it is set when the response ends
 * @property {string[]} [notes] what the node has reported about the request, such as a truncated prompt
 * @property {number} [revision] counts the changes
 *
 * @typedef {object} Turn
 * @property {string} [id]
 * @property {string} question
 * @property {string[]} pictures JPEG in base64
 * @property {Answer} answer
 * @property {string} [edit] the text in the question's editor, while that is open
 * @property {Turn[][]} [earlier] older versions of the chat from this turn on
 * @property {Turn[][]} [later] newer ones
 *
 * @typedef {{text: string, pictures: string[], system?: string}} Draft system is the unsaved text of the system prompt's dialog.
 *
 * @typedef {object} Chat
 * @property {string} id
 * @property {string} owner
 * @property {string} model
 * @property {string} system
 * @property {boolean} [hasOwnSystem] the system prompt was typed in this chat, and not taken over from the previous one
 * @property {boolean} [think] false turns thinking off
 * @property {Turn[]} turns
 * @property {Draft} draft
 * @property {number} saved when the version was stored from which this one derives, or 0
 * @property {import('./chat-merge.js').Outline} [base] the outline of that version
 * @property {number} [revision] counts the changes
 * @property {string} [rescuedFrom] the page that was closed before it could store this version
 *
 * @typedef {object} Entry What the list shows of a chat.
 * @property {string} id
 * @property {string} owner
 * @property {string} title
 * @property {string} model
 * @property {number} saved
 * @property {boolean} [hasDraft]
 * @property {string} [writer] the page that stored it
 */

export const newID = () => crypto.getRandomValues(new Uint32Array(4)).join('-');

/** Identifies this page until it is closed or reloaded. */
export const thisPage = newID();

/** @returns {Draft} */
export const emptyDraft = () => ({ text: '', pictures: [] });

/** @type {(chat: Chat) => boolean} */
export const hasDraft = ({ draft }) => draft.text.trim() !== '' || draft.pictures.length > 0;

/** Whether a chat has nothing that the user has typed. @type {(chat: Chat) => boolean} */
export const isBlank = chat => chat.turns.length === 0 && !hasDraft(chat) && !chat.draft.system && !chat.hasOwnSystem;

/** @type {(chat: Chat) => string} */
export function titleOf({ turns, draft, system }) {
  const { question, pictures } = turns[0] ?? { question: draft.text.trim(), pictures: draft.pictures };
  const title = question || (pictures.length > 0 ? 'A picture' : draft.system || system);
  return title.slice(0, 100);
}

/** @type {(chat: Chat) => Entry} */
export function entryOf(chat) {
  const { id, owner, model, saved } = chat;
  return { id, owner, model, saved, title: titleOf(chat), hasDraft: hasDraft(chat), writer: thisPage };
}

/** @type {<T>(request: IDBRequest<T>) => Promise<T>} */
const result = request => new Promise((resolve, reject) => {
  request.onsuccess = () => resolve(request.result);
  request.onerror = () => reject(request.error);
});

function openDatabase() {
  const request = indexedDB.open('ollamamax-chats', 1); // under a path, other programs' pages share the databases
  request.onupgradeneeded = () => {
    request.result.createObjectStore('entries', { keyPath: 'id' }).createIndex('owner', 'owner');
    request.result.createObjectStore('chats', { keyPath: 'id' });
  };
  return result(request);
}

/** @type {Promise<IDBDatabase> | undefined} */
let database;

async function beginTransaction() {
  try {
    database ??= openDatabase();
    return (await database).transaction(['entries', 'chats'], 'readwrite');
  } catch (problem) {
    database = undefined; // the browser may have closed it, so the next attempt opens it again
    throw problem;
  }
}

/**
 * Runs work as one transaction.
 * @template T
 * @param {(entries: IDBObjectStore, chats: IDBObjectStore) => Promise<T>} work
 * @returns {Promise<T>}
 */
async function transact(work) {
  const t = await beginTransaction();
  const done = new Promise((resolve, reject) => { t.oncomplete = resolve; t.onabort = () => reject(t.error); });
  return (await Promise.all([work(t.objectStore('entries'), t.objectStore('chats')), done]))[0];
}

/** @type {(owner: string) => Promise<Entry[]>} */
export const listChats = owner => transact(entries => result(entries.index('owner').getAll(owner)));

/**
 * Joining or leaving a cluster changes its ID, so the user without an API key takes their chats along.
 * @type {(owner: string) => Promise<void>}
 */
export const claimChats = owner => transact(async (entries, chats) => {
  const hasNoUser = (/** @type {string} */ text) => JSON.parse(text)[1] === '';
  if (!hasNoUser(owner)) return;

  for (const entry of await result(entries.getAll())) {
    if (entry.owner === owner || !hasNoUser(entry.owner)) continue;
    chats.put({ ...await result(chats.get(entry.id)), owner });
    entries.put({ ...entry, owner });
  }
});

/** Up to 0.9.0, chats had no draft. @type {(record: any) => Chat} */
function chatOf(record) {
  const chat = { draft: emptyDraft(), ...record };
  return { ...chat, base: outline(chat) };
}

/** @type {(owner: string, id: string) => Promise<Chat | undefined>} */
export const readChat = (owner, id) => transact(async (_, chats) => {
  const record = await result(chats.get(id));
  return record?.owner === owner ? chatOf(record) : undefined;
});

/**
 * Only the ID of a deleted chat stays, so that a tab that has missed the deletion cannot store the chat again.
 * @type {(ids: string[]) => Promise<void>}
 */
export const deleteChats = ids => transact(async (entries, chats) => {
  for (const id of ids) {
    entries.delete(id);
    chats.put({ id, isDeleted: true });
  }
});

/**
 * Stores a chat, or removes it if it has become blank. Returns the revision that was stored, or that the chat has been deleted.
 * @param {Chat} chat
 * @param {(stored: Chat) => void} takeIn is called first if another tab has changed the chat meanwhile
 * @returns {Promise<number | undefined | 'deleted'>}
 */
export async function saveChat(chat, takeIn) {
  const saved = await transact(async (entries, chats) => {
    /** @type {Entry | undefined} */
    const stored = await result(entries.get(chat.id));
    if (!stored && (await result(chats.get(chat.id)))?.isDeleted) return undefined;

    // A page that was closed may not have learned that its last save succeeded.
    const isOurs = !stored || stored.saved === chat.saved || chat.rescuedFrom && stored.writer === chat.rescuedFrom;
    if (!isOurs) takeIn(chatOf(await result(chats.get(chat.id))));

    const stamp = { saved: Math.max(Date.now(), (stored?.saved ?? 0) + 1), rescuedFrom: undefined };
    if (isBlank(chat)) {
      chats.delete(chat.id);
      entries.delete(chat.id);
    } else {
      chats.put({ ...chat, ...stamp, base: undefined });
      entries.put(entryOf({ ...chat, ...stamp }));
    }
    return { stamp: { ...stamp, base: outline(chat) }, revision: chat.revision };
  });
  if (!saved) return 'deleted';

  Object.assign(chat, saved.stamp);
  return saved.revision;
}
