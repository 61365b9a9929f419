// The first screen: whether all is well, which machine has which models in memory, who gets answers, and how fast.
import { h, sign, num, gb, GB, sum, when, chart, command, tag } from './parts.js';
import { now, me, may, self, call } from './feed.js';
import { kind, steps, troubles } from './problems.js';
import { room as memory, used, takes, lies } from './hardware.js';
import { enginesOf, holders, where } from './engines.js';

export const nodes = () => now.nodes.nodes;
export const dead = n => n.condition === 'dead';
// ended reports whether a dead node's machine is on: it refuses connections.
const ended = n => n.cause === 'refused';
export const running = () => now.requests.filter(r => r.state === 'running' && r.model);
export const waiting = () => now.requests.filter(r => r.state === 'waiting');
// answersOn returns the requests that a machine is answering now.
export const answersOn = (node, model) => running().filter(r => r.node === node && (!model || tag(r.model) === tag(model)));
// who returns the name of the person who sent a request, or else the program.
export const who = r => { const [user, rest] = r.caller.includes(' at ') ? r.caller.split(' at ') : ['', r.caller]; const [address, program] = rest.split(' '); return user || (program || '').split('/')[0].replace('Mozilla', 'a browser') || address; };

// how describes the state of a machine with a sign and a few words.
export function how(n) {
  if (n.state === 'removed') return ['rest', 'Not in the cluster'];
  if (n.asleep) return ['rest', 'Asleep'];
  if (dead(n)) return n.leaving ? ['rest', 'Off'] : n.portable ? ['rest', 'Away'] : ['down', n.no_wake ? 'Did not wake' : 'Not answering'];
  if (n.condition === 'suspect') return ['look', 'Silent for a moment'];
  if (n.leaving) return ['rest', 'Stopping'];
  if (n.state !== 'active') return ['rest', 'Paused'];
  if (n.unavailable) return ['rest', 'Kept by its owner'];
  const added = n.other_engines || [], addedOff = added.some(e => e.engine.condition === 'down' && !e.engine.reserve);
  if (!n.engine) return addedOff ? ['look', 'An engine is off'] : ['fine', added.length ? 'Fine' : 'Only asks others'];
  if (n.engine.condition === 'starting') return ['rest', 'Starting'];
  if (n.engine.condition === 'down') return ['look', 'Ollama is off'];
  if (addedOff) return ['look', 'An engine is off'];
  const trouble = troubles().find(f => f.machines.some(m => m.id === n.id));
  if (trouble) return [kind(trouble), 'Has a problem'];
  return ['fine', n.engine.condition === 'silent' ? 'Busy' : 'Fine'];
}
export const state = n => { const [kind, word] = how(n); return h('span', { class: 'state ' + kind }, sign(kind), word); };

// With alarm, sub says what needs attention and stands out. Otherwise sub reassures and stays quiet.
const verdict = (kind, title, sub, alarm) => h('div', { class: `verdict ${kind}${alarm ? ' alarm' : ''}` }, sign(kind), h('h1', {}, title, sub && [' ', h('span', {}, sub)]));

