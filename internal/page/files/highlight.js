// @ts-check
// Finds the keywords, texts and comments of code. A worker does that, because some code keeps the library's patterns busy for ever.

/** @typedef {[text: string, kind?: string][]} Pieces */

/** The library's grammars, each with the other names that answers use for it. tools/libraries.sh embeds them. */
const grammars = Object.entries({
  asm: 'assembly nasm', bash: 'sh shell zsh', c: 'h cpp c++ cc', css: 'scss', diff: 'patch', docker: 'dockerfile', go: 'golang',
  html: 'vue svelte', ini: 'conf', java: 'kotlin csharp cs c#', js: 'javascript jsx mjs', json: 'jsonc', lua: '', make: 'makefile', pl: 'perl',
  py: 'python python3', rs: 'rust', sql: 'postgresql mysql sqlite', toml: '', ts: 'typescript tsx', xml: 'svg', yaml: 'yml',
});
const maxLength = 50_000, patience = 10_000;

/** @type {(language: string) => string | undefined} */
export const grammarOf = language => {
  const name = language.toLowerCase();
  return name ? grammars.find(([own, others]) => own === name || others.split(' ').includes(name))?.[0] : undefined;
};

/** @type {Worker | undefined} */
let worker;
/** @type {Promise<unknown>} */
let queue = Promise.resolve();

/** @type {(text: string, grammar: string) => Promise<Pieces>} */
function askWorker(text, grammar) {
  return new Promise((resolve, reject) => {
    const asked = worker ??= new Worker(new URL('highlight-worker.js', import.meta.url), { type: 'module' });
    const giveUp = () => { clearTimeout(limit); asked.terminate(); worker = undefined; reject(new Error('no highlighting')); };
    const limit = setTimeout(giveUp, patience);
    asked.onerror = giveUp;
    asked.onmessage = event => { clearTimeout(limit); resolve(event.data); };
    asked.postMessage({ text, grammar });
  });
}

/** @type {(text: string, grammar: string) => Promise<Pieces>} */
export async function highlight(text, grammar) {
  if (text.length > maxLength) return [[text]];
  const pieces = queue.then(() => askWorker(text, grammar));
  queue = pieces.catch(() => {});
  return pieces;
}

/** Starts the worker, and has it load every grammar. */
export async function loadGrammars() {
  const usedByOthers = ['jsdoc', 'regex', 'todo'];
  for (const grammar of [...grammars.map(([own]) => own), ...usedByOthers]) await highlight('', grammar);
}
