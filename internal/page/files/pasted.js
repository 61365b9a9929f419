// @ts-check
// Messengers and word processors put quotes, punctuation and invisible characters around and into what people copy.

/** Returns the API key, invitation or sign-in code in a text, or '' if it has none. @type {(text: string) => string} */
export const secretIn = text => text.replace(/\p{Cf}/gu, '').match(/omx_[\w-]+/)?.[0] ?? '';
