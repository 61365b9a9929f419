// @ts-check
// Sets TeX as MathML, with the library Temml.
import { h } from './parts.js';

/** @typedef {(tex: string, display: boolean) => Element | undefined} SetMath */

/** @type {(tag: string, attributes: object) => Promise<unknown>} */
const load = (tag, attributes) => new Promise((onload, onerror) => document.head.append(h(tag, { ...attributes, onload, onerror })));

/** @type {(file: string) => string} */
const address = file => new URL('lib/temml/' + file, import.meta.url).href;

/** Returns undefined if the text is no formula. @type {SetMath} */
function setMath(tex, display) {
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
