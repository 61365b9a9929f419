// @ts-check
// Shows the Markdown of an answer while it grows. It builds elements, never HTML text, and fetches nothing that the answer names.
import { h, morphKids } from './parts.js';
import { iconButton } from './icons.js';
import { lex } from './markdown-lexer.js';
import { copy } from './copy.js';
import { grammarOf, highlight } from './highlight.js';
import { loadMath } from './math.js';

/**
 * @typedef {import('./markdown-lexer.js').Token} Token
 * @typedef {Node | string} Kid
 * @typedef {object} Context
 * @property {number} depth How many tokens enclose this one.
 * @property {(n: number) => Kid} mark Returns what stands for a mark.
 * @property {<T>(key: string, get: () => Promise<T>) => T | undefined} later Returns a value that takes time. Until it is there, it returns
 *   undefined; then the block is drawn again.
 */

// A mark is one of the 32 characters that Unicode keeps for a program's own use.
const firstMark = 0xFDD0, marks = /[\uFDD0-\uFDEF]/g, maxMarks = 32;
const maxDepth = 12;

/**
 * Returns the text with marks, and how many have found a place. A mark moves to the end of the next word, where it changes no Markdown.
 * @param {string} text
 * @param {number[]} places in ascending order
 * @returns {[string, number]}
 */
function withMarks(text, places) {
  const endOfWord = /(?<=\p{L}[.,!?]?)(?= )|(?<=\p{Lo})(?=\p{Lo})/gu;
  let marked = '', from = 0, count = 0;
  for (const place of places.slice(0, maxMarks)) {
    endOfWord.lastIndex = place;
    const at = endOfWord.exec(text)?.index;
    if (at === undefined) break;
    marked += text.slice(from, at).replace(marks, '') + String.fromCharCode(firstMark + count++);
    from = at;
  }
  return [marked + text.slice(from).replace(marks, ''), count];
}

/** @type {(text: string) => string} */
const unmarked = text => text.replace(marks, '');

/** @type {(text: string, c: Context) => Kid[]} */
const marksOf = (text, c) => (text.match(marks) || []).map(m => c.mark(m.charCodeAt(0) - firstMark));

/** @type {(text: string, c: Context) => Kid[]} */
const run = (text, c) => text.split(/([\uFDD0-\uFDEF])/).flatMap((part, i) => i % 2 ? marksOf(part, c) : [part]);

/** @type {Map<string, string>} */
const characters = new Map();

/**
 * Returns a named character, which marked leaves to the browser. Its parser gets only the name. In an attribute, it does not take the
 * beginning of an unknown name for a known one.
 * @param {string} name
 */
function character(name) {
  const known = characters.get(name) ?? new DOMParser().parseFromString(`<html title="${name}">`, 'text/html').documentElement.title;
  characters.set(name, known);
  return known;
}

/** @type {(text: string) => string} */
const decoded = text => text.replace(/&[a-z][a-z\d]{1,31};/gi, character);

/** @type {(tokens: Token[] | undefined, c: Context) => Kid[]} */
const kids = (tokens = [], c) => tokens.flatMap(t => element(t, { ...c, depth: c.depth + 1 }));

/** @type {(t: Token, c: Context) => Kid[]} */
function element(t, c) {
  if (c.depth > maxDepth) return run(t.raw, c);
  switch (t.type) {
    case 'space': return marksOf(t.raw, c);
    case 'def': return [h('p', { class: 'source' }, link(t, run(t.raw.trim(), c), c))];
    case 'text': return t.tokens ? kids(t.tokens, c) : run(decoded(t.text), c);
    case 'escape': return [t.text];
    case 'paragraph': return [h('p', {}, kids(t.tokens, c))];
    case 'heading': return t.text ? [h('h2', { class: 'level' + t.depth }, kids(t.tokens, c))] : [];
    case 'strong': case 'em': case 'del': case 'blockquote': return [h(t.type, {}, kids(t.tokens, c))];
    case 'br': case 'hr': return [h(t.type, {})];
    case 'codespan': return [h('code', { dir: 'ltr' }, unmarked(t.text)), ...marksOf(t.text, c)];
    case 'list': return [list(t, c)];
    case 'checkbox': return [h('span', { class: 'task', role: 'img', 'aria-label': t.checked ? 'Done' : 'Not done' }, t.checked && '✓')];
    case 'link': return link(t, t.raw === `[${t.text}]` ? ['[', ...kids(t.tokens, c), ']'] : kids(t.tokens, c), c);
    case 'image': return link(t, run(t.text ? `Picture: ${decoded(t.text)}` : 'Picture', c), c);
    case 'table': return [table(t, c)];
    case 'code': return [codeBlock(t, c), ...marksOf(t.raw, c)];
    case 'math': return [math(t, c), ...marksOf(t.raw, c)];
    default: return run(t.raw, c);
  }
}

/** Each item has the number that the model wrote, and the list leaves room for the longest. @type {(t: Token, c: Context) => HTMLElement} */
function list(t, c) {
  const numbers = t.items.map(item => /^\s*(\d*)/.exec(item.raw)?.[1] ?? '');
  const digits = numbers.reduce((most, number) => Math.max(most, number.length), 1);
  return h(t.ordered ? 'ol' : 'ul', { css: { '--digits': digits } },
    t.items.map((item, i) => h('li', { value: t.ordered && numbers[i] }, kids(item.tokens, c))));
}

/**
 * Only addresses of the web and of mail become links, and others show as they were written. An address without a scheme would lead to
 * this cluster's own routes.
 * @type {(t: Token, label: Kid[], c: Context) => Kid[]}
 */
