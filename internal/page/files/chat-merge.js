// @ts-check
// Merges what another tab has stored of a chat into this tab's copy. No text of either is lost, and the chat stays one chat.
// A chat's base is its outline when it was last read or stored, and shows which of the two tabs has changed a part since then.
import { addsNothing, versionsAt } from './chat-versions.js';

/**
 * @typedef {import('./chat-store.js').Chat} Chat
 * @typedef {import('./chat-store.js').Turn} Turn
 * @typedef {ReturnType<typeof outline>} Outline
 */

/** Identifies a picture in a few characters. @type {(picture: string) => string} */
export const reference = picture => `${picture.length} ${picture.slice(picture.length / 2, picture.length / 2 + 64)}`;

/** Turns that were stored up to 0.10.0 have no ID. @type {(turn: Turn) => string} */
const idOf = ({ id, question }) => id ?? JSON.stringify(question);

/** Returns the parts of a chat that a user can replace. Turns and responses only grow. @param {Chat} chat */
export const outline = ({ model, think, system, hasOwnSystem, draft, turns }) => ({
  model, think, system, hasOwnSystem,
  text: draft.text,
  typedSystem: draft.system,
  attached: draft.pictures.map(reference).join(),
  shown: JSON.stringify(turns.map(turn => [idOf(turn), turn.edit])),
});

/** Changes chat, so that it also has the changes of stored. @type {(chat: Chat, stored: Chat) => void} */
export function merge(chat, stored) {
  const mine = outline(chat), theirs = outline(stored), { base } = chat;

  /** @type {<T>(part: keyof Outline, ours: T, other: T, combine?: (ours: T, other: T) => T) => T} */
  function choose(part, ours, other, combine = () => ours) {
    if (base && mine[part] === base[part]) return other;
    if (base && theirs[part] === base[part]) return ours;
    return combine(ours, other);
  }

  chat.model = choose('model', chat.model, stored.model);
  chat.think = choose('think', chat.think, stored.think);
  chat.system = choose('system', chat.system, stored.system, joinTexts);
  chat.hasOwnSystem = choose('hasOwnSystem', chat.hasOwnSystem, stored.hasOwnSystem);

  const { draft } = chat;
  draft.text = choose('text', draft.text, stored.draft.text, joinTexts);
  draft.system = choose('typedSystem', draft.system, stored.draft.system, joinTexts);
  draft.pictures = choose('attached', draft.pictures, stored.draft.pictures, (ours, other) => [...new Set([...other, ...ours])]);

  chat.turns = mergeTurns(chat.turns, stored.turns, (ours, other, combine) => choose('shown', ours, other, combine));
  chat.saved = stored.saved;
  chat.base = theirs;
}

/** Keeps both texts, unless one contains the other. @type {<T extends string | undefined>(ours: T, other: T) => T | string} */
function joinTexts(ours, other) {
  if (!other || ours?.includes(other)) return ours;
  return !ours || other.includes(ours) ? other : `${other}\n${ours}`;
}

/** @typedef {<T>(ours: T, other: T, combine?: (ours: T, other: T) => T) => T} Choose Picks the value of the tab that has changed what is shown. */

/** Returns the turns of both tabs. Where they differ, they become versions. @type {(ours: Turn[], others: Turn[], choose: Choose) => Turn[]} */
function mergeTurns(ours, others, choose) {
  if (ours.length === 0 || others.length === 0) return [...ours, ...others];

  const mine = versionsByID(ours), theirs = versionsByID(others), versions = new Map([...theirs, ...mine]);
  const chosen = choose(ours, others), shownID = [...(chosen === ours ? mine : theirs).keys()][chosen[0].earlier?.length ?? 0];

  for (const [id, version] of versions) {
    const other = mine.has(id) && theirs.get(id);
    const wasRetried = !other && id !== shownID && version[0].answer.failed !== undefined && addsNothing(version, chosen[0]);
    if (other) versions.set(id, [mergeTurn(version[0], other[0], choose), ...mergeTurns(version.slice(1), other.slice(1), choose)]);
    else if (wasRetried) versions.delete(id);
  }

  const all = [...versions.values()], shown = [...versions.keys()].indexOf(shownID);
  const [first, ...rest] = all[shown];
  const merged = { ...first, earlier: all.slice(0, shown), later: all.slice(shown + 1) };

  // The log keeps a turn's elements, with their focus and selection, for as long as the turn is the same object.
  const looksSame = merged.answer === ours[0].answer && controlsOf(merged) === controlsOf(ours[0]);
  return [looksSame ? Object.assign(ours[0], merged) : merged, ...rest];
}

/** @type {(turn: Turn) => string} */
const controlsOf = ({ edit, earlier = [], later = [] }) => JSON.stringify([edit, earlier.length, later.length]);

/** @param {Turn[]} turns */
function versionsByID(turns) {
  /** @type {Map<string, Turn[]>} */
  const versions = new Map();
  for (const version of versionsAt(turns, 0)) {
    let id = idOf(version[0]);
    while (versions.has(id)) id += '+'; // versions without an ID are told apart by their order
    versions.set(id, version);
  }
  return versions;
}

/** Only one tab writes a response, so the newer one is complete. @type {(ours: Turn, other: Turn, choose: Choose) => Turn} */
function mergeTurn(ours, other, choose) {
  if (isNewer(other, ours)) Object.assign(ours.answer, other.answer);
  return { ...ours, edit: choose(ours.edit, other.edit, joinTexts) };
}

/**
 * A response that was stored or rescued up to 0.10.0 has no revision, so the stored one counts unless ours continues it.
 * @type {(stored: Turn, ours: Turn) => boolean}
 */
function isNewer({ id, answer: stored }, { answer: ours }) {
  if (id) return (stored.revision ?? 0) > (ours.revision ?? 0);
  return stored.text === ours.text || !ours.text.startsWith(stored.text);
}
