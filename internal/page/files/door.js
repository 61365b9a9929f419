// @ts-check
// The form to sign in with an API key. Invitations have their own page.
import { h, code } from './parts.js';
import { back, me, redraw, signIn } from './feed.js';
import { secretIn } from './pasted.js';
import { sentence } from './refusals.js';

let problem = '';
let isSigningIn = false;

/** Returns why a text cannot sign anybody in, or '' after it has. @type {(text: string) => Promise<string>} */
async function tryKey(text) {
  const key = secretIn(text);
  if (!key) return 'This API key is not valid. A key begins with omx_, so check that you have copied all of it.';

  try {
    await signIn(key);
  } catch (error) {
    const { status, message } = /** @type {Error & {status?: number}} */ (error);
    return sentence(status === 401 ? 'This API key is not valid. ' + sentence(message.replace('invalid API key: ', '')) : message);
  }
  back();
  return '';
}

/** @param {SubmitEvent} event */
async function submit(event) {
  event.preventDefault();
  if (isSigningIn) return;

  isSigningIn = true;
  problem = await tryKey(String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get('key')));
  isSigningIn = false;
  redraw();
}

/** @returns {HTMLElement} */
export const door = () => h('form', { class: 'door', onsubmit: submit },
  h('h1', {}, 'Sign in'),
  me.whyOut && h('p', { class: 'why-out', 'data-key': 'why', role: 'status' }, code(me.whyOut)),
  h('label', { 'data-key': 'key' }, 'Your key',
    h('input', { type: 'password', name: 'key', autocomplete: 'current-password', required: true, placeholder: 'omx_…' })),
  problem && h('p', { class: 'problem', 'data-key': 'problem', role: 'alert' }, problem),
  h('button', { class: 'main', 'data-key': 'submit' }, 'Sign in'),
  h('p', { class: 'dim' }, code('Enter your API key. If you have none, ask an admin for an invitation, or run `ollamamax ui` on one of the nodes.')),
  h('p', { class: 'dim' }, 'A home screen icon on an iPhone or iPad needs your key once, even if Safari is signed in. ',
    'If you did not save the key, open this page in Safari, and add it to the home screen again with “Open as Web App” turned off.'));
