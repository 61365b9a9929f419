// @ts-check
// Addresses that name no model or node.
import { h, sign } from './parts.js';

/** Decodes a part of an address. A malformed one stays as it was typed, so that its view can say that nothing has this name. @param {string} text */
export function decodePath(text) {
  try { return decodeURIComponent(text); } catch { return text; }
}

/** The notice above the list that is shown instead. @type {(kind: 'model' | 'node', name: string) => HTMLElement} */
export const notFound = (kind, name) => h('div', { class: 'banner not-found', role: 'status', 'data-key': 'not found' }, sign('look'),
  h('p', {}, h('b', {}, `There is no ${kind} named “${name}”.`), ' Check the address, or choose one from the list.'));