// shelf draws each machine as a bar as long as its memory, and in it each loaded model as long as the memory that it uses. A model that is answering is solid,
// and each of its answers is a line that moves as fast as the tokens come.
function shelf() {
  const all = nodes(), longest = Math.max(1, ...all.map(memory));
  // Up to 8 machines keep their order, so that people find them again. Of more machines, the ones that need attention come first.
  const order = all.length > 8 ? all.toSorted((a, b) => (how(a)[0] === 'fine') - (how(b)[0] === 'fine')) : all;
  const rows = order.map(n => {
    const gone = dead(n), size = memory(n) || longest / 4, scale = Math.max(1, used(n) / size);
    const tank = h('div', { class: 'tank' + (gone ? ' gone' : ''), css: { width: size / longest * 100 + '%' } },
      !gone && (n.loaded || []).map(m => {
        const answers = answersOn(n.name, m.name).filter(r => !r.engine);
        return h('a', { class: 'model' + (answers.length ? ' busy' : ''), href: '#/models', css: { width: takes(n, m) / size / scale * 100 + '%' }, 'data-name': tag(m.name), 'data-key': m.name,
          title: `${tag(m.name)}, ${gb(takes(n, m))}${lies(n, m)}` + (answers.length ? `, ${answers.length} answering` : ', ready') },
        h('span', { class: 'what' }, tag(m.name)), answers.map(r => h('i', { class: 'flow', 'data-key': r.id, css: { '--pace': Math.round(2400 / Math.max(2, Math.round(r.rate / 10) * 10)) + 'ms' } })));
      }), h('span', { class: 'rest', 'data-own': '1' }));
    return h('li', { class: 'machine', 'data-key': n.id }, h('a', { class: 'name', href: '#/nodes/' + encodeURIComponent(n.name) }, h('b', {}, n.name), state(n)),
      h('div', { class: 'room' }, tank, h('div', { class: 'names', 'data-own': '1' }), gone && n.last_seen > '1' && h('span', { class: 'heard' }, 'last heard ', when(n.last_seen))),
      h('span', { class: 'mem num' }, gone || !memory(n) ? '–' : [h('b', {}, num(Math.round(used(n) / GB))), ` of ${gb(memory(n))}`]),
      h('span', { class: 'rate num' }, gone ? '–' : [h('b', {}, num(Math.round(sum(answersOn(n.name), r => r.rate)))), ' tok/s']));
  });
  const alive = all.filter(n => !dead(n));
  return h('section', { class: 'shelf' + (all.length > 8 ? ' many' : '') },
    h('div', { class: 'over' }, h('h2', {}, 'Memory ', h('span', { class: 'num' }, h('b', {}, num(Math.round(sum(alive, used) / GB))), ` of ${gb(sum(alive, memory))}`)),
      h('p', { class: 'key', 'aria-hidden': 'true' }, h('i', { class: 'busy' }), 'answering', h('i', { class: 'idle' }), 'ready', h('i', { class: 'free' }), 'free')),
    h('ul', {}, rows, may('administrator') && now.nodes.quorum && h('li', { class: 'machine join', 'data-key': 'join' }, h('span', { class: 'name' }, h('b', {}, 'Add a machine')), joinCommand())));
}

// looking tells a person who can read without signing in how to get the right to change things.
export const looking = () => !me.role && h('p', { class: 'advice' }, 'You can look around and chat. To change something, type ', h('code', {}, 'ollamamax ui'), ' on this machine.');

// joinCommand shows the command for a new machine. A click on Copy creates the token, because the API returns a token only once.
export const joinCommand = () => command('ollamamax install --join omx1-…', { note: 'Copy OllamaMax to the new machine, and run this there; on Windows in an administrator’s PowerShell. The copied line works for one hour.',
  make: async () => (await call('POST', '/api/v1/tokens', {})).command,
  other: { label: 'For Windows', make: async () => { const token = await call('POST', '/api/v1/tokens', {}); return token.windows_command || token.command; } } });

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

const person = r => h('tr', { 'data-key': r.id }, h('th', { scope: 'row' }, who(r)), h('td', { class: 'dim' }, tag(r.model)),
  r.state === 'running' ? h('td', {}, where(r), r.resumes > 0 && h('span', { class: 'moved', title: 'Another machine began this answer and stopped.' }, ' went on')) : h('td', {}, r.place === 1 ? 'next' : 'waiting'),
  h('td', { class: 'num' }, r.state === 'running' && num(Math.round(r.rate)) + ' tok/s'));

function nowList() {
  const go = running(), wait = waiting();
  const rest = (all, n) => all.length > n && h('tr', {}, h('td', { colspan: 4 }, h('a', { href: '#/requests' }, `and ${all.length - n} more`)));
  return h('section', {}, h('h2', {}, 'Being answered ', h('span', { class: 'num' }, h('b', {}, go.length))),
    go.length + wait.length ? h('table', { class: 'now' }, h('thead', { class: 'hide' }, h('tr', {}, ['Who', 'Model', 'Where', 'Speed'].map(t => h('th', { scope: 'col' }, t)))),
      h('tbody', {}, go.slice(0, 6).map(person), rest(go, 6)), wait.length > 0 && h('tbody', { class: 'waits' }, h('tr', {}, h('th', { colspan: 4, scope: 'colgroup' }, 'Waiting ', h('span', { class: 'num' }, wait.length))), wait.slice(0, 2).map(person), rest(wait, 2)))
      : h('p', { class: 'dim' }, 'Nobody is asking anything.'));
}

function speedNow() {
  const total = sum(running(), r => r.rate), points = [...(now.speed.length ? now.speed : [0]), total];
  return h('section', {}, h('h2', {}, 'Tokens a second ', h('span', { class: 'num' }, h('b', {}, num(Math.round(total))))),
    chart({ points, label: 'Tokens a second over the last 15 minutes', axis: [[0, '15 min ago'], [33.3, '10'], [66.7, '5'], [100, 'now']] }));
}

// single warns of the models that only one machine has.
function single() {
  const count = now.models.filter(m => m.only_copy).length;
  return count > 0 && h('p', { class: 'advice' }, sign('look'), count === 1 ? ' One model has only one copy. ' : ` ${count} models have only one copy. `, h('a', { href: '#/models' }, 'See Models'), '.');
}

