// @ts-check
// The form below a chat. It edits the open chat's draft and settings.
import { h, morph, morphKids, sign, tell } from './parts.js';
import { icon, iconButton, squareButton } from './icons.js';
import { isGuest } from './feed.js';
import { systemPrompt } from './chat-dialogs.js';
import { changed, saveNow } from './chat-keeper.js';
import { bestModel, chatModels, offerOf } from './chat-models.js';
import { maxPictures, readPicture, thumbnail } from './chat-pictures.js';
import { onEnter } from './chat-question.js';
import { responses } from './chat-responses.js';
import { hasDraft, isBlank } from './chat-store.js';

/** @typedef {import('./chat-store.js').Chat} Chat */

/** @type {(model: string) => void} */
export const tellBlind = model => tell(`${model} does not support images. Choose a vision model, or remove the images.`);

/** @type {(text: string) => HTMLElement} */
const wide = text => h('span', { class: 'wide' }, text);

export class Form {
  input = h('textarea', { rows: 1, 'aria-label': 'Message', dir: 'auto' });
  go = h('button', {});
  #trouble = h('p', { class: 'trouble', role: 'status' });
  #pictures = h('div', { class: 'pictures' });
  #pick = h('select', { 'aria-label': 'Model', onchange: () => this.#pickModel() });
  #files = h('input', { type: 'file', accept: 'image/*', multiple: true, hidden: true });
  #attach = iconButton('image', wide('Attach image'), { onclick: () => this.#files.click() });
  #system = iconButton('sliders', wide('System prompt'), { onclick: () => this.#editSystem() });
  #think = iconButton('bulb', wide('Think'), { title: 'Let the model think before it responds', onclick: () => this.#toggleThinking() });
  /** The model that the form has selected by itself, or '' once the user has chosen one. */
  #preselected = '';

  el = h('form', { class: 'say-it' }, this.#trouble, this.#pictures, this.input,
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
      if (writing) writing.stop();
      else actions.send();
    };
    this.input.onkeydown = onEnter(() => { if (!responses.has(open())) actions.send(); });
    this.input.oninput = () => {
      open().draft.text = this.input.value;
      changed(open());
    };

    this.input.onpaste = (/** @type {ClipboardEvent} */ { clipboardData: data }) => {
      if (data && !data.types.includes('text/plain')) this.addPictures([...data.files]);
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

    this.#pictures.replaceChildren(...draft.pictures.map((picture, i) => h('div', {}, thumbnail(picture, i),
      squareButton('close', `Remove image ${i + 1}`, { class: 'remove', onclick: () => this.#removePicture(i) }))));
  }

  /** Draws all but the draft. @param {string} warning */
  draw(warning) {
    const chat = this.open();
    const { sees, thinks } = offerOf(chat.model);

    morphKids(this.#trouble, warning ? [sign('look'), h('span', {}, warning)] : []);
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
  async addPictures(files) {
    const chat = this.open();
    for (const file of files) {
      if (!offerOf(chat.model).sees) return tellBlind(chat.model);

      const picture = await readPicture(file).catch(problem => tell(problem.message));
      if (!picture) continue;
      if (chat.draft.pictures.length >= maxPictures) {
        return tell(`A message can have at most ${maxPictures} images. Send the rest with the next one.`);
      }

      chat.draft.pictures.push(picture);
      changed(chat);
      saveNow(); // a picture is too large to be rescued when the page closes
      this.showDraft();
    }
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
