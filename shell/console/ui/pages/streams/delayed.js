// A stream's delayed records, page by page, with the dialogs that show, move and cancel one.
import { act, cli } from '../../lib/action.js';
import { path, request } from '../../lib/api.js';
import { dialog } from '../../lib/dialog.js';
import { h } from '../../lib/dom.js';
import { duration, plural, time } from '../../lib/format.js';
import { button, card, empty, facts, live, pager, table } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';
import { dueInput } from './append.js';
import { read } from './reads.js';
import { contentView, text } from './records.js';
import { streamUrl } from './stream-actions.js';

/** @typedef {import('./stream.js').Selection} Selection */
/** @typedef {{partition: number, key_base64: string?, value_base64: string?, tag: string}} Content */
/** @typedef {Content & {id: string, deliver_at_ms: number}} Delayed */
/** @typedef {{records: number, next_ms: number?, schedules: number}} Counts */

export const PAGE_ROWS = 10;

/** @param {number} ms */
export const dueText = (ms) => `${time(ms)} (${ms > Date.now() ? `in ${duration(ms - Date.now())}` : 'due'})`;

/**
 * A description with a `limit` lacks the counts, so this request begins after the last partition. The counts are unknown
 * while a shard is stopped.
 * @param {Selection} selection @param {number} partitions @returns {Promise<Counts | undefined>}
 */
export async function delayedCounts({ keyspace, name, signal }, partitions) {
  const options = { query: { first: partitions, read: 'eventual' }, headers: { 'Quorate-Partial': 'true' }, signal };
  return (await request('GET', path`/v1/keyspaces/${keyspace}/streams/${name}`, options)).data.delayed;
}

/** @param {Counts} counts */
export const delayedSummary = ({ records, next_ms }) =>
  next_ms === null ? 'None' : `${plural(records, 'record')}, the next at ${dueText(next_ms)}`;

/** The list moves while the user reads it, so each dialog repeats the value. @param {string} effect @param {Content} of */
export const effectView = (effect, of) => [
  h('p', effect),
  facts([['Value', h('span.mono.wrap', text(of.value_base64))]]),
];

/**
 * A client can replace a delayed record or a schedule under its name while a dialog shows the earlier record.
 * @param {Content} shown
 */
export const unreplaced = (shown) => ({ 'If-Match': `"${shown.tag}"` });

/**
 * @param {import('../../lib/once.js').Sender} once @param {Selection} selection @param {string} method
 * @param {Delayed} record @param {object} [json]
 */
async function change(once, { keyspace, name }, method, record, json) {
  const url = path`/v1/keyspaces/${keyspace}/streams/${name}/delayed/${record.id}`;
  const { data } = await once(method, url, { json, headers: unreplaced(record) });
  if (!data.found) throw new Error('Nothing has changed: the record was already appended or cancelled.');
}

/** @param {Selection} selection @param {Delayed} record @param {() => unknown} after */
const moveToNow = (selection, record, after) =>
  act({
    title: `Append ${printable(record.id)} now`,
    action: 'Append now',
    body: effectView(`The record stops waiting, and is appended to partition ${record.partition}.`, record),
    command: () => cli('delayed move', { 'delay-ms': 0, keyspace: selection.keyspace }, selection.name, record.id),
    async run(once) {
      // Any past time means now, whatever the browser's clock says.
      await change(once, selection, 'PATCH', record, { deliver_at_ms: 0 });
      return `Record ${printable(record.id)} is due.`;
    },
    after,
  });

/** @param {Selection} selection @param {Delayed} record @param {() => unknown} after */
function move(selection, record, after) {
  const due = dueInput(time(record.deliver_at_ms));
  return act({
    title: `Move ${printable(record.id)}`,
    action: 'Move',
    body: [effectView('The record gets another time.', record), due.element],
    command: () => cli('delayed move', { ...due.flags(), keyspace: selection.keyspace }, selection.name, record.id),
    async run(once) {
      await change(once, selection, 'PATCH', record, due.read());
      return `Moved record ${printable(record.id)}.`;
    },
    after,
  });
}

