// @ts-check
// A control for each type of setting. It converts between its fields and the text that `ollamamax config set` takes.
import { h } from './parts.js';
import { choice, count, field, tick } from './forms.js';

/**
 * @typedef {import('./forms.js').Values} Values
 * @typedef {object} Control words and fields return undefined for a spelling that they do not know
 * @property {(text: string) => string | undefined} words describes a value
 * @property {(label: string, text: string) => unknown} fields returns the fields of a dialog, filled in with a value
 * @property {(values: Values) => string} read returns the value in those fields; '' means none
 * @property {(values: Values) => string | undefined} [mistake] says why the fields cannot be saved
 */

/** @type {(text: string) => boolean} */
export const isOn = text => /^(true|yes|on|1)$/i.test(text);

/** @type {(n: number) => string} */
const digits = n => n.toLocaleString('en', { maximumFractionDigits: 3 });

/** @type {Control} */
export const plainText = {
  words: text => text,
  fields: (label, value) => field(label, 'value', { value, required: true }),
  read: values => values.value,
};

/** The field stays empty, because a node never reveals the URL. @type {Control} */
export const secretURL = {
  ...plainText,
  words: text => text && 'set (the URL is hidden)',
  fields: label => field(label, 'value', { type: 'url', required: true, placeholder: 'https://' }),
};

/** A switch. It stands in the setting's row, and needs no dialog. @type {Control} */
export const onOff = { ...plainText, words: text => isOn(text) ? 'on' : 'off' };

/** @type {Record<string, string>} */
const synonyms = { true: 'on', yes: 'on', false: 'off', no: 'off', warning: 'warn' };

/** A choice. @type {(options: Record<string, string>) => Control} */
export function oneOf(options) {
  const usual = (/** @type {string} */ text) => synonyms[text.toLowerCase()] || text.toLowerCase();
  return {
    ...plainText,
    words: text => options[usual(text)],
    fields(label, text) {
      const chosen = usual(text);
      return choice(label, 'value', Object.entries({ ...options, [chosen]: options[chosen] || text }), chosen);
    },
  };
}

/** A number, which may end in k in the setting's text. @type {(unit?: string, props?: object) => Control} */
export function number(unit = '', props = {}) {
  const parse = (/** @type {string} */ text) => /k$/i.test(text) ? Math.floor(Number(text.slice(0, -1)) * 1000) : Number(text);
  return {
    ...plainText,
    words: text => Number.isNaN(parse(text)) ? undefined : `${digits(parse(text))} ${unit}`.trim(),
    fields(label, text) {
      if (Number.isNaN(parse(text))) return undefined;
      const value = text && parse(text);
      return field(unit ? `${label} (${unit})` : label, 'value', { type: 'number', min: 0, required: true, value, ...props });
    },
  };
}

/**
 * A number with a choice of units.
 * @param {Record<string, number>} units the factor of each unit, from the smallest to the largest
 * @param {string} usual the unit that is offered for 0
 * @param {(text: string) => number} parse returns NaN for an unknown spelling
 * @returns {Control}
 */
function quantity(units, usual, parse) {
  const names = Object.keys(units);
  /** Chooses the largest unit that needs at most one decimal. @type {(amount: number) => [number, string]} */
  const split = amount => {
    const fits = (/** @type {string} */ name) => amount >= units[name] && amount * 10 % units[name] === 0;
    const unit = amount === 0 ? usual : names.findLast(fits) || names[0];
    return [amount / units[unit], unit];
  };
  return {
    words(text) {
      const [value, unit] = split(parse(text));
      return Number.isNaN(value) ? undefined : `${digits(value)} ${unit}`;
    },
    fields(label, text) {
      const [value, unit] = split(parse(text));
      if (Number.isNaN(value)) return undefined;
      return h('div', { class: 'pairs quantity' },
        field(label, 'value', { type: 'number', min: 0, step: 'any', required: true, value }),
        choice('Unit', 'unit', names.map(name => [name, name]), unit));
    },
    read: ({ value, unit }) => Number(value) + unit,
  };
}

const byteUnits = { B: 1, kB: 1e3, KiB: 2 ** 10, MB: 1e6, MiB: 2 ** 20, GB: 1e9, GiB: 2 ** 30 };

export const size = quantity(byteUnits, 'MB', text => {
  const [, amount, prefix, binary] = text.toLowerCase().match(/^([\d.]+) ?([kmgt]?)(i?)b?$/) || [];
  const power = prefix ? 'kmgt'.indexOf(prefix) + 1 : 0;
  return Math.round(Number(amount) * (binary ? 1024 : 1000) ** power);
});

const timeUnits = { ms: 1, s: 1000, min: 60_000, h: 3_600_000, d: 86_400_000 };

export const duration = quantity(timeUnits, 's', text => {
  /** @type {Record<string, number>} */
  const factors = { ...timeUnits, m: timeUnits.min, '': timeUnits.s };
  const part = /([\d.]+) ?([a-z]*) ?/g;
  if (text.replace(part, '')) return NaN;
  return Math.round([...text.matchAll(part)].reduce((total, [, amount, unit]) => total + Number(amount) * factors[unit], 0));
});

/** Gives a control words for the value 0. @type {(words: string, control: Control) => Control} */
export const zeroMeans = (words, control) => ({
  ...control,
  words: text => /^0[a-z]*$/i.test(text) ? words : control.words(text),
});

/** Whoever types a threshold wants it to apply. @type {(event: {target: {form: HTMLFormElement}}) => void} */
function turnOn({ target }) {
  /** @type {HTMLInputElement} */ (target.form.elements.namedItem('on')).checked = true;
}

/** A switch with a percentage, which is 0 while the switch is off. @type {Control} */
export const gpuThreshold = {
  words: text => parseInt(text) ? `when other programs use ${parseInt(text)} % of the GPU` : 'off',
  fields: (label, text) => [
    tick(label, 'on', parseInt(text) > 0),
    field('GPU utilization by other programs (%)', 'value',
      { type: 'number', min: 1, max: 100, required: true, value: parseInt(text) || 50, oninput: turnOn }),
  ],
  read: ({ on, value }) => on ? value : '',
};

/** The kinds of limits, by what follows the number in their text. @type {Record<string, string>} */
const limitKinds = {
  '/m': 'Requests per minute',
  '/d': 'Requests per day',
  ' tokens/m': 'Tokens per minute',
  ' tokens/d': 'Tokens per day',
  ' streams': 'Concurrent requests',
};

/** @type {(text: string) => Map<string, number> | undefined} */
function parseLimits(text) {
  const found = new Map();
  for (const limit of text.replace(/[[\]"']/g, '').split(',').filter(Boolean)) {
    const [, amount, factor, kind] = limit.trim().match(/^(\d+)([kM]?)(.*)$/) || [];
    if (!Object.hasOwn(limitKinds, kind)) return undefined;
    found.set(kind, Number(amount) * ({ k: 1e3, M: 1e6 }[factor] || 1));
  }
  return found;
}

/** Rate limits and quotas. @type {Control} */
export const limits = {
  words(text) {
    const found = parseLimits(text);
    return found && [...found].map(([kind, amount]) => `${digits(amount)} ${limitKinds[kind].toLowerCase()}`).join('; ');
  },
  fields(label, text) {
    const found = parseLimits(text);
    return found && h('div', { class: 'pairs', role: 'group', 'aria-label': label },
      Object.entries(limitKinds).map(([kind, name]) => count(name, kind, found.get(kind))));
  },
  read: values => Object.keys(limitKinds).filter(kind => values[kind]).map(kind => Number(values[kind]) + kind).join(','),
};
