// The links between the machines, as a matrix.
import { h, sign, num, table } from './parts.js';
import { isGuest, now } from './feed.js';
import { nodes, dead } from './members.js';

const most = 8; // with more machines, each machine's page shows its own links
const lossy = 0.02;
const ms = text => parseFloat(text) * (text.endsWith('µs') ? 0.001 : text.endsWith('ms') ? 1 : 1000);
const trip = l => !l.round_trip ? 'connected' : ms(l.round_trip) < 1 ? 'under 1 ms' : num(ms(l.round_trip)) + ' ms';
const speed = bytes => bytes < 1e6 ? num(bytes / 1e3) + ' kB/s' : num(bytes / 1e6) + ' MB/s';
const way = l => l.path === 'relayed' ? 'relayed by ' + (l.relay || 'another node') : l.path === 'punched' ? 'direct, through NAT' : 'direct';

function cell(from, to) {
  const l = now.links.find(l => l.from === from.name && l.to === to.name);
  if (!l || dead(from) || dead(to)) return h('td', { class: 'dim' }, '–');
  if (!l.path) return h('td', { class: 'dim' }, 'not connected');
  return h('td', {}, trip(l), l.bandwidth > 0 && ', ' + speed(l.bandwidth), h('small', {}, way(l)),
    l.loss >= 0.001 && h('small', {}, l.loss >= lossy && [sign('look', 'warning'), ' '], `${num(l.loss * 100)} % packet loss`));
}

const row = (n, cells) => h('tr', { 'data-key': n.id }, h('th', { scope: 'row' }, n.name), cells);

// links returns the links between all machines, or those of one machine.
export function links(one) {
  const all = nodes();
  if (all.length < 2 || !one && all.length > most) return false;
  const matrix = one ? table('links', [['Node'], ['From ' + one.name], ['To ' + one.name]], all.filter(n => n !== one).map(n => row(n, [cell(one, n), cell(n, one)])))
    : table('links', [['From'], ...all.map(n => ['to ' + n.name])], all.map(from => row(from, all.map(to => cell(from, to)))));
  matrix.tabIndex = 0; // so that keys can scroll it
  return h('section', {}, h('h2', {}, 'Connections'), matrix,
    h('small', { class: 'under' }, 'Round-trip time between the nodes. Bandwidth is shown once a model has been replicated over a link',
      !isGuest() && [', or after you run ', h('code', {}, 'ollamamax network --measure')], '.'));
}
