// @ts-check
// The view Settings: the cluster's settings, each node's settings and engines, the theme, and backups.
import { h, code, head, sign } from './parts.js';
import { may, me, now, self } from './feed.js';
import { backups } from './backup.js';
import { clusterSettings, nodeSettings } from './cluster-settings.js';
import { styles } from './lazy.js';
import { gaps, loaded } from './loaded.js';
import { configurationFile, nodeConfig } from './node-config.js';
import { enginesAndReserves } from './reserves.js';
import { clusterConfig } from './setting-dialogs.js';
import { themeChoice } from './theme-choice.js';

/**
 * @typedef {import('./node-config.js').Machine} Machine
 * @typedef {import('./node-config.js').Settings} Settings
 */

await styles('settings.css'); // the view also uses access.css, which app.js loads

const colours = () => themeChoice('set');

/**
 * @param {string} name the machine in the address; '' is the one that serves the page
 * @returns {unknown[]}
 */
export function settings(name) {
  const own = me.user ? loaded('/api/v1/me', 60000) : undefined;
  if (own && !own.value) return [head('Settings', ''), colours(), gaps(own)];
  if (own?.value.key?.models.length) {
    return [head('Settings', 'An API key that is restricted to certain models cannot view node settings.'), colours()];
  }
  const machines = /** @type {{nodes: Machine[]} | null} */ (now.nodes)?.nodes || [];
  /** @type {Machine | undefined} */
  const machine = name ? machines.find(n => n.name === name) : self();
  const manages = may('administrator'), here = machine === self();
  if (!machine) return [head('Settings', `There is no node named ${name}.`), chooser(machines)];
  const engines = enginesAndReserves(machine.name, manages, here);
  const whichNode = h('div', { class: 'which-node', 'data-key': 'node' },
    h('h2', {}, 'Settings of ' + machine.name), machines.length > 1 && chooser(machines, machine));
  if (!manages) return [head('Settings', 'Only admins can view node settings.'), colours(), whichNode, engines];

  const withCluster = !name;
  /** @type {import('./setting-dialogs.js').Info[]} */
  const shared = clusterConfig().value?.settings || [];
  const withControls = shared.filter(info => withCluster || info.per_node).map(info => info.name);
  return [
    head('Settings', withCluster
      ? 'Cluster settings apply to all nodes without a restart. A node’s configuration file overrides them.'
      : h('a', { href: '#/settings' }, 'Back to the cluster settings')),
    h('div', { class: 'notices' }, notices(machine, nodeConfig(machine).value)),
    withCluster && [clusterSettings(machine), backups(), colours()],
    whichNode,
    nodeSettings(machine),
    engines,
    configurationFile(machine, withControls),
  ];
}

/** @type {(machines: Machine[], chosen?: Machine) => HTMLElement} */
const chooser = (machines, chosen) => h('nav', { class: 'row which', 'aria-label': 'Nodes' }, machines.map(n =>
  h('a', { href: '#/settings/' + encodeURIComponent(n.name), 'aria-current': n === chosen && 'true' }, n.name)));

/** @type {(machine: Machine, s?: Settings) => unknown} */
function notices({ name, bad_settings: mistake }, s) {
  const notice = (/** @type {string} */ title, /** @type {string} */ text) =>
    h('section', { class: 'made notice' }, h('h2', {}, sign('look'), ' ', title), h('p', {}, code(text)));
  return [
    mistake && notice(`The configuration file has an error, so ${name} would fail to restart`, mistake),
    !!s?.waiting?.length && notice(`Restart OllamaMax on ${name}`,
      `These settings have changed and take effect after a restart: \`${s.waiting.join('`, `')}\``),
  ];
}
