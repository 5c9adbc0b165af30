// Numbers, durations, sizes and times as the user types them. Text with another form is an error, never a guess.
import { parseCount } from './format.js';

/** The units of the command line, largest first. */
const UNITS_MS = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1000, ms: 1 };
const UNITS_BYTES = { TiB: 2 ** 40, GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10, B: 1 };

/** @param {string} text */
export function readCount(text) {
  const number = Number(parseCount(text) ?? Number.NaN);
  if (!Number.isSafeInteger(number)) throw new Error(`"${text}" is not a whole number.`);
  return number;
}

/** @param {Record<string, number>} units @param {string} expected */
const quantity = (units, expected) => ({
  /** @param {string} text */
  read(text) {
    const [, digits, unit] = /^(\d+)([a-z]+)$/i.exec(text.trim()) ?? [];
    const amount = Number(digits) * (Object.hasOwn(units, unit) ? units[unit] : Number.NaN);
    if (!Number.isSafeInteger(amount)) throw new Error(`"${text}" is not ${expected}.`);
    return amount;
  },
  /** The amount in its largest whole unit, so that nothing is rounded. @param {number} amount */
  text(amount) {
    const [unit, size] = Object.entries(units).find(([, one]) => amount % one === 0) ?? ['', 1];
    return `${amount / size}${unit}`;
  },
});

export const milliseconds = quantity(UNITS_MS, 'a duration, such as 500ms, 90s, 15m, 2h or 7d');
export const size = quantity(UNITS_BYTES, 'a size, such as 500B, 64KiB, 10MiB or 2GiB');

/**
 * A time in milliseconds since 1970. As in the console's tables, it is local, and today unless it has a date.
 * @param {string} text
 */
export function readTime(text) {
  const form = /^(?:(\d{4}-\d\d-\d\d)(?:[ T]|$))?(?:(\d\d:\d\d(?::\d\d(?:\.\d{1,3})?)?)(Z|[+-]\d\d:\d\d)?)?$/;
  const [all, date = new Date().toLocaleDateString('sv'), clock = '00:00', zone = ''] = form.exec(text.trim()) ?? [];
  const ms = Date.parse(`${date}T${clock}${zone}`);
  // `Date` turns February 30 into a day of March.
  if (all && ms >= 0 && new Date(date).toISOString().startsWith(date)) return ms;
  throw new Error(`"${text}" is not a time, such as 2026-01-31 14:00.`);
}
