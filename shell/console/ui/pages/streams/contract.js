// The form for a stream's contract. It yields only the fields that the user has changed.
import { h } from '../../lib/dom.js';
import { parseCount } from '../../lib/format.js';
import { milliseconds, readCount, size } from '../../lib/typed.js';
import { field, select } from '../../lib/ui.js';

/** @typedef {{read: (text: string) => unknown, text: (value: any) => string, words?: string[]}} Kind */

/** @type {Kind} */
const COUNT = { read: readCount, text: String };
/** @type {Kind} */
const NAME = { read: String, text: String };
/** @type {Kind} */
const NAMES = { read: (text) => text.split(',').map((name) => name.trim()), text: (names) => names.join(',') };
/** @type {Kind} */
const SECONDS = {
  read(text) {
    const seconds = milliseconds.read(text) / 1000;
    if (!Number.isInteger(seconds)) throw new Error(`"${text}" is not a whole number of seconds.`);
    return seconds;
  },
  text: (seconds) => milliseconds.text(seconds * 1000),
};
/** @param {string[]} words @returns {Kind} */
const oneOf = (...words) => ({ ...NAME, words });

/** The usual fields come first. @type {[id: string, label: string, kind: Kind, hint?: string][]} */
const FIELDS = [
  ['partitions', 'Partitions', COUNT, 'The number only grows.'],
  ['cleanup', 'Cleanup', NAMES, 'Any of delete, compact and consumed.'],
  ['retention_s', 'Retention time', SECONDS, 'Such as 12h or 7d.'],
  ['retention_bytes', 'Retention size', size, 'For each partition, such as 10GiB.'],
  ['attempts_max', 'Most attempts', COUNT],
  ['dead_letter', 'Stream of dead letters', NAME],
  ['groups', 'Groups', NAMES, 'Retention waits for these groups.'],
  ['delivery', 'Delivery', oneOf('at_most_once', 'at_least_once', 'exactly_once')],
  ['backoff_ms', 'First backoff', milliseconds],
  ['backoff_max_ms', 'Longest backoff', milliseconds],
  ['ack', 'Acknowledged by', oneOf('quorum', 'all')],
  ['timestamps', 'Timestamps', oneOf('producer', 'append')],
  ['batch_bytes_max', 'Largest batch', size],
  ['tombstone_retention_s', 'Tombstones kept', SECONDS],
  ['segment_bytes', 'Segment size', size],
  ['segment_s', 'Segment time', SECONDS],
];
const USUAL_FIELDS = 6;

/** @param {Record<string, any>} [current] Without a contract, the form is for a new stream. */
export function contractForm(current) {
  const blank = current ? 'not set' : 'default';
  const controls = FIELDS.map(([id, label, kind, hint]) => {
    const value = current?.[id] == null ? '' : kind.text(current[id]);
    const control = kind.words
      ? select([['', blank], ...kind.words], value)
      : h('input', { value, placeholder: blank, autocomplete: 'off' });
    return { id, kind, value, control, element: field(label, control, hint) };
  });
  const changes = () =>
    controls.map((one) => ({ ...one, text: one.control.value.trim() })).filter(({ value, text }) => text !== value);
  const elements = controls.map((one) => one.element);
  return {
    element: [
      h('div.form', elements.slice(0, USUAL_FIELDS)),
      h('details', h('summary', 'Further fields'), h('div.form', elements.slice(USUAL_FIELDS))),
    ],
    /** The options of `quorate stream create` and `alter`. */
    flags() {
      const all = changes().map((one) => ({ ...one, flag: one.id.replaceAll('_', '-') }));
      const set = all.map(({ flag, kind, text }) => [flag, (kind === COUNT && parseCount(text)) || text]);
      return { ...Object.fromEntries(set), unset: all.flatMap(({ flag, text }) => (text ? [] : flag)) };
    },
    /** The fields of the request. */
    read: () =>
      Object.fromEntries(
        changes().map(({ id, kind, text }) => [id, text ? kind.read(text) : kind === NAMES ? [] : null]),
      ),
  };
}
