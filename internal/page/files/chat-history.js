// @ts-check
// The list of earlier chats. It is a sidebar, and on a narrow screen a popover.
import { h, ask, exact, morphKids } from './parts.js';
import { iconButton, squareButton } from './icons.js';
import { allChats, discard } from './chat-keeper.js';
import { isResponding } from './chat-responses.js';

/**
 * @typedef {import('./chat-store.js').Entry} Entry
 * @typedef {object} Actions
 * @property {() => {owner: string, id: string}} current returns the chat that is open
 * @property {() => void} begin starts a new chat
 * @property {(id: string) => void} open
 * @property {(ids: string[]) => void} deleting is called before chats are deleted
 */

/** @type {(saved: number) => string} */
function dayOf(saved) {
  const midnight = new Date();
  midnight.setHours(0, 0, 0, 0);
  if (saved >= midnight.getTime()) return 'Today';

  midnight.setDate(midnight.getDate() - 1);
  return saved >= midnight.getTime() ? 'Yesterday' : 'Earlier';
}

/** Shows that a chat has a running response, or a draft. @type {(e: Entry) => HTMLElement | false} */
function mark(e) {
  if (isResponding(e.id)) return h('i', { class: 'running', title: 'Generating', 'aria-hidden': 'true' });
  return Boolean(e.hasDraft) && h('small', { 'aria-hidden': 'true' }, 'Draft');
}

/**
 * Returns the list, a button that opens it as a popover, and a function that reads it again.
 * @param {Actions} actions
 * @returns {{el: HTMLElement, opener: HTMLElement, refresh: () => Promise<void>}}
 */
export function chatHistory(actions) {
  const list = h('nav', { 'aria-label': 'Chats' });
  const footer = h('footer', {});
  const newChat = iconButton('new', 'New chat', { class: 'new', onclick: () => leaveFor(actions.begin) });
  const close = squareButton('close', 'Close', { class: 'plain square close', popovertarget: 'chats' });
  const el = h('aside', { id: 'chats', class: 'chats', popover: true, 'aria-label': 'Chat history' },
    h('div', { class: 'row' }, newChat, close), list, footer);
  const opener = squareButton('history', 'Chat history', { popovertarget: 'chats', onclick: refresh });
  let shownOwner = '';

  /** @param {() => void} action */
  function leaveFor(action) {
    el.togglePopover(false);
    action();
  }

  /** @type {(some: Entry[], title: string, text: string) => void} */
  function remove(some, title, text) {
    const ids = some.map(e => e.id);

    // A modal dialog closes every popover.
    if (el.matches(':popover-open')) {
      document.getElementById('ask')?.addEventListener('close', () => {
        el.togglePopover(true);
        newChat.focus();
      }, { once: true });
    }

    ask({ title, text, yes: 'Delete', danger: true, run: async () => {
      actions.deleting(ids);
      await discard(ids).finally(refresh);
      newChat.focus();
    } });
  }

  /** @param {Entry} e */
  const row = e => h('li', { 'data-key': e.id },
    h('button', {
      type: 'button', class: 'plain open', title: `${exact(new Date(e.saved))}, ${e.model}`,
      'aria-current': e.id === actions.current().id && 'true', onclick: () => leaveFor(() => actions.open(e.id)),
    }, h('bdi', {}, e.title), mark(e)),
    squareButton('bin', `Delete ${e.title}`, { onclick: () => remove([e], 'Delete this chat?', e.title) }));

  /** @param {Entry[]} entries */
  function draw(entries) {
    const days = [...new Set(entries.map(e => dayOf(e.saved)))];
    const groups = days.map(day => h('div', { 'data-key': day },
      h('h2', {}, day), h('ul', {}, entries.filter(e => dayOf(e.saved) === day).map(row))));
    morphKids(list, groups.length ? groups : [h('p', {}, 'There are no chats yet.')]);

    const note = h('p', {}, 'Your chats are stored only in this browser.');
    const onclick = () => remove(entries, 'Delete all your chats?', 'They are stored only in this browser and cannot be recovered.');
    morphKids(footer, entries.length ? [note, iconButton('bin', 'Delete all', { onclick })] : [note]);
  }

  async function refresh() {
    // The titles of the user who was signed in before must not stay while the database is read.
    const { owner } = actions.current();
    if (owner !== shownOwner) list.replaceChildren();
    shownOwner = owner;

    const entries = await allChats(owner);
    if (owner === shownOwner) draw(entries);
  }

  return { el, opener, refresh };
}
