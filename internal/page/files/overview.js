// The first screen: whether all is well, which machine has which models in memory, who gets answers, and how fast.
import { h, sign, num, sum, chart, command, tag } from './parts.js';
import { now, me, isGuest, may, self, call } from './feed.js';
import { kind, troubles } from './problems.js';
import { longestPool, memoryBars, memoryHead } from './memory-bars.js';
import { spillsOn, spillWarnings } from './spills.js';
import { gains } from './gains.js';
import { findings } from './findings.js';
import { enginesOf, where } from './engines.js';
import { dead, isAway, isSingleNode, nodes } from './members.js';
import { headline, verdict } from './verdict.js';
import { newNodeAdvice } from './new-nodes.js';
import { joinCommand } from './join.js';

export const running = () => now.requests.filter(r => r.state === 'running' && r.model && !r.waiting_for_vram);
export const waiting = () => now.requests.filter(r => r.state === 'waiting' || r.waiting_for_vram);
// answersOn returns the requests that a machine is answering now.
export const answersOn = (node, model) => running().filter(r => r.node === node && (!model || tag(r.model) === tag(model)));
// who returns the name of the person who sent a request, or else the program.
export const who = r => { const [user, rest] = r.caller.includes(' at ') ? r.caller.split(' at ') : ['', r.caller]; const [address, program] = rest.split(' '); return user || (program || '').split('/')[0].replace('Mozilla', 'a browser') || address; };

// how describes the state of a machine with a sign and a few words.
export function how(n) {
  if (now.lost) return ['unknown', 'Unknown'];
  if (n.left) return ['rest', 'Removed'];
  if (n.asleep) return ['rest', 'Asleep'];
  if (isAway(n)) return ['rest', n.leaving ? 'Offline' : 'Away'];
  if (dead(n)) return ['down', n.no_wake ? 'Did not wake up' : 'Unreachable'];
  if (n.condition === 'suspect') return ['look', 'Not responding'];
  if (n.leaving) return ['rest', 'Stopping'];
  if (n.state !== 'active') return ['rest', 'Drained'];
  if (n.unavailable) return ['rest', 'Reserved by owner'];
  const added = n.other_engines || [], addedOff = added.some(e => e.engine.condition === 'down' && !e.engine.reserve);
  if (!n.engine) return addedOff ? ['look', 'Engine offline'] : ['fine', added.length ? 'Healthy' : 'Gateway only'];
  if (n.engine.condition === 'starting') return ['rest', 'Starting'];
  if (n.engine.condition === 'down') return ['look', 'Engine offline'];
  if (addedOff) return ['look', 'Engine offline'];
  const trouble = troubles().find(f => f.machines.some(m => m.id === n.id));
  if (trouble) return [kind(trouble), 'Degraded'];
  if (spillsOn(n).length) return ['look', 'Model on CPU'];
  return ['fine', n.engine.condition === 'silent' ? 'Busy' : 'Healthy'];
}
export const state = n => { const [kind, word] = how(n); return h('span', { class: 'state ' + kind }, sign(kind), word); };

// shelf draws a row for each node, with its GPUs, its memory and its speed.
function shelf() {
  const all = nodes(), longest = longestPool(all);
  // Up to 8 machines keep their order, so that people find them again. Of more machines, the ones that need attention come first.
  const order = all.length > 8 ? all.toSorted((a, b) => (how(a)[0] === 'fine') - (how(b)[0] === 'fine')) : all;
  const rows = order.map(n => {
    const gone = dead(n);
    return h('li', { class: 'machine', 'data-key': n.id }, h('a', { class: 'name', href: '#/nodes/' + encodeURIComponent(n.name) }, h('b', {}, n.name), state(n)),
      memoryBars(n, longest, answersOn(n.name)),
      h('span', { class: 'rate num' }, gone ? '–' : [h('b', {}, num(Math.round(sum(answersOn(n.name), r => r.rate)))), ' tok/s']));
  });
  return h('section', { 'data-key': 'shelf', class: 'shelf' + (all.length > 8 ? ' many' : '') },
    memoryHead(all.filter(n => !dead(n))),
    h('ul', {}, rows, isSingleNode() && may('administrator') && now.nodes.quorum && h('li', { class: 'machine join', 'data-key': 'join' }, h('span', { class: 'name' }, h('b', {}, 'Add a node')), joinCommand())));
}

// looking tells a person who can read without signing in how to get the right to change things.
export const looking = () => !me.role && h('p', { class: 'advice' }, 'You are not signed in, so you can only view the cluster and chat. To make changes, run ', h('code', {}, 'ollamamax ui'), ' on this machine.');

