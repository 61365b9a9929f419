// @ts-check
// The chat view. This file decides which chat is open, and what sending does. Text that the user has seen or typed is never lost
// unless they delete it: chat-keeper.js saves every change, and chat-versions.js keeps what Retry and Edit would replace.
import { h, morph, morphKids, num, tag, tell } from './parts.js';
import { icon, squareButton } from './icons.js';
import { now, me } from './feed.js';
import { session } from './sign-out.js';
import { servingNodes, whyUnavailable } from './availability.js';
import { allAttached, attaching } from './chat-attach.js';
import { dialog, closeDialog } from './chat-dialogs.js';
import { acceptFiles } from './chat-drop.js';
import { Form } from './chat-form.js';
import { chatHistory } from './chat-history.js';
import { catchUp, changed, createChat, findChat, keeper, whyUnsaved } from './chat-keeper.js';
import { Log } from './chat-log.js';
import { chatModels, forgetModels, isBlind } from './chat-models.js';
import { newTurn, respond, responses } from './chat-responses.js';
import { scrollToEnd } from './chat-scroll.js';
import { claimChats, isBlank, titleOf } from './chat-store.js';
import { recall, rememberChoice, rememberOpen } from './chat-tab.js';
import { setText } from './chat-turn.js';
import { addVersion, stepVersion } from './chat-versions.js';

/** @typedef {import('./chat-store.js').Chat} Chat */

const maxQuestion = 200_000;
const maxNamedNodes = 3;

let open = createChat('');
/** The chats whose draft is sent as soon as its pictures have been read. @type {Set<Chat>} */
const waitingToSend = new Set();

const earlier = chatHistory({ current: () => open, begin: newChat, open: reopen, deleting });
const log = new Log(() => open, actionsFor);
const form = new Form(() => open, { send, redraw: chatChanged });

const title = h('b', { dir: 'auto' });
const bar = h('div', { class: 'bar' }, earlier.opener, title, squareButton('new', 'New chat', { onclick: newChat }));
const hello = h('h2', { class: 'hello' }, 'What would\u00A0you like to ask?');
const holders = h('p', { class: 'holders' });
const system = h('p', { class: 'system' });
const talk = h('div', { class: 'talk' }, bar, hello, system, log.el, h('div', { class: 'dock' }, form.el), holders);
const root = h('div', { class: 'chat', 'data-own': '1' }, talk, earlier.el, dialog); // the chat updates its own elements

acceptFiles(root, files => form.addPictures(files));

keeper.addEventListener('saved', () => {
  if (!open.owner) return; // the view has not been opened yet
  earlier.refresh();
  drawFrame();
});
keeper.addEventListener('elsewhere', () => {
  earlier.refresh();
  catchUp(open);
});
keeper.addEventListener('merged', event => {
  if (/** @type {CustomEvent<Chat>} */ (event).detail !== open) return;
  form.showDraft();
  log.drawGrowth();
  chatChanged();
});
keeper.addEventListener('deleted', event => deletedElsewhere(/** @type {CustomEvent<Chat>} */ (event).detail));

session.addEventListener('out', () => { for (const writing of responses.values()) writing.stop(); });

// A response goes on while the user looks at another view, or signs in again.
setInterval(() => { if (responses.size > 0) chatChanged(); }, 1000);

export function chat() {
  chatChanged();
  if (!root.isConnected) {
    dialog.close();
    earlier.refresh();
    log.restorePosition();
  }
  return [h('h1', { class: 'hide' }, 'Chat'), root];
}

/** Says why closing the page would lose text, or ''. */
export const unsavedWarning = () => whyUnsaved(open.owner);

/** Returns the owner under which chats are stored. The machine's owner has no account. */
export const chatOwner = () => JSON.stringify([me.account || /** @type {any} */ (now).nodes.cluster_id, me.user]);

/** Updates the chat after new data. */
function chatChanged() {
  const owner = chatOwner();
  if (owner !== open.owner) changeUser(owner);

  form.offerModels();
  drawFrame();
  for (const writing of responses.values()) writing.check();
  if (responses.has(open)) log.drawSoon();
}

/** Draws what surrounds the conversation. */
function drawFrame() {
  const isEmpty = open.turns.length === 0;
  talk.classList.toggle('empty', isEmpty);
  setText(title, isEmpty ? 'New chat' : titleOf(open));
  morphKids(system, open.system ? [icon('sliders'), h('span', {}, 'System prompt: ' + open.system)] : []);

  const warning = [unsavedWarning(), troubleNow(), leftOut()].filter(Boolean).join(' ');
  form.draw(warning);
  morph(holders, h('p', { class: 'holders' }, isEmpty && !warning && whereItRuns(open.model)));
}

/** Names the nodes that can serve a model. @type {(model: string) => unknown[]} */
function whereItRuns(model) {
  const names = servingNodes(model);
  if (names.length === 0) return [];

  const parts = new Intl.ListFormat('en-GB').formatToParts(names);
  const named = parts.map(({ type, value }) => type === 'element' ? h('b', {}, value) : value);
  const where = names.length > maxNamedNodes ? `${names.length} nodes` : named;
  const failover = h('span', {}, `If one fails, ${names.length === 2 ? 'the other' : 'another'} takes over.`);
  return [`${model} runs on `, where, '. ', names.length > 1 && failover];
}

