// A window on one partition. The live tail reads only the newest window, so a busy stream costs no more.
import { cli } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { dialog } from '../../lib/dialog.js';
import { h } from '../../lib/dom.js';
import { count, parseCount, time } from '../../lib/format.js';
import { readTime } from '../../lib/typed.js';
import { badge, button, card, empty, facts, live, table } from '../../lib/ui.js';
import { fromBase64, printable, valueView } from '../../lib/value.js';
import { read } from './reads.js';
import { filled, WINDOW, windowBefore } from './window.js';

/** Most headers that a dialog shows, and most characters of a key or a header. */
const [HEADERS_MAX, FIELD_CHARACTERS_MAX] = [50, 1000];
/** Number of partitions in one request of a search. */
const SEARCH_PARTITIONS = 128;

/** The first partition with records, or null. @param {string} url @param {AbortSignal} signal */
async function firstFilled(url, signal) {
  for (let first = 0; ; first += SEARCH_PARTITIONS) {
    /** @type {{contract: any, partitions: {partition: number, start: number, stable: number}[]}} */
    const { contract, partitions } = await read(url, { first, limit: SEARCH_PARTITIONS }, signal, true);
    const found = partitions.find(({ start, stable }) => start < stable);
    if (found || first + SEARCH_PARTITIONS >= contract.partitions) return found?.partition ?? null;
  }
}

/** @param {string | null} base64 */
export const text = (base64, max = 80) =>
  base64 === null ? h('span.muted', 'none') : printable(fromBase64(base64), max);

/** The source of a dead letter. @param {any} record */
function origin(record) {
  const of = Object.fromEntries(
    record.headers.map((/** @type {any} */ header) => [
      printable(fromBase64(header.name_base64)),
      printable(fromBase64(header.value_base64 ?? '')),
    ]),
  );
  if (!of['quorate-stream']) return null;
  return `${of['quorate-stream']} ${of['quorate-partition']}:${of['quorate-offset']}, group ${of['quorate-group']}`;
}

/** The text of a position for the API; null stands for the end. @param {string} text */
function readPosition(text) {
  const digits = parseCount(text);
  return digits ? Number(digits) : text.trim() ? `time:${readTime(text)}` : null;
}

/**
 * The whole content of a record, a delayed record or a schedule.
 * @param {any} record @param {Parameters<typeof facts>[0]} first Facts that precede those of the content.
 */
export function contentView({ key_base64, value_base64, headers }, first) {
  const whole = (/** @type {string?} */ base64) => h('span.mono.wrap', text(base64, FIELD_CHARACTERS_MAX));
  const rows = headers
    .slice(0, HEADERS_MAX)
    .map((/** @type {any} */ one) => [text(one.name_base64), whole(one.value_base64)]);
  return [
    facts([...first, ['Key', whole(key_base64)], ...rows]),
    headers.length > HEADERS_MAX &&
      h('p.muted.small', `These are the first ${HEADERS_MAX} of ${count(headers.length)} headers.`),
    value_base64 === null ? 'The record is a tombstone.' : valueView(fromBase64(value_base64)),
  ];
}

/**
 * A whole record, and the command that reads it.
 * @param {string} keyspace @param {string} name @param {any} record @param {Parameters<typeof facts>[0]} [first]
 */
export function recordView(keyspace, name, record, first = []) {
  const { partition, offset, timestamp_ms } = record;
  return h(
    'div.stack',
    contentView(record, [...first, ['Time', timestamp_ms < 0 ? 'none' : time(timestamp_ms)]]),
    cli('stream read', { partition, from: offset, limit: 1, keyspace }, name),
  );
}

/** @param {string} keyspace @param {string} name @param {any} record */
const inspect = (keyspace, name, record) =>
  dialog({
    title: `Offset ${record.offset} of partition ${record.partition}`,
    wide: true,
    body: recordView(keyspace, name, record),
  });

/**
 * Returns a function that shows the end of another partition.
 * @param {import('./stream.js').Selection} selection @param {HTMLElement} root @param {string} title
 * @param {number | null} partition Null stands for the first partition with records.
 * @param {(partition: number) => void} [changed]
 */
