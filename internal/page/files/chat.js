// The chat. If another machine continues an answer, the text gets a small mark, and the margin shows the machine's name. If the machine that serves this page
// fails, the page sends the text so far to another machine, which continues.
import { h, num, tag, span, morphKids } from './parts.js';
import { now, me, call, connected, untilGone } from './feed.js';
import { holders } from './engines.js';
import { markdown } from './markdown.js';

// said is the conversation, in the form that models get. sessionStorage keeps it, because phones reload pages by themselves.
let said = [];
try { said = JSON.parse(sessionStorage.chat || '[]'); } catch { /* the browser may forbid storage */ }
const remember = () => { try { sessionStorage.chat = JSON.stringify(said); } catch { /* too long, or storage is forbidden */ } };

const log = h('div', { class: 'log', role: 'log', 'aria-label': 'Conversation' });
const pick = h('select', { 'aria-label': 'Model', onchange: () => { chosen = pick.value; } });
const input = h('textarea', { rows: 1, placeholder: 'Ask something', 'aria-label': 'Your question' });
const go = h('button', { class: 'main' }, 'Ask');
const fresh = h('button', { type: 'button', class: 'plain', onclick: () => { current?.stop.abort(); said = []; remember(); log.replaceChildren(); input.focus(); } }, 'New chat');
const form = h('form', { class: 'say-it', onsubmit: event => { event.preventDefault(); if (current) current.stop.abort(); else send(); } }, input, h('div', { class: 'row' }, pick, fresh, go));
input.onkeydown = event => { if (event.key === 'Enter' && !event.shiftKey && !event.isComposing) { event.preventDefault(); if (!current) send(); } };
let current; // the answer that is being written
let chosen = ''; // the model; it stays chosen while its machine restarts

for (const m of said) if (m.role === 'user') log.append(h('p', { class: 'q' }, m.content)); else log.append(h('div', { class: 'a' }, markdown(m.content)));

export function chat() { chatChanged(); return [h('h1', { class: 'hide' }, 'Chat'), log, form]; }

// chatChanged updates the chat after new data: the list of models, and marks where another machine continued.
export function chatChanged() {
  const names = now.models.filter(m => holders(m).some(r => !r.down && (r.condition !== 'dead' || r.asleep))).map(m => tag(m.name));
  if (!names.length) input.placeholder = 'There is no model yet: get one under Models';
  else input.placeholder = 'Ask something';
  chosen ||= tag(now.nodes.nodes.flatMap(n => n.loaded || [])[0]?.name || names[0] || '');
  const there = names.includes(chosen) || !chosen, all = there ? names : [chosen, ...names], label = n => there || n !== chosen ? n : n + ' (not there now)';
  if (all.map(label).join() !== [...pick.options].map(o => o.text).join()) pick.replaceChildren(...all.map(n => h('option', { value: n, selected: n === chosen }, label(n))));
  if (current?.waits && now.lost) current.note('No machine answers now. It tries again every second.');
  if (current) follow(current, now.requests);
}

// follow marks where another machine continued an answer.
function follow(a, requests) {
  const r = requests.find(r => r.id === a.id);
  if (r?.pieces && !r.resumes) a.node(r.node); // an answer that has waited long has no header with its machine
  if (r?.resumes > a.resumes) { a.resumes = r.resumes; a.seam(r.node, r.resumed_after ?? Infinity); }
}

