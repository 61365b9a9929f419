// The views Machines, Models and Requests.
import { h, sign, pie, num, gb, sum, when, head, table, meter, ask, tell, tag } from './parts.js';
import { now, may, self, call, urlOf, redraw } from './feed.js';
import { nodes, dead, state, answersOn, who, running, waiting, joinCommand, looking } from './overview.js';
import { links } from './links.js';
import { room, used, lies, loaded, accelerators } from './hardware.js';
import { called, holders, otherEngines, where } from './engines.js';

const path = n => '/api/v1/nodes/' + encodeURIComponent(n.name);
const pause = n => ask({ title: `Pause ${n.name}?`, text: ['It gets no new questions. Running answers end there, or another machine continues them.', 'It stays in the cluster and keeps its models.'], yes: 'Pause it', same: 'ollamamax drain ' + n.name,
  run: () => leaves('POST', path(n) + '/drain', n, `${n.name} is being paused.`) });
const remove = n => ask({ title: `Remove ${n.name} for good?`, danger: true, text: ['To join again, it needs a new command, as a new machine does.', !dead(n) && 'If you only want to work on it, pause it instead.'], yes: 'Remove it', same: 'ollamamax remove ' + n.name,
  run: () => leaves('DELETE', path(n), n, `${n.name} is removed.`) });
// leaves sends a request that takes a machine out of use. If only that machine has some models, it asks once more.
async function leaves(method, route, n, done) {
  try { await call(method, route); } catch (problem) {
    const again = query => async () => { await call(method, route + query); return done; };
    if (problem.code === 'last_lender') return void ask({ title: 'A model needs that machine', text: problem.message.split(': ')[0] + '.', danger: true, yes: 'Continue without it', run: again('?force=true') });
    if (problem.code !== 'last_copy') throw problem;
    return void ask(dead(n)
      ? { title: 'Only that machine has some models', text: problem.message, danger: true, yes: 'Continue without them', run: again('?force=true') }
      : { title: 'Only that machine has some models', text: [problem.message.split(':')[0] + '.', 'They are copied to other machines first. That can take a while.'], yes: 'Copy them first', run: again('?copy=true') });
  }
  return done;
}
const goOn = n => call('POST', path(n) + '/undrain').then(() => tell(`${n.name} takes questions again.`), problem => tell(problem.message));
const acts = (n, all) => h('span', { class: 'row end' },
  !dead(n) && may('operator') && (n.state === 'active' ? h('button', { type: 'button', onclick: () => pause(n) }, 'Pause') : n.state !== 'removed' && h('button', { type: 'button', onclick: () => goOn(n) }, 'Go on')),
  (all || dead(n)) && may('administrator') && nodes().length > 1 && h('button', { type: 'button', onclick: () => remove(n) }, 'Remove…'));
const memory = n => room(n) > 0 && !dead(n) ? meter(used(n), room(n)) : '–';
const disk = n => Math.min(...[n.disk_free, n.models_disk_free].filter(x => x > 0));

export function machines(name) {
  const one = nodes().find(n => n.name === name);
  if (one) return machine(one);
  const near = now.nodes.pending || [];
  return [
    head('Machines', 'Each machine answers for all of them. Pause one before you work on it.'), looking(),
    table('list', [['Machine'], ['Memory', 'num'], ['Free disk', 'num opt'], ['Answering', 'num'], ['Actions', 'mute']], nodes().map(n => h('tr', { 'data-key': n.id },
      h('th', { scope: 'row' }, h('a', { href: '#/nodes/' + encodeURIComponent(n.name) }, n.name), state(n)),
      h('td', { class: 'num' }, memory(n)), h('td', { class: 'num opt' }, disk(n) < Infinity ? gb(disk(n)) : '–'), h('td', { class: 'num' }, answersOn(n.name).length || '–'), h('td', { class: 'num' }, acts(n))))),
    links(),
    may('administrator') && h('section', {}, h('h2', {}, near.length ? 'Seen on your network' : 'Add a machine'),
      near.length > 0 && h('p', { class: 'near' }, h('b', {}, near.map(p => p.name || 'a machine without a name').join(', ')), near.length > 1 ? ' run' : ' runs', ' OllamaMax and belongs to another cluster, or to none.'), joinCommand()),
  ];
}

