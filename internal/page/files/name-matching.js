// @ts-check
// Compares the names of models and aliases as a node does: see cluster.CanonicalModel and Caller.MayUse.

/** @type {(name: string) => string} */
const shortName = name => name.trim().toLowerCase()
  .replace(/^(.*?:\/\/)?(registry\.ollama\.ai\/)?(ollama\.com\/)?(library\/)?/, '').replace(/:latest$/, '');

/** @type {(a: string, b: string) => boolean} */
export const isSameModel = (a, b) => shortName(a) === shortName(b);

/** Reports whether a pattern in an API key, such as llama*, allows a model. @type {(pattern: string, model: string) => boolean} */
export function allows(pattern, model) {
  const source = pattern.toLowerCase().replace(/[.+$(){}|]/g, '\\$&').replaceAll('*', '.*').replaceAll('?', '.');
  const name = shortName(model), spellings = /:[^/]*$/.test(name) ? [name] : [name, name + ':latest'];
  try {
    return spellings.some(spelling => new RegExp(`^${source}$`).test(spelling));
  } catch {
    return false; // the node refuses a malformed pattern
  }
}
