// @ts-check
// Fits a node's error message to its reader. The API advises commands that only an operator can run.
import { me, may } from './feed.js';

/** A page on the node's own machine has no role, and is not a guest's. */
export const isGuest = () => me.role !== '' && !may('operator');

/** Returns a message as it is, or for a guest without the clauses that name a command. @type {(message: string) => string} */
export function forReader(message) {
  if (!isGuest()) return message;

  const clauses = message.split(/(?<=[:;.]) /);
  const kept = clauses.filter(clause => !clause.includes('`ollama'));
  if (kept.length === clauses.length) return message;

  const rest = kept.join(' ').replace(/[:;.]$/, '') || 'The request failed';
  return `${rest}. If this continues, tell the person who invited you.`;
}
