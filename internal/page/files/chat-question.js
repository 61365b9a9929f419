// @ts-check
// Shows a question, or the editor for it.
import { h } from './parts.js';
import { button } from './forms.js';
import { squareButton } from './icons.js';
import { thumbnail } from './chat-pictures.js';

/**
 * @typedef {object} Actions
 * @property {() => void} changed is called when the editor has got input, or was cancelled
 * @property {(question: string) => void} resend
 */

/** An on-screen keyboard has no Shift+Enter, so its Enter begins a new line. */
export const touchOnly = matchMedia('(hover: none) and (pointer: coarse)');

/** Has the Enter key submit a field's form. @type {(submit: () => void) => (event: KeyboardEvent) => void} */
export const onEnter = submit => event => {
  const choosesWord = event.isComposing || event.keyCode === 229; // Safari tells that only by the code
  const isNewLine = event.shiftKey || touchOnly.matches && !event.ctrlKey && !event.metaKey;
  if (event.key !== 'Enter' || isNewLine || choosesWord) return;

  event.preventDefault();
  submit();
};

/** @type {(turn: import('./chat-store.js').Turn, actions: Actions) => unknown[]} */
export function questionView(turn, actions) {
  const { question, pictures } = turn;
  const edit = squareButton('edit', 'Edit question', { onclick: () => openEditor().focus() });
  const text = h('div', { class: 'asked' }, edit, question !== '' && h('p', { class: 'q', dir: 'auto' }, question));
  const place = h('div', {});

  function openEditor() {
    const field = h('textarea', { rows: 1, 'aria-label': 'Edited question', dir: 'auto' });
    const send = () => actions.resend(field.value.trim());
    field.value = turn.edit ?? question;
    field.onkeydown = onEnter(send);
    field.oninput = () => setEdit(field.value);

    place.replaceChildren(h('div', { class: 'editor' }, field,
      h('div', { class: 'row end' }, button('Cancel', cancel), h('button', { type: 'button', class: 'main', onclick: send }, 'Send again'))));
    return field;
  }

  /** @param {string | undefined} typed */
  function setEdit(typed) {
    turn.edit = typed;
    actions.changed();
  }

  function cancel() {
    setEdit(undefined);
    place.replaceChildren(text);
    edit.focus({ preventScroll: true });
  }

  if (turn.edit === undefined) place.append(text);
  else openEditor();

  return [pictures.length > 0 && h('div', { class: 'pictures' }, pictures.map(thumbnail)), place];
}
