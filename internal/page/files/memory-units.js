// @ts-check
// Sizes of memory. They are counted in thousands, as in `ollama ps`, so that they compare with the sizes of models.
import { h, num } from './parts.js';

const GB = 1e9;
const MB = 1e6;

/** @type {(bytes: number) => boolean} */
const isTiny = bytes => bytes > 0 && bytes < GB / 10;

/** Such as "16 GB" or "40 MB". @type {(bytes: number) => string} */
export const memorySize = bytes => isTiny(bytes) ? `${Math.ceil(bytes / MB)} MB` : `${num(bytes / GB)} GB`;

/** The first figure in "4.7 of 24 GB". It has a unit of its own if it would round to 0. @type {(bytes: number) => string} */
export const memoryAmount = bytes => isTiny(bytes) ? memorySize(bytes) : num(bytes / GB);

/**
 * @param {number} used
 * @param {number} total
 * @returns {HTMLElement}
 */
export function memoryMeter(used, total) {
  const share = Math.min(1, used / total);
  return h('span', { class: share > 0.97 ? 'meter near' : 'meter' },
    h('span', { class: 'num' }, memoryAmount(used), h('span', { class: 'dim' }, ` of ${memorySize(total)}`)),
    h('i', {}, h('i', { css: { width: `${100 * share}%` } })));
}
