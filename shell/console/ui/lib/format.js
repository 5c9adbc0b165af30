// Numbers, sizes and times as text. An unknown value is a dash.

/** @typedef {number | null | undefined} Amount */

/** @param {(n: number) => string} format */
const known = (format) => (/** @type {Amount} */ n) => (n == null ? '–' : format(n));
/** @param {number} n */
const short = (n) => String(Math.abs(n) >= 100 ? Math.round(n) : Number(n.toFixed(Math.abs(n) < 1 ? 2 : 1)));

/** @param {number} step @param {string[]} units */
const scaled = (step, units) =>
  known((n) => {
    const power = Math.min(Math.floor(Math.log(Math.max(Math.abs(n), 1)) / Math.log(step) + 1e-9), units.length - 1);
    return short(n / step ** power) + units[power];
  });

export const count = known((n) => n.toLocaleString('en-US'));

/** The digits of a whole number, typed plainly or as `count` shows it. Other text gives null. @param {string} text */
export const parseCount = (text) =>
  /^(\d+|[1-9]\d{0,2}(,\d{3})+)$/.test(text.trim()) ? text.trim().replaceAll(',', '') : null;

export const compact = scaled(1000, ['', 'k', 'M', 'G', 'T']);
export const bytes = scaled(1024, [' B', ' KiB', ' MiB', ' GiB', ' TiB']);

export const duration = known((ms) => {
  if (ms < 1000) return `${short(ms)} ms`;
  if (ms < 10e3) return `${short(ms / 1000)} s`;
  if (ms < 120e3) return `${Math.round(ms / 1000)} s`;
  if (ms < 7200e3) return `${Math.round(ms / 60e3)} min`;
  return ms < 172800e3 ? `${short(ms / 3600e3)} h` : `${short(ms / 86400e3)} days`;
});

export const ago = known((ms) => {
  const seconds = Math.floor((Date.now() - ms) / 1000);
  return seconds < 1 ? 'just now' : `${duration(seconds * 1000)} ago`;
});

/** Local time, with the date unless it is today. */
export const time = known((ms) => {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? date.toLocaleTimeString('sv') : date.toLocaleString('sv');
});

/** @param {number} n @param {string} one @param {string} [many] */
export const plural = (n, one, many = `${one}s`) => `${count(n)} ${n === 1 ? one : many}`;

/** @param {readonly (string | number)[]} items */
export const list = (items) =>
  items.length < 2 ? items.join('') : `${items.slice(0, -1).join(', ')} and ${items.at(-1)}`;

/** @param {readonly number[]} ids */
export const nodeList = (ids) => `${ids.length === 1 ? 'node' : 'nodes'} ${list(ids)}`;

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** Turns a message of the API into a sentence. @param {string} text */
export const sentence = (text) => (/[.?!]$|^$/.test(text) ? capital(text) : `${capital(text)}.`);
