// @ts-check
// The colours that a person has chosen in this browser. The page loads this file before its first paint.

/** '' follows the system; the other values are 'light' and 'dark'. */
export const theme = () => document.documentElement.style.colorScheme;

/** @param {string} choice */
export function chooseTheme(choice) {
  document.documentElement.style.colorScheme = choice;
  try { localStorage.theme = choice; } catch { /* the browser forbids storage, so the choice lasts until the page is left */ }
}

try { document.documentElement.style.colorScheme = localStorage.theme || ''; } catch { /* as above */ }
