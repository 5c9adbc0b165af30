// The busiest keys, shards and users, and the largest keys.
import { get } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { bytes, compact, nodeList, sentence } from '../lib/format.js';
import { go, href } from '../lib/router.js';
import { badge, card, header, keyspacePicker, live, manualLink, meter, notice, select, table } from '../lib/ui.js';
import { printable } from '../lib/value.js';

/** @typedef {import('../lib/ui.js').Column<any>} Column */

const LIMITS = ['10', '25', '50'];
/** The page of each kind of row, and its parameter for the name. @type {Record<string, string[]>} */
const PLACES = {
  key: ['keys', 'key'],
  range: ['keys', 'start'],
  lock: ['locks', 'lock'],
  stream: ['streams', 'stream'],
};
/** @type {Column} */
const KEYSPACE = { title: 'Keyspace', cell: (row) => row.keyspace };
/** @type {Column} */
const SHARD = { title: 'Shard', cell: (row) => row.shard };
/** @type {Column} */
const KEY = {
  title: 'Key',
  class: 'top-name',
  cell({ keyspace, key, kind = 'key' }) {
    const label = kind !== 'key' && [' ', badge(kind === 'range' ? 'start of a range' : kind)];
    if (key == null) return [h('span.muted', 'Hidden: you may not read it'), label];
    const [page, name] = PLACES[kind] ?? PLACES.key;
    const selection = typeof key === 'string' ? { [name]: key } : { [`${name}64`]: key.base64 };
    return [h('a', { href: href(page, { keyspace, ...selection }) }, h('code', printable(key) || '""')), label];
  },
};
/** @type {Column} */
const USER = {
  title: 'User',
  class: 'top-name',
  cell: (row) => [printable(row.name), ' ', h('span.muted.small', row.api, !row.logged_in && ', no login')],
};

/** @param {number[]} nodes */
const missing = (nodes) =>
  nodes.length > 0 &&
  notice('warn', `The part of ${nodeList(nodes)} is missing. `, 'If an upgrade is pending, finalize it first.');

/** @param {string} label @param {Column} subject @param {any[]} rows @param {number} total Operations a second. */
function busiestCard(label, subject, rows, total) {
  const percent = (/** @type {number} */ part) => `~${Math.min(Math.round(100 * part), 100)} %`;
  /** @type {Column[]} */
  const columns = [
    subject,
    KEYSPACE,
    { title: 'Ops/s', class: 'num', cell: ({ estimate }) => `~${compact(estimate.per_s)}` },
    { title: 'Writes', class: 'num', cell: ({ estimate: { reads, writes } }) => percent(writes / (reads + writes)) },
    { title: 'Share', cell: ({ estimate: { per_s } }) => meter(per_s / total, `${percent(per_s / total)} of all`) },
  ];
  const list = table(columns, rows, { label, empty: 'No operations in the last minute' });
  return card(label, list, badge('estimated'));
}

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const query = { keyspace: page.params.get('keyspace'), limit: page.params.get('limit') };
  const { keyspaces } = await keyspacePicker(page);
  const names = [['', 'All keyspaces'], ...keyspaces.map(({ name }) => name)];
  const limits = LIMITS.map((limit) => [limit, `${limit} rows`]);
  const [busiest, largest] = [h('div.stack'), h('div.stack')];
  const text = 'The load of the last minute over all nodes and APIs, and the largest values. ~ marks an ';
  page.root.append(
    header(
      'Top',
      [text, manualLink('docs/operating/slow.md#hot-and-large-keys', 'estimate'), '.'],
      select(names, query.keyspace ?? '', (keyspace) => go('top', { ...query, keyspace }), 'Keyspace'),
      select(limits, query.limit ?? LIMITS[0], (limit) => go('top', { ...query, limit }), 'Rows'),
    ),
    h('div.split.top-lists', busiest, largest),
  );
  live(page.signal, busiest, 2000, async () => {
    const { keys, shards, users, estimate, missing_nodes } = await get('/v1/top', query);
    return [
      missing(missing_nodes),
      busiestCard('Busiest keys', KEY, keys, estimate.per_s),
      busiestCard('Busiest shards', SHARD, shards, estimate.per_s),
      busiestCard('Busiest users', USER, users, estimate.per_s),
    ];
  });
  live(page.signal, largest, 5000, async () => {
    const { keys, incomplete, missing_nodes } = await get('/v1/top/largest', query);
    /** @type {Column} */
    const size = { title: 'Size', class: 'num', cell: (row) => [row.estimated && '~', bytes(row.bytes)] };
    return [
      missing(missing_nodes),
      card('Largest keys', table([KEY, KEYSPACE, size], keys, { label: 'Largest keys', empty: 'No keys found' })),
      incomplete.map((/** @type {any} */ scan) => notice('info', `${scan.keyspace}: `, sentence(scan.message))),
    ];
  });
}