/** Says why a message would get no response now, or ''. @returns {string} */
function troubleNow() {
  if (now.lost) return 'The chat will continue when the connection is back.';
  const first = /** @type {{name: string}[]} */ (now.models)[0];
  const model = open.model || (chatModels() && first ? tag(first.name) : '');
  const why = whyUnavailable(model);
  return why && `${model} is unavailable, because ${why}.`;
}

/** Says what the model would not get of the open chat, or ''. */
function leftOut() {
  const hasPictures = open.turns.some(turn => turn.pictures.length > 0);
  return hasPictures && isBlind(open.model) ? `${open.model} does not support images, so it gets only the text of this chat.` : '';
}

/** Leaves nothing of the previous user on the page, and opens the chat that this tab had. @param {string} owner */
async function changeUser(owner) {
  for (const writing of responses.values()) writing.stop();
  closeDialog();
  forgetModels();

  const last = recall(owner);
  const empty = createChat(owner, last.choice);
  show(empty);

  await claimChats(owner).catch(() => { /* the browser may forbid storage */ });
  earlier.refresh();
  const kept = await findChat(owner, last.id);
  if (kept && open === empty && isBlank(empty)) show(kept);
}

function newChat() {
  show(createChat(open.owner, open));
  rememberChoice(open);
  form.input.focus();
}

/** @param {string} id */
async function reopen(id) {
  if (id === open.id) return;

  const kept = await findChat(open.owner, id);
  if (kept?.owner !== open.owner) return tell('This chat no longer exists.');
  show(kept);
  catchUp(kept);
}

/** @param {Chat} next */
function show(next) {
  open = next;
  rememberOpen(open);
  earlier.refresh();
  form.showDraft();
  log.draw();
  chatChanged();
  log.restorePosition();
}

/** Closes a chat that another tab has deleted. What was typed here since its last save moves to a new chat. @param {Chat} chat */
function deletedElsewhere(chat) {
  responses.get(chat)?.stop();
  if (chat !== open) return;

  const next = createChat(chat.owner, { model: chat.model });
  if (chat.draft.text !== chat.base?.text) next.draft.text = chat.draft.text;
  if (!isBlank(next)) changed(next);

  closeDialog();
  show(next);
  tell('This chat was deleted in another tab.');
}

/** @param {string[]} ids */
function deleting(ids) {
  for (const [chat, writing] of responses) if (ids.includes(chat.id)) writing.stop();
  if (ids.includes(open.id)) show(createChat(open.owner, { model: open.model }));
}

/** Returns what the buttons of a turn do. @type {(index: number) => import('./chat-turn.js').Actions} */
function actionsFor(index) {
  return {
    changed: () => changed(open),
    retry: () => askAgain(index, open.turns[index].question),
    resend: question => askAgain(index, question, true),
    step: by => showOtherVersion(index, by),
  };
}

function send() {
  if (!isIdle()) return;
  if (attaching.has(open)) return void sendWithPictures(open);

  const question = form.input.value.trim(), { pictures } = open.draft;
  if (pictures.length > 0 && isBlind(open.model)) return tell(`${open.model} does not support images. Choose a vision model, or remove the images.`);
  if (!mayAsk(question, pictures)) return;

  open.turns.push(newTurn(question, pictures));
  open.draft = { ...open.draft, text: '', pictures: [] };
  form.showDraft();
  ask();
}

/** Sends a chat's draft once its pictures have been read. @param {Chat} chat */
async function sendWithPictures(chat) {
  if (waitingToSend.has(chat)) return;
  waitingToSend.add(chat);
  const isComplete = await allAttached(chat);
  waitingToSend.delete(chat);

  if (!isComplete) return;
  if (chat === open) send();
  else tell('Your message was not sent, because you left its chat. It is still there as a draft.');
}

/** Asks a question in a new version of a turn, with the model that is chosen now. @type {(index: number, question: string, isEdit?: boolean) => void} */
function askAgain(index, question, isEdit) {
  const turn = open.turns[index];
  if (!isIdle() || !mayAsk(question, turn.pictures)) return;

  if (isEdit) turn.edit = undefined;
  addVersion(open.turns, index, newTurn(question, turn.pictures));
  ask();
  form.focusDraft();
}

/** @type {(index: number, by: number) => void} */
function showOtherVersion(index, by) {
  if (!isIdle()) return;

  stepVersion(open.turns, index, by);
  changed(open);
  log.draw();
  drawFrame();

  // The button that was pressed has been replaced.
  const buttons = [...log.el.children[index].querySelectorAll('.versions button:enabled')];
  buttons.at(by < 0 ? 0 : -1).focus();
}

/** Returns whether the open chat has no running response, and otherwise says so. */
function isIdle() {
  if (responses.has(open)) tell('Wait for the response, or stop it first.');
  return !responses.has(open);
}

/** Returns whether a question can be sent, and otherwise says why not. @type {(question: string, pictures: string[]) => boolean} */
function mayAsk(question, pictures) {
  const isEmpty = question === '' && pictures.length === 0;
  if (isEmpty || !open.model) form.input.focus();
  else if (question.length > maxQuestion) tell(`A message can have at most ${num(maxQuestion)} characters.`);
  else if (question === '' && isBlind(open.model)) tell(`This question has only images, which ${open.model} does not support. Choose a vision model.`);
  else return true;
  return false;
}

/** Gets the response to the open chat's last turn. */
function ask() {
  const chat = open;
  respond(chat, {
    grew() {
      if (chat === open) log.drawSoon();
    },
    ended() {
      if (chat === open) log.drawGrowth();
      drawFrame();
    },
  });

  log.draw();
  drawFrame();
  scrollToEnd(chat.id);
}
