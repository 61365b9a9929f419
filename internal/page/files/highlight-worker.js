// @ts-check
// The worker of highlight.js.
import { tokenize } from './lib/speed-highlight/index.js';

onmessage = async ({ data: { text, grammar } }) => {
  /** @type {import('./highlight.js').Pieces} */
  const pieces = [];
  await tokenize(text, grammar, (/** @type {string} */ piece, /** @type {string | undefined} */ kind) => { if (piece) pieces.push([piece, kind]); });
  postMessage(pieces);
};
