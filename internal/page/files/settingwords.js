// @ts-check
// The label, the control and the explanation of each setting.
import { duration, gpuThreshold, limits, number, oneOf, onOff, plainText, secretURL, size, zeroMeans } from './controls.js';
import { hours } from './hours.js';
import { isSingleNode } from './members.js';

/**
 * @typedef {object} Setting
 * @property {string} label
 * @property {import('./controls.js').Control} control
 * @property {string} [summary] stands below the label on a node's page
 * @property {string} [help] replaces the node's description, which is written for the configuration file
 * @property {{noun: string, key: string, value: string}} [entry] for a map: what an entry is called, and the labels of its fields
 */

const replicas = oneOf({ 1: '1', 2: '2', 3: '3', 4: '4', 5: '5', all: 'one on every node' });

/** An alias's defaults for thinking. @type {Record<string, string>} */
export const thinkOptions = { off: 'off', on: 'on', low: 'low', medium: 'medium', high: 'high' };
export const thinkControl = oneOf(thinkOptions);

/** The cluster settings that most people care about. @type {Record<string, Setting>} */
export const common = {
  'models.replicas': {
    label: 'Default replicas per model', control: replicas,
    help: 'A model that is pulled or created through the cluster is stored on this many nodes.',
  },
  'models.repair_after': { label: 'Replace a lost replica after', control: duration },
  'models.download_bandwidth': {
    label: 'Download limit per second', control: zeroMeans('no limit', size),
    help: 'All downloads from registries share this limit, also those that are running. 0 means no limit.',
  },
  'schedule.aliases': {
    label: 'Model aliases', control: plainText, entry: { noun: 'alias', key: 'Alias', value: 'Models' },
    help: 'An alias is another name for a model. If you list several models, separated by commas, the first available one is used.',
  },
  'schedule.think': {
    label: 'Thinking per alias', control: thinkControl, entry: { noun: 'default', key: 'Alias', value: 'Thinking' },
    help: 'This default applies to a request for the alias if the client sends no value of its own, and the model can think.',
  },
  'schedule.background_work': { label: 'Speed probes and other background work', control: onOff },
  'access.limits.person': {
    label: 'Rate limits and quotas per user', control: limits,
    help: 'These limits apply to each user, across all of that user’s API keys.',
  },
  'access.limits.address': {
    label: 'Rate limits and quotas per IP address', control: limits,
    help: 'These limits apply to each IP address that sends requests without an API key.',
  },
  'fault.healing': {
    label: 'Self-healing', control: oneOf({ act: 'automatic', propose: 'repairs need approval', off: 'off' }),
    help: 'Repairs that need approval wait under Faults. Failover always stays on.',
  },
  'fault.webhook': { label: 'Webhook', control: secretURL },
};

/** The cluster settings of one node. @type {Record<string, Setting>} */
export const perNode = {
  'schedule.availability.not_during': {
    label: 'Unavailable hours', control: hours,
    summary: 'The node gets no requests during these hours.',
    help: 'During these hours, the node gets no requests and unloads the cluster’s models. Times are in the node’s local time, '
      + 'and hours that pass midnight end on the next day.',
  },
  'schedule.availability.not_above_gpu_percent': {
    label: 'Unavailable during games', control: gpuThreshold,
    summary: 'Any program that keeps the GPU busy counts.',
    help: 'The node gets no requests while a game or any other program keeps the GPU utilization at or above this percentage.',
  },
  'schedule.availability.not_on_battery': {
    label: 'Unavailable on battery', control: onOff,
    summary: 'The node gets no requests while it runs on battery.',
  },
  'sleep.wake': { label: 'Wake-on-LAN', control: onOff, summary: 'The cluster wakes the node when it is needed.' },
  'node.always_on': {
    label: 'Always on', control: oneOf({ auto: 'detected automatically', on: 'yes, it stays on', off: 'no, it comes and goes' }),
    summary: 'Configuration changes need the nodes that stay on.',
    help: 'Configuration changes need the nodes that stay on. '
      + 'A node that comes and goes, such as a PC that is off at night, is expected to be away.',
  },
  'node.labels': {
    label: 'Labels', control: plainText, entry: { noun: 'label', key: 'Label name', value: 'Label value' },
    summary: 'Labels can be used to place models.',
    help: 'Labels describe the node, and can be used to place models. An example is the name zone with the value cellar.',
  },
};

