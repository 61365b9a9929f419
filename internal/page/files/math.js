// @ts-check
// Sets TeX as MathML, with the library Temml.
import { h } from './parts.js';

/** @typedef {(tex: string, display: boolean) => Element | undefined} SetMath */

/** @type {(tag: string, attributes: object) => Promise<unknown>} */
const load = (tag, attributes) => new Promise((onload, onerror) => document.head.append(h(tag, { ...attributes, onload, onerror })));

/** @type {(file: string) => string} */
const address = file => new URL('lib/temml/' + file, import.meta.url).href;

const definesMacro = /\\([egx]?def|(future)?let|(new|renew|provide)command)(?![a-z])/;
const oddEnvironment = /\\begin(?![a-z])(?!\s*\{(align(ed)?at\*?\}\s*\{\d\d?|(?!align(ed)?at)[a-zA-Z]+\*?)\})/;
const comment = /(?<!\\)%/; // a model means a percentage, but TeX would drop the rest of the line
const maxCells = 20_000;

/**
 * Reports whether a short formula could keep Temml, and so the page, busy for minutes: by its own macros, a huge number of columns, or
 * short rows that get filled up.
 * @param {string} tex
 */
function costly(tex) {
  const cells = tex.split('&').length * tex.split(/\\\\|\\cr|\\newline/).length;
  return definesMacro.test(tex) || oddEnvironment.test(tex) || cells > maxCells;
}

/** Returns undefined if the text is no formula, or a costly one. @type {SetMath} */
function setMath(tex, display) {
  if (costly(tex) || comment.test(tex)) return undefined;
  const box = h('span', {});
  const options = { displayMode: display, throwOnError: true, maxSize: [10, 100], wrap: display ? 'none' : 'tex' };
  try { Reflect.get(window, 'temml').render(tex, box, options); } catch { return undefined; }
  // \label and \ref must neither take an id of the page nor lead to one of its views.
  for (const el of box.querySelectorAll('[id], [href]')) for (const name of ['id', 'href']) el.removeAttribute(name);
  return box;
}

/** @type {Promise<SetMath> | undefined} */
let loading;

/** @returns {Promise<SetMath>} */
export function loadMath() {
  loading ??= Promise.all([load('script', { src: address('temml.min.js') }), load('link', { rel: 'stylesheet', href: address('Temml-STIX2.css') })])
    .then(() => setMath, problem => { loading = undefined; throw problem; });
  return loading;
}
