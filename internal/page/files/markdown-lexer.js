// @ts-check
// Reads the Markdown of answers with marked's lexer. It adds mathematics, and takes HTML as plain text.
import { Lexer, Tokenizer } from './lib/marked/marked.esm.js';

/**
 * A token of marked, or one of the type math.
 * @typedef {{type: string, raw: string, text: string, tokens?: Token[], display?: boolean, href: string, title?: string, lang?: string, depth: number,
 *   ordered: boolean, start: number | '', items: Token[], checked: boolean, header: Cell[], rows: Cell[][]}} Token
 * @typedef {{tokens: Token[], align: string | null}} Cell
 */

const mathBlock = /^ {0,3}(?:\$\$((?:(?!\$\$)[^]){1,5000})\$\$|\\\[((?:(?!\\\])[^]){1,5000})\\\])[ \t]*(?=\n|$)/;
const mathLine = /\n {0,3}(?:\$\$|\\\[)/;
const signOfTeX = /[\\^_=]/;

/**
 * Returns the formula that fills the first lines of a text.
 * @param {string} text
 */
function formulaBlock(text) {
  const found = mathBlock.exec(text), tex = found?.[1] ?? found?.[2] ?? '';
  return found && !/\n\s*\n/.test(tex) ? { type: 'math', raw: found[0], text: tex, display: true } : undefined;
}

/**
 * Returns the formula with which a text begins. Prices and shell variables are none: "$5 and $10", "$5-$10", "$HOME/$USER".
 * @param {string} text
 */
function formula(text) {
  /** @type {(found: string[], display: boolean) => object} */
  const token = (found, display) => ({ type: 'math', raw: found[0], text: found[1], display });
  let found;
  if ((found = /^\$\$([^$`]{1,5000})\$\$(?!\w)/.exec(text)) && !/^ [\p{L} ,]{2,} $/u.test(found[1])) return token(found, true);
  if ((found = /^\\\(([^]{1,1000}?)\\\)/.exec(text))) return token(found, false);
  if ((found = /^\\\[([^]{1,5000}?)\\\]/.exec(text)) && signOfTeX.test(found[1])) return token(found, true);
  if (!(found = /^\$((?:\\.|[^$`\n\\]){1,1000})\$(?![\w{(])/.exec(text))) return undefined;
  const tex = found[1], tight = !/^\s|\s$/.test(tex);
  const spaced = /^ .* $/.test(tex) && (signOfTeX.test(tex) || /^ \p{L} $/u.test(tex));
  const price = /^[\d.,]+\s+\p{L}{2}/u.test(tex) && !signOfTeX.test(tex);
  return (tight || spaced) && !price ? token(found, false) : undefined;
}

/**
 * Tables have no other way to break a line, so models write this one tag.
 * @param {string} text
 */
function lineBreak(text) {
  const found = /^<br ?\/?>/i.exec(text);
  return found ? { type: 'br', raw: found[0] } : undefined;
}

/** Escapes the bars of a table's row that would begin more cells than there are columns. @type {(row: string, columns: number) => string} */
function withColumns(row, columns) {
  const first = row.length - row.trimStart().length, last = row.trimEnd().length - 1;
  let cells = 1;
  return row.replace(/\\.|\|/g, (sign, at) => sign === '|' && at !== first && at !== last && ++cells > columns ? '\\|' : sign);
}

class WithoutHTML extends Tokenizer {
  /** @returns {undefined} */
  tag() { return undefined; }

  /**
   * "[1][2]" cites two sources. marked would read it as one link, and show only "1".
   * @type {(text: string, links: any) => any}
   */
  reflink(text, links) {
    return super.reflink(/^\[\d+\](?=\[\d+\])/.exec(text)?.[0] ?? text, links);
  }

  /**
   * marked fills short rows with empty cells, so a few lines could make millions. A table with more cells than characters is text.
   * @param {string} text
   * @returns {any}
   */
  table(text) {
    const found = this.rules.block.table.exec(text);
    const cells = found ? (found[2].match(/-+/g)?.length ?? 0) * found[0].split('\n').length : 0;
    if (!found || cells > found[0].length) return undefined;

    // marked drops the cells that a row has too many. They become part of its last cell instead.
    /** @type {string[]} */
    const [header, rule, ...rows] = found[0].split('\n');
    const columns = rule.match(/-+/g)?.length ?? 0;
    const source = [header, rule, ...rows.map(row => withColumns(row, columns))].join('\n');
    const table = super.table(source);
    return table && { ...table, raw: text.slice(0, table.raw.length - (source.length - found[0].length)) };
  }

  /**
   * Reads a block of mathematics where marked would read one of HTML. As an extension, it would cost code in lists its tabs.
   * @param {string} text
   * @returns {any}
   */
  html(text) {
    const block = formulaBlock(text);
    if (block || !this.lexer.state.top) return block;
    // A formula ends the paragraph before it. Else its lines could become a list, or underline a heading.
    const end = text.indexOf('\n\n'), at = (end < 0 ? text : text.slice(0, end)).search(mathLine) + 1;
    if (!at || !formulaBlock(text.slice(at))) return undefined;
    return this.table(text.slice(0, at)) ?? this.paragraph(text.slice(0, at));
  }
}

/** marked reads some quotes in quotes twice, on each level. This lexer throws when it has read its allowance of characters. */
class ThriftyLexer extends Lexer {
  allowance = 0;

  /** @type {(text: string, ...rest: any[]) => any} */
  blockTokens(text, ...rest) {
    if ((this.allowance -= text.length) < 0) throw new RangeError('the text is nested too deeply');
    return super.blockTokens(text, ...rest);
  }
}

/**
 * Returns the blocks of a text.
 * @param {string} text
 * @returns {Token[]}
 */
export function lex(text) {
  const extensions = { inline: [formula, lineBreak], startInline: [(/** @type {string} */ rest) => rest.indexOf('$')] };
  const lexer = new ThriftyLexer({ gfm: true, breaks: true, tokenizer: new WithoutHTML(), extensions });
  lexer.allowance = 10_000 + 30 * text.length;
  return lexer.lex(text);
}
