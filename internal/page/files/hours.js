// @ts-check
// The control for a node's unavailable hours: a list of periods, each with its days and times.
import { h } from './parts.js';
import { button, field } from './forms.js';

/**
 * @typedef {import('./forms.js').Values} Values
 * @typedef {{days: number[], from: string, until: string}} Period Monday is day 0, and a time is HH:MM
 */

const dayNames = ['Mon', 'Tue', 'Wed', 'Thu', 'Fri', 'Sat', 'Sun'];
const week = [...dayNames.keys()];
const timePattern = '([01]?[0-9]|2[0-3])([:.]?[0-5][0-9])?|24([:.]?00)?';

/** @type {Period} */
const evening = { days: [], from: '18:00', until: '23:00' };

/** Turns 9, 930 or 9.30 into HH:MM. A phone's number pad has no colon. @type {(text: string) => string} */
function clock(text) {
  const [, hour, minute = '00'] = text.match(/^(\d\d?)[:.]?(\d\d)?$/) || [];
  return hour ? `${hour.padStart(2, '0')}:${minute}` : text;
}

/** Reads days such as "Mon-Wed,Friday". No days mean every day. @type {(text: string) => number[] | undefined} */
function parseDays(text) {
  /** @type {number[]} */
  const days = [];
  for (const range of text.toLowerCase().match(/[^,;/+&\s]+/g) || ['mon-sun']) {
    const [first, last = first] = range.split('-').map(name => dayNames.findIndex(day => name.startsWith(day.toLowerCase())));
    if (first < 0 || last < 0) return undefined;
    const length = (last - first + 7) % 7 + 1;
    days.push(...week.slice(0, length).map(offset => (first + offset) % 7));
  }
  return days;
}

/**
 * Reads the setting's text, and merges the periods that have the same times.
 * @type {(text: string) => Period[] | undefined}
 */
function parse(text) {
  const plain = text.replace(/[[\]"']/g, '').replace(/\s*[-–—]\s*/g, '-');
  const onePeriod = /(\D*)(\d\d?:\d\d)-(\d\d?:\d\d)/g;
  if (plain.replace(onePeriod, '').trim()) return undefined;
  /** @type {Map<string, Period>} */
  const byTimes = new Map();
  for (const [, names, begin, end] of plain.matchAll(onePeriod)) {
    const days = parseDays(names);
    if (!days) return undefined;
    const from = clock(begin);
    const until = clock(end).replace('00:00', '24:00');
    days.push(...byTimes.get(from + until)?.days || []);
    byTimes.set(from + until, { days: week.filter(day => days.includes(day)), from, until });
  }
  return [...byTimes.values()];
}

/** Names the runs of consecutive days, such as Mon-Wed and Fri. @type {(days: number[]) => string[]} */
function runs(days) {
  const firsts = days.filter(day => !days.includes(day - 1));
  const lasts = days.filter(day => !days.includes(day + 1));
  return firsts.map((first, i) => first === lasts[i] ? dayNames[first] : `${dayNames[first]}-${dayNames[lasts[i]]}`);
}

/** Writes a period as one entry for each run of days. @type {(period: Period) => string[]} */
function write({ days, from, until }) {
  const end = until === '24:00' && from !== '00:00' ? '00:00' : until;
  return runs(days).map(run => `${run} ${from}-${end}`);
}

/** @type {(period: Period) => string} */
function describe({ days, from, until }) {
  const when = days.length === 7 ? 'Every day' : runs(days).join(', ').replaceAll('-', '–');
  return `${when} ${from}–${until}${until < from ? ' the next day' : ''}`;
}

/** Returns the IDs of the periods that have these fields. @type {(names: string[]) => number[]} */
const idsIn = names => names.filter(name => name.startsWith('from-')).map(name => Number(name.slice('from-'.length)));

/** @type {(values: Values) => Period[]} */
function periodsIn(values) {
  return idsIn(Object.keys(values)).map(id => ({
    days: week.filter(day => values[`day-${id}-${day}`]),
    from: clock(values['from-' + id]).replace('24:00', '00:00'),
    until: clock(values['until-' + id]).replace('00:00', '24:00'),
  }));
}

/** @type {(period: Period, id: number, remove: () => void) => HTMLElement} */
function periodFields({ days, from, until }, id, remove) {
  // These are text fields, because an input of type time cannot hold 24:00.
  const time = { required: true, pattern: timePattern, inputmode: 'numeric', title: 'A time on the 24-hour clock, such as 18:30' };
  const dayBox = (/** @type {number} */ day) =>
    h('label', {}, h('input', { type: 'checkbox', name: `day-${id}-${day}`, checked: days.includes(day) }), dayNames[day]);
  return h('fieldset', { class: 'period', 'aria-label': `Period ${id + 1}` },
    h('div', { class: 'weekdays' }, week.map(dayBox)),
    h('div', { class: 'period-times' },
      field('From', 'from-' + id, { ...time, value: from }),
      field('Until', 'until-' + id, { ...time, value: until }),
      button('Remove', remove, `period ${id + 1}`)));
}

/** @type {(label: string, periods: Period[]) => HTMLElement} */
function editor(label, periods) {
  const list = h('div', { 'data-grows': '' });
  const changed = () => list.dispatchEvent(new Event('input', { bubbles: true }));
  let nextID = 0;
  const append = (/** @type {Period} */ period) => {
    const fields = periodFields(period, nextID++, () => {
      fields.remove();
      adder.focus();
      changed();
    });
    list.append(fields);
    return fields;
  };
  const adder = button('Add other hours', () => {
    append(evening).querySelector('input')?.focus();
    changed();
  });
  (periods.length > 0 ? periods : [evening]).forEach(append);

  list.addEventListener('draft', (/** @type {CustomEvent<string[]>} */ event) => {
    const ids = idsIn(event.detail);
    while (nextID <= Math.max(...ids)) append(evening);
    [...list.children].forEach((fields, id) => ids.includes(id) || fields.remove());
    changed();
  });
  return h('fieldset', { class: 'hours' }, h('legend', { class: 'hide' }, label), list, adder);
}

/** @type {import('./controls.js').Control} */
export const hours = {
  words: text => parse(text)?.map(describe).join('; '),
  fields(label, text) {
    const periods = parse(text);
    return periods && editor(label, periods);
  },
  read: values => periodsIn(values).flatMap(write).join(','),
  mistake(values) {
    for (const { days, from, until } of periodsIn(values)) {
      if (days.length === 0) return `Choose at least one day for ${from}–${until}, or remove these hours.`;
      if (from === until) return `The hours begin and end at ${from}. For the whole day, use 00:00 until 24:00.`;
    }
  },
};
