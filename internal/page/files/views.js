// The view Machines, and the marks that show a model on a machine.
import { h, num, gb, sum, head, table, meter, ask, tell, tag } from './parts.js';
import { now, may, self, call } from './feed.js';
import { nodes, dead, state, answersOn, joinCommand, looking } from './overview.js';
import { links } from './links.js';
import { room, used, lies, loaded, accelerators } from './hardware.js';
import { called, holders, otherEngines } from './engines.js';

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
export const disk = n => Math.min(...[n.disk_free, n.models_disk_free].filter(x => x > 0));

export function machines(name) {
  const one = nodes().find(n => n.name === name);
  if (one) return machine(one);
  const near = now.nodes.pending || [];
  return [
    head('Machines', 'Each machine answers for all of them. Pause one before you work on it.'), looking(),
    table('list', [['Machine'], ['Memory', 'num'], ['Free disk', 'num opt'], ['Answering', 'num opt'], ['Actions', 'mute']], nodes().map(n => h('tr', { 'data-key': n.id },
      h('th', { scope: 'row' }, h('a', { href: '#/nodes/' + encodeURIComponent(n.name) }, n.name), state(n)),
      h('td', { class: 'num' }, memory(n)), h('td', { class: 'num opt' }, disk(n) < Infinity ? gb(disk(n)) : '–'), h('td', { class: 'num opt' }, answersOn(n.name).length || '–'), h('td', { class: 'num' }, acts(n))))),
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
    h('section', {}, h('h2', {}, 'Models here ', h('span', { class: 'num' }, h('b', {}, here.length))), here.length > 0 && h('table', {}, h('tbody', {}, here.map(m => h('tr', { 'data-key': m.name }, h('th', { scope: 'row' }, h('a', { href: '#/models/' + encodeURIComponent(m.name) }, tag(m.name))), h('td', {}, cell(m, n), lies(n, loaded(n, m.name))),
      h('td', { class: 'num' }, answersOn(n.name, m.name).length > 0 && num(Math.round(sum(answersOn(n.name, m.name), r => r.rate))) + ' tok/s')))))),
    h('dl', { class: 'facts' }, [['Address', n.api_addr || '–'], ['OllamaMax', n.version || '–'], ['Engine', n.engine ? called(n.engine) : 'none'], ['Memory for models', room(n) ? gb(room(n)) : '–'], ['Lends for large models', n.lends ? gb(n.lends.total) : 'nothing'],
      ['Free disk', disk(n) < Infinity ? gb(disk(n)) : '–'], ['Vote', n.role === 'voter' ? (n.leader ? 'yes, and it leads' : 'yes') : 'no']].map(([k, v]) => h('div', {}, h('dt', {}, k), h('dd', { class: 'num' }, v)))),
    otherEngines(n, now.models), accelerators(n), links(n), lending(n),
  ];
}

// Models use the same marks as the shelf: solid for answering, tinted for loaded, an outline for on disk, partly full for being copied.
export const kinds = { busy: 'Answering', mem: 'Ready', disk: 'On disk', gone: 'Out of reach', bad: 'Damaged' };
export const coming = (m, n) => now.transfers.find(t => t.node === n.name && tag(t.model) === tag(m.name));
export function cell(m, n) {
  const r = holders(m).find(r => r.node === n.name), t = coming(m, n);
  if (t && !r) { const share = t.size ? t.have / t.size : 0; return h('span', { class: 'cell part' }, h('i', {}, h('i', { css: { width: share * 100 + '%' } })), h('span', { class: 'num' }, `${Math.round(share * 100)} %`)); }
  if (!r) return h('span', { class: 'cell none' }, h('i', {}), h('span', { class: 'hide' }, 'not here'));
  const v = n.asleep ? 'disk' : dead(n) || r.down ? 'gone' : r.damaged ? 'bad' : answersOn(n.name, m.name).length ? 'busy' : r.loaded ? 'mem' : 'disk';
  return h('span', { class: 'cell ' + v }, h('i', {}), kinds[v], r.engine && ` in ${r.engine}`);
}
