// Building blocks. Styles are set through the CSSOM, because the page's policy forbids style attributes. Text is set as text, never as HTML.
import { failedChange } from './refusals.js';

function fill(el, props, kids) {
  for (const [k, v] of Object.entries(props || {})) {
    if (v === undefined || v === false || v === null) continue;
    if (k === 'css') for (const [p, x] of Object.entries(v)) el.style.setProperty(p, x);
    else if (k.startsWith('on')) el[k] = v; // a property, so that morph can pass it on
    else el.setAttribute(k, v === true ? '' : v);
  }
  for (const kid of kids.flat(Infinity)) if (kid !== undefined && kid !== null && kid !== false) el.append(kid);
  if (el instanceof HTMLTableCellElement && hasLongWord(el)) el.classList.add('long-word');
  return el;
}
// hasLongWord reports whether an element has a word that may not fit into a table on a phone. CSS cannot let only such words break.
const hasLongWord = node => node instanceof Text ? /[^\s-]{17}/.test(node.data) : [...node.childNodes].some(hasLongWord);
export const h = (tag, props, ...kids) => fill(document.createElement(tag), props, kids);
export const s = (tag, props, ...kids) => fill(document.createElementNS('http://www.w3.org/2000/svg', tag), props, kids);

// morph changes an element so that it equals another one. Parts that are equal stay, with their focus, selection, input and animations. Elements with a
// data-key keep their identity when they move. morph never changes an element with data-own.
export function morph(old, next) {
  for (const a of [...old.attributes]) if (a.name !== 'style' && !next.hasAttribute(a.name) && !(a.name === 'open' && old.tagName === 'DETAILS')) old.removeAttribute(a.name);
  for (const a of next.attributes) if (a.name !== 'style' && old.getAttribute(a.name) !== a.value) old.setAttribute(a.name, a.value);
  if (old.style.cssText !== next.style.cssText) old.style.cssText = next.style.cssText;
  for (const on of ['onclick', 'onsubmit', 'onkeydown', 'onchange']) if (old[on] !== next[on]) old[on] = next[on];
  morphKids(old, [...next.childNodes]);
}
const same = (a, b) => a.nodeType === b.nodeType && a.nodeName === b.nodeName && a.dataset?.key === b.dataset?.key;
export function morphKids(old, kids) {
  const keyed = new Map([...old.children].filter(k => k.dataset.key).map(k => [k.dataset.key, k]));
  // What has vanished goes first. Otherwise its siblings would be moved, which closes a popover.
  const wanted = new Set(kids.map(kid => kid.dataset?.key));
  for (const [key, child] of keyed) if (!wanted.has(key)) child.remove();
  let at = old.firstChild;
  for (const kid of kids) {
    const known = kid.dataset?.key && keyed.get(kid.dataset.key);
    if (known && known !== at) old.insertBefore(known, at), at = known;
    if (at && same(at, kid)) {
      if (kid.nodeType === Node.TEXT_NODE) { if (at.data !== kid.data) at.data = kid.data; } else if (!at.dataset.own) morph(at, kid);
      at = at.nextSibling;
    } else old.insertBefore(kid, at);
  }
  while (at) { const gone = at; at = at.nextSibling; gone.remove(); }
}

// Numbers as text.
export const num = n => n.toLocaleString('en', { maximumFractionDigits: n < 10 ? 1 : 0 });

/** The size of a file or a disk, with the digits of `ollama list`. For memory, see memory-units.js. @type {(bytes: number) => string} */
export function size(bytes) {
  const units = ['B', 'kB', 'MB', 'GB', 'TB'];
  const power = Math.max(0, units.findLastIndex((_, i) => bytes >= 1000 ** i));
  const number = bytes / 1000 ** power;
  const hasDecimal = power > 0 && number < 10;
  return `${hasDecimal ? number.toFixed(1) : Math.floor(number)} ${units[power]}`;
}

