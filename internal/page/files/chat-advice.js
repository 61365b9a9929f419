// @ts-check
// Fits a node's error message to its reader. The API advises commands that only an operator can run.
import { isGuest } from './feed.js';

/** Returns a message as it is, or for a guest without the clauses that name a command. @type {(message: string) => string} */
export function forReader(message) {
  if (!isGuest()) return message;

  const clauses = message.split(/(?<=[:;.]) /);
  const kept = clauses.filter(clause => !clause.includes('`ollama'));
  if (kept.length === clauses.length) return message;

  const rest = kept.join(' ').replace(/[:;.]$/, '') || 'The request failed';
  return `${rest}. If this continues, tell the person who invited you.`;
}
