// @ts-check
// Retry and Edit add a version of a chat from one turn on, and replace nothing. The shown turn holds the other versions.

/** @typedef {import('./chat-store.js').Turn} Turn */

/** Adds a version that begins with a new turn, and shows it. @type {(turns: Turn[], index: number, turn: Turn) => void} */
export function addVersion(turns, index, turn) {
  const kept = versionsAt(turns, index).filter(version => !addsNothing(version, turn));
  showVersion(turns, index, [...kept, [turn]], kept.length);
}

/** Shows the previous version (-1) or the next one (1). @type {(turns: Turn[], index: number, by: number) => void} */
export function stepVersion(turns, index, by) {
  const shown = turns[index].earlier?.length ?? 0;
  showVersion(turns, index, versionsAt(turns, index), shown + by);
}

/** Whether a version is only an attempt at a turn's question that has produced nothing. @type {(version: Turn[], turn: Turn) => boolean} */
export const addsNothing = ([first, ...rest], turn) =>
  rest.length === 0 && first.question === turn.question && first.edit === undefined && !hasOutput(first.answer);

/** @type {(answer: import('./chat-store.js').Answer) => boolean} */
const hasOutput = ({ text, thoughts, interrupted }) => Boolean(text || thoughts || interrupted);

/** Returns all versions, the oldest first. @type {(turns: Turn[], index: number) => Turn[][]} */
export function versionsAt(turns, index) {
  const { earlier = [], later = [], ...first } = turns[index];
  return [...earlier, [first, ...turns.slice(index + 1)], ...later];
}

/** @type {(turns: Turn[], index: number, versions: Turn[][], chosen: number) => void} */
function showVersion(turns, index, versions, chosen) {
  const [first, ...rest] = versions[chosen];
  turns.splice(index, Infinity, { ...first, earlier: versions.slice(0, chosen), later: versions.slice(chosen + 1) }, ...rest);
}
