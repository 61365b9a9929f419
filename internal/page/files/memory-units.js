// @ts-check
// Sizes of memory. They have binary units, as in `nvidia-smi`, so that a GPU has the size that is printed on its box.
import { h, num } from './parts.js';

export const GiB = 2 ** 30;
const MiB = 2 ** 20;

/** @type {(bytes: number) => boolean} */
const isTiny = bytes => bytes > 0 && bytes < GiB / 10;

/** Such as "16 GiB" or "40 MiB". @type {(bytes: number) => string} */
export const memorySize = bytes => isTiny(bytes) ? `${Math.ceil(bytes / MiB)} MiB` : `${num(bytes / GiB)} GiB`;

/** The first figure in "4.7 of 24 GiB". It has a unit of its own if it would round to 0. @type {(bytes: number) => string} */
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