function link(t, label, c) {
  const href = unmarked(t.href).replaceAll('&amp;', '&');
  if (!/^(https?:\/\/|mailto:)/i.test(href)) return run(t.raw.trim(), c);

  const hasOwnTitle = t.title && t.type !== 'def' && t.raw.endsWith(')'); // a definition shows its title itself
  const title = hasOwnTitle ? run(` (${t.title})`, c) : [];
  return [h('a', { href, title: href, rel: 'noreferrer', target: '_blank' }, label.length ? label : href), ...title];
}

/** @type {(t: Token, c: Context) => HTMLElement} */
function table(t, c) {
  /** @type {(tag: string, cell: import('./markdown-lexer.js').Cell) => HTMLElement} */
  const cell = (tag, { tokens, align }) => h(tag, { scope: tag === 'th' && 'col', class: align && 'to-' + align }, kids(tokens, c));
  return h('div', { class: 'scroll', tabindex: 0 }, h('table', {},
    h('thead', {}, h('tr', {}, t.header.map(one => cell(one.tokens.length ? 'th' : 'td', one)))),
    h('tbody', {}, t.rows.map(row => h('tr', {}, row.map(one => cell('td', one)))))));
}

/** @type {(t: Token, c: Context) => HTMLElement} */
function codeBlock(t, c) {
  const text = unmarked(t.text), language = /^[\w+#.-]{0,20}/.exec(t.lang || '')?.[0] || '', grammar = grammarOf(language);
  const whole = /\n\s*(```|~~~)[`~]*$/.test(t.raw.slice(-200).trimEnd());
  const pieces = whole && grammar ? c.later(`${grammar} ${text}`, () => highlight(text, grammar)) : undefined;
  const code = pieces?.map(([piece, kind]) => kind ? h('span', { class: 'is-' + kind }, piece) : piece) ?? text;
  return h('div', { class: 'code', dir: 'ltr' },
    h('div', { class: 'row' }, h('span', {}, unmarked(t.lang ?? '')), iconButton('copy', 'Copy code', { onclick: () => copy(text) })),
    h('pre', { tabindex: 0 }, h('code', {}, code)));
}

/** A formula that cannot be set shows as it was written. @type {(t: Token, c: Context) => HTMLElement} */
function math(t, c) {
  const formula = c.later('math', loadMath)?.(unmarked(t.text), Boolean(t.display));
  return h('span', { class: t.display ? 'math block' : 'math', dir: 'ltr', tabindex: t.display && 0 }, formula ?? unmarked(t.raw));
}

/** A text that marked cannot read, such as thousands of quotes in each other, is one plain paragraph. @type {(text: string) => Token[]} */
function blocksOf(text) {
  try { return lex(text); } catch { return [/** @type {Token} */ ({ type: 'plain', raw: text })]; }
}

/**
 * Returns the element for one answer, and a function that shows the text so far in it. Only the last two blocks can still change, so
 * only they are read again. places are where marks belong in the text.
 * @param {(n: number) => Kid} mark returns what stands for a mark
 * @returns {{el: HTMLElement, show: (text: string, places: number[], ended: boolean) => void}}
 */
export function markdown(mark) {
  /** @typedef {{el: HTMLElement, token: Token}} Block */
  const last = h('div', {}), el = h('div', { class: 'text' }, last);
  /** @type {Block[]} */
  const blocks = [];
  /** @type {Map<string, {value?: any, waiting?: Set<Block>}>} */
  const values = new Map();
  /** @type {Set<Block>} */
  const stale = new Set();
  let settled = '', count = 0; // the text of the blocks that cannot change, and their number

  /** @param {Block} block */
  function drawSoon(block) {
    if (!stale.size) requestAnimationFrame(() => { stale.forEach(draw); stale.clear(); });
    stale.add(block);
  }

  /** @param {Block} block */
  function draw(block) {
    /** @type {Context['later']} */
    const later = (key, get) => {
      const entry = values.get(key) ?? { waiting: new Set() };
      if (!values.has(key)) {
        values.set(key, entry);
        get().then(value => { entry.value = value; entry.waiting?.forEach(drawSoon); }, () => {}); // without it, the text stays plain
      }
      if (!entry.value) entry.waiting?.add(block);
      return entry.value;
    };
    morphKids(block.el, [...h('div', {}, element(block.token, { depth: 0, mark, later })).childNodes]);
  }

  /** @type {(text: string, places: number[], ended: boolean) => void} */
  function show(text, places, ended) {
    const [marked, placed] = withMarks(text, places);
    let source = marked.replaceAll('\r', '');
    // A last line of signs alone, such as "-" or "``", does not yet show what it will be.
    const lastLine = source.lastIndexOf('\n') + 1;
    if (!ended && !/[^\s\-=`*|:#>]/.test(source.slice(lastLine))) source = source.slice(0, lastLine);
    // At the end, all is read once more: a link may be defined far from its use.
    if (ended || !source.startsWith(settled)) [settled, count] = ['', 0];

    const tokens = blocksOf(source.slice(settled.length)), first = count;
    tokens.forEach((token, i) => {
      const block = blocks[first + i] ??= { el: el.insertBefore(h('div', { dir: 'auto' }), last), token };
      const same = block.token !== token && block.token.raw === token.raw && block.token.type === token.type;
      block.token = token;
      if (ended || !same) draw(block);
    });
    for (const gone of blocks.splice(first + tokens.length)) gone.el.remove();
    morphKids(last, [...h('div', {}, places.slice(placed).map((_, i) => mark(placed + i))).childNodes]);

    const open = tokens.flatMap((t, i) => t.type === 'space' ? [] : [i]).at(-2) ?? 0;
    const done = tokens.slice(0, open).map(t => t.raw).join('');
    if (source.startsWith(done, settled.length)) [settled, count] = [settled + done, count + open];
  }

  return { el, show };
}
