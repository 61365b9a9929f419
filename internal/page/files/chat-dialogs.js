// @ts-check
// The chat's dialog for the system prompt.
import { h, num } from './parts.js';
import { button } from './forms.js';

const maxSystem = 20_000;

/** @type {HTMLDialogElement} */
export const dialog = h('dialog', { 'aria-labelledby': 'chat-dialog' });

export function closeDialog() {
  dialog.close();
  dialog.replaceChildren();
}

/**
 * What is typed stays in the chat's draft until Save or Cancel is pressed.
 * @type {(chat: import('./chat-store.js').Chat, changed: () => void) => void}
 */
export function systemPrompt(chat, changed) {
  const text = chat.draft.system ?? chat.system;
  const field = h('textarea', { rows: 6, autofocus: true, 'aria-labelledby': 'chat-dialog', placeholder: 'Answer briefly, and in French.' }, text);
  const problem = h('p', { role: 'alert' });
  field.oninput = () => {
    chat.draft.system = field.value;
    changed();
  };
  const close = () => {
    chat.draft.system = undefined;
    changed();
    closeDialog();
  };
  const done = () => {
    if (field.value.length > maxSystem) return problem.replaceChildren(`A system prompt can have at most ${num(maxSystem)} characters.`);
    chat.system = field.value.trim();
    chat.hasOwnSystem = chat.system !== '';
    close();
  };

  dialog.replaceChildren(
    h('h2', { id: 'chat-dialog' }, 'System prompt'),
    h('p', {}, 'This is sent with every message in this chat, and replaces the model’s own system prompt.'),
    field, problem,
    h('div', { class: 'row end' }, button('Cancel', close), h('button', { type: 'button', class: 'main', onclick: done }, 'Save')));
  dialog.showModal();
}
