// @ts-check
// Data that is not in the feed. The page asks for it while a view shows it, and forgets it when the view is left.
import { h } from './parts.js';
import { call, me, redraw } from './feed.js';

/** @typedef {{value?: any, problem?: string, next: number}} Entry */

/** @type {Map<string, Entry>} */
const entries = new Map();
let owner = '';

/**
 * Returns the last answer to a GET, and asks again if that is old. Neither value nor problem is set until the first answer.
 * @param {string} path
 * @param {number} [every] milliseconds
 * @returns {Entry}
 */
export function loaded(path, every = 5000) {
  if (owner !== `${me.user} ${me.role}`) entries.clear();
  owner = `${me.user} ${me.role}`;
  const entry = entries.get(path) || { next: 0 };
  entries.set(path, entry);
  if (Date.now() >= entry.next) {
    entry.next = Infinity;
    call('GET', path)
      .then(value => Object.assign(entry, { value, problem: undefined }), problem => { entry.problem = problem.message; })
      .then(() => { entry.next = Date.now() + every; redraw(); });
  }
  return entry;
}

/** Asks for everything again, after a change. Answers that are on their way may be older than the change, so they are dropped. */
export function reload() {
  for (const [path, { value }] of entries) entries.set(path, { value, next: 0 });
  redraw();
}

/**
 * Says that data is on its way, why it does not come, or whose part it lacks.
 * @param {Entry} entry
 * @returns {HTMLElement | false}
 */
export function gaps({ value, problem }) {
  if (problem) return h('p', { class: 'problem' }, problem);
  if (!value) return h('p', { class: 'dim' }, 'Asking the machines…');
  return value.missing?.length > 0 && h('p', { class: 'dim' },
    `Without the part of ${value.missing.join(', ')}: no answer from there.`);
}

addEventListener('hashchange', () => { entries.clear(); redraw(); });
