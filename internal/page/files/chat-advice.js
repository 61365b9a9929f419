// @ts-check
// Puts what a node reports into the words of the chat. The API writes for programs, and advises commands that only an operator can run.
import { clock, num } from './parts.js';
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

/**
 * Explains a refusal with status 429. It names a time of day, which is still true when the chat is opened later.
 * @type {(message: string, retryAfter: number) => string} retryAfter is in ms
 */
export function explainLimit(message, retryAfter) {
  const limit = /has reached the (daily quota|rate limit|concurrency limit) of/.exec(message)?.[1];
  if (!limit) return message;
  if (limit === 'concurrency limit') return 'You have too many responses running at once. Try again when one of them has ended.';

  // The node has rounded up already, which must not turn midnight into 00:01.
  const minute = 60_000, slack = 5000;
  const end = new Date(Math.ceil((Date.now() + retryAfter - slack) / minute) * minute);
  const day = limit === 'daily quota' ? end.toLocaleDateString('en-GB', { weekday: 'long' }) + ' ' : '';
  return `You have reached the ${limit}. Try again after ${day}${clock(end)}, or ask an admin to raise it.`;
}

/** Says what only the node knows: that the model did not get the whole chat. @type {(headers: Headers) => string[]} */
export function notesOf(headers) {
  const tokens = Number(headers.get('X-Ollamamax-Cut'));
  if (!tokens) return [];
  return [`This chat is longer than the context window of ${num(tokens)} tokens, so the model did not get all of it. Start a new chat for a new topic.`];
}
