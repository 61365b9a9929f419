// @ts-check
// The settings that most people care about, in plain words. The view lists all others by their names in the file.

/** @typedef {(value: any) => string | undefined} Say the words for a value; undefined leaves it as it is written */

/** @type {(words: Record<string, string>) => Say} */
const oneOf = words => value => Object.hasOwn(words, value) ? words[value] : undefined;

/** @type {(words: string, otherwise?: Say) => Say} */
const unset = (words, otherwise) => value =>
  isEmpty(value) || value === 0 || value === '0s' ? words : otherwise?.(value);

/** @type {(value: unknown) => boolean} */
const isEmpty = value => value === null || value === '' || typeof value === 'object' && Object.keys(value).length === 0;

/** @type {Say} */
function size(bytes) {
  if (typeof bytes !== 'number') return undefined;
  const [unit, name] = bytes >= 1e9 ? [1e9, 'GB'] : bytes >= 1e6 ? [1e6, 'MB'] : [1e3, 'kB'];
  return `${(bytes / unit).toLocaleString('en', { maximumFractionDigits: 1 })} ${name}`;
}

/** Such as "1 h 30 min" for 1h30m0s. @type {Say} */
const time = text => [...String(text).matchAll(/([\d.]+)([^\d.]+)/g)]
  .filter(([, n]) => n !== '0').map(([, n, unit]) => `${n} ${unit === 'm' ? 'min' : unit}`).join(' ') || '0 s';

/** @type {(value: unknown, say?: Say) => string} */
export function inWords(value, say) {
  const words = say?.(value);
  if (words !== undefined) return words;
  if (isEmpty(value)) return 'none';
  if (typeof value === 'boolean') return value ? 'yes' : 'no';
  if (Array.isArray(value)) return value.map(one => inWords(one)).join(', ');
  if (value instanceof Object) return Object.entries(value).map(([name, one]) => `${name}: ${inWords(one)}`).join('; ');
  return String(value);
}

/** @type {[title: string, settings: [path: string, label: string, say?: Say][]][]} */
export const groups = [
  ['Who gets in', [
    ['access.mode', 'Who needs a key', oneOf({
      auto: 'everybody, if the network can reach it', required: 'everybody, always',
      open: 'nobody, to use, pull and delete models', trusted: 'browsers, but no program',
    })],
    ['api.listen', 'Where it listens', value =>
      `${value} (${/^(127\.|localhost:|\[::1\])/.test(value) ? 'this machine only' : 'the network can reach it'})`],
    ['api.tls.cert_file', 'Certificate for HTTPS'],
    ['api.tls.self_signed', 'HTTPS with a certificate of its own'],
    ['api.cors.allowed_origins', 'Other web pages that may use it'],
    ['access.limits.person', 'Limits for each person'],
    ['access.limits.address', 'Limits for each address without a key'],
  ]],
  ['Models', [
    ['models.replicas', 'Copies of each model'],
    ['models.preload', 'Always ready'],
    ['models.repair_after', 'A lost copy is made again after', time],
    ['models.disk_reserve_bytes', 'Disk kept free', size],
    ['models.bandwidth', 'Speed of copies', unset('no limit', bytes => `at most ${size(bytes) || bytes} a second`)],
    ['schedule.aliases', 'Further names for models'],
  ]],
  ['This machine', [
    ['node.labels', 'Labels'],
    ['engine.memory', 'Memory for models', unset('as much as it finds', size)],
    ['engine.lend', 'Memory that this file lends to large models', unset('none', size)],
    ['schedule.availability.not_during', 'Hours without prompts'],
    ['schedule.availability.not_on_battery', 'Takes no prompts on battery'],
    ['schedule.availability.not_above_gpu_percent', 'Leaves its card to other programs',
      unset('never', n => `when they use ${n} % of it`)],
    ['sleep.wake', 'The cluster may wake it'],
    ['sleep.after', 'Goes to sleep when unused', unset('as its system decides', value => 'after ' + time(value))],
  ]],
  ['When something breaks', [
    ['fault.healing', 'What OllamaMax does by itself',
      oneOf({ act: 'it mends what it can', propose: 'it asks first', off: 'nothing' })],
    ['gateway.resume.attempts', 'A broken answer goes on elsewhere',
      unset('never', n => n === 1 ? 'once' : `up to ${n} times`)],
    ['fault.webhook', 'Tells a web address', unset('no', () => 'yes; the address is a secret')],
  ]],
  ['Network', [
    ['p2p.mdns', 'Finds the others in the local network'],
    ['p2p.relay', 'Relays for machines in other places',
      oneOf({ auto: 'when that is needed', on: 'always', off: 'never' })],
    ['p2p.port_mapping', 'Opens its port on the router'],
  ]],
];
