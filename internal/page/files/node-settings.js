// @ts-check
// The last section of a node's page, in which an admin changes, renames or removes the node.
import { h, code } from './parts.js';
import { call, self } from './feed.js';
import { explainedNodeSettings } from './cluster-settings.js';
import { button, field, fillIn } from './forms.js';
import { dead, isSingleNode } from './members.js';
import { GiB, memorySize } from './memory-units.js';
import { ownerRows } from './node-owner.js';
import { quoted } from './rights.js';
import { remove } from './node-service.js';

/** @typedef {import('./node.js').Machine} Machine */

/** @type {(n: Machine) => boolean} */
export const showsLending = n => !isSingleNode() || Boolean(n.lends);

/** @type {(label: string, summary: string, value: unknown, control: unknown, remark?: unknown) => HTMLElement} */
const row = (label, summary, value, control, remark) => h('div', { 'data-key': label },
  h('dt', {}, label, h('small', {}, code(summary))),
  h('dd', {}, h('div', { class: 'value' }, h('span', {}, value), control), remark));

/** @type {(n: Machine) => HTMLElement} */
export function settingsSection(n) {
  const { notes, availability, others } = explainedNodeSettings(n);
  const isRemovedHere = !isSingleNode() && !dead(n); // otherwise the button is at the top of the page
  const removal = h('button', { type: 'button', class: 'remove', onclick: () => remove(n) }, 'Remove…');
  const membership = [
    others,
    ownerRows(n, row),
    showsLending(n) && lending(n),
    row('Name', 'Renaming keeps models and settings.', h('b', {}, n.name), button('Rename…', () => rename(n))),
    isRemovedHere && row('Remove from the cluster', 'The node will need a new join token to rejoin.', '', removal),
  ];

  return h('section', { class: 'node-settings', 'data-key': 'settings' }, h('h2', {}, 'Settings'),
    h('div', { class: 'notes' }, notes),
    h('div', { class: 'two' },
      h('div', {}, h('h3', {}, 'Availability'), h('dl', { class: 'rows' }, availability)),
      h('div', {}, h('h3', {}, 'In the cluster'), h('dl', { class: 'rows' }, membership))));
}

/** @type {(n: Machine) => void} */
const rename = n => fillIn({
  title: `Rename ${n.name}`, yes: 'Rename',
  text: ['The node keeps its models, placements and settings.'],
  fields: [field('Name', 'name', { value: n.name, required: true }, 'Use letters, digits, dots, dashes and underscores.')],
  same: ({ name }) => `ollamamax rename ${n.name} ${quoted(name || 'NEW-NAME')}`,
  async run({ name }) {
    if (name === n.name) return;
    await call('POST', `/api/v1/nodes/${n.id}/rename`, { name });
    return `Renamed ${n.name} to ${name}.`;
  },
});

/** @type {(n: Machine) => HTMLElement} */
function lending(n) {
  const label = 'Memory lent to split models';
  const amount = n.lends ? h('b', {}, memorySize(n.lends.total)) : 'none';
  const lacksProgram = n.lends && !n.lends.version;
  const remark = lacksProgram && h('small', {}, code('This requires ggml-rpc-server. `ollamamax doctor` explains how to install it.'));

  if (n !== self()) return row(label, `Run \`ollamamax ui\` on ${n.name} to change it.`, amount, false, remark);
  return row(label, 'It is used only while such a model is loaded.', amount, button('Edit', () => lend(n), label), remark);
}

/** @type {(n: Machine) => void} */
const lend = n => fillIn({
  title: 'Lend memory to split models', yes: 'Lend',
  text: ['A model that fits on no single node can be split across worker nodes that lend their memory. '
    + 'The memory is only used while such a model is loaded.'],
  fields: [field('Memory in GiB', 'gigabytes',
    { type: 'number', min: '0', step: 'any', required: true, value: n.lends && Number((n.lends.total / GiB).toFixed(2)) },
    'With 0, the node lends none.')],
  async run({ gigabytes }) {
    const bytes = Math.round(Number(gigabytes) * GiB);
    await call('PUT', '/api/v1/lend', { bytes });
    return bytes ? `This node now lends ${memorySize(bytes)} to split models.` : 'This node no longer lends memory.';
  },
});