// answer shows an answer while it is being written.
function answer(id) {
  const name = h('b', {}), body = h('div', { class: 'a on' }), foot = h('p', { class: 'foot num' }), began = performance.now(), starts = [], seams = [];
  let text = '', thoughts = '', first = 0, drawn = 0;
  log.append(body, foot);
  const rate = () => starts.length > 1 ? (starts.length - 1) / (performance.now() - first) * 1000 : 0;
  const seam = node => h('span', { class: 'seam', tabindex: 0, role: 'note', 'aria-label': `Another machine stopped here. ${node} went on.` }, h('span', { class: 'margin' }, h('b', {}, node), 'went on'));
  // In the text, the private character U+E000 stands for each mark until draw replaces it.
  const marked = part => part.split('\uE000').flatMap((run, i) => i ? [seam(seams[drawn++]?.node), run] : [run]);
  const draw = () => {
    drawn = 0;
    const whole = seams.reduceRight((all, s) => all.slice(0, s.at) + '\uE000' + all.slice(s.at), text);
    morphKids(body, [h('span', { class: 'margin' }, h('b', {}, name.textContent)), thoughts && h('details', { class: 'thoughts' }, h('summary', {}, text ? 'Thoughts' : 'Thinking…'), h('p', {}, thoughts)), ...markdown(whole.trimStart(), marked)].filter(Boolean));
    if (innerHeight + scrollY > document.body.scrollHeight - 200) scrollTo(0, document.body.scrollHeight);
  };
  let waiting = 0;
  const soon = () => { waiting ||= requestAnimationFrame(() => { waiting = 0; draw(); }); };
  return { id, resumes: 0, waits: false, stop: new AbortController(), text: () => text,
    note(t) { foot.textContent = t; },
    node(n) { name.textContent ||= n; soon(); },
    add(more, thought) {
      if (!more && !thought) return; // a sign of life
      thoughts += thought || '';
      if (more) { first ||= performance.now(); starts.push(text.length); text += more; }
      foot.textContent = text ? `${num(Math.round(rate()))} tokens a second` : 'Thinking…';
      soon();
    },
    seam(node, after) { seams.push({ node, at: starts[after] ?? text.length }); seams.sort((a, b) => a.at - b.at); soon(); },
    end(problem) {
      cancelAnimationFrame(waiting); draw();
      body.classList.remove('on');
      foot.textContent = problem || `${num(starts.length)} tokens, ${num(Math.round(rate()))} a second, first word after ${span((first || performance.now()) - began)}`;
    } };
}

async function send() {
  const question = input.value.trim(), model = pick.value;
  if (!question || !model) return input.focus();
  input.value = '';
  log.append(h('p', { class: 'q' }, question));
  said.push({ role: 'user', content: question });
  const a = current = answer(crypto.getRandomValues(new Uint32Array(4)).join('-')), mine = said;
  const stopped = new Promise((_, no) => a.stop.signal.addEventListener('abort', no));
  stopped.catch(() => {});
  go.textContent = 'Stop';
  let problem = '', last = '';
  for (let left = 8; ;) {
    try {
      a.waits = true;
      const at = await Promise.race([stopped, connected]);
      a.waits = false;
      if (await stream(at, a, model, mine)) break;
    } catch (e) {
      if (a.stop.signal.aborted) { problem = 'Stopped.'; break; }
      if (e.final) { problem = e.message; break; }
      last = e.status ? e.message : '';
    }
    if (--left === 0) { problem = last || 'No machine answers now. Ask again in a moment.'; break; }
    await new Promise(r => setTimeout(r, 300));
  }
  if (a.text()) mine.push({ role: 'assistant', content: a.text() }); else mine.pop();
  remember();
  a.end(problem);
  call('GET', '/api/v1/requests?recent').then(last => follow(a, last.requests), () => {}); // the last machine may have finished before the feed reported the change
  current = undefined;
  go.textContent = 'Ask';
}

// stream gets the answer from one machine, and returns whether it is complete. An error is final if other machines would return the same.
async function stream(at, a, model, said) {
  const headers = { 'Content-Type': 'application/json', 'X-Request-Id': a.id }, text = a.text();
  if (me.token) headers.Authorization = 'Bearer ' + me.token;
  const messages = text ? [...said, { role: 'assistant', content: text }] : said;
  const response = await fetch(at + '/api/chat', { method: 'POST', headers, body: JSON.stringify({ model, messages }), signal: AbortSignal.any([a.stop.signal, untilGone()]) });
  if (!response.ok) throw Object.assign(new Error((await response.json().catch(() => ({}))).error || `The machine said ${response.status}.`), { final: response.status < 500, status: response.status });
  const node = response.headers.get('X-Ollamamax-Node') || '', reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  a.node(node);
  if (text) a.seam(node || 'Another machine', Infinity);
  for (let rest = ''; ;) {
    const { value, done } = await reader.read();
    if (done) return false;
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    for (const line of lines.filter(Boolean)) {
      const record = JSON.parse(line);
      if (record.error) throw Object.assign(new Error(record.error), { status: 500 });
      a.add(record.message?.content, record.message?.thinking);
      if (record.done) return true;
    }
  }
}
