// @ts-check
// Remembers what this tab had open, because phones reload pages by themselves.

/** @typedef {import('./chat-store.js').Chat} Chat */

/** @param {Chat} chat */
export function rememberOpen({ id }) {
  try { sessionStorage.openChat = id; } catch { /* the browser may forbid storage */ }
}

/** Notes the settings that the user has chosen. An empty chat is not stored, so it needs them after a reload. @param {Chat} chat */
export function rememberChoice({ owner, model, think }) {
  try { sessionStorage.chatChoice = JSON.stringify({ owner, model, think }); } catch { /* the browser may forbid storage */ }
}

/** Returns the ID of the chat that was open, and a user's settings for an empty one. @type {(owner: string) => {id: string, choice?: Partial<Chat>}} */
export function recall(owner) {
  try {
    const choice = JSON.parse(sessionStorage.chatChoice ?? '{}');
    return { id: sessionStorage.openChat ?? '', choice: choice.owner === owner ? choice : undefined };
  } catch {
    return { id: '' }; // the browser may forbid storage
  }
}
