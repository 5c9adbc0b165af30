// The limits of flow control as text, and the form that changes them.
import { h } from '../../lib/dom.js';
import { parseCount } from '../../lib/format.js';
import { readCount } from '../../lib/typed.js';
import { field, select } from '../../lib/ui.js';

/** @typedef {{jobs: number, per_s: number}} Rate */
/**
 * @typedef {{paused: boolean, key_concurrency: number?, key_rate: Rate?, key_order: boolean?,
 *   key_breaker: number?}} KeyLimits
 */
/**
 * @typedef {KeyLimits & {fair: boolean, concurrency: number?, rate: Rate?, blocked: string?,
 *   keys: Record<string, number>, labels_full: boolean}} Flow
 */
/** @typedef {'fair' | 'concurrency' | 'rate' | Exclude<keyof KeyLimits, 'paused'>} Limit */
/** @typedef {number | boolean | Rate | null | undefined} Value */

/** @type {Record<string, number>} */
const PERIODS_S = { s: 1, m: 60, h: 3600, d: 86_400 };
const SWITCH = ['on', 'off'];

/** @param {string} text @returns {Rate} */
function readRate(text) {
  const [, jobs, periods, unit] = /^(\d+)\/(\d*)([smhd])$/.exec(text) ?? [];
  if (!unit) throw new Error(`"${text}" is not a rate. Type jobs and a period, such as 10/s, 30/m, 5/h or 7/90s.`);
  return { jobs: Number(jobs), per_s: Number(periods || 1) * PERIODS_S[unit] };
}

/** @param {string} text */
const readSwitch = (text) => text === 'on';

/** @type {Record<Limit, {title: string, hint?: string, read: (text: string) => Value}>} */
export const LIMITS = {
  concurrency: { title: 'Running jobs of the queue', read: readCount },
  rate: { title: 'Rate of the queue', hint: 'Such as 10/s or 30/m. Retries count.', read: readRate },
  key_concurrency: { title: 'Running jobs of a key', read: readCount },
  key_rate: { title: 'Rate of a key', hint: 'Such as 10/s or 30/m. Retries count.', read: readRate },
  key_order: { title: 'Order within a key', hint: 'A retrying or dead job blocks its key.', read: readSwitch },
  key_breaker: { title: 'Breaker of a key', hint: 'The failures in a row that stop the key.', read: readCount },
  fair: { title: 'Fairness between keys', hint: 'The limits and pauses of keys need it.', read: readSwitch },
};
export const QUEUE_LIMITS = /** @type {Limit[]} */ (Object.keys(LIMITS));
export const KEY_LIMITS = /** @type {const} */ (['key_concurrency', 'key_rate', 'key_order', 'key_breaker']);

/** A limit as the user types it. A limit that is not set is empty. @param {Value} value */
export function limitText(value) {
  if (value == null) return '';
  if (typeof value === 'boolean') return value ? 'on' : 'off';
  if (typeof value === 'number') return String(value);
  const unit = Object.keys(PERIODS_S).find((one) => PERIODS_S[one] === value.per_s);
  return `${value.jobs}/${unit ?? `${value.per_s}s`}`;
}

/**
 * The fields of a queue's limits, or of a key's override. A request has only the fields that the user has changed, so
 * it keeps the changes that others have made meanwhile.
 * @param {Partial<Record<Limit, Value>>} current @param {Flow} [inherited] For an override: the queue's limits.
 */
export function limitsForm(current, inherited) {
  const controls = (inherited ? KEY_LIMITS : QUEUE_LIMITS).map((name) => {
    const value = limitText(current[name]);
    const absent = inherited ? `inherited: ${limitText(inherited[name]) || 'no limit'}` : 'no limit';
    const control =
      LIMITS[name].read === readSwitch
        ? select(inherited ? [['', absent], ...SWITCH] : SWITCH, value)
        : h('input', { value, placeholder: absent, autocomplete: 'off' });
    return { name, value, control };
  });
  const changes = () =>
    controls
      .map(({ name, value, control }) => ({ name, value, text: control.value.trim() }))
      .filter(({ value, text }) => text !== value);
  const filled = () => changes().filter(({ text }) => text);
  const unset = () => changes().flatMap(({ name, text }) => (text ? [] : name));

  /** @param {{name: Limit, text: string}} change */
  function flag({ name, text }) {
    const option = name.replace('_', '-');
    return LIMITS[name].read === readSwitch
      ? [readSwitch(text) ? option : `no-${option}`, true]
      : [option, parseCount(text) ?? text];
  }

  return {
    element: h(
      'div.form',
      controls.map(({ name, control }) => field(LIMITS[name].title, control, LIMITS[name].hint)),
    ),
    /** The options of `quorate jobs limit`. */
    flags: () => ({ ...Object.fromEntries(filled().map(flag)), unset: unset() }),
    /** The fields of the request. */
    read() {
      if (!changes().length) throw new Error('Nothing has changed: each field has its earlier value.');
      const values = filled().map(({ name, text }) => [name, LIMITS[name].read(text)]);
      return { ...Object.fromEntries(values), unset: unset() };
    },
  };
}
