// The value of the selected key.

import { Problem } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { receiptView } from '../../lib/explain.js';
import { count, duration, plural, time } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { tupleText } from '../../lib/tuple.js';
import { button, card, empty, facts, live, notice, pager, reveal, stat, table } from '../../lib/ui.js';
import { fromBase64, printable, toBase64, toBytes, valueView } from '../../lib/value.js';
import { contentOf, remainingMs } from './guard.js';
import { collectionView } from './redis.js';
import { REFRESH_MS } from './store.js';
import { deleteKey, writeKey } from './write.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {import('../../lib/dom.js').Child} Child */
/**
 * The state of a key that the user has seen. `content` is the result of the read with the query `part`.
 * @typedef {{mod_revision: string, version: string, create_revision: string, bytes?: Uint8Array,
 *   context?: string, isHead?: boolean, lease?: string, ttlMs?: number, content?: string,
 *   part?: import('../../lib/api.js').Query}} Current
 */

const PAGE_ROWS = 25;

/** @param {Store} store @param {(written: import('./write.js').Written | undefined) => void} onWritten */
export function detailPanel(store, onWritten) {
  const element = h('div');
  const pages = pager(() => refresh());
  const identity = () => [toBase64(store.bytes('key')), store.level, store.revision].join();
  let shown = identity();

  const refresh = live(store.page.signal, element, REFRESH_MS, async () => {
    const key = store.bytes('key');
    if (!key.length) return card(null, empty('No key is selected', 'Select a key to see its value and its receipt.'));
    const { level: read, revision } = store;
    const session = read === 'causal' && store.session;
    const commandLine = store.command(store.isTyped ? ['value', 'show'] : ['get'], key, [], {
      read,
      revision,
      session,
    });
    const tuple = tupleText(key);
    const decoded = tuple && facts([['Tuple', h('span.mono.wrap', tuple)]]);
    /** @param {Child[]} parts @param {Child[]} actions */
    const view = (parts, ...actions) =>
      card(h('span.mono.wrap', printable(key, 400)), h('div.stack', decoded, parts, commandLine), ...actions);
    try {
      const { current, content, receipt } = await (store.isTyped
        ? readTyped(store, key, pages)
        : readPlain(store, key, pages));
      if (!store.hasConditions) current.ttlMs = await readTtlMs(store, key);
      const expires = current.ttlMs !== undefined && facts([['Expires', `in ${duration(current.ttlMs)}`]]);
      const edit = async () => onWritten(await writeKey(store, key, current));
      const remove = async () => onWritten(await deleteKey(store, key, current));
      return view(
        [content, expires, store.hasConditions && revisionsView(store, current), receiptView(receipt)],
        // A Redis-only key has no value to edit.
        !revision && !current.isHead && button('Edit', edit),
        !revision && button('Delete', remove, { kind: 'danger', icon: 'trash' }),
      );
    } catch (error) {
      if (!(error instanceof Problem && error.code === 'KEY_NOT_FOUND')) throw error;
      const create = async () => onWritten(await writeKey(store, key, null));
      const title = revision ? `The key did not exist at revision ${revision}` : 'The key does not exist';
      return view([empty(title), receiptView(error.receipt)], !revision && button('Create', create, { icon: 'plus' }));
    }
  });

  async function follow() {
    if (shown === identity()) return;
    shown = identity();
    pages.reset();
    await refresh();
    if (store.bytes('key').length) reveal(element);
  }

  return { element, follow, refresh };
}

/** @param {Store} store @param {Current} current */
function revisionsView(store, { mod_revision, create_revision, version }) {
  const earlier = href('keys', store.params({ revision: String(BigInt(mod_revision) - 1n) }));
  const hasEarlier = store.hasHistory && Number(version) > 1;
  return facts([
    ['Version', h('span.row', String(version), hasEarlier && h('a', { href: earlier }, 'Show the previous version'))],
    ['Changed', `at revision ${mod_revision}`],
    ['Created', `at revision ${create_revision}`],
  ]);
}

/** @param {Store} store @param {Uint8Array} key @param {ReturnType<typeof pager>} pages */
async function readPlain(store, key, pages) {
  const query = { read: store.level, revision: store.revision };
  const { headers, bytes, receipt } = await store
    .send('GET', store.urlOf('keys', key), { query, raw: true })
    .catch((error) => readNotice(store, key, query, error));
  const [mod_revision, create_revision, version] = ['mod-revision', 'create-revision', 'version'].map(
    (name) => headers.get(`quorate-${name}`) ?? '0',
  );
  const collection = await collectionView(store, key, bytes, pages, PAGE_ROWS);
  const lease = headers.get('quorate-lease') ?? undefined;
  /** @type {Current} */
  const current = { mod_revision, create_revision, version, bytes, isHead: collection?.isHead, lease };
  if (!store.hasConditions) current.content = contentOf({ data: undefined, bytes });
  const expiry = lease && (await expiryView(store, lease));
  return { current, content: [collection?.content ?? valueView(bytes), expiry], receipt };
}