async function lend(event) {
  event.preventDefault();
  const bytes = Math.round(event.target.elements.gigabytes.valueAsNumber * 1e9);
  try { await call('PUT', '/api/v1/lend', { bytes }); tell(bytes ? `It lends ${gb(bytes)} now.` : 'It lends nothing now.'); } catch (problem) { tell(problem.message); }
}
const lending = n => may('administrator') && h('section', {}, h('h2', {}, 'Lend memory'),
  h('p', { class: 'dim' }, 'Machines that lend memory can run a model together that fits on none of them. The memory is taken only while somebody uses such a model.'),
  n.lends && !n.lends.version && h('p', { class: 'advice' }, 'This needs the program ggml-rpc-server. ', h('code', {}, 'ollamamax doctor'), ' says how to get it.'),
  n === self() ? h('form', { class: 'pull', onsubmit: lend }, h('label', {}, 'Gigabytes', h('input', { name: 'gigabytes', type: 'number', min: '0', step: 'any', required: true })), h('button', {}, 'Lend'))
    : h('p', { class: 'dim' }, 'Its owner decides that, with ', h('code', {}, 'ollamamax ui'), ` on ${n.name}.`));

function machine(n) {
  const here = now.models.filter(m => m.replicas.some(r => r.node === n.name));
  return [
    h('div', { class: 'head' }, h('div', {}, h('p', { class: 'crumb' }, h('a', { href: '#/nodes' }, 'Machines')), h('h1', {}, n.name), state(n)), acts(n, true)),
    (n.why || n.engine?.why || n.unavailable) && h('p', { class: 'advice' }, [n.why, n.engine?.why, n.unavailable].filter(Boolean).join('. ')),
    h('section', {}, h('h2', {}, 'Models here ', h('span', { class: 'num' }, h('b', {}, here.length))), here.length > 0 && h('table', {}, h('tbody', {}, here.map(m => h('tr', { 'data-key': m.name }, h('th', { scope: 'row' }, tag(m.name)), h('td', {}, cell(m, n), lies(n, loaded(n, m.name))),
      h('td', { class: 'num' }, answersOn(n.name, m.name).length > 0 && num(Math.round(sum(answersOn(n.name, m.name), r => r.rate))) + ' tok/s')))))),
    h('dl', { class: 'facts' }, [['Address', n.api_addr || '–'], ['OllamaMax', n.version || '–'], ['Engine', n.engine ? called(n.engine) : 'none'], ['Memory for models', room(n) ? gb(room(n)) : '–'], ['Lends for large models', n.lends ? gb(n.lends.total) : 'nothing'],
      ['Free disk', disk(n) < Infinity ? gb(disk(n)) : '–'], ['Vote', n.role === 'voter' ? (n.leader ? 'yes, and it leads' : 'yes') : 'no']].map(([k, v]) => h('div', {}, h('dt', {}, k), h('dd', { class: 'num' }, v)))),
    otherEngines(n, now.models), accelerators(n), links(n), lending(n),
  ];
}