export const plural = (n, word) => `${n} ${word}${n === 1 ? '' : 's'}`;
export const sum = (list, f) => list.reduce((a, x) => a + f(x), 0);
export function span(ms) {
  const sec = ms / 1000;
  if (sec < 10) return num(Math.round(sec * 10) / 10) + ' s';
  if (sec < 100) return Math.round(sec) + ' s';
  if (sec < 5400) return Math.round(sec / 60) + ' min';
  if (sec < 36 * 3600) return Math.round(sec / 3600) + ' h';
  return Math.round(sec / 86400) + ' days';
}
export const clock = d => d.toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' });
export const exact = d => d.toLocaleString('en-GB', { weekday: 'short', day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit', second: '2-digit' });
export const when = (date, tail = ' ago') => { const d = new Date(date); return h('time', { datetime: d.toISOString(), title: exact(d) }, span(Math.max(0, Math.floor((Date.now() - d) / 1000) * 1000)) + tail); };
export const tag = name => name.replace(/:latest$/, '');

// Signs. Each condition has its own shape, so nobody needs to see the colour.
const shapes = {
  fine: ['M8 1.2a6.8 6.8 0 1 0 0 13.6A6.8 6.8 0 0 0 8 1.2Z', 'M4.9 8.3l2.1 2.1 4.1-4.5'],
  look: ['M8 1.6 15 14H1Z', 'M8 6v3.7M8 11.7v.3'],
  down: ['M2 2h12v12H2Z', 'M5.4 5.4l5.2 5.2M10.6 5.4l-5.2 5.2'],
  yours: ['M8 1.2a6.8 6.8 0 1 0 0 13.6A6.8 6.8 0 0 0 8 1.2Z', 'M8 7.9v.2'],
  unknown: ['M8 1.2a6.8 6.8 0 1 0 0 13.6A6.8 6.8 0 0 0 8 1.2Z', 'M6.1 6.3a1.9 1.9 0 1 1 2.7 1.7c-.5.3-.8.6-.8 1.2M8 11.3v.2'],
  rest: ['M8 1.2a6.8 6.8 0 1 0 0 13.6A6.8 6.8 0 0 0 8 1.2Z', 'M6.3 5.6v4.8M9.7 5.6v4.8'],
};
export const sign = (kind, word) => s('svg', { class: 'sign ' + kind, viewBox: '0 0 16 16', role: word && 'img', 'aria-label': word, 'aria-hidden': !word && 'true' },
  s('path', { class: 'body', d: shapes[kind][0] }), s('path', { class: 'glyph', d: shapes[kind][1] }));
// code shows the parts of a text in backquotes as code.
export const code = text => text.split('`').map((part, i) => i % 2 ? h('code', {}, part) : part);

export const pie = share => s('svg', { class: 'sign pie', viewBox: '0 0 16 16', 'aria-hidden': 'true' },
  s('circle', { class: 'rim', cx: 8, cy: 8, r: 6.8 }), s('circle', { class: 'part', cx: 8, cy: 8, r: 3.4, pathLength: 100, 'stroke-dasharray': `${share * 100} 100` }));

export const head = (title, text) => h('div', { class: 'head' }, h('div', {}, h('h1', {}, title), h('p', {}, text)));
/** @type {(list: unknown[][]) => HTMLElement} */
export const factList = list => h('dl', { class: 'facts' },
  list.map(([name, value]) => h('div', {}, h('dt', {}, name), h('dd', {}, value instanceof Node ? value : String(value)))));
export const table = (cls, cols, rows) => h('div', { class: 'scroll' }, h('table', { class: cls }, h('thead', {}, h('tr', {}, cols.map(c => h('th', { scope: 'col', class: c[1] }, c[0])))), h('tbody', {}, rows)));

// chart draws a line over time. Its labels are HTML, because text in the SVG would be stretched.
export function chart({ points, axis, label }) {
  const high = Math.max(10, ...points), top = [10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10000, 20000, 50000].find(x => x >= high) || high;
  const x = i => i / (points.length - 1) * 100, y = v => 100 - v / top * 100, last = points.length - 1;
  const line = points.map((v, i) => `${i ? 'L' : 'M'}${x(i).toFixed(2)} ${y(v).toFixed(2)}`).join('');
  const place = (px, py) => ({ left: px + '%', top: py + '%' });
  return h('figure', { class: 'chart', role: 'img', 'aria-label': label },
    h('div', { class: 'plot' }, s('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      [0, 0.5, 1].map(q => s('path', { class: 'grid', d: `M0 ${q * 100}H100` })), s('path', { class: 'under', d: `${line}V100H0Z` }), s('path', { class: 'line', d: line })),
    [1, 0.5].map(q => h('span', { class: 'y num', css: place(0, 100 - q * 100) }, num(top * q))), h('i', { class: 'tip', css: place(100, y(points[last])) })),
    h('div', { class: 'x num' }, axis.map(([x, text]) => h('span', { css: { left: x + '%', transform: `translateX(-${x === 0 || x === 100 ? x : 50}%)` } }, text))));
}

// command shows a command with a Copy button. Most people open this page at http://192.168…, where browsers have no clipboard API; then it copies in the old
// way. If make is given, it returns the text to copy. note is shown beside the command, and said after the copying.
/** @param {string} text @param {{make?: () => Promise<string>, note?: string, said?: string}} [options] */
export function command(text, { make, note, said = 'Copied. Paste it into a terminal.' } = {}) {
  const code = h('code', { tabindex: 0 }, text);
  const copy = async event => {
    const code = event.currentTarget.parentNode.firstChild; // morph keeps the old element, with the new handler
    try { if (make) code.textContent = await make(); } catch (problem) { return tell(problem.message); }
    getSelection().selectAllChildren(code);
    let ok = false;
    try { await navigator.clipboard.writeText(code.textContent); ok = true; } catch { ok = document.execCommand('copy'); }
    tell(ok ? said : 'Selected. Copy it with Ctrl+C or ⌘C.');
  };
  return h('div', { class: 'command', 'data-own': make && '1' }, h('div', { class: 'line' }, code, h('button', { type: 'button', onclick: copy }, 'Copy')),
    note && h('span', { class: 'note' }, note));
}

let quiet;
export function tell(text) { const el = document.getElementById('say'); el.replaceChildren(...code(text)); el.classList.add('on'); clearTimeout(quiet); quiet = setTimeout(() => el.classList.remove('on'), Math.max(5000, 60 * text.length)); }

// ask opens a dialog before a change that affects other people. It says what will happen, and which command does the same.
/** @param {{title: string, text?: unknown, yes: string, same?: string, run: () => unknown, danger?: boolean}} question */
export function ask({ title, text = [], yes, same, run, danger }) {
  const box = document.getElementById('ask');
  const go = async () => { box.close(); try { const said = await run(); if (said) tell(said); } catch (problem) { tell(failedChange(problem)); } };
  box.replaceChildren(h('h2', { id: 'ask-title' }, title), ...[].concat(text).filter(Boolean).map(t => t instanceof Node ? t : h('p', {}, t)));
  if (same) box.append(h('p', { class: 'same' }, 'Equivalent command: ', h('code', {}, same)));
  box.append(h('div', { class: 'row end' }, h('button', { type: 'button', autofocus: danger, onclick: () => box.close() }, 'Cancel'),
    h('button', { type: 'button', class: danger ? 'main danger' : 'main', autofocus: !danger, onclick: go }, yes)));
  box.showModal();
}
