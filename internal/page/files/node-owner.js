// @ts-check
// The settings with which a machine's owner protects its disk and its models from the cluster. Only the node itself can change them.
import { h, tell } from './parts.js';
import { size } from './controls.js';
import { call, self } from './feed.js';
import { button, fillIn } from './forms.js';
import { reload } from './loaded.js';
import { isSingleNode } from './members.js';
import { inFile } from './node-config.js';

/**
 * @typedef {{id: string, name: string, manual_models?: boolean, sharing?: string, disk_reserve?: number}} Machine
 * @typedef {(label: string, summary: string, value: unknown, control: unknown, remark?: unknown) => HTMLElement} Row
 */

const manual = { path: 'models.manual', label: 'Manage models manually' };
const share = { path: 'models.share', label: 'Share models with devices' };
const reserve = { path: 'models.disk_reserve_bytes', label: 'Minimum free disk space' };

/** @type {(name: string, value: string) => Promise<unknown>} */
const save = (name, value) => call('PATCH', '/api/v1/config', { name, value });

/** @type {(n: Machine, row: Row) => HTMLElement[]} */
export function ownerRows(n, row) {
  if (isSingleNode()) return [];

  /** @type {(setting: typeof manual, summary: string, value: unknown, control: HTMLElement) => HTMLElement} */
  const ownerRow = ({ path, label }, summary, value, control) => {
    const local = inFile(n, path);
    if (local && !local.isOwners) return row(label, `This is set by ${local.origin} on ${n.name}.`, value, false);
    if (n !== self()) return row(label, `Run \`ollamamax ui\` on ${n.name} to change it.`, value, false);
    return row(label, summary, value, control);
  };

  /** @type {(setting: typeof manual, summary: string, isOn: boolean, result: string) => HTMLElement} */
  const switchRow = (setting, summary, isOn, result) => {
    const state = { role: 'switch', 'aria-checked': String(isOn), 'aria-label': setting.label };
    const control = h('button', { type: 'button', ...state, onclick: () => flip(setting.path, !isOn, result) });
    return ownerRow(setting, summary, isOn ? h('b', {}, 'on') : 'off', control);
  };

  const isManual = Boolean(n.manual_models);
  const isShared = n.sharing === 'on';
  return [
    switchRow(manual, 'If this is on, only commands on this machine add, update or delete its models.', isManual,
      isManual ? 'The cluster may change the models on this node again.' : 'The cluster no longer changes the models on this node.'),
    switchRow(share, 'If this is on, devices without an API key can use this machine’s models through another node’s open port 11434.', isShared,
      isShared ? 'Devices without an API key no longer get these models elsewhere.' : 'Devices without an API key can now use these models.'),
    ownerRow(reserve, 'The cluster copies no model here that would need this space.',
      h('b', {}, size.words(String(n.disk_reserve))), button('Edit', () => editReserve(n), reserve.label)),
  ];
}

/** Saves a switch, and tells the user the result. @type {(path: string, isOn: boolean, result: string) => Promise<void>} */
async function flip(path, isOn, result) {
  try {
    await save(path, String(isOn));
    tell(result);
  } catch (error) {
    tell(/** @type {Error} */ (error).message);
  }
  reload();
}

/** @type {(n: Machine) => void} */
const editReserve = n => fillIn({
  title: reserve.label, yes: 'Save',
  text: ['The cluster copies no model to this node that would leave less than this free. Models that are already here stay.'],
  fields: [size.fields('Free space', String(n.disk_reserve))],
  same: values => `ollamamax config set ${reserve.path} ${size.read(values)}`,
  async run(values) {
    await save(reserve.path, size.read(values));
    return `The cluster now leaves ${size.words(size.read(values))} free on this node.`;
  },
});