export function recordsView({ signal, keyspace, name }, root, title, partition, changed) {
  const url = path`/v1/keyspaces/${keyspace}/streams/${name}`;
  /** The window's start; null while it follows the end. @type {number | string | null} */
  let from = null;
  /** The records that were read, and the window that they belong to. */
  let shown = { id: '', records: /** @type {any[]} */ ([]), next: 0 };
  const body = h('div');
  const number = h('input.short', {
    type: 'number',
    min: 0,
    value: partition ?? 0,
    onchange: (event) => open(+event.target.value),
  });
  const seek = h('input', {
    placeholder: 'Offset or time',
    'aria-label': `${title}: offset or time`,
    onchange() {
      try {
        move(readPosition(seek.value));
        seek.setCustomValidity('');
      } catch {
        seek.setCustomValidity('Enter an offset, or a time such as 2026-01-31 14:00.');
        seek.reportValidity();
      }
    },
  });
  root.append(card(title, body, h('label.row.small', 'Partition', number), seek));

  /** @param {number | string | null} to */
  function move(to) {
    from = to;
    refresh();
  }

  /** @param {number} to */
  function open(to) {
    partition = Math.max(0, Math.trunc(to));
    [number.value, seek.value] = [String(partition), ''];
    changed?.(partition);
    move(null);
  }

  const refresh = live(signal, body, 1000, async () => {
    if (partition === null) {
      const found = await firstFilled(url, signal);
      // The user may have chosen a partition meanwhile.
      partition ??= found;
      if (partition === null) return empty('The stream has no records');
      number.value = String(partition);
    }
    const [wanted, asked] = [from, partition];
    const {
      id,
      contract,
      partitions: [bounds],
    } = await read(url, { first: asked, limit: 1 }, signal);
    if (!bounds) return empty('No such partition', `The last partition is ${contract.partitions - 1}.`);
    const { start, stable } = bounds;
    const first = typeof wanted === 'string' ? wanted : Math.min(stable, Math.max(start, wanted ?? stable - WINDOW));
    /** @type {import('./window.js').Fetch} */
    const fetch = (at, max) => read(`${url}/records`, { partition: asked, from: at, max }, signal);
    // Records that the window still has are not read again.
    const [windowId, least] = [[id, asked, wanted].join(), typeof first === 'number' ? first : start];
    const kept = { records: shown.records.filter(({ offset }) => offset >= least), next: Math.max(shown.next, least) };
    const known = shown.id === windowId ? kept : { records: [], next: first };
    shown = { id: windowId, ...(await filled(fetch, known, stable)) };
    const { records, next } = shown;
    const oldest = typeof first === 'number' && wanted !== null ? first : Number(records[0]?.offset ?? next);
    return [
      table(
        [
          { title: 'Offset', cell: (record) => count(record.offset) },
          { title: 'Time', cell: (record) => (record.timestamp_ms < 0 ? '–' : time(record.timestamp_ms)) },
          { title: 'Key', class: 'mono wrap', cell: (record) => text(record.key_base64) },
          { title: 'Value', class: 'mono wrap', cell: (record) => text(record.value_base64) },
          ...(records.some(origin) ? [{ title: 'From', class: 'wrap', cell: origin }] : []),
        ],
        [...records].reverse(),
        {
          label: title,
          key: (record) => `${asked}:${record.offset}`,
          onselect: (record) => inspect(keyspace, name, record),
          empty: empty(start < stable ? 'No records at this position' : `Partition ${asked} is empty`),
        },
      ),
      h(
        'div.pager',
        wanted === null ? badge('Live', 'ok') : badge('Not live'),
        h('span.grow.muted.small', start < stable && `Offsets ${count(start)} to ${count(stable - 1)}`),
        button('Older', async () => move(await windowBefore(fetch, start, oldest)), { disabled: oldest <= start }),
        button('Newer', () => move(next), { disabled: wanted === null || next >= stable }),
        wanted === null
          ? button('Stop following', () => move(oldest), { icon: 'pause' })
          : button('Follow', () => open(asked), { icon: 'play' }),
      ),
    ];
  });
  return open;
}
