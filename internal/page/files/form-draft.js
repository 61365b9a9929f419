// @ts-check
// Keeps what was typed into a dialog across a reload of its tab. Passwords and URLs are left out, because they may be secrets.
import { tell } from './parts.js';
import { me } from './feed.js';

/**
 * @typedef {{name: string, initial?: string | boolean, value: string | boolean}} Field
 * @typedef {{title: string, command: string, user: string, wasSent: boolean, fields: Field[]}} Draft
 */

/** Returns the draft of the dialog that was edited or submitted last, if it is still open. @type {(() => Draft | false) | undefined} */
let latest;
/** What the page before the reload has left. @type {Draft | undefined} */
let draft;
try {
  draft = JSON.parse(sessionStorage.dialogDraft);
  sessionStorage.removeItem('dialogDraft');
} catch { /* nothing is kept, or the browser forbids storage */ }

/** @type {(form: HTMLFormElement) => HTMLInputElement[]} */
const fieldsOf = form => /** @type {HTMLInputElement[]} */ ([...form.elements])
  .filter(field => field.name && !['password', 'url', 'file'].includes(field.type) && field.inputMode !== 'url');

/** @type {(field: HTMLInputElement) => string | boolean} */
const valueOf = field => ['checkbox', 'radio'].includes(field.type) ? field.checked : field.value;

addEventListener('pagehide', () => {
  const open = latest?.();
  try { if (open) sessionStorage.dialogDraft = JSON.stringify(open); } catch { /* then it is lost */ }
});

/** Says what a reload has interrupted. Call it once the user is known. */
export function announceDraft() {
  if (draft?.user !== me.user) return;
  tell(`The reload has closed “${draft.title}”. ${draft.wasSent ? 'Your change may have taken effect. If not, open' : 'Open'} `
    + 'the dialog again to get back what you had typed.');
}

/**
 * Fills a dialog's form with its draft, if there is one, and keeps its next one. Dialogs about different keys or users may share a
 * title, so the equivalent command with which they open tells them apart.
 * @type {(dialog: {title: string, command: string, form: HTMLFormElement}) => void}
 */
export function keepDraft({ title, command, form }) {
  const initial = new Map(fieldsOf(form).map(field => [field, valueOf(field)]));
  const fields = () => fieldsOf(form).map(field => ({ name: field.name, initial: initial.get(field), value: valueOf(field) }));
  const note = (/** @type {Event} */ { type }) => {
    latest = () => form.isConnected && { title, command, user: me.user, wasSent: type === 'submit', fields: fields() };
  };
  form.addEventListener('input', note);
  form.addEventListener('submit', note);
  if (draft?.title !== title || draft.command !== command || draft.user !== me.user) return;

  // A list to which the user can add fields first gets those of the draft.
  form.querySelector('[data-grows]')?.dispatchEvent(new CustomEvent('draft', { detail: draft.fields.map(({ name }) => name) }));
  restore(draft.fields, new Map(fieldsOf(form).map(field => [field, initial.get(field)])));
  draft = undefined;
}

/**
 * A field whose stored value has changed since the draft keeps that value, so that saving does not undo the change.
 * @type {(kept: Field[], fields: Map<HTMLInputElement, string | boolean | undefined>) => void}
 */
function restore(kept, fields) {
  for (const [field, initial] of fields) {
    const at = kept.findIndex(({ name }) => name === field.name); // radio buttons share a name
    const [old] = at < 0 ? [] : kept.splice(at, 1);
    if (!old || old.initial !== initial || old.value === valueOf(field)) continue;

    Object.assign(field, typeof old.value === 'boolean' ? { checked: old.value } : { value: old.value });
    field.closest('details')?.setAttribute('open', '');
    for (const type of ['input', 'change']) field.dispatchEvent(new Event(type, { bubbles: true }));
  }
}
