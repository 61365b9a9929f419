// @ts-check
// Saves and restores a backup, in the view Settings.
import { h, tell } from './parts.js';
import { call } from './feed.js';
import { button, fillIn } from './forms.js';

/** @typedef {{name: string, action: string, note?: string}} Item */

const maxSize = 16 << 20; // bytes, as in the node
const shown = 100; // lines of a plan

/** @type {(work: Promise<void>) => void} */
const telling = work => { work.catch(problem => tell(problem.message)); };

async function save() {
  const backup = await call('POST', '/api/v1/backup');
  const href = URL.createObjectURL(new Blob([JSON.stringify(backup, null, 2) + '\n'], { type: 'application/json' }));
  h('a', { href, download: `ollamamax-backup-${backup.made_at.slice(0, 10)}.json` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
  tell(backup.unconfirmed ? 'The backup was downloaded, but the cluster has no quorum, so it may lack the latest changes.'
    : 'The backup was downloaded.');
}

/** @type {(file: File) => Promise<unknown>} */
async function read(file) {
  const advice = 'Choose an unmodified OllamaMax backup.';
  if (file.size > maxSize) throw new Error(`This file is larger than the limit of 16 MiB. ${advice}`);
  try { return JSON.parse(await file.text()); } catch { throw new Error(`This file is not a backup. ${advice}`); }
}

/** Shows what a restore would do, and asks. @type {(file: File) => Promise<void>} */
async function restore(file) {
  const backup = await read(file);
  const plan = await call('POST', '/api/v1/restore?dry_run=true', backup);
  /** @type {Item[]} */
  const items = [...plan.models || [], ...plan.people || [], ...plan.settings || []].filter(item => item.action !== 'keep');
  if (items.length === 0) return tell('The cluster already has everything in this backup.');
  const line = (/** @type {Item} */ item) => h('li', {},
    h('b', {}, item.name), item.action === 'add' ? ' will be restored' : ' will not be restored', h('small', {}, item.note));
  const adds = items.some(item => item.action === 'add');
  fillIn({
    title: adds ? 'Restore this backup?' : 'Nothing can be restored', yes: adds && 'Restore',
    same: 'ollamamax restore FILE',
    text: [adds && 'Restoring never removes anything. Users are restored without API keys, and their next key gets these permissions.'],
    fields: [h('ul', { class: 'plan' }, items.slice(0, shown).map(line)),
      items.length > shown && h('p', {}, `And ${items.length - shown} more.`)],
    run: async () => {
      await call('POST', '/api/v1/restore?plan=' + encodeURIComponent(plan.plan), backup);
      return 'The backup was restored.';
    },
  });
}

// A browser may collect a file input that nothing refers to, even while its dialog is open.
const input = h('input', { type: 'file', onchange: () => input.files[0] && telling(restore(input.files[0])) });

function choose() {
  input.value = ''; // so that the same file can be chosen again
  input.click();
}

export const backups = () => h('section', { class: 'set', 'data-key': 'backup' }, h('h2', {}, 'Backup'), h('div', {},
  h('p', {}, 'A backup contains the model placements, user permissions and settings of the whole cluster. It contains no API keys and no model files.'),
  h('div', { class: 'row' }, button('Download backup', () => telling(save())), button('Restore…', choose))));
