// @ts-check
// The engines and reserves of one machine, in the view Settings. Only the machine itself can add or remove one.
import { h, ask, code, sign, table, tag } from './parts.js';
import { call, now } from './feed.js';
import { called } from './engines.js';
import { button, count, field, fillIn } from './forms.js';
import { gaps, loaded, reload } from './loaded.js';
import { quoted, short } from './rights.js';

/**
 * @typedef {{daily_tokens: number, used_tokens: number, max_wait_seconds: number, why?: string, closed?: boolean}} Reserve
 * @typedef {{node: string, name: string, address?: string, serves: boolean, models: string[],
 *   engine: import('./engines.js').Engine & {reserve?: Reserve}}} Engine
 */

const path = '/api/v1/engines';

/** @type {(machine: string, reserve: boolean) => void} */
const add = (machine, reserve) => fillIn({
  title: `Add ${reserve ? 'a fallback provider' : 'an engine'} to ${machine}`, yes: 'Add',
  same: ({ url, name }) => ['ollamamax engine add', quoted(url || 'URL'), name && '--name ' + quoted(name), reserve && '--fallback']
    .filter(Boolean).join(' '),
  text: [
    reserve ? 'A fallback provider is another cluster or a hosted API, such as OpenRouter. '
      + 'Requests go there if no node has the model, all nodes that have it are down, or the queue is too long.'
      : 'An engine is a running Ollama, llama-server, vLLM, LM Studio or similar server. The cluster routes requests to it, but never changes its models.',
    'Whoever operates it can read the prompts that it receives.',
  ],
  fields: [
    field('URL', 'url', { required: true, maxlength: 2048, inputmode: 'url' },
      `As seen from ${machine}, for example localhost:8000`),
    field('Name', 'name', { maxlength: 40, placeholder: 'optional' }),
    field('API key', 'api_key', { type: 'password', autocomplete: 'new-password' },
      'Only if the server requires one. It will not be shown again.'),
    reserve && h('div', { class: 'pairs' }, count('Tokens per day', 'tokens', undefined, '1000000'),
      count('Maximum queue wait (s)', 'wait', undefined, '30')),
  ],
  run: async ({ url, name, api_key, tokens, wait }) => {
    const rules = { daily_tokens: Number(tokens) || undefined, max_wait: wait ? Number(wait) + 's' : undefined };
    const added = await call('POST', path, { url, name, api_key, reserve, ...rules });
    return `Added ${added.name}.`;
  },
});

/** @type {(e: Engine) => void} */
const remove = e => ask({
  title: `Remove ${e.name} from ${e.node}?`, yes: 'Remove', danger: true, same: 'ollamamax engine remove ' + e.name,
  text: 'It gets no new requests, and its stored API key is deleted. Running requests are allowed to finish.',
  run: async () => {
    await call('DELETE', path + '/' + encodeURIComponent(`${e.node}/${e.name}`));
    reload();
    return `Removed ${e.name}.`;
  },
});

/** @type {(e: Engine, changes: boolean) => HTMLElement} */
function row(e, changes) {
  const { reserve, why } = e.engine, shown = 5;
  const known = e.serves && !reserve?.closed ? ['fine', 'Healthy'] : ['look', 'Unavailable'];
  const [kind, word] = now.lost ? ['unknown', 'Unknown'] : known;
  const models = e.models.slice(0, shown).map(tag).join(', ')
    + (e.models.length > shown ? ` and ${e.models.length - shown} more` : '');
  return h('tr', { 'data-key': e.name },
    h('th', { scope: 'row' }, e.name,
      h('small', {}, reserve ? 'fallback provider' : called(e.engine), e.address && ' at ' + e.address)),
    h('td', {}, h('span', { class: 'state ' + kind }, sign(kind), word), h('small', {}, reserve?.why || why),
      reserve && h('small', {}, `${short(reserve.used_tokens)} of ${short(reserve.daily_tokens)} tokens today; `,
        `used after ${reserve.max_wait_seconds} s in the queue`)),
    h('td', {}, models || 'no models'),
    h('td', { class: 'acts' }, changes && e.name !== 'main' && button('Remove…', () => remove(e), e.name)));
}

/**
 * @param {string} machine its name
 * @param {boolean} manages the person is an administrator
 * @param {boolean} here the machine serves this page
 * @returns {HTMLElement}
 */
export function enginesAndReserves(machine, manages, here) {
  const entry = loaded(path);
  /** @type {Engine[]} */
  const list = (entry.value?.engines || []).filter((/** @type {Engine} */ e) => e.node === machine);
  const columns = [['Name'], ['State'], ['Models'], ['Actions', 'mute']];
  return h('section', { class: 'set', 'data-key': 'engines' }, h('h2', {}, 'Engines and fallback providers'), h('div', {},
    gaps(entry),
    list.length > 0 && table('cards', columns, list.map(e => row(e, manages && here))),
    here && entry.value?.problems?.map((/** @type {string} */ text) => h('p', { class: 'problem' }, code(text))),
    manages && (here
      ? h('div', { class: 'row' }, button('Add an engine', () => add(machine, false)),
        button('Add a fallback provider', () => add(machine, true)))
      : h('p', { class: 'dim' }, code(`Engines can only be added or removed on ${machine} itself. Open its web UI, or run \`ollamamax engine add URL\` there.`)))));
}