export function overview() {
  const all = nodes(), mine = self(), gone = all.filter(n => dead(n) && !n.asleep && !n.leaving && !n.portable), parts = [], link = n => h('a', { href: '#/nodes/' + encodeURIComponent(n.name) }, n.name);
  if (now.lost) parts.push(h('p', { class: 'banner', role: 'alert' }, sign('look'), h('span', {}, h('b', {}, 'No machine answers this page.'), ' What you see is from ', when(now.at), '. It tries again every second.')));
  const engines = all.filter(n => (!dead(n) || n.asleep) && enginesOf(n).some(e => ['ready', 'silent', 'starting'].includes(e.condition)));
  if (!engines.length && mine?.state !== 'removed') return [...parts, noEngine(mine)];
  if (mine?.state === 'removed') parts.push(verdict('look', `${mine.name} is no longer in a cluster.`, 'It answers with its own models only.'));
  else if (now.nodes.apart) parts.push(verdict('look', `${mine.name} answers, but takes no part in changes.`, now.nodes.apart + '.', true));
  else if (all.length > 1 && all.every(n => dead(n) && !n.asleep && !ended(n) || n.id === mine?.id)) {
    parts.push(gone.length ? verdict('down', `${mine.name} has lost the other machines.`, 'It works alone for now.') : verdict('look', `${mine.name} works alone.`, 'The other machines are off.'),
      h('p', { class: 'advice' }, 'It still answers with its own models. ', !now.nodes.quorum && 'New machines and other changes must wait. ', gone.length > 0 && 'Check its network cable or Wi-Fi, and the power of the other machines.'));
  }
  else if (gone.length) parts.push(verdict('down', `${all.length - gone.length} of ${all.length} machines ${all.length - gone.length === 1 ? 'is' : 'are'} fine.`, [link(gone[0]), ' stopped answering ', gone[0].last_seen > '1' ? when(gone[0].last_seen) : '', gone.length > 1 ? `, and ${gone.length - 1} more.` : '.'], true),
    h('p', { class: 'advice' }, 'Other machines continued its answers, if they have the models. ', ended(gone[0]) ? 'OllamaMax has ended there, but the machine is on: start OllamaMax again. ' : 'Check its power and its network. ', may('administrator') && ['If it is gone for good, ', h('a', { href: '#/nodes/' + encodeURIComponent(gone[0].name) }, 'remove it'), '.']));
  else if (troubles().length) parts.push(verdict(kind(troubles()[0]), troubles()[0].what + '.', troubles().length > 1 && h('a', { href: '#/faults' }, `And ${troubles().length - 1} more.`)), steps(troubles()[0]));
  else if (!now.nodes.quorum && !all.some(n => n.asleep && !n.no_wake && n.role === 'voter')) parts.push(verdict('look', 'Changes wait until more machines are back.', 'Questions are answered.'));
  else if (!now.models.some(m => holders(m).length)) parts.push(verdict('fine', `${mine.name} is ready.`, 'It has no models yet.'), h('p', { class: 'advice' }, h('a', { href: '#/models' }, 'Get one'), ' to begin with. Others can follow any time.'));
  else parts.push(verdict('fine', 'Everything is fine.', `${all.length === 1 ? 'One machine' : all.length + ' machines'}, ${now.models.length === 1 ? 'one model' : now.models.length + ' models'}${single() ? '.' : ', nothing waits for you.'}`), single());
  return [...parts, looking(), shelf(), h('div', { class: 'two' }, nowList(), speedNow())];
}

const noEngine = mine => h('div', { class: 'lone' }, verdict('look', `There is no Ollama on ${mine?.name || 'this machine'} yet.`, 'OllamaMax needs one to answer anything.'),
  h('ol', { class: 'ways' },
    h('li', {}, h('h2', {}, 'It is installed'), h('p', {}, 'Start it. This page continues by itself as soon as Ollama answers.'), command('ollama serve')),
    h('li', {}, h('h2', {}, 'It is not installed'), h('p', {}, 'Get it from ', h('a', { href: 'https://ollama.com/download' }, 'ollama.com'), ', then come back here.')),
    h('li', {}, h('h2', {}, 'It runs at another address'), h('p', {}, 'Write the address into the settings of OllamaMax, as engine.url.'), command('ollamamax config example')),
    h('li', {}, h('h2', {}, 'You use another engine'), h('p', {}, 'Add vLLM, LM Studio or llama-server by its address.'), command('ollamamax engine add localhost:8000'))));
