// @ts-check
// Chooses between the list of nodes, a node's page and its logs.
import { lazy } from './lazy.js';
import { machines } from './views.js';

const logs = lazy('Logs', async () => (await import('./logs.js')).logs, 'logs.css');
const nodePage = lazy('Node', async () => (await import('./node.js')).nodePage, 'settings.css');

/** @type {import('./lazy.js').View} */
export function nodeRoutes(path) {
  if (path.endsWith('/logs')) return logs(path.slice(0, -'/logs'.length));
  return path ? nodePage(path) : machines();
}
