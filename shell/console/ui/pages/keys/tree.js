// One level of the keys, with `/` between folders. The node skips the keys inside each folder.

import { Problem, whoami } from '../../lib/api.js';
import { h, icon, render } from '../../lib/dom.js';
import { receiptView } from '../../lib/explain.js';
import { bytes } from '../../lib/format.js';
import { keyInput } from '../../lib/key.js';
import { go, href } from '../../lib/router.js';
import { tupleText } from '../../lib/tuple.js';
import { button, card, empty, live, notice, pager } from '../../lib/ui.js';
import { fromBase64, printable, toBase64, toBytes } from '../../lib/value.js';
import { REFRESH_MS } from './store.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {{name: Uint8Array, isFolder: boolean, size?: number}} Entry */

const PAGE_ENTRIES = 50;
const SLASH = 47;

/** @param {Store} store */
export function treePanel(store) {
  const [crumbs, listing] = [h('nav.row.mono', { 'aria-label': 'Folders' }), h('div.stack')];
  const [bounds, granted] = [h('div'), h('div.stack')];
  const search = keyInput('Key or prefix');
  const open = async () => go('keys', store.params({ key: search.read() }));
  const filter = async () => go('keys', store.params({ prefix: search.read() }));
  const buttons = [
    store.hasListing && button('List', filter, { icon: 'search' }),
    button('Open', open, { icon: 'key' }),
  ];
  search.input.addEventListener(
    'keydown',
    (event) => event.key === 'Enter' && (buttons[0] || buttons[1] || null)?.click(),
  );
  const controls = [search.element, h('div.row', buttons, search.option)];
  const element = card(null, h('div.stack', controls, crumbs, bounds, granted, listing));
  if (!store.hasListing) {
    listing.append(empty('Open a key by its name', 'A Paxos keyspace replicates each key alone, and has no listing.'));
    return { element, follow() {}, refresh() {} };
  }

  const pages = pager(() => refresh());
  const query = () => ({
    prefix: store.bytes('prefix'),
    start: store.bytes('start'),
    end: store.bytes('end'),
    read: store.level,
    // Each shard has revisions of its own.
    revision: store.contract.shards === 1 ? store.revision : null,
  });
  const identity = () => JSON.stringify(query());
  let shown = '';
  /** Draws the last page again, with the current selection. @type {(() => import('../../lib/dom.js').Child) | null} */
  let view = null;

  const refresh = live(store.page.signal, listing, REFRESH_MS, async () => {
    // Each page is a view of the present, which shows the user's own changes.
    const asked = { ...query(), delimiter: '/', limit: PAGE_ENTRIES, cursor: pages.cursor, snapshot: 'false' };
    view = null;
    try {
      const { data } = await store.send('GET', `${store.url}/keys`, { query: asked });
      const isPaged = Boolean(asked.cursor || data.next);
      view = () => [entriesView(store, asked.prefix, data, isPaged), pages.view(data.next), receiptView(data.receipt)];
      render(granted);
      return view();
    } catch (error) {
      if (error instanceof Problem && error.code === 'PERMISSION_DENIED') render(granted, await grantsView(store));
      throw error;
    }
  });

  function follow() {
    const prefix = store.bytes('prefix');
    const ends = [...prefix.keys()].filter((at) => prefix[at] === SLASH || at === prefix.length - 1);
    const link = (/** @type {number} */ end, /** @type {number} */ at) => {
      const target = href('keys', store.params({ prefix: prefix.subarray(0, end + 1) }));
      return h('a.wrap', { href: target }, printable(prefix.subarray(at ? ends[at - 1] + 1 : 0, end + 1), 40));
    };
    const top = href('keys', store.params({ prefix: null, start: null, end: null }));
    render(
      crumbs,
      h('a', { href: top }, store.name),
      ends.map((end, at) => [icon('right'), link(end, at)]),
    );
    const range = rangeText(store.bytes('start'), store.bytes('end'));
    render(bounds, range && notice('info', `The list has only the keys ${range}`));
    const before = shown;
    shown = identity();
    if (before !== shown) search.write(prefix);
    if (before && before !== shown) {
      pages.reset();
      refresh();
    } else if (view) render(listing, view());
  }

  return { element, follow, refresh };
}

/** The bounds of a range in words, or nothing if it has none. @param {Uint8Array} start @param {Uint8Array} end */
const rangeText = (start, end) =>
  [start.length && `from ${printable(start)}`, end.length && `before ${printable(end)}`].filter(Boolean).join(' and ');

/** @param {Store} store @param {Uint8Array} prefix @param {boolean} isPaged */
function emptyReason(store, prefix, isPaged) {
  if (isPaged) return 'This page has no keys.';
  const hasRange = store.bytes('start').length + store.bytes('end').length > 0;
  if (prefix.length) return `No key${hasRange ? ' in this range' : ''} has this prefix.`;
  return hasRange ? 'This range has no keys.' : 'The keyspace is empty.';
}

/**
 * @param {Store} store @param {Uint8Array} prefix @param {{folders?: any[], items: any[]}} page
 * @param {boolean} isPaged
 */
function entriesView(store, prefix, { folders = [], items }, isPaged) {
  /** @type {Entry[]} */
  const entries = [
    ...folders.map((folder) => ({ name: fromBase64(folder.prefix_base64), isFolder: true })),
    ...items.map((item) => ({ name: fromBase64(item.key_base64), isFolder: false, size: item.value_bytes })),
  ];
  if (!entries.length) return empty('No keys', emptyReason(store, prefix, isPaged));
  const folderBytes = prefix.lastIndexOf(SLASH) + 1;
  const selected = toBase64(store.bytes('key'));
  const row = (/** @type {Entry} */ { name, isFolder, size }) => {
    const id = toBase64(name);
    const target = href('keys', store.params(isFolder ? { prefix: name } : { key: name }));
    const rest = name.length > folderBytes ? name.subarray(folderBytes) : name;
    const link = h(
      'a',
      { href: target, title: printable(name), 'aria-current': String(!isFolder && id === selected) },
      icon(isFolder ? 'folder' : 'key'),
      h('span.mono.clip.grow', tupleText(name) ?? printable(rest)),
      size !== undefined && h('span.muted.small', bytes(size)),
    );
    return h('li', { key: id }, link);
  };
  return h('ul.menu', { 'aria-label': 'Keys' }, entries.map(row));
}

/** Links to the parts of the keyspace that the user may read. @param {Store} store */
async function grantsView(store) {
  /** @type {Record<string, any>[]} */
  const grants = (await whoami()).grants;
  const readable = grants.filter(
    ({ action, keyspace, kind = 'keys' }) =>
      action === 'read' && kind === 'keys' && [store.name, '*'].includes(keyspace),
  );
  const link = (/** @type {Record<string, any>} */ grant) => {
    const [key, prefix, start, end] = ['name', 'prefix', 'start', 'end'].map((id) => toBytes(grant[id] ?? ''));
    const isKey = key.length > 0;
    const text = isKey || prefix.length ? printable(isKey ? key : prefix) : rangeText(start, end);
    const target = href('keys', store.params(isKey ? { key } : { prefix, start, end }));
    return h('li', h('a', { href: target }, icon(isKey ? 'key' : 'folder'), h('span.mono.clip', text)));
  };
  return readable.length > 0 && [h('p', 'You may read these keys:'), h('ul.menu', readable.map(link))];
}
