// A window on one partition. The live tail reads only the newest window, so a busy stream costs no more.
import { cli } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { dialog } from '../../lib/dialog.js';
import { h } from '../../lib/dom.js';
import { count, time } from '../../lib/format.js';
import { badge, button, card, empty, facts, live, table } from '../../lib/ui.js';
import { fromBase64, printable, valueView } from '../../lib/value.js';
import { read } from './reads.js';

const WINDOW = 12;
/** Number of partitions in one request of a search. */
const SEARCH_PARTITIONS = 128;

/** The first partition with records, or null. @param {string} url @param {AbortSignal} signal */
async function firstFilled(url, signal) {
  for (let first = 0; ; first += SEARCH_PARTITIONS) {
    /** @type {{contract: any, partitions: {partition: number, start: number, stable: number}[]}} */
    const { contract, partitions } = await read(url, { first, limit: SEARCH_PARTITIONS }, signal, true);
    const filled = partitions.find(({ start, stable }) => start < stable);
    if (filled || first + SEARCH_PARTITIONS >= contract.partitions) return filled?.partition ?? null;
  }
}

/** @param {string | null} base64 */
export const text = (base64) => (base64 === null ? h('span.muted', 'none') : printable(fromBase64(base64), 80));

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

/**
 * A whole record, and the command that reads it.
 * @param {string} keyspace @param {string} name @param {any} record
 * @param {Parameters<typeof facts>[0]} [first] Facts that precede those of the record.
 */
export function recordView(keyspace, name, record, first = []) {
  const { partition, offset, timestamp_ms, key_base64, value_base64, headers } = record;
  const rows = headers.slice(0, 50).map((/** @type {any} */ one) => [text(one.name_base64), text(one.value_base64)]);
  return h(
    'div.stack',
    facts([...first, ['Time', timestamp_ms < 0 ? 'none' : time(timestamp_ms)], ['Key', text(key_base64)], ...rows]),
    value_base64 === null ? 'The record is a tombstone.' : valueView(fromBase64(value_base64)),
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
  let [shownFor, shown] = ['', /** @type {any} */ (null)];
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
      const [typed, ms] = [seek.value.trim(), Date.parse(seek.value)];
      const isOffset = /^\d*$/.test(typed);
      seek.setCustomValidity(isOffset || ms >= 0 ? '' : 'Enter an offset, or a time such as 2026-01-31 14:00.');
      if (seek.reportValidity()) move(isOffset ? (typed ? Number(typed) : null) : `time:${ms}`);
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
      const filled = await firstFilled(url, signal);
      // The user may have chosen a partition meanwhile.
      partition ??= filled;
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
    const state = [id, asked, first, wanted === null && stable].join();
    if (state !== shownFor) {
      /** @param {number | string} at */
      const load = (at) => read(`${url}/records`, { partition: asked, from: at, max: WINDOW }, signal);
      shown = await load(first);
      // Large records fill a page early.
      if (wanted === null && shown.next < stable) shown = await load(stable - Math.max(1, shown.records.length));
      shownFor = state;
    }
    /** @type {{records: any[], next: number}} */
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
        wanted === null ? badge('Live', 'ok') : badge('Paused'),
        h('span.grow.muted.small', start < stable && `Offsets ${count(start)} to ${count(stable - 1)}`),
        button('Older', () => move(Math.max(start, oldest - WINDOW)), { disabled: oldest <= start }),
        button('Newer', () => move(next), { disabled: wanted === null || next >= stable }),
        wanted === null
          ? button('Pause', () => move(oldest), { icon: 'pause' })
          : button('Follow', () => open(asked), { icon: 'play' }),
      ),
    ];
  });
  return open;
}
