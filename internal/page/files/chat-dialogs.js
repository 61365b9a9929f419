// @ts-check
// The chat's two dialogs: earlier chats, and the system prompt.
import { h, num, tell, when, ask } from './parts.js';
import { listChats, deleteChats, maxChats, maxMegabytes } from './chat-store.js';

/** @typedef {import('./chat-store.js').Entry} Entry */

const maxSystem = 20_000;

/** @type {HTMLDialogElement} */
export const dialog = h('dialog', { 'aria-labelledby': 'chat-dialog' });

/** @type {(label: string, onclick: () => unknown, more?: object) => HTMLElement} */
export const button = (label, onclick, more = { class: 'plain' }) => h('button', { type: 'button', onclick, ...more }, label);

/** @type {(title: string, ...kids: unknown[]) => void} */
function show(title, ...kids) {
  dialog.close();
  dialog.replaceChildren(h('div', {}, h('h2', { id: 'chat-dialog' }, title), kids));
  dialog.showModal();
}

export function closeDialog() {
  dialog.close();
  dialog.replaceChildren();
}

/**
 * @param {string} owner
 * @param {(id: string) => void} open
 * @param {(ids: string[]) => void} deleting is called before chats are deleted
 */
export async function earlierChats(owner, open, deleting) {
  const entries = await listChats(owner).catch(() => undefined);
  if (!entries) return tell('This browser blocks storage, so there is no chat history.');

  /** @type {(some: Entry[], title: string, text: string) => void} */
  const remove = (some, title, text) => ask({ title, text, yes: 'Delete', danger: true, run: async () => {
    const ids = some.map(e => e.id);
    deleting(ids);
    await deleteChats(ids);
    await earlierChats(owner, open, deleting);
  } });
  /** @param {Entry} e */
  const row = e => h('li', {},
    h('button', { type: 'button', class: 'plain open', onclick: () => { closeDialog(); open(e.id); } },
      h('bdi', {}, e.title), h('small', {}, when(e.saved), ', ', e.model)),
    button('Delete', () => remove([e], 'Delete this chat?', e.title), { class: 'plain', 'aria-label': `Delete ${e.title}` }));
  const all = () => remove(entries, 'Delete all your chats?', 'They are stored only in this browser and cannot be recovered.');

  show('Chat history',
    entries.length ? h('ul', { class: 'earlier' }, entries.map(row)) : h('p', {}, 'There are no chats yet.'),
    h('p', { class: 'same' }, `Chats are stored only in this browser. It keeps your last ${maxChats}, up to ${maxMegabytes} MB in total, and deletes older ones.`),
    h('div', { class: 'row end' }, entries.length > 0 && button('Delete all', all, {}), button('Close', closeDialog, { class: 'main' })));
}

/** @type {(text: string, save: (text: string) => void) => void} */
export function systemPrompt(text, save) {
  const field = h('textarea', { rows: 6, autofocus: true, 'aria-labelledby': 'chat-dialog', placeholder: 'Answer briefly, and in French.' }, text);
  const problem = h('p', { role: 'alert' });
  const done = () => {
    if (field.value.length > maxSystem) return problem.replaceChildren(`A system prompt can have at most ${num(maxSystem)} characters.`);
    save(field.value.trim());
    closeDialog();
  };
  show('System prompt', h('p', {}, 'This is sent with every message in this chat, and replaces the model’s own system prompt.'),
    field, problem, h('div', { class: 'row end' }, button('Cancel', closeDialog, {}), button('Save', done, { class: 'main' })));
}
