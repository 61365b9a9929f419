// The view Nodes, and the marks that show a model on a machine.
import { h, size, head, table, ask, tell } from './parts.js';
import { now, may, call } from './feed.js';
import { state, answersOn, looking } from './overview.js';
import { nodes, dead, isSingleNode } from './members.js';
import { joinCommand } from './join.js';
import { links } from './links.js';
import { holders } from './engines.js';
import { lossesWith, lossNotice, offerReplacement } from './replace-node.js';
import { coming } from './model-parts.js';
import { reserve } from './node-reserve.js';
import { hardwareCells, versionCell, address, whoAcceptsClients } from './node-list.js';

const path = n => '/api/v1/nodes/' + encodeURIComponent(n.name);
const pause = n => ask({ title: `Drain ${n.name}?`, text: ['The node gets no new requests. Running responses either finish there or are resumed on another node.', 'It stays in the cluster and keeps its models, and is drained until you undrain it. To free its memory for a few hours, reserve it instead.'], yes: 'Drain node', same: 'ollamamax drain ' + n.name,
  run: () => leaves('POST', path(n) + '/drain', n, `Draining ${n.name}.`) });
/** @param {{name: string}} n */
export function remove(n) {
  const losses = lossesWith(n.name);
  ask({
    title: `Remove ${n.name} from the cluster?`, danger: true, yes: 'Remove node', same: 'ollamamax remove ' + n.name,
    text: ['It will need a new join token to rejoin.', !dead(n) && 'For maintenance, drain it instead.', ...losses.map(lossNotice)],
    run: () => leaves('DELETE', path(n), n, `Removed ${n.name}.`, () => offerReplacement(n.name, losses)),
  });
}
// leaves sends a request that takes a machine out of use. If only that machine has some models, it asks once more.
async function leaves(method, route, n, done, after = () => {}) {
  try { await call(method, route); } catch (problem) {
    const again = query => async () => { await call(method, route + query); after(); return done; };
    const same = `ollamamax ${method === 'DELETE' ? 'remove' : 'drain'} ${n.name}`;
    if (problem.code === 'last_lender') return void ask({ title: `A split model needs ${n.name}`, text: [problem.message.split(': ')[0] + '.', 'If you continue, that model cannot run.'], danger: true, yes: 'Continue anyway', same: same + ' --force', run: again('?force=true') });
    if (problem.code !== 'last_copy') throw problem;
    return void ask(dead(n)
      ? { title: `${n.name} has the only replica of some models`, text: problem.message, danger: true, yes: 'Continue without them', same: same + ' --force', run: again('?force=true') }
      : { title: `${n.name} has the only replica of some models`, text: [problem.message.split(':')[0] + '.', 'They will be replicated to other nodes first, which can take a while.'], yes: 'Replicate them first', same: same + ' --copy', run: again('?copy=true') });
  }
  after();
  return done;
}
const goOn = n => call('POST', path(n) + '/undrain').then(() => tell(`${n.name} accepts requests again.`), problem => tell(problem.message));
// acts returns the buttons of a node. A node that is online is removed from its settings instead.
export function acts(n, isOwnPage) {
  const isServing = n.state === 'active' && !n.reserved_until;
  const resume = n.state === 'active' ? 'End reservation' : 'Undrain';
  return h('span', { class: 'row end' },
    !dead(n) && may('operator') && [
      isServing && n.engine && h('button', { type: 'button', class: isOwnPage && 'main', 'data-key': 'reserve', onclick: () => reserve(n) }, 'Reserve…'),
      h('button', { type: 'button', 'data-key': 'drain', onclick: () => isServing ? pause(n) : goOn(n) }, isServing ? 'Drain' : resume),
    ],
    dead(n) && may('administrator') && !isSingleNode() && h('button', { type: 'button', onclick: () => remove(n) }, 'Remove…'),
    isOwnPage && may('administrator') && h('a', { class: 'button', href: `#/nodes/${encodeURIComponent(n.name)}/logs` }, 'Logs'));
}
// reserveOrDrain explains the two buttons. It stays after one of them was pressed, so that the page does not move.
export function reserveOrDrain(list) {
  const offersBoth = n => !dead(n) && n.engine;
  return may('operator') && list.some(offersBoth) && h('p', { class: 'reserve-or-drain', 'data-key': 'reserve-or-drain' },
    h('b', {}, 'Reserve'), ' frees a node’s memory for its owner, and ends by itself. ',
    h('b', {}, 'Drain'), ' stops its requests for maintenance, until you undrain it.');
}
export const disk = n => Math.min(...[n.disk_free, n.models_disk_free].filter(x => x > 0));

export function machines() {
  const near = now.nodes.pending || [];
  const columns = [['Node'], ['GPU'], ['VRAM', 'num'], ['RAM', 'num'], ['Free disk', 'num opt'], ['Requests', 'num opt'], ['Versions'],
    ['Actions', 'mute']];
  return [
    head('Nodes', whoAcceptsClients(nodes())), looking(),
    table('list nodes', columns, nodes().map(n => h('tr', { 'data-key': n.id },
      h('th', { scope: 'row' }, h('a', { href: '#/nodes/' + encodeURIComponent(n.name) }, n.name), state(n), address(n)),
      hardwareCells(n),
      h('td', { class: 'num opt' }, !dead(n) && disk(n) < Infinity ? size(disk(n)) : '–'),
      h('td', { class: 'num opt' }, answersOn(n.name).length || '–'),
      versionCell(n),
      h('td', { class: 'num acts' }, acts(n))))),
    reserveOrDrain(nodes()),
    links(),
    may('administrator') && h('section', { class: 'join', 'data-key': 'join' }, h('h2', {}, near.length ? 'Discovered on your network' : 'Add a node'),
      near.length > 0 && h('p', { class: 'near' }, h('b', {}, near.map(p => p.name || 'an unnamed node').join(', ')), near.length > 1 ? ' run OllamaMax but are' : ' runs OllamaMax but is', ' not in this cluster.'), joinCommand()),
  ];
}

// Models use the same marks as the shelf: solid for answering, tinted for loaded, an outline for on disk, partly full for being copied.
export const kinds = { busy: 'Generating', mem: 'Loaded', disk: 'On disk', gone: 'Unreachable', bad: 'Corrupted' };
export function cell(m, n) {
  const r = holders(m).find(r => r.node === n.name), t = coming(m, n);
  if (t && !r) { const share = t.size ? t.have / t.size : 0; return h('span', { class: 'cell part' }, h('i', {}, h('i', { css: { width: share * 100 + '%' } })), h('span', { class: 'num' }, `${Math.round(share * 100)} %`)); }
  if (!r) return h('span', { class: 'cell none' }, h('i', {}), h('span', { class: 'hide' }, 'not on this node'));
  // Tokens may come before the node lists the model as loaded.
  const isGenerating = replica => answersOn(n.name, m.name).some(request => replica.loaded || request.pieces > 0);
  const v = n.asleep ? 'disk' : dead(n) || r.down ? 'gone' : r.damaged ? 'bad' : isGenerating(r) ? 'busy' : r.loaded ? 'mem' : 'disk';
  const word = v === 'bad' && r.added_by_user ? 'Files changed' : kinds[v]; // its owner may have edited an original
  return h('span', { class: 'cell ' + v }, h('i', {}), word, r.engine && ` in ${r.engine}`);
}