/** @param {Selection} selection @param {Delayed} record */
const inspect = ({ keyspace, name }, record) =>
  dialog({
    title: `Delayed record ${printable(record.id)}`,
    wide: true,
    body: h(
      'div.stack',
      contentView(record, [
        ['Due', dueText(record.deliver_at_ms)],
        ['Partition', record.partition],
      ]),
      cli('delayed show', { keyspace }, name, record.id),
    ),
  });

/**
 * The items of a list of delayed records or schedules: a page, or the item with the name in the search field.
 * @param {Selection} selection @param {'delayed' | 'schedules'} route @param {string} label
 * @param {() => unknown} refresh
 */
export function searchable(selection, route, label, refresh) {
  const pages = pager(refresh);
  let sought = '';
  const onchange = (/** @type {any} */ event) => {
    sought = event.currentTarget.value;
    refresh();
  };
  const [one, many] = route === 'delayed' ? ['record', 'records'] : ['schedule', 'schedules'];
  const url = `${streamUrl(selection)}/${route}`;
  return {
    search: h('input', { type: 'search', placeholder: label, 'aria-label': label, onchange }),
    /** @param {string} nouns @returns {Promise<{items: any[], none: Element, bar: Element?}>} */
    async load(nouns) {
      if (sought) {
        const none = empty(`No ${nouns} with the name ${printable(sought)}`, 'Only a whole name is found.');
        const item = (await read(url + path`/${sought}`, {}, selection.signal))[one];
        return { items: item ? [item] : [], none, bar: null };
      }
      const page = await read(url, { after: pages.cursor, limit: PAGE_ROWS }, selection.signal);
      const none = empty(`No ${nouns}${pages.cursor ? ' on this page' : ''}`);
      return { items: page[many], none, bar: pages.view(page.next) };
    },
  };
}

/** @param {Selection} selection @param {Delayed} record @param {() => unknown} after */
const cancel = (selection, record, after) =>
  act({
    title: `Cancel ${printable(record.id)}`,
    action: 'Cancel the record',
    name: record.id,
    body: effectView('The record is removed, and never appears in the stream.', record),
    command: () => cli('delayed cancel', { keyspace: selection.keyspace }, selection.name, record.id),
    async run(once) {
      await change(once, selection, 'DELETE', record);
      return `Cancelled record ${printable(record.id)}.`;
    },
    after,
  });

/** @param {Selection} selection @param {HTMLElement} root @param {() => unknown} changed */
export function delayedView(selection, root, changed) {
  const list = searchable(selection, 'delayed', 'Name or ID of a record', () => refresh());
  const after = () => Promise.all([refresh(), changed()]);
  // The list needs more permissions than the counts, so its problem replaces only the list.
  const body = h('div');
  root.append(card('Delayed records', body, list.search));

  /** @param {Delayed} record */
  const actions = (record) =>
    h(
      'div.row.end.actions',
      button('Append now', () => moveToNow(selection, record, after)),
      button('Move', () => move(selection, record, after)),
      button('Cancel', () => cancel(selection, record, after), { kind: 'danger' }),
    );

  const refresh = live(selection.signal, body, 3000, async () => {
    const { items, none, bar } = await list.load('delayed records');
    return [
      table(
        [
          { title: 'ID', class: 'mono wrap', cell: (record) => printable(record.id, 60) },
          { title: 'Due', cell: (record) => dueText(record.deliver_at_ms) },
          { title: 'Partition', class: 'num', cell: (record) => record.partition },
          { title: 'Key', class: 'mono wrap', cell: (record) => text(record.key_base64) },
          { title: 'Value', class: 'mono wrap', cell: (record) => text(record.value_base64) },
          { title: '', class: 'num', cell: actions },
        ],
        /** @type {Delayed[]} */ (items),
        {
          label: 'Delayed records',
          key: (record) => record.id,
          onselect: (record) => inspect(selection, record),
          empty: none,
        },
      ),
      bar,
    ];
  });
}