// Models use the same marks as the shelf: solid for answering, tinted for loaded, an outline for on disk, partly full for being copied.
const kinds = { busy: 'Answering', mem: 'Ready', disk: 'On disk', gone: 'Out of reach', bad: 'Damaged' };
const coming = (m, n) => now.transfers.find(t => t.node === n.name && tag(t.model) === tag(m.name));
function cell(m, n) {
  const r = holders(m).find(r => r.node === n.name), t = coming(m, n);
  if (t && !r) { const share = t.size ? t.have / t.size : 0; return h('span', { class: 'cell part' }, h('i', {}, h('i', { css: { width: share * 100 + '%' } })), h('span', { class: 'num' }, `${Math.round(share * 100)} %`)); }
  if (!r) return h('span', { class: 'cell none' }, h('i', {}), h('span', { class: 'hide' }, 'not here'));
  const v = n.asleep ? 'disk' : dead(n) || r.down ? 'gone' : r.damaged ? 'bad' : answersOn(n.name, m.name).length ? 'busy' : r.loaded ? 'mem' : 'disk';
  return h('span', { class: 'cell ' + v }, h('i', {}), kinds[v], r.engine && ` in ${r.engine}`);
}
const model = name => '/api/v1/models/' + encodeURIComponent(name);
const keep = (m, n) => ask({ title: `Keep ${tag(m.name)} on ${n.name} too?`, text: `It takes ${gb(Math.max(...m.replicas.map(r => r.size), 0))} of its disk and comes from a machine that has it, not from the internet.`, yes: 'Keep it there', same: `ollamamax place ${tag(m.name)} --also ${n.name}`,
  run: async () => { await call('PUT', model(m.name) + '/placement', { also: [n.name] }); return `${tag(m.name)} is on its way to ${n.name}.`; } });
const forget = m => ask({ title: `Delete ${tag(m.name)}?`, danger: true, text: [`This deletes it from ${self().name}, and the copies that the cluster made. Copies that people put on other machines stay.`, m.replicas.length === 1 && 'This is the only copy.'], yes: 'Delete it', same: 'ollamamax rm ' + tag(m.name),
  run: async () => { const kept = (await call('DELETE', model(m.name)))?.kept; return kept ? `Deleted. Copies that people put on ${kept.join(', ')} stay.` : `${tag(m.name)} is deleted.`; } });

const most = 16; // with more machines, the table has no column for each

async function get(event) {
  event.preventDefault();
  const { model: name, replicas } = event.target.elements, wanted = name.value.trim();
  if (!wanted) return name.focus();
  tell(`Looking for ${wanted}.`);
  try { const begun = await call('POST', model(wanted) + '/download', replicas.value ? { replicas: replicas.value === 'all' ? 'all' : Number(replicas.value) } : {}); name.value = ''; tell(begun?.warning ? `${wanted}: ${begun.warning}` : `${wanted} is on its way.`); } catch (problem) { tell(problem.message); }
}

export function models() {
  const all = nodes(), copies = m => m.replicas.filter(r => r.condition !== 'dead' || r.asleep).length, want = m => m.wanted ? (m.wanted.replicas === 'all' ? all.length : m.wanted.replicas) : 0;
  const fetching = now.transfers.filter(t => !now.models.some(m => tag(m.name) === tag(t.model))).map(t => ({ name: t.model, replicas: [], wanted: null }));
  const list = [...now.models, ...fetching.filter((m, i) => fetching.findIndex(x => x.name === m.name) === i)];
  return [
    head('Models', 'Downloaded from the internet once, then copied between the machines.'), looking(),
    may('operator') && h('form', { class: 'pull', onsubmit: get },
      h('label', {}, 'Get a model', h('input', { name: 'model', placeholder: 'llama3.2', autocomplete: 'off', spellcheck: 'false' })),
      h('label', {}, 'On', h('select', { name: 'replicas' }, [['', 'as many as usual'], ['1', '1 machine'], ['2', '2 machines'], ['3', '3 machines'], ['all', 'all machines']].filter(([v]) => v === 'all' || Number(v) <= Math.max(1, all.length)).map(([v, t]) => h('option', { value: v }, t)))),
      h('button', { class: 'main' }, 'Get it')),
    h('p', { class: 'legend', 'aria-hidden': 'true' }, ['busy', 'mem', 'disk', 'gone'].map(k => h('span', { class: 'cell ' + k }, h('i', {}), kinds[k]))),
    list.length === 0 ? h('p', { class: 'dim' }, 'There are no models yet.') :
    table(all.length > 6 ? 'matrix many' : 'matrix', [['Model'], ['Size', 'num opt'], ...all.length > most ? [['Where']] : all.map(n => [h('span', {}, n.name, h('small', { class: 'num' }, n.asleep ? 'asleep' : dead(n) ? 'not answering' : disk(n) < Infinity && gb(disk(n)) + ' free')), n.asleep ? '' : n.condition]), ['Copies', 'num'], ['Actions', 'mute']],
      list.map(m => h('tr', { 'data-key': m.name }, h('th', { scope: 'row' }, tag(m.name), m.conflict && h('small', {}, 'differs between machines'), m.replicas.map(r => r.spread && h('small', {}, r.spread))), h('td', { class: 'num dim opt' }, m.replicas.length > 0 && gb(Math.max(...m.replicas.map(r => r.size)))),
        all.length > most ? h('td', {}, holders(m).map((r, i) => [i > 0 && ', ', h('a', { href: '#/nodes/' + encodeURIComponent(r.node) }, where(r))])) :
        all.map(n => h('td', {}, may('operator') && !m.replicas.some(r => r.node === n.name) && !coming(m, n) && !dead(n) && n.engine && m.replicas.length > 0 ? h('button', { type: 'button', class: 'plain', onclick: () => keep(m, n) }, h('span', { class: 'hide' }, `Keep ${tag(m.name)} on ${n.name} too: `), cell(m, n)) : cell(m, n))),
        h('td', { class: 'num' }, copies(m) < want(m) && [coming(m, all.find(n => coming(m, n)) || {}) ? pie(0.5) : sign('look', 'fewer than wanted'), ' '], h('b', {}, m.replicas.length || want(m) || !m.in_other_engines ? copies(m) : '–'), want(m) > 0 && ` of ${want(m)}`),
        h('td', { class: 'num' }, may('operator') && m.replicas.length > 0 && h('button', { type: 'button', class: 'plain', onclick: () => forget(m) }, 'Delete…'))))),
  ];
}

