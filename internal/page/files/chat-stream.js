// @ts-check
// Gets one answer. If the machine that serves this page fails, it sends the text so far to another machine, which continues.
// If the model cannot continue a partial message, the answer starts again.
import { num, span } from './parts.js';
import { now, me, call, connected, untilGone, self } from './feed.js';
import { realmFor } from './reach.js';
import { explainLimit, notesOf } from './chat-advice.js';
import { newID } from './chat-store.js';
import { whyNoTokenYet } from './chat-waiting.js';

/**
 * @typedef {{role: string, content: string, thinking?: string, images?: string[]}} Message
 * @typedef {{id: string, name: string, condition: string, boot?: unknown}} Machine
 * @typedef {{id: string, node: string, pieces?: number, resumes?: number, resumed_after?: number}} Request
 */

const maxTries = 3;
const maxTriesAfterBreak = 30; // about a minute: a machine that has started again answers before its engine does
const maxLength = 500_000; // characters of an answer with its thoughts; a small model may never end
const pause = 3000; // after so long without a word, the speed is no longer true
const maxSilence = 45_000; // a machine sends a sign of life every 30 s
const maxLimitWait = 120_000; // how long an interrupted response waits for a rate limit
const sentinel = 'ollamamax-goes-on-here';

/** @typedef {Error & {status?: number, retryAfter?: number}} Failure Without a status, the connection broke. retryAfter is in ms. */

/** @returns {Machine[]} */
const machines = () => /** @type {any} */ (now).nodes.nodes;

/** @type {(time: number) => string} */
const wholeSeconds = time => span(Math.floor(time / 1000) * 1000);

/** Writing fills an answer, and calls changed after each change. */
export class Writing {
  #name = newID(); // all requests have it in their id, so that the response counts once against the API key's limits
  #requests = 0;
  #id = ''; // of the newest request
  #stop = new AbortController();
  #began = performance.now();
  #first = 0; // when the first word came
  #last = this.#began; // when the last word came
  #heard = this.#began; // when the last byte came
  /** Where each token begins in the text. @type {number[]} */
  #starts = [];
  #tokens = 0; // with those of thoughts; a piece of the stream counts as one
  #counted = 0; // the tokens of the whole response, if an engine has reported them
  #before = 0; // the number of tokens before the newest request
  #resumes = 0;
  #cut = false;
  /** The newest request. @type {{machine?: Machine, link: unknown, dead: AbortController} | undefined} */
  #asked;

  /**
   * @param {import('./chat-store.js').Answer} answer
   * @param {{model: string, messages: Message[], think?: boolean}} request
   * @param {() => void} changed
   */
  constructor(answer, { model, messages, think }, changed) {
    this.answer = answer;
    this.model = model;
    this.messages = messages;
    this.think = think;
    this.changed = changed;
  }

