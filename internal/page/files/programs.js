// @ts-check
// What a person enters in a program, so that it uses the cluster.
import { h, code, command } from './parts.js';
import { me } from './feed.js';
import { clusterName, isLoopback, steadiestNode, steadiestURL } from './address.js';

const powerShell = navigator.userAgent.includes('Windows');

/** @type {(value: string) => string} */
function quote(value) {
  if (powerShell) return `'${value.replaceAll("'", "''")}'`;
  return /^[\w.:/%-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;
}

/** @type {(name: string, value: string) => string} */
const set = (name, value) => powerShell ? `$env:${name} = ${quote(value)}` : `export ${name}=${quote(value)}`;

/** @type {(title: string, lines: string[], ...more: (HTMLElement | false)[]) => HTMLElement} */
const program = (title, lines, ...more) => h('details', {}, h('summary', {}, title), command(lines.join('\n')), more);

/** @type {(text: string) => HTMLElement} */
const remark = text => h('p', { class: 'dim' }, code(text));

/** Says from where a base URL works. @type {(url: string, role: string) => HTMLElement | false} */
function reachOf(url, role) {
  if (isLoopback(url) && role === 'user') return remark('These addresses work only on this machine.');
  if (isLoopback(url)) {
    return remark('These addresses work only on this machine. For other machines and for containers, expose a node on the network: '
      + 'run `ollamamax install --listen :11435` there, with sudo on Linux and macOS.');
  }
  const needsNode = new URL(url).hostname === clusterName && Boolean(steadiestNode());
  return needsNode && remark(`A client that cannot find this name, such as one in a container, needs \`${steadiestNode()}\`.`);
}

/**
 * All users of an Open WebUI share its key, so it never gets one that can manage the cluster.
 * @type {(url: string, ownKey: string, role?: string) => HTMLElement}
 */
function openWebUI(url, ownKey, role) {
  const managesCluster = role === 'operator' || role === 'administrator';
  const secret = managesCluster ? 'OPEN_WEBUI_KEY' : ownKey;
  const advice = managesCluster && remark('Replace OPEN_WEBUI_KEY with a separate API key, because yours can manage the cluster. '
    + 'An admin creates one in the Access view, or with `ollamamax key create --name open-webui`.');

  if (isLoopback(url)) {
    return program('Open WebUI', [set('OLLAMA_BASE_URL', `${url}/key/${secret}`), 'open-webui serve'], advice,
      remark('In Docker, Open WebUI cannot reach this address. Expose a node first.'));
  }
  const needsMDNS = new URL(url).hostname.endsWith('.local'); // which containers lack
  const base = needsMDNS ? steadiestNode() || url : url;
  const run = [
    'docker run -d -p 3000:8080 --name open-webui -v open-webui:/app/backend/data',
    '-e ' + quote(`OLLAMA_BASE_URL=${base}/key/${secret}`),
    'ghcr.io/open-webui/open-webui:main',
  ];
  return program('Open WebUI', [run.join(' ')], advice,
    remark(`In an existing Open WebUI, add an Ollama connection with \`${base}\` and the API key in the admin settings instead.`));
}

/**
 * The section with the address and the lines for each kind of program.
 * @param {string} [key] only while it is new; else the lines have a placeholder
 * @param {string} [role] of the person
 * @returns {HTMLElement}
 */
export function programs(key, role = me.role) {
  const secret = key || 'YOUR_KEY';
  const url = steadiestURL();
  const connection = `${quote(url)} --token ${secret}`;
  const addresses = [
    command(url, { said: 'Copied.', note: 'The base URL for Ollama and Anthropic clients.' }),
    command(url + '/v1', { said: 'Copied.', note: 'The base URL for OpenAI clients, which need the /v1.' }),
    reachOf(url, role),
  ];
  const recipes = [
    program('Every program on your computer, with failover', [`ollamamax connect ${connection}`],
      h('p', { class: 'dim' }, 'Your programs then find the cluster at ', h('code', {}, 'localhost:11434'),
        ' without a key, even if a node fails. Ask your admin for the ollamamax binary. To start it at boot, run this instead',
        powerShell ? ', as administrator:' : ':'),
      command(`${powerShell ? '' : 'sudo '}ollamamax install --connect ${connection}`)),
    openWebUI(url, secret, role),
    program('OpenAI-compatible clients', [set('OPENAI_BASE_URL', url + '/v1'), set('OPENAI_API_KEY', secret)]),
    program('Claude Code and other Anthropic-compatible clients',
      [set('ANTHROPIC_BASE_URL', url), set('ANTHROPIC_API_KEY', secret), set('CLAUDE_CODE_ATTRIBUTION_HEADER', '0')],
      remark('Without the last variable, Claude Code begins each system prompt differently, so less of it is cached.')),
    program('The ollama CLI', [set('OLLAMA_HOST', `${url}/key/${secret}`), 'ollama list']),
    !key && h('p', { class: 'dim' },
      'Replace YOUR_KEY with your API key. If you have lost it, an admin can create a new one.'),
  ];
  return h('section', { class: 'programs', 'data-key': 'programs' }, h('h2', {}, 'Connect a client'),
    h('div', {}, addresses), h('div', {}, recipes));
}
