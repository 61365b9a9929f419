// @ts-check
// Holds the secret without which the session cookie is worth nothing. Browsers send cookies to all ports of a machine, but show
// localStorage only to pages of the same port. Scripts cannot delete the cookie, but they can forget its secret.

const newSecret = () => crypto.getRandomValues(new Uint32Array(4)).join('-');

/** If the browser cannot store the secret, no later request has it, so the cookie never counts. @returns {string} */
export function pageSecret() {
  try { return localStorage.half ||= newSecret(); } catch { return newSecret(); }
}

/** Makes the cookie useless, and notes that its node has yet to end its session. */
export function voidCookie() {
  try {
    localStorage.removeItem('half');
    localStorage.removeItem('hadSession');
    localStorage.voidCookie = '1';
  } catch { /* the browser may forbid storage */ }
}

/** @returns {boolean} */
export function hasVoidCookie() {
  try { return Boolean(localStorage.voidCookie); } catch { return false; }
}

/** Notes a sign-in, so that the page can tell an expired cookie from a first visit. */
export function noteSession() {
  try { localStorage.hadSession = '1'; } catch { /* the browser may forbid storage */ }
}

/** Reports whether this browser has signed in, and not signed out since. @returns {boolean} */
export function hadSession() {
  try { return Boolean(localStorage.hadSession); } catch { return false; }
}

/** Call it when the node has deleted or replaced the cookie. */
export function cookieIsGone() {
  try { localStorage.removeItem('voidCookie'); } catch { /* the browser may forbid storage */ }
}
