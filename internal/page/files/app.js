// Chooses and draws the view.
import { h, ask, head, morphKids } from './parts.js';
import { icon } from './icons.js';
import { now, me, hasData, isGuest, isViewer, may, watch, self } from './feed.js';
import { finishSignOut, session, signOut } from './sign-out.js';
import { door } from './door.js';
import './double-click.js';
import { announceDraft } from './form-draft.js';
import { overview, fitNames } from './overview.js';
import { nodeRoutes } from './node-routes.js';
import { problems, troubles } from './problems.js';
import { lazy } from './lazy.js';
import { preload } from './preload.js';
import { showContact } from './contact.js';
import { updateDepartureDialog } from './departure-dialog.js';
import { decodePath } from './not-found.js';
import { departureNotices } from './node-service.js';

const models = lazy('Models', async () => (await import('./models.js')).models, 'models.css');
const requests = lazy('Requests', async () => (await import('./requests.js')).requests, 'requests.css');
let chatModule;
const chat = lazy('Chat', async () => (chatModule = await import('./chat.js')).chat, 'chat.css');
const noChat = () => head('Chat', 'Your role, Viewer, can see the cluster but not use its models. Ask an admin for the role User if you want to chat.');
const noView = () => head('Not found', ['There is no view at this address. ', h('a', { href: '#/' }, 'Go to the Overview'), '.']);
const routes = [['', 'Overview', overview], ['nodes', 'Nodes', nodeRoutes], ['models', 'Models', models], ['requests', 'Requests', requests], ['faults', 'Faults', problems], ['chat', 'Chat', rest => isViewer() ? noChat() : chat(rest)],
  ['access', 'Access', lazy('Access', async () => (await import('./access.js')).access, 'access.css')],
  ['settings', 'Settings', lazy('Settings', async () => (await import('./settings.js')).settings, 'access.css')]];
const rare = ['requests', 'faults', 'access', 'settings']; // a phone shows these behind More
// isOffered reports whether a view has a tab. A link or a bookmark still opens the others, which then show what the role may see.
const isOffered = ([route]) => ({ nodes: !isGuest(), faults: !isGuest(), chat: !isViewer(), settings: may('administrator') })[route] ?? true;
const tabIcons = { '': 'overview', nodes: 'node', models: 'models', chat: 'chat' };
let more = false;
const main = document.getElementById('main');
let shown;

function draw() {
  const [, at, rest] = location.hash.match(/^#?\/?([^/]*)\/?(.*)$/);
  const [route, title, view] = routes.find(r => r[0] === at) || ['missing', 'Not found', noView];
  const open = isOffered(['faults']) ? troubles().length : 0, count = () => open > 0 && h('span', { class: 'count num', 'aria-label': open + ' active' }, open);
  const link = ([k, t]) => h('a', { href: '#/' + k, class: rare.includes(k) && 'rare', 'aria-current': k === route && 'page' }, tabIcons[k] && icon(tabIcons[k]), t, k === 'faults' && count());
  const toggle = () => { more = !more; draw(); };
  const opener = h('button', { type: 'button', class: 'more', 'aria-expanded': String(more), onclick: toggle,
    'aria-label': 'More', title: open > 0 && 'Active faults: ' + open }, icon('more'), 'More', !more && count());
  // On a phone the chat's bar replaces the header, so Sign out is behind More.
  const exit = route === 'chat' && !isViewer() && me.token ? [h('button', { type: 'button', class: 'rare exit', onclick: leave }, 'Sign out')] : [];
  morphKids(document.getElementById('nav'), [...routes.filter(isOffered).map(link), opener, ...exit]);
  morphKids(document.getElementById('served'), me.out || !self() ? [] : [h('span', {}, now.lost ? 'Disconnected' : 'Connected to ' + self().name), me.token && [me.user && h('b', {}, me.user), h('button', { type: 'button', class: 'plain', onclick: leave }, 'Sign out')]].flat().filter(Boolean));
  document.body.classList.toggle('out', me.out);
  if (!me.out && !hasData()) return showContact();
  const name = me.out ? 'door' : route === 'chat' && isViewer() ? 'no-chat' : route || 'overview', other = name !== shown;
  shown = name;
  const kids = [me.leaving ? signedOut() : me.out ? door() : [['', 'nodes'].includes(route) && departureNotices(), view(decodePath(rest))]].flat(Infinity).filter(Boolean);
  main.className = 'v-' + name;
  const focused = document.activeElement;
  if (other) main.replaceChildren(...kids); else morphKids(main, kids);
  if (document.activeElement !== focused) focused.focus({ preventScroll: true }); // a row loses the focus when it moves in its list
  document.title = (rest && ['nodes', 'models'].includes(route) ? decodePath(rest) : title) + ' · OllamaMax';
  updateDepartureDialog();
  showContact();
  fitNames();
  if (!me.out) preload();
}

// leave signs out. That reloads the page, so it asks first if the chat has text that the browser could not save.
function leave() {
  const warning = chatModule?.unsavedWarning();
  if (warning) return ask({ title: 'Sign out and lose unsaved text?', text: warning, yes: 'Sign out', danger: true, run: signOut });
  signOut();
}

// signedOut has no form, because the reload that follows would empty it.
const signedOut = () => h('div', { class: 'door' }, h('h1', {}, 'You are signed out'),
  h('p', { class: 'dim' }, 'You can close this tab. To sign in again, wait until this page’s node responds, or open the address of another node.'));

// soon draws the page again. Drawing takes at most a tenth of the time, even with many machines.
// The pause is at most 2 s, because the computer may have stalled or slept in the middle of a frame.
let waiting = 0, rest = 0;
const soon = () => { waiting ||= setTimeout(() => requestAnimationFrame(at => { try { draw(); } finally { waiting = 0; } rest = performance.now() + Math.min(2000, 9 * (performance.now() - at)); }), Math.max(0, rest - performance.now())); };
addEventListener('hashchange', () => { more = false; draw(); main.focus({ preventScroll: true }); scrollTo(0, 0); });
document.querySelector('.skip').onclick = event => { event.preventDefault(); main.focus(); }; // the router would take #main for a view
main.addEventListener('focusin', () => { if (more) { more = false; draw(); } }); // the open menu would cover the chat's form
addEventListener('resize', fitNames);
setInterval(() => { if (!document.hidden) soon(); }, 1000); // updates the times on the page
session.addEventListener('out', () => { document.getElementById('ask').close(); draw(); });
finishSignOut().then(() => watch(soon)).then(announceDraft);