  stop(why = 'Stopped.') { this.#stop.abort(why); }

  /** Says how the answer is doing now. */
  status() {
    const silent = performance.now() - this.#last;
    const isStarting = this.#tokens === 0 && !now.lost && !this.hasLostNode();
    if (isStarting) return whyNoTokenYet(this.model, this.#id) + (silent < pause ? '' : ` ${wholeSeconds(silent)}`);
    if (silent < pause) return this.#progress();

    const cause = this.hasLostNode() ? this.#writer() + ' stopped responding. ' : '';
    return `${cause}No tokens for ${wholeSeconds(silent)}. Waiting…`;
  }

  /** Whether the response has paused, and its node does not respond. */
  hasLostNode() {
    return performance.now() - this.#last >= pause && machines().some(n => n.name === this.#writer() && n.condition !== 'alive');
  }

  #writer() { return this.answer.seams.at(-1)?.node || this.answer.node; }

  /** Takes in the news of the cluster. */
  check() {
    this.#follow(now.requests);
    if (!this.#asked || now.lost) return;
    // A machine that lost its power has closed no connection. The request is lost if that machine has started again, or if the page
    // has connected anew and the request is still silent.
    const { machine, link, dead } = this.#asked;
    const restarted = machines().some(n => n.id === machine?.id && n.boot !== machine.boot);
    if (restarted || link !== connected && performance.now() - this.#heard > maxSilence) dead.abort();
  }

  /** Resolves when the answer has ended in any way. Its foot then says how. */
  async run() {
    const problem = await this.#write();
    const count = this.#counted === 1 ? '1 token, ' : `${num(this.#counted)} tokens, ${this.#rate()} tokens/s, `;
    const figures = `${this.#counted ? count : ''}first token after ${span(this.#first - this.#began)}`;
    const end = this.#cut ? '. The response reached its length limit.' : '';
    this.answer.failed = problem !== '' && !this.#stop.signal.aborted;
    this.answer.foot = problem || `${this.model}: ${this.#tokens ? figures : 'empty response'}${end}`;
  }

  /** The last machine may have finished before the feed has reported the change. */
  async lookBack() {
    try { this.#follow((await call('GET', '/api/v1/requests?recent')).requests); } catch { /* only a mark is missing */ }
  }

  /** @returns {string} */
  #progress() {
    if (!this.#tokens) return 'Waiting for the first token…';
    if (!this.answer.text) return 'Thinking…';
    const rate = this.#rate();
    if (rate === '0') return 'Generating…';
    return `${rate} tokens/s`;
  }

  #rate() {
    const tokens = this.#counted || this.#tokens;
    return num(this.#last > this.#first && this.#first ? (tokens - 1) / (this.#last - this.#first) * 1000 : 0);
  }

  /** Returns what went wrong, or ''. @returns {Promise<string>} */
  async #write() {
    const { signal } = this.#stop, stopped = new Promise(resolve => signal.addEventListener('abort', resolve));
    const { user } = me;
    let problem = '', broke = false, limitWait = 0;
    for (let tries = 1; tries <= (broke ? maxTriesAfterBreak : maxTries); tries++) {
      const at = await Promise.race([stopped, connected]);
      if (me.user !== user) this.stop(); // somebody else has signed in
      if (signal.aborted) return signal.reason;
      let wait = Math.min(300 * tries, 2000);
      try {
        if (await this.#stream(at)) return '';
      } catch (e) {
        const { status, message, retryAfter } = /** @type {Failure} */ (e);
        if (signal.aborted) return signal.reason;
        if (broke && status === 429 && retryAfter) {
          wait = Math.max(wait, retryAfter);
          limitWait += wait;
          if (limitWait > maxLimitWait) return message;
        } else if (status && status < 500 && !(broke && status === 404)) {
          return message; // other machines would say the same
        }
        broke ||= !status;
        problem = status ? message : '';
      }
      this.#asked = undefined;
      await Promise.race([stopped, new Promise(resolve => setTimeout(resolve, wait))]);
    }
    return problem || 'The connection failed repeatedly. Try again in a moment.';
  }

  /** Sends a chat request, and throws a Failure unless it succeeds. @type {(at: string, body: object) => Promise<Response>} */
  async #post(at, body) {
    const dead = new AbortController();
    this.#id = `${this.#name}#${++this.#requests}`;
    if (this.#requests > 1) this.#id += '_debug_render_only' in body ? '-prepare' : '-resume'; // for the node's history
    this.#asked = { machine: self(), link: connected, dead };
    [this.#heard, this.#before, this.#resumes] = [performance.now(), this.#starts.length, 0];
    const response = await realmFor(at).fetch(at + '/api/chat', {
      method: 'POST',
      headers: {
        'Content-Type': 'application/json', Accept: 'application/x-ndjson; keep-alive=space', 'X-Request-Id': this.#id,
        ...me.token && { Authorization: 'Bearer ' + me.token },
      },
      body: JSON.stringify({ model: this.model, think: this.think, ...body }),
      signal: AbortSignal.any([this.#stop.signal, dead.signal, untilGone()]),
    });
    if (response.ok) return response;
    const { status, headers } = response, { error } = await response.json().catch(() => ({}));
    const message = error?.message || error || `The node responded with status ${status}.`;
    const retryAfter = 1000 * Number(headers.get('Retry-After'));
    throw Object.assign(new Error(status === 429 ? explainLimit(message, retryAfter) : message), { status, retryAfter });
  }

  /**
   * Has Ollama render a short chat, to see whether the model's template leaves a last assistant message open. If the template closes
   * it, the model would begin a new message and repeat itself.
   * @type {(at: string) => Promise<boolean>}
   */
  async #canContinue(at) {
    const begun = { role: 'assistant', content: sentinel, thinking: this.answer.thoughts ? '.' : undefined };
    const messages = [{ role: 'user', content: '?' }, begun];
    try {
      const response = await this.#post(at, { messages, stream: false, _debug_render_only: true, options: { num_predict: 1 } });
      const prompt = (await response.json())._debug_info?.rendered_template ?? '';
      return prompt.trimEnd().endsWith(sentinel);
    } catch (e) {
      const { status } = /** @type {Failure} */ (e);
      if (status === 400 || status === 500 || status === 501) return false; // the engine cannot render it
      throw e;
    }
  }

  /** Sets aside what an earlier request has generated. @param {string} node */
  #startOver(node) {
    const { answer } = this;
    if (answer.text) answer.restarts = (answer.restarts ?? 0) + 1;
    const seen = [answer.thoughts, answer.text].filter(Boolean).join('\n\n');
    if (seen) answer.interrupted = [...answer.interrupted ?? [], seen];

    Object.assign(answer, { node, text: '', thoughts: '', seams: [] });
    [this.#starts, this.#before, this.#tokens, this.#first] = [[], 0, 0, 0];
    this.changed();
  }

  /** Gets the answer from one machine, and returns whether it is complete. @param {string} at */
  async #stream(at) {
    const { answer } = this;
    const continued = answer.text.trim() !== '' && await this.#canContinue(at);
    const begun = { role: 'assistant', content: answer.text, thinking: answer.thoughts || undefined };
    const response = await this.#post(at, { messages: continued ? [...this.messages, begun] : this.messages });
    if (!response.body) return false;
    const node = response.headers.get('X-Ollamamax-Node') || '';
    answer.notes = notesOf(response.headers);
    if (continued) this.#seam(node || 'Another node', answer.text.length);
    else this.#startOver(node);

    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = ''; ;) {
      const { value, done } = await reader.read();
      if (done) return false;
      this.#heard = performance.now();
      const lines = (rest + value).split('\n');
      rest = lines.pop() ?? '';
      for (const line of lines.filter(Boolean)) {
        const record = JSON.parse(line);
        if (record.error) throw Object.assign(new Error(record.error), { status: 500 });
        this.#add(record.message?.content || '', record.message?.thinking || '');
        this.#cut = record.done_reason === 'length';
        this.#counted = continued ? 0 : record.eval_count ?? 0; // the count of a continuation covers only the rest
        this.#stop.signal.throwIfAborted();
        if (record.done) return true;
      }
    }
  }

  /** @type {(text: string, thoughts: string) => void} */
  #add(text, thoughts) {
    if (!text && !thoughts) return; // a sign of life
    const { answer } = this;
    this.#last = performance.now();
    this.#first ||= this.#last;
    this.#tokens++;
    if (text) this.#starts.push(answer.text.length);
    answer.text += text;
    answer.thoughts += thoughts;
    if (answer.text.length + answer.thoughts.length > maxLength) this.stop(`Stopped after ${num(maxLength)} characters.`);
    this.changed();
  }

  /** Marks where the cluster has let another machine continue. @param {Request[]} requests */
  #follow(requests) {
    const r = requests.find(r => r.id === this.#id);
    if (r?.pieces && !r.resumes && !this.answer.node) {
      this.answer.node = r.node; // an answer that has waited long has no header with its machine
      this.changed();
    }
    if (!r?.resumes || r.resumes <= this.#resumes) return;
    this.#resumes = r.resumes;
    this.#seam(r.node, this.#starts[this.#before + (r.resumed_after ?? Infinity)] ?? this.answer.text.length);
  }

  /** @type {(node: string, at: number) => void} */
  #seam(node, at) {
    this.answer.seams = [...this.answer.seams, { node, at }].sort((a, b) => a.at - b.at);
    this.changed();
  }
}
