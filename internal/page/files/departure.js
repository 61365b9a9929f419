// @ts-check
// Drains or removes a node that has the only replica of some models.
//
// One request copies the models and then takes the node out of service, so it ends with its tab. The browser's storage notes that it has
// begun, so that the next page can explain why the node is still there.
import { tag } from './parts.js';
import { now, call, redraw, send } from './feed.js';
import { isSingleNode, nodes } from './members.js';
import { path } from './model-parts.js';

/**
 * @typedef {{id: string, name: string, state?: string, condition: string}} Node
 * @typedef {'drain' | 'remove'} Verb
 * @typedef {{models: {name: string, size: number}[], size: number, offline: boolean}} LastReplicas
 * @typedef {Error & {code?: string, reason?: string, lastReplicas?: LastReplicas}} Problem
 * @typedef {{model: string, node: string, state: string, reason?: string, size: number, have: number}} Transfer
 */

export const verbs = {
  drain: { method: 'POST', route: '/drain', button: 'Drain', past: 'drained' },
  remove: { method: 'DELETE', route: '', button: 'Remove', past: 'removed' },
};

/** Another node may get a removed node's name, so requests use the id. @type {(n: Node) => string} */
export const nodePath = n => '/api/v1/nodes/' + encodeURIComponent(n.id);

/** @type {(n: Node, verb: Verb, query?: string, signal?: AbortSignal) => Promise<unknown>} */
export const takeOut = (n, verb, query = '', signal) => send(verbs[verb].method, nodePath(n) + verbs[verb].route + query, { signal });

/** @type {(a: string, b: string) => boolean} */
const isSameName = (a, b) => tag(a).toLowerCase() === tag(b).toLowerCase();

/** The copies of a model, as the receiving nodes report them. @type {(model: string) => Transfer[]} */
export const copiesOf = model => /** @type {Transfer[]} */ (now.transfers).filter(t => isSameName(t.model, model));

/** Returns the name of another node in service that has the same model. @type {(n: Node, model: string) => string | undefined} */
export function otherHolder(n, model) {
  const replicas = /** @type {import('./model.js').Model[]} */ (now.models).find(m => isSameName(m.name, model))?.replicas ?? [];
  const own = replicas.find(r => r.node === n.name);
  const others = /** @type {Node[]} */ (nodes()).filter(o => o.id !== n.id && o.state === 'active' && o.condition !== 'dead');
  return replicas.find(r => r.digest === own?.digest && others.some(o => o.name === r.node))?.node;
}

/** Whether the feed shows a node as drained or removed. A node that has removed itself is alone. @type {(id: string, verb: Verb) => boolean} */
export function hasDeparted(id, verb) {
  const n = /** @type {Node[]} */ (nodes()).find(n => n.id === id);
  return !n || isSingleNode() || (verb === 'drain' && n.state !== 'active');
}

/** The departures that this browser has begun and not seen to their end, by the node's id. @returns {Record<string, Verb>} */
export function unfinished() {
  const ofThisTab = Object.fromEntries([...begun].map(([id, d]) => [id, d.verb]));
  try { return { ...JSON.parse(localStorage.departures), ...ofThisTab }; } catch { return ofThisTab; }
}

/** @type {(notes: Record<string, Verb>) => void} */
function store(notes) {
  try { localStorage.departures = JSON.stringify(notes); } catch { /* The browser forbids storage. */ }
}

/** @type {(id: string) => void} */
export function forget(id) {
  begun.delete(id);
  const notes = unfinished();
  delete notes[id];
  store(notes);
}

/** The departures that this tab has begun, by the node's id. @type {Map<string, Departure>} */
export const begun = new Map();

export class Departure {
  /** @type {'asking' | 'copying' | 'ending' | 'failed' | 'over'} */
  stage = 'asking';
  /** Why it has failed. */
  problem = '';
  #request = new AbortController();

  /**
   * @param {Node} node @param {Verb} verb @param {LastReplicas} last
   * @param {() => void} onDeparted is called only when the node has confirmed the drain or the removal
   */
  constructor(node, verb, last, onDeparted) {
    this.node = node;
    this.verb = verb;
    this.last = last;
    this.onDeparted = onDeparted;
  }

  copyFirst() { return this.#send('copying', '?copy=true'); }

  goOnWithout() { return this.#send('ending', '?force=true'); }

  /** Leaves the node as it is, and stops the copies. */
  async stop() {
    this.end();
    const missing = this.last.models.filter(m => !otherHolder(this.node, m.name));
    await Promise.all(missing.map(m => call('POST', path(m.name) + '/cancel', {})));
  }

  end() {
    this.#request.abort();
    this.stage = 'over';
    forget(this.node.id);
    redraw();
  }

  /** Replaces the running request. @param {'copying' | 'ending'} stage @param {string} query */
  async #send(stage, query) {
    this.#request.abort();
    const { signal } = this.#request = new AbortController();
    this.stage = stage;
    begun.set(this.node.id, this);
    store(unfinished());
    redraw();

    try {
      await takeOut(this.node, this.verb, query, signal);
    } catch (problem) {
      if (!signal.aborted) this.#fail(/** @type {Problem} */ (problem));
      return;
    }
    this.end();
    this.onDeparted();
  }

  /** The error's hint is left out, because it names the flags for what the dialog offers. @param {Problem} problem */
  #fail(problem) {
    this.stage = 'failed';
    this.problem = problem.reason ?? problem.message;
    this.last = problem.lastReplicas ?? this.last;
    redraw();
  }
}