/** @type {Record<string, Setting>} */
const advanced = {
  'schedule.policy': { label: 'Load balancing policy', control: oneOf({ soonest: 'soonest response', weighted: 'weighted' }) },
  'schedule.weights': {
    label: 'Node weights', control: number('', { step: 'any' }), entry: { noun: 'weight', key: 'Node', value: 'Weight' },
  },
  'schedule.affinity': { label: 'Session affinity', control: onOff },
  'gateway.queue.max': { label: 'Longest queue', control: number('requests') },
  'gateway.queue.wait': { label: 'Longest wait in the queue', control: zeroMeans('no limit', duration) },
  'gateway.resume.attempts': { label: 'Mid-stream failovers per response', control: zeroMeans('off', number()) },
  'gateway.resume.max_bytes': { label: 'Failover buffer per response', control: size },
  'gateway.resume.wait': { label: 'Wait for a node to resume a response', control: duration },
  'gateway.resume.drain_grace': { label: 'Grace period of a drain', control: duration },
  'gateway.resume.thinking': {
    label: 'Failover during thinking', control: oneOf({ restart: 'restart the thinking', error: 'return an error' }),
  },
  'gateway.resume.pause': { label: 'Pause background jobs for other requests', control: onOff },
  'gateway.resume.seed': { label: 'Add a seed for failover', control: onOff },
  'gateway.stall.floor': { label: 'Shortest pause that can be a stall', control: duration },
  'gateway.stall.ceiling': { label: 'Pause that is always a stall', control: duration },
  'gateway.max_body_bytes': { label: 'Largest request body', control: size },
  'gateway.timeouts.read': { label: 'Client read timeout', control: duration },
  'gateway.timeouts.write': { label: 'Client write timeout', control: duration },
  'telemetry.log_level': { label: 'Log level', control: oneOf({ debug: 'debug', info: 'info', warn: 'warn', error: 'error' }) },
};

/** @type {(address: string) => string} */
const exposure = address => /^(127\.|localhost:|\[::1\])/.test(address) ? 'this machine only' : 'exposed on the network';

/** Settings that the cluster does not store. @type {Record<string, Setting>} */
export const fileOnly = {
  'access.mode': {
    label: 'API key required',
    control: oneOf({
      auto: 'if the node is exposed on the network', required: 'always',
      open: 'not to use, pull or delete models', trusted: 'for browsers only',
    }),
  },
  'api.listen': { label: 'Listen address', control: { ...plainText, words: address => `${address} (${exposure(address)})` } },
  'api.tls.cert_file': { label: 'TLS certificate', control: plainText },
  'api.tls.self_signed': { label: 'Self-signed TLS certificate', control: onOff },
  'api.cors.allowed_origins': { label: 'Allowed origins (CORS)', control: plainText },
  'models.pull': { label: 'Models to pull', control: plainText },
  'models.preload': { label: 'Preloaded models', control: plainText },
  'models.manual': { label: 'Manage models manually', control: onOff },
  'models.share': { label: 'Share models with devices', control: onOff },
  'models.disk_reserve_bytes': { label: 'Minimum free disk space', control: size },
  'models.bandwidth': { label: 'Replication limit per second', control: zeroMeans('no limit', size) },
  'engine.memory': { label: 'Memory for models', control: zeroMeans('detected automatically', size) },
  'engine.lend': { label: 'Memory lent to split models', control: zeroMeans('none', size) },
  'sleep.wake': perNode['sleep.wake'],
  'sleep.after': { label: 'Sleep when idle for', control: zeroMeans('left to the operating system', duration) },
  'p2p.mdns': { label: 'Local discovery (mDNS)', control: onOff },
  'p2p.relay': { label: 'Relay for remote nodes', control: oneOf({ auto: 'when needed', on: 'always', off: 'never' }) },
  'p2p.port_mapping': { label: 'Port mapping (UPnP, NAT-PMP)', control: onOff },
};

/** @type {Record<string, Setting | undefined>} */
export const known = { ...common, ...perNode, ...advanced, ...fileOnly };

/** The settings for quorum, replicas, lending and Wake-on-LAN. */
const forSeveralNodes = [
  'cluster.voters', 'models.replicas', 'models.repair_after', 'models.bandwidth', 'engine.lend', 'sleep.wake', 'sleep.wake_timeout',
];

/** Whether a setting is shown even if nobody has set it. @type {(path: string) => boolean} */
export const isRelevant = path => !isSingleNode() || !forSeveralNodes.includes(path);

/** Replaces the names of settings in a node's text with their labels. @type {(text: string) => string} */
export const withLabels = text => text.replace(/\w+(\.\w+)+/g, name => known[name] ? `“${known[name].label}”` : name);

/**
 * Describes a value: the text of a cluster setting, or a part of a node's configuration.
 * @type {(path: string, value: unknown) => string}
 */
export function inWords(path, value) {
  if (value?.constructor === Object) {
    return Object.entries(value).map(([name, one]) => `${name}: ${inWords(path, one)}`).join('; ') || 'none';
  }
  const text = [value].flat().join(', ');
  return (known[path]?.control.words(text) ?? text) || 'none';
}
