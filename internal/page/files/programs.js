// @ts-check
// What a person enters in a program, so that it uses the cluster.
import { h, command } from './parts.js';
import { home } from './feed.js';

const powerShell = navigator.userAgent.includes('Windows');

/** @type {(value: string) => string} */
function quote(value) {
  if (powerShell) return `'${value.replaceAll("'", "''")}'`;
  return /^[\w.:/%-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`;
}

/** @type {(name: string, value: string) => string} */
const set = (name, value) => powerShell ? `$env:${name} = ${quote(value)}` : `export ${name}=${quote(value)}`;

// The versions of PowerShell pass an empty argument in different ways, so cmd does it.
const keygen = powerShell
  ? 'mkdir -Force $HOME\\.ollama; cd $HOME\\.ollama; cmd --% /c ssh-keygen -t ed25519 -N "" -f id_ed25519'
  : "mkdir -p ~/.ollama; ssh-keygen -t ed25519 -N '' -f ~/.ollama/id_ed25519";

/** @type {(title: string, lines: string[], ...more: (HTMLElement | false)[]) => HTMLElement} */
const program = (title, lines, ...more) => h('details', {}, h('summary', {}, title), command(lines.join('\n')), more);

/**
 * The section with the address and the lines for each kind of program.
 * @param {string} [key] only while it is new; else the lines have a placeholder
 * @returns {HTMLElement}
 */
export function programs(key) {
  const secret = key || 'YOUR_KEY';
  const connection = `${quote(home)} --token ${secret}`;
  const atHome = /^(10|172\.(1[6-9]|2\d|3[01])|192\.168)(\.\d+)+$/.test(location.hostname) && home === location.origin;
  const anyMachine = home.replace(location.hostname, 'ollamamax.local');
  return h('section', { class: 'programs' }, h('h2', {}, 'Connect a client'),
    command(home, { said: 'Copied.', note: 'Use this base URL in any Ollama, OpenAI or Anthropic client.' }),
    atHome && h('p', { class: 'dim' }, 'On most home networks, ', h('code', {}, anyMachine),
      ' works as long as any node is online.'),
    program('Every program on your computer, with failover', [`ollamamax connect ${connection}`],
      h('p', { class: 'dim' }, 'Your programs then find the cluster at ', h('code', {}, 'localhost:11434'),
        ' without a key, even if a node fails. Ask your admin for the ollamamax binary. To start it at boot, run this instead',
        powerShell ? ', as administrator:' : ':'),
      command(`${powerShell ? '' : 'sudo '}ollamamax install --connect ${connection}`)),
    program('OpenAI-compatible clients', [set('OPENAI_BASE_URL', home + '/v1'), set('OPENAI_API_KEY', secret)]),
    program('Claude Code and other Anthropic-compatible clients',
      [set('ANTHROPIC_BASE_URL', home), set('ANTHROPIC_API_KEY', secret)]),
    program('The ollama CLI', [set('OLLAMA_HOST', home), set('OLLAMA_AUTH', '1'), 'ollama list'],
      h('p', { class: 'dim' }, 'On first use, it prints a command that an admin must run to grant access. If it reports that id_ed25519 is missing, run this first:'),
      command(keygen)),
    !key && h('p', { class: 'dim' },
      'Replace YOUR_KEY with your API key. If you have lost it, an admin can create a new one.'));
}