/**
 * A Redis-only key has no value to read, but a list has its notice.
 * @param {Store} store @param {Uint8Array} key @param {Record<string, any>} query @param {unknown} error
 */
async function readNotice(store, key, query, error) {
  if (!(error instanceof Problem && error.code === 'INVALID_ARGUMENT')) throw error;
  const [{ headers }, { data, receipt }] = await Promise.all([
    store.send('HEAD', store.urlOf('keys', key), { query, raw: true }),
    store.send('GET', `${store.url}/keys`, { query: { ...query, prefix: key, limit: 1, values: true } }),
  ]).catch(() => Promise.reject(error));
  if (data.items[0]?.key_base64 !== toBase64(key)) throw error;
  return { headers, bytes: fromBase64(data.items[0].value_base64), receipt };
}

/** The lease of a key, which may stand for a Redis expiry. @param {Store} store @param {string} lease */
async function expiryView(store, lease) {
  const when = await store.send('GET', `${store.url}/leases/${lease}`, { query: { limit: 1 } }).then(
    ({ data }) => `in ${duration(data.remaining_ms)}, `,
    (error) => {
      // The lease has ended, no leader knows its time, or the user may not read leases.
      if (error instanceof Problem) return '';
      throw error;
    },
  );
  const link = h('a', { href: href('locks', { keyspace: store.name, lease }) }, lease);
  return facts([['Expires', [`${when}with lease `, link]]]);
}

/** The time to live of a leaderless key, which has no lease. @param {Store} store @param {Uint8Array} key */
async function readTtlMs(store, key) {
  const query = { part: 'expiry', read: store.level };
  return remainingMs(await store.send('GET', store.urlOf('values', key), { query }));
}

/** Sets are read in pages. @param {Store} store @param {Uint8Array} key @param {ReturnType<typeof pager>} pages */
async function readTyped(store, key, pages) {
  const next = pages.cursor;
  const part =
    store.kind === 'set'
      ? { part: 'members', limit: PAGE_ROWS, start: next === undefined ? null : toBytes(next) }
      : store.kind === 'sorted_set' && { part: 'scores', limit: PAGE_ROWS, skip: next };
  const response = await store.send('GET', store.urlOf('values', key), { query: { ...part, read: store.level } });
  const { data, receipt } = response;
  /** @param {any[]} rows @param {Record<string, (row: any) => Child>} cells */
  const listed = (rows, cells) => {
    const columns = Object.entries(cells).map(([title, cell]) => ({ title, cell, class: 'mono' }));
    const paged = part ? { rows, bar: pages.view(data.next) } : pages.slice(rows, PAGE_ROWS);
    const total = h('p.muted.small', plural(data.total ?? rows.length, columns[0].title.toLowerCase()));
    return [table(columns, paged.rows, { label: 'Content of the value' }), total, paged.bar];
  };
  /** @type {Record<string, () => Child>} */
  const views = {
    counter: () => stat('Counter', typeof data.value === 'number' ? count(data.value) : data.value),
    set: () => listed(data.members, { Member: (member) => printable(member) }),
    sorted_set: () => listed(data.scores, { Member: (row) => printable(row.member), Score: (row) => row.score }),
    map: () => listed(data.value, { Field: (row) => printable(row.field), Kind: (row) => row.kind, Value: fieldText }),
    siblings: () => [
      data.value.length > 1 && notice('warn', 'These values were written concurrently', 'An edit replaces them all.'),
      listed(data.value, { Sibling: (row) => printable(row.value), Written: (row) => time(row.written_ms) }),
    ],
  };
  /** @type {Current} */
  const current = { ...data, part: { ...part }, content: contentOf(response) };
  return { current, content: views[store.kind](), receipt };
}

/** @param {{kind: string, value: any}} field */
function fieldText({ kind, value }) {
  if (kind === 'counter') return String(value);
  if (kind !== 'set') return printable(value ?? '');
  const members = value.slice(0, 10).map((/** @type {string} */ member) => printable(member, 40));
  return members.join(', ') + (value.length > 10 ? `, … (${count(value.length)})` : '');
}