const opened = new Set(); // requests whose reason is shown
export function requests() {
  const go = running(), wait = waiting(), cols = [['Who'], ['Model'], ['Machine'], ['Speed', 'num'], ['So far', 'num opt'], ['Time', 'num opt'], ['Actions', 'mute']];
  const stop = r => ask({ title: `Stop the answer for ${who(r)}?`, danger: true, text: 'It ends where it is now. They can ask again.', yes: 'Stop it', run: async () => { await call('DELETE', '/api/v1/requests/' + encodeURIComponent(r.id), undefined, urlOf(r.asked)); return 'Stopped.'; } });
  const row = r => [h('tr', { 'data-key': r.id }, h('th', { scope: 'row' }, who(r), r.priority === 'low' && h('small', {}, 'can wait'), h('small', { class: 'phone' }, tag(r.model))), h('td', {}, tag(r.model)),
    h('td', {}, r.state === 'running' ? [where(r), r.resumes > 0 && h('small', {}, 'went on with it')] : h('b', {}, r.place === 1 ? 'next in line' : r.place ? `number ${r.place} in line` : 'waiting')),
    h('td', { class: 'num' }, r.state === 'running' && num(Math.round(r.rate)) + ' tok/s'), h('td', { class: 'num opt' }, r.pieces > 0 && num(r.pieces) + ' tokens'), h('td', { class: 'num opt' }, when(r.since, '')),
    h('td', { class: 'num acts' }, r.why && h('button', { type: 'button', class: 'plain', 'aria-expanded': String(opened.has(r.id)), onclick: () => { if (!opened.delete(r.id)) opened.add(r.id); redraw(); } }, `Why ${r.node || 'wait'}?`),
      may('operator') && h('button', { type: 'button', onclick: () => stop(r) }, 'Stop'))),
    opened.has(r.id) && h('tr', { class: 'below', 'data-key': 'why-' + r.id }, h('td', { colspan: 7 }, h('div', { class: 'why' }, r.why)))];
  return [head('Requests', go.length ? `${go.length} being answered, ${wait.length || 'nobody'} waiting.` : 'Nobody is asking anything.'),
    go.length + wait.length > 0 && table('reqs', cols, [go.map(row), wait.length > 0 && h('tr', { class: 'split' }, h('th', { colspan: 7, scope: 'colgroup' }, 'Waiting')), wait.map(row)])];
}
