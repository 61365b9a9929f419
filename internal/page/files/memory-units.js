// @ts-check
// Sizes of memory. A GB of memory has 1024³ bytes, as on the box of a GPU. Files and disks are counted in thousands, as in Ollama.
import { h, num } from './parts.js';

export const GiB = 2 ** 30;
const MiB = 2 ** 20;

/** @type {(bytes: number) => boolean} */
const isTiny = bytes => bytes > 0 && bytes < GiB / 10;

/** Such as "16 GB" or "40 MB". @type {(bytes: number) => string} */
export const memorySize = bytes => isTiny(bytes) ? `${Math.ceil(bytes / MiB)} MB` : `${num(bytes / GiB)} GB`;

/** The first figure in "4.7 of 24 GB". It has a unit of its own if it would round to 0. @type {(bytes: number) => string} */
export const memoryAmount = bytes => isTiny(bytes) ? memorySize(bytes) : num(bytes / GiB);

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
