// The view Nodes.
import { h, size, head, table } from './parts.js';
import { now, may } from './feed.js';
import { state, answersOn, looking } from './overview.js';
import { nodes, dead, isSingleNode } from './members.js';
import { joinCommand } from './join.js';
import { links } from './links.js';
import { outageBanner } from './availability.js';
import { acceptsChanges } from './quorum.js';
import { drain, remove, undrain } from './node-service.js';
import { reserve } from './node-reserve.js';
import { hardwareCells, versionCell, address, whoAcceptsClients } from './node-list.js';

// acts returns the buttons of a node. A node that is online is removed from its settings instead.
export function acts(n, isOwnPage) {
  const isServing = n.state === 'active' && !n.reserved_until;
  const onlyEndsReservation = n.state === 'active' && !isServing; // that needs no quorum
  const resume = n.state === 'active' ? 'End reservation' : 'Undrain';
  return h('span', { class: 'row end' },
    !dead(n) && may('operator') && [
      isServing && n.engine && h('button', { type: 'button', class: isOwnPage && 'main', 'data-key': 'reserve', onclick: () => reserve(n) }, 'Reserve…'),
      (acceptsChanges() || onlyEndsReservation) && h('button', { type: 'button', 'data-key': 'drain', onclick: () => isServing ? drain(n) : undrain(n) }, isServing ? 'Drain' : resume),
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
    outageBanner(),
    links(),
    may('administrator') && h('section', { class: 'join', 'data-key': 'join' }, h('h2', {}, near.length ? 'Discovered on your network' : 'Add a node'),
      near.length > 0 && h('p', { class: 'near' }, h('b', {}, near.map(p => p.name || 'an unnamed node').join(', ')), near.length > 1 ? ' run OllamaMax but are' : ' runs OllamaMax but is', ' not in this cluster.'), joinCommand()),
  ];
}
