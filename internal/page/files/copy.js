// @ts-check
// Copies text. Most people open this page at http://192.168…, where browsers have no clipboard API.
import { h, tell } from './parts.js';

/** @param {string} text */
function copyTheOldWay(text) {
  const before = /** @type {HTMLElement | null} */ (document.activeElement);
  const field = h('textarea', { readonly: true, class: 'hide', css: { position: 'fixed', top: 0 } }, text);
  document.body.append(field);
  field.focus({ preventScroll: true });
  field.setSelectionRange(0, text.length);
  const copied = document.execCommand('copy');
  field.remove();
  before?.focus({ preventScroll: true });
  return copied;
}

/** @param {string} text */
export async function copy(text) {
  let copied = true;
  try { await navigator.clipboard.writeText(text); } catch { copied = copyTheOldWay(text); }
  tell(copied ? 'Copied.' : 'This browser does not allow copying from the page. Select the text and press Ctrl+C or ⌘C.');
}
