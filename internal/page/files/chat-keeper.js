// @ts-check
// Holds the chats that this page has opened, and saves their changes. Each chat is one object for as long as the page lives, so
// a chat that cannot be saved can still be listed and opened.
import { deleteChats, emptyDraft, entryOf, isBlank, listChats, newID, readChat, saveChat } from './chat-store.js';
import { merge } from './chat-merge.js';
import { dropAllRescued, dropRescued, isRescue, rescue, rescueKey, rescuedChats } from './chat-rescue.js';

/**
 * @typedef {import('./chat-store.js').Chat} Chat
 * @typedef {import('./chat-store.js').Entry} Entry
 */

const shortestPause = 1000; // milliseconds between two saves of a chat

/** @type {Set<Chat>} */
const known = new Set();
/** The chats with unsaved changes, each with the time of its last one. @type {Map<Chat, number>} */
const unsaved = new Map();
/** The chats that are being saved, each with a function that ends the pause before its next save. @type {Map<Chat, () => void>} */
const saving = new Map();
/** Why the last save of a chat failed. @type {Map<Chat, unknown>} */
const failures = new Map();

const otherTabs = new BroadcastChannel('ollamamax-chats');

/**
 * Emits "saved" after each attempt to save, and "elsewhere" when another tab has changed the database. "merged" and "deleted" say what
 * another tab has done to the chat that is their detail.
 */
export const keeper = new EventTarget();

const recovered = rescuedChats().then(chats => chats.forEach(adopt), () => { /* the browser may forbid storage */ });

otherTabs.onmessage = ({ data }) => {
  for (const chat of known) if (data.deleted?.includes(chat.id)) deletedElsewhere(chat);
  keeper.dispatchEvent(new Event('elsewhere'));
};

// A tab that was closed cannot store its last changes, so the remaining tabs do it.
addEventListener('storage', async event => {
  if (!isRescue(event)) return;
  for (const copy of await rescuedChats()) await save(copy);
  keeper.dispatchEvent(new Event('elsewhere'));
});

// Phones end hidden pages without an event.
document.addEventListener('visibilitychange', () => { if (document.hidden) saveNow(); });
addEventListener('pagehide', rescueAll);
addEventListener('beforeunload', event => {
  if (!rescueAll() || failures.size > 0) event.preventDefault();
});

/** @type {(owner: string, settings?: Partial<Chat>) => Chat} */
export function createChat(owner, { model = '', system = '', think } = {}) {
  const chat = { id: newID(), owner, model, system, think, turns: [], draft: emptyDraft(), saved: 0 };
  known.add(chat);
  return chat;
}

/** @type {(owner: string, id: string) => Promise<Chat | undefined>} */
export async function findChat(owner, id) {
  await recovered;
  const stored = await readChat(owner, id).catch(() => undefined);

  const chat = [...known].find(other => other.id === id && other.owner === owner) ?? stored;
  if (chat) known.add(chat);
  return chat;
}

/** Takes in what other tabs have stored of a chat. @param {Chat} chat */
export async function catchUp(chat) {
  const { saved } = chat;
  const stored = await readChat(chat.owner, chat.id).catch(() => null);
  if (stored && stored.saved > chat.saved) takeIn(chat, stored);

  // A chat that has only a draft is removed when that is erased.
  const isErased = stored === undefined && saved > 0 && saved === chat.saved && chat.turns.length === 0 && !isBlank(chat);
  if (isErased && !unsaved.has(chat)) takeIn(chat, { ...chat, draft: emptyDraft(), ...chat.hasOwnSystem && { system: '', hasOwnSystem: false } });
}

/** Lists a user's chats, the newest first. @type {(owner: string) => Promise<Entry[]>} */
export async function allChats(owner) {
  await recovered;
  const stored = await listChats(owner).catch(() => []); // saving fails too, and says so
  const entries = new Map(stored.map(entry => [entry.id, entry]));

  for (const [chat, at] of unsaved) {
    if (chat.owner !== owner) continue;
    if (isBlank(chat)) entries.delete(chat.id);
    else entries.set(chat.id, { ...entryOf(chat), saved: at });
  }
  return [...entries.values()].sort((a, b) => b.saved - a.saved);
}

/** Call it after each change of a chat. @param {Chat} chat */
export function changed(chat) {
  if (!known.has(chat)) return; // it was deleted

  chat.revision = (chat.revision ?? 0) + 1;
  unsaved.set(chat, Date.now());
  if (!saving.has(chat)) keepSaving(chat);
}

/** Saves the changes without the usual pause. */
export function saveNow() {
  for (const endPause of saving.values()) endPause();
}

/** Deletes chats for good. @param {string[]} ids */
export async function discard(ids) {
  for (const chat of known) if (ids.includes(chat.id)) forget(chat);

  ids.forEach(dropAllRescued);
  await deleteChats(ids);
  otherTabs.postMessage({ deleted: ids });
}

/** Says why some of a user's text exists only on this page, or ''. @type {(owner: string) => string} */
export function whyUnsaved(owner) {
  const failed = [...failures.keys()].find(chat => chat.owner === owner);
  if (!failed) return '';

  const problem = failures.get(failed);
  const isFull = problem instanceof DOMException && problem.name === 'QuotaExceededError';
  return isFull
    ? 'This browser’s storage is full, so new text is not saved. Delete some chats, or copy what you need before you close the page.'
    : 'This browser cannot save your chats. Copy what you need before you close the page.';
}

/** @param {Chat} chat */
function adopt(chat) {
  known.add(chat);
  changed(chat);
}

/** @param {Chat} chat */
function forget(chat) {
  known.delete(chat);
  unsaved.delete(chat);
  failures.delete(chat);
}

/** @type {(chat: Chat, stored: Chat) => void} */
function takeIn(chat, stored) {
  merge(chat, stored);
  keeper.dispatchEvent(new CustomEvent('merged', { detail: chat }));
}

/** @param {Chat} chat */
function deletedElsewhere(chat) {
  forget(chat);
  keeper.dispatchEvent(new CustomEvent('deleted', { detail: chat }));
}

/** Returns whether every unsaved change has a copy. */
function rescueAll() {
  return [...unsaved.keys()].map(rescue).every(Boolean);
}

/** Saves a chat until it has no more changes. That takes at most a tenth of the time, even with many pictures. @param {Chat} chat */
async function keepSaving(chat) {
  while (unsaved.has(chat)) {
    /** @type {(value?: unknown) => void} */
    let endPause = () => {};
    const paused = new Promise(resolve => { endPause = resolve; });
    saving.set(chat, endPause);

    const began = performance.now();
    await save(chat);
    keeper.dispatchEvent(new Event('saved'));

    setTimeout(endPause, Math.max(shortestPause, 9 * Math.min(1000, performance.now() - began)));
    await paused;
  }
  saving.delete(chat);
}

/** @param {Chat} chat */
async function save(chat) {
  const key = rescueKey(chat); // saving may change it
  try {
    const revision = await saveChat(chat, stored => takeIn(chat, stored));
    if (revision === 'deleted') deletedElsewhere(chat);
    else if (revision === chat.revision) unsaved.delete(chat);
  } catch (problem) {
    if (known.has(chat)) failures.set(chat, problem);
    return;
  }

  failures.delete(chat);
  dropRescued(key);
  otherTabs.postMessage('saved');
}
