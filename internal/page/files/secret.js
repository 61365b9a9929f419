// @ts-check
// A new key or invitation. The page shows it until the person is done or leaves the view, or it stops working, and stores it nowhere.
import { h, command } from './parts.js';
import { me, redraw } from './feed.js';
import { button } from './forms.js';

/** @typedef {{title: string, text: (string | false)[], id?: string, secret: string, qr?: string[]}} Secret */

/** @type {{section: HTMLElement, viewer: string, id?: string, wasListed?: boolean} | undefined} */
let made;
let serial = 0;

/** @type {(rows: string[]) => HTMLElement} */
function qrCode(rows) {
  const margin = 4, size = rows.length + 2 * margin;
  const canvas = h('canvas', { class: 'qr', width: size, height: size, role: 'img',
    'aria-label': 'The link as a QR code' });
  const pen = canvas.getContext('2d');
  pen.fillStyle = 'white';
  pen.fillRect(0, 0, size, size);
  pen.fillStyle = 'black';
  rows.forEach((row, y) => [...row].forEach((square, x) =>
    square === '1' && pen.fillRect(x + margin, y + margin, 1, 1)));
  return canvas;
}

const forget = () => { made = undefined; redraw(); };
addEventListener('hashchange', forget);

/** @param {Secret} secret */
export function showOnce({ title, text, id, secret, qr }) {
  const done = () => { forget(); document.getElementById('main')?.focus({ preventScroll: true }); };
  const section = h('section', { class: 'made', tabindex: -1, 'data-own': '1', 'data-key': 'made' + ++serial },
    h('div', {}, h('h2', {}, title), h('p', {}, text.filter(Boolean).join(' ')),
      h('div', { class: 'row' }, command(secret, { said: 'Copied.' }), button('Done', done))),
    qr && qrCode(qr));
  made = { section, viewer: me.user, id };
  redraw();
}

/**
 * The section with the new secret, or a stand-in that makes the page keep it.
 * @param {{id: string}[]} valid the keys and invitations that work; the list may be older than the secret
 * @returns {HTMLElement | false}
 */
export function newSecret(valid) {
  if (!made || made.viewer !== me.user) return false;

  const { id, wasListed } = made;
  made.wasListed = valid.some(key => key.id === id);
  if (wasListed && !made.wasListed) {
    made = undefined;
    return false;
  }

  const { section } = made;
  if (section.isConnected) return h('section', { 'data-key': section.dataset.key });
  setTimeout(() => section.focus());
  return section;
}
