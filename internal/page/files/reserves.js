// @ts-check
// The engines and reserves of one machine, in the view Settings. Only the machine itself can add or remove one.
import { h, ask, code, sign, table, tag } from './parts.js';
import { call } from './feed.js';
import { called } from './engines.js';
import { button, count, field, fillIn } from './forms.js';
import { gaps, loaded, reload } from './loaded.js';
import { short } from './rights.js';

/**
 * @typedef {{daily_tokens: number, used_tokens: number, max_wait_seconds: number, why?: string, closed?: boolean}} Reserve
 * @typedef {{node: string, name: string, address?: string, serves: boolean, models: string[],
 *   engine: import('./engines.js').Engine & {reserve?: Reserve}}} Engine
 */

const path = '/api/v1/engines';

/** @type {(machine: string, reserve: boolean) => void} */
const add = (machine, reserve) => fillIn({
  title: `Add ${reserve ? 'a reserve' : 'an engine'} to ${machine}`, yes: 'Add it',
  same: 'ollamamax engine add URL' + (reserve ? ' --reserve' : ''),
  text: [
    reserve ? 'A reserve is another cluster or a service. '
      + 'Prompts leave for it if no own machine has the model, all are down, or the wait is too long.'
      : 'An engine is a running Ollama, llama-server, vLLM, LM Studio or the like. The cluster never changes its models.',
    'Its owner can read the prompts that it gets.',
  ],
  fields: [
    field('Address', 'url', { required: true, maxlength: 2048, inputmode: 'url' },
      `As ${machine} reaches it, such as localhost:8000`),
    field('Name', 'name', { maxlength: 40, placeholder: 'its program and port' }),
    field('Its key', 'api_key', { type: 'password', autocomplete: 'new-password' },
      'Only if it asks for one. It is never shown again.'),
    reserve && h('div', { class: 'pairs' }, count('Tokens a day', 'tokens', undefined, '1000000'),
      count('Seconds to wait first', 'wait', undefined, '30')),
  ],
  run: async ({ url, name, api_key, tokens, wait }) => {
    const rules = { daily_tokens: Number(tokens) || undefined, max_wait: wait ? Number(wait) + 's' : undefined };
    const added = await call('POST', path, { url, name, api_key, reserve, ...rules });
    return `${added.name} is added.`;
  },
});

/** @type {(e: Engine) => void} */
const remove = e => ask({
  title: `Remove ${e.name} from ${e.node}?`, yes: 'Remove it', danger: true, same: 'ollamamax engine remove ' + e.name,
  text: 'It gets no new prompts, and its key is deleted. Its running answers go on to their ends.',
  run: async () => {
    await call('DELETE', path + '/' + encodeURIComponent(`${e.node}/${e.name}`));
    reload();
    return `${e.name} is removed.`;
  },
});

/** @type {(e: Engine, changes: boolean) => HTMLElement} */
function row(e, changes) {
  const { reserve, why } = e.engine, shown = 5;
  const [kind, word] = e.serves && !reserve?.closed ? ['fine', 'Fine'] : ['look', 'Gets no prompts'];
  const models = e.models.slice(0, shown).map(tag).join(', ')
    + (e.models.length > shown ? ` and ${e.models.length - shown} more` : '');
  return h('tr', { 'data-key': e.name },
    h('th', { scope: 'row' }, e.name,
      h('small', {}, reserve ? 'reserve' : called(e.engine), e.address && ' at ' + e.address)),
    h('td', {}, h('span', { class: 'state ' + kind }, sign(kind), word), h('small', {}, reserve?.why || why),
      reserve && h('small', {}, `${short(reserve.used_tokens)} of ${short(reserve.daily_tokens)} tokens today; `,
        `after a wait of ${reserve.max_wait_seconds} s`)),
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
  return h('section', { class: 'set', 'data-key': 'engines' }, h('h2', {}, 'Engines and reserves'), h('div', {},
    gaps(entry),
    list.length > 0 && table('cards', columns, list.map(e => row(e, manages && here))),
    here && entry.value?.problems?.map((/** @type {string} */ text) => h('p', { class: 'problem' }, code(text))),
    manages && (here
      ? h('div', { class: 'row' }, button('Add an engine', () => add(machine, false)),
        button('Add a reserve', () => add(machine, true)))
      : h('p', { class: 'dim' }, code(`Only ${machine} itself adds or removes one: open its page, or run \`ollamamax engine add URL\` there.`)))));
}
