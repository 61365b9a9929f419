// @ts-check
// Loads all remaining files once the first view is drawn. Only the node that served the web UI may supply them, and it can fail at any time.
import { isLoading, loadViews } from './lazy.js';

let hasBegun = false;

async function loadLibraries() {
  const [{ loadGrammars }, { loadMath }] = await Promise.all([import('./highlight.js'), import('./math.js'), import('./markdown.js')]);
  await Promise.all([loadGrammars(), loadMath()]);

  // A browser would fetch the font only for the first formula.
  await document.fonts.load('1em STIX2');
}

/** Call it after drawing a view. */
export function preload() {
  if (hasBegun || isLoading()) return;
  hasBegun = true;

  setTimeout(() => {
    loadViews();
    loadLibraries().catch(() => { /* Responses then show as plain text. */ });
  });
}
