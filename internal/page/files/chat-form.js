// @ts-check
// The form below a chat. It edits the open chat's draft and settings.
import { h, morph, morphKids, sign } from './parts.js';
import { icon, iconButton, squareButton } from './icons.js';
import { isGuest } from './feed.js';
import { attach, attaching } from './chat-attach.js';
import { systemPrompt } from './chat-dialogs.js';
import { changed } from './chat-keeper.js';
import { bestModel, chatModels, offerOf } from './chat-models.js';
import { thumbnail } from './chat-pictures.js';
import { onEnter, touchOnly } from './chat-question.js';
import { responses } from './chat-responses.js';
import { hasDraft, isBlank } from './chat-store.js';
import { rememberChoice } from './chat-tab.js';

/** @typedef {import('./chat-store.js').Chat} Chat */

/** @type {(text: string) => HTMLElement} */
const wide = text => h('span', { class: 'wide' }, text);

export class Form {
  input = h('textarea', { rows: 1, 'aria-label': 'Message', dir: 'auto' });
  go = h('button', {});
  #trouble = h('p', { class: 'trouble', role: 'status' });
  #pictures = h('div', { class: 'pictures' });
  #reading = h('p', { class: 'reading', role: 'status' });
  #pick = h('select', { 'aria-label': 'Model', onchange: () => this.#pickModel() });
  #files = h('input', { type: 'file', accept: 'image/*', multiple: true, hidden: true });
  #attach = iconButton('image', wide('Attach image'), { onclick: () => this.#files.click() });
  #system = iconButton('sliders', wide('System prompt'), { onclick: () => this.#editSystem() });
  #think = iconButton('bulb', wide('Think'), { title: 'Let the model think before it responds', onclick: () => this.#toggleThinking() });
  /** The model that the form has selected by itself, or '' once the user has chosen one. */
  #preselected = '';
  /** @type {string[]} */
  #shownPictures = [];

  el = h('form', { class: 'say-it' }, this.#trouble, this.#pictures, this.#reading, this.input,
    h('div', { class: 'row' }, this.#files, this.#attach, this.#system, this.#think,
      h('span', { class: 'pick' }, this.#pick, icon('down')), this.go));

  /**
   * @param {() => Chat} open returns the chat that is open
   * @param {{send: () => void, redraw: () => void}} actions
   */
  constructor(open, actions) {
    this.open = open;
    this.actions = actions;

    this.el.onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      const writing = responses.get(open());
      this.focusDraft();
      if (writing) writing.stop();
      else actions.send();
    };
    // One button sends and stops, so the second click of a double click would do the opposite of the first.
    this.el.onclick = (/** @type {MouseEvent} */ event) => {
      if (event.detail < 2 || !event.composedPath().includes(this.go)) return;
      event.preventDefault();
      this.focusDraft();
    };
    this.input.onkeydown = onEnter(actions.send);
    this.input.oninput = () => {
      open().draft.text = this.input.value;
      changed(open());
    };

    this.#files.onchange = () => {
      this.addPictures([...this.#files.files]);
      this.#files.value = '';
    };
  }

  /** Fills in the open chat's draft. */
  showDraft() {
    const { draft } = this.open();
    if (this.input.value !== draft.text) this.input.value = draft.text;

    const shown = this.#shownPictures;
    if (shown.length === draft.pictures.length && shown.every((picture, i) => picture === draft.pictures[i])) return;
    this.#shownPictures = [...draft.pictures];
    this.#pictures.replaceChildren(...draft.pictures.map((picture, i) => h('div', {}, thumbnail(picture, i),
      squareButton('close', `Remove image ${i + 1}`, { class: 'remove', onclick: () => this.#removePicture(i) }))));
  }

  /** Has typing go into the draft, and not press Send or Stop. On a phone, that would open the keyboard over the response. */
  focusDraft() {
    (touchOnly.matches ? this.go : this.input).focus({ preventScroll: true });
  }

  /** Draws all but the draft. @param {string} warning */
  draw(warning) {
    const chat = this.open();
    const { sees, thinks } = offerOf(chat.model);

    morphKids(this.#trouble, warning ? [sign('look'), h('span', {}, warning)] : []);
    morphKids(this.#reading, attaching.has(chat) ? [new Text('Reading images…')] : []);
    const advice = isGuest() ? 'Ask the person who invited you for one.' : 'Pull one in the Models view.';
    this.input.placeholder = chatModels()?.length === 0 && !warning ? `There is no chat model yet. ${advice}` : 'Send a message';

    this.#attach.hidden = !sees;
    this.#system.classList.toggle('set-on', Boolean(chat.system));
    this.#think.hidden = !thinks;
    this.#think.setAttribute('aria-pressed', String(chat.think !== false));

    const [look, label] = /** @type {['stop' | 'send', string]} */ (responses.has(chat) ? ['stop', 'Stop'] : ['send', 'Send']);
    morph(this.go, h('button', { class: 'main square go ' + look, 'aria-label': label, title: label }, icon(look)));
  }

  /** The model stays chosen while its node restarts. */
  offerModels() {
    const offers = chatModels(), names = offers?.map(m => m.name) ?? [];
    this.#preselect(names);

    const { model } = this.open();
    const options = names.map(name => [name, name]);
    if (model && !names.includes(model)) options.unshift([model, offers ? model + ' (unavailable)' : model]);

    if (options.join() !== [...this.#pick.options].map(o => [o.value, o.textContent]).join()) {
      this.#pick.replaceChildren(...options.map(([value, label]) => h('option', { value }, label)));
    }
    if (this.#pick.value !== model) this.#pick.value = model;
  }

  /** Adds pictures to the chat that is open now, even if another one is opened while they are read. @param {File[]} files */
  addPictures(files) {
    attach(this.open(), files, () => {
      this.showDraft();
      this.actions.redraw();
    });
  }

  /** @param {number} index */
  #removePicture(index) {
    this.open().draft.pictures.splice(index, 1);
    changed(this.open());
    this.showDraft();
    this.input.focus();
  }

  /** Selects the best model, until the user has chosen one or has begun the chat. @param {string[]} names */
  #preselect(names) {
    const chat = this.open();
    const isSettled = chat.turns.length > 0 || hasDraft(chat) || chat.model !== this.#preselected;
    if (chat.model && isSettled) return;

    this.#preselected = bestModel(names, chat.model);
    chat.model = this.#preselected;
  }

  #pickModel() {
    this.#preselected = '';
    this.open().model = this.#pick.value;
    this.#settingChanged();
  }

  #toggleThinking() {
    const chat = this.open();
    chat.think = chat.think === false;
    this.#settingChanged();
  }

  #settingChanged() {
    rememberChoice(this.open());
    if (!isBlank(this.open())) changed(this.open());
    this.actions.redraw();
  }

  #editSystem() {
    const chat = this.open();
    systemPrompt(chat, () => {
      changed(chat);
      this.actions.redraw();
    });
  }
}
