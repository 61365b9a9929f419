// @ts-check
// Dialogs with fields.
import { h, code, tell } from './parts.js';
import { keepDraft } from './form-draft.js';
import { reload } from './loaded.js';
import { failedChange } from './refusals.js';

/** @typedef {Record<string, string>} Values the fields of a form by name, trimmed; a box that is not ticked is missing */

/** @type {(label: string, name: string, props?: object, note?: string) => HTMLElement} */
export const field = (label, name, props, note) => h('div', { class: 'field' },
  h('label', {}, label, h('input', {
    name, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false',
    'aria-describedby': note && 'note-' + name, ...props,
  })),
  note && h('small', { id: 'note-' + name }, note));

/** @type {(label: string, name: string, value?: string | number, placeholder?: string) => HTMLElement} */
export const count = (label, name, value, placeholder = 'no limit') =>
  field(label, name, { type: 'number', min: 1, max: 1e12, value, placeholder });

/** @type {(label: string, name: string, options: string[][], chosen?: string) => HTMLElement} */
export const choice = (label, name, options, chosen) => h('div', { class: 'field' },
  h('label', { for: 'choice-' + name }, label),
  h('select', { name, id: 'choice-' + name },
    options.map(([value, text]) => h('option', { value, selected: value === chosen }, text))));

/** @type {(label: string, name: string, checked?: boolean) => HTMLElement} */
export const tick = (label, name, checked) =>
  h('label', { class: 'tick' }, h('input', { type: 'checkbox', name, checked }), label);

/** @type {(label: string, onclick: () => void, about?: string) => HTMLElement} */
export const button = (label, onclick, about) =>
  h('button', { type: 'button', onclick, 'aria-label': about && `${label} ${about}` }, label);

/**
 * Opens a dialog. If run fails, the dialog stays open with the error and with what the person has typed.
 * @param {object} form
 * @param {string} form.title
 * @param {(string | false)[]} [form.text]
 * @param {unknown[]} form.fields
 * @param {string | false} form.yes false if there is nothing to do
 * @param {string | ((values: Values) => string)} [form.same] the equivalent command, if there is one
 * @param {(values: Values) => string | Promise<string>} [form.warn] returns a warning that the person must confirm, or ''
 * @param {(values: Values) => Promise<string | void>} form.run returns what to tell the person
 */
export function fillIn({ title, text = [], fields, yes, same, warn, run }) {
  const box = /** @type {HTMLDialogElement} */ (document.getElementById('ask'));
  const problem = h('p', { class: 'problem', role: 'alert' }), submit = h('button', { class: 'main' }, yes);
  const values = () => Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()]));
  const command = h('code', {});
  const oninput = () => { command.textContent = typeof same === 'function' ? same(values()) : same ?? ''; };
  let warning = '';
  const showWarning = (/** @type {string} */ next) => {
    warning = next;
    problem.textContent = warning;
    problem.classList.toggle('warning', warning !== '');
    submit.textContent = warning ? `${yes} anyway` : yes;
  };
  const save = async (/** @type {string} */ confirmed) => {
    const entered = values(), next = await warn?.(entered);
    if (next && next !== confirmed) return form.isConnected ? showWarning(next) : tell('Nothing was saved. ' + next);

    const said = await run(entered);
    if (form.isConnected) box.close();
    if (said) tell(said);
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    submit.disabled = true;
    const confirmed = warning;
    showWarning('');
    try {
      await save(confirmed);
    } catch (error) {
      const message = failedChange(error);
      if (form.isConnected) problem.append(...code(message)); else tell(message);
    }
    submit.disabled = false;
    reload();
  };
  const form = h('form', { class: 'fields', onsubmit, oninput }, fields, problem,
    same && h('p', { class: 'same' }, 'Equivalent command: ', command),
    h('div', { class: 'row end' }, button(yes ? 'Cancel' : 'Close', () => box.close()), yes && submit));
  oninput();
  form.addEventListener('input', () => warning && showWarning(''));
  keepDraft({ title, command: command.textContent, form });
  form.addEventListener('invalid', (/** @type {any} */ event) =>
    event.target.closest('details')?.setAttribute('open', ''), true);
  box.replaceChildren(h('h2', { id: 'ask-title' }, title), ...text.filter(Boolean).map(t => h('p', {}, t)), form);
  box.addEventListener('close', function forget() { // the form may have an engine's key in it
    if (box.open && form.isConnected) return; // the event is from the dialog before this one
    box.removeEventListener('close', forget);
    form.remove();
  });
  box.showModal();
}
