// @ts-check
// Remembers how far each chat is scrolled in this tab. A chat that is at its end follows new text.

/** The positions of the chats that are not at their end, by ID. @type {Record<string, number>} */
let positions = {};
try { positions = JSON.parse(sessionStorage.chatPositions ?? '{}'); } catch { /* the browser may forbid storage */ }

addEventListener('pagehide', () => {
  try { sessionStorage.chatPositions = JSON.stringify(positions); } catch { /* then the chat opens at its end */ }
});

let lastY = 0;

/** Call it when the window has scrolled while a chat is shown. @param {string} id */
export function notePosition(id) {
  const isAtEnd = innerHeight + scrollY > document.body.scrollHeight - 8;
  const hasLeftEnd = scrollY < lastY || id in positions; // new text also moves the end away, but that is not the user's doing
  lastY = scrollY;

  if (isAtEnd) delete positions[id];
  else if (hasLeftEnd) positions[id] = scrollY;
}

/** @param {string} id */
export function restorePosition(id) {
  scrollTo(0, positions[id] ?? document.body.scrollHeight);
  lastY = scrollY;
}

/** Keeps new text in sight, unless the user has scrolled away. @param {string} id */
export function followText(id) {
  if (!(id in positions)) restorePosition(id);
}

/** @param {string} id */
export function scrollToEnd(id) {
  delete positions[id];
  restorePosition(id);
}