// fitNames moves a model's name out of a block that is too short for it: behind the last block, else behind the machine's end, else below. It measures
// everything before it changes anything, because the browser calculates the layout again after each change.
export function fitNames() {
  const tanks = [...document.querySelectorAll('.tank:not(.gone)')].map(tank => ({ tank, rest: tank.querySelector('.rest'), below: tank.nextSibling, models: [...tank.querySelectorAll('.model')] }));
  for (const t of tanks) for (const m of t.models) m.classList.remove('thin');
  for (const t of tanks) t.out = t.models.filter(m => m.firstChild.scrollWidth > m.firstChild.clientWidth + 1);
  for (const t of tanks) {
    for (const m of t.out) m.classList.add('thin');
    t.below.replaceChildren();
    t.rest.replaceChildren(...t.out.map(m => h('span', { class: m.classList.contains('busy') ? 'also busy' : 'also' }, m.dataset.name)));
    t.rest.classList.remove('beyond');
  }
  const end = t => t.out.length ? t.rest.lastChild.getBoundingClientRect().right + 6 : 0;
  for (const t of tanks) t.beyond = end(t) > t.tank.getBoundingClientRect().right;
  for (const t of tanks) t.rest.classList.toggle('beyond', t.beyond);
  for (const t of tanks) t.over = end(t) > t.tank.parentNode.getBoundingClientRect().right;
  for (const t of tanks) if (t.over) t.below.replaceChildren(...t.rest.childNodes);
}

const queuedText = r => r.waiting_for_vram ? 'waiting for VRAM' : r.place === 1 ? 'next' : 'queued';
const person = r => h('tr', { 'data-key': r.id }, h('th', { scope: 'row' }, who(r)), h('td', { class: 'dim' }, tag(r.model)),
  r.state === 'running' && !r.waiting_for_vram ? h('td', {}, where(r), r.resumes > 0 && h('span', { class: 'moved', title: `This response was resumed after ${r.failed_node || 'another node'} stopped generating it.` }, ' (resumed)')) : h('td', {}, queuedText(r)),
  h('td', { class: 'num' }, r.state === 'running' && !r.waiting_for_vram && num(Math.round(r.rate)) + ' tok/s'));

function nowList() {
  const go = running(), wait = waiting();
  const rest = (all, n) => all.length > n && h('tr', {}, h('td', { colspan: 4 }, h('a', { href: '#/requests' }, `and ${all.length - n} more`)));
  return h('section', {}, h('h2', {}, 'Active requests ', h('span', { class: 'num' }, h('b', {}, go.length))),
    go.length + wait.length ? h('table', { class: 'now' }, h('thead', { class: 'hide' }, h('tr', {}, ['Client', 'Model', 'Node', 'Speed'].map(t => h('th', { scope: 'col' }, t)))),
      h('tbody', {}, go.slice(0, 6).map(person), rest(go, 6)), wait.length > 0 && h('tbody', { class: 'waits' }, h('tr', {}, h('th', { colspan: 4, scope: 'colgroup' }, 'Queued ', h('span', { class: 'num' }, wait.length))), wait.slice(0, 2).map(person), rest(wait, 2)))
      : h('p', { class: 'dim' }, 'No requests are running. Those that a program sends directly to Ollama are not shown.'));
}

function speedNow() {
  const total = sum(running(), r => r.rate), points = [...(now.speed.length ? now.speed : [0]), total];
  return h('section', {}, h('h2', {}, 'Tokens/s ', h('span', { class: 'num' }, h('b', {}, num(Math.round(total))))),
    chart({ points, label: 'Tokens per second over the last 15 minutes', axis: [[0, '15 min ago'], [33.3, '10'], [66.7, '5'], [100, 'now']] }));
}

export function overview() {
  const all = nodes(), mine = self();
  if (now.lost) return [headline('unknown', 'The state of the cluster is unknown.'), shelf(), h('div', { class: 'two', 'data-key': 'two' }, nowList(), speedNow())];
  const engines = all.filter(n => (!dead(n) || n.asleep) && enginesOf(n).some(e => ['ready', 'silent', 'starting'].includes(e.condition)));
  if (!engines.length && !all.some(n => dead(n) && n.engine)) {
    return isGuest() ? headline('look', 'No model is available now.', 'If this continues, tell the person who invited you.') : noEngine(mine);
  }
  const spills = all.flatMap(spillsOn);
  return [verdict(), spillWarnings(spills), ...newNodeAdvice(all, now.models), findings(), looking(), shelf(), gains(), h('div', { class: 'two', 'data-key': 'two' }, nowList(), speedNow())];
}

const noEngine = mine => h('div', { class: 'lone' }, headline('look', `Ollama was not found on ${mine?.name || 'this node'}.`, 'OllamaMax needs an engine to serve requests.'),
  h('ol', { class: 'ways' },
    h('li', {}, h('h2', {}, 'If Ollama is installed'), h('p', {}, 'Start it. This view updates as soon as Ollama responds.'), command('ollama serve')),
    h('li', {}, h('h2', {}, 'If it is not installed'), h('p', {}, 'Download it from ', h('a', { href: 'https://ollama.com/download' }, 'ollama.com'), ', then come back here.')),
    h('li', {}, h('h2', {}, 'If it runs at another address'), h('p', {}, 'Set engine.url in the configuration file. This command prints an example file.'), command('ollamamax config example')),
    h('li', {}, h('h2', {}, 'If you use another engine'), h('p', {}, 'Add vLLM, LM Studio or llama-server by its address.'), command('ollamamax engine add localhost:8000'))));
