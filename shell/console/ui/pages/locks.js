// Leases, and their locks. Each holder or waiter of the lock NAME has the key NAME/LEASE, bound to its lease.
import { act, cli, scopeNote } from '../lib/action.js';
import { get, path } from '../lib/api.js';
import { bodyOf, getAll, problemOf } from '../lib/batch.js';
import { h } from '../lib/dom.js';
import { command, problemView } from '../lib/explain.js';
import { count, duration, list, plural } from '../lib/format.js';
import { badge, button, card, empty, header, keyspacePicker, live, meter, pager, table } from '../lib/ui.js';
import { fromBase64, printable } from '../lib/value.js';

/** @typedef {{id: string, ttl_ms: number, remaining_ms: number, keys: {key: string, key_base64: string}[]}} Lease */

const [LEASES, KEYS, LOCKS, PLACES] = [25, 16, 50, 100];

/** @param {Lease | undefined} lease */
function remaining(lease) {
  if (!lease) return '–';
  const text = `${duration(lease.remaining_ms)} of ${duration(lease.ttl_ms)}`;
  return h('span.remaining', meter(lease.remaining_ms / lease.ttl_ms, text), text);
}

/** A percent-encoded name as text. @param {string} name */
const readable = (name) =>
  printable(
    Uint8Array.from(name.match(/%..|./g) ?? [], (part) =>
      part.length > 1 ? parseInt(part.slice(1), 16) : part.charCodeAt(0),
    ),
  );

/** @param {import('../lib/router.js').Page} page */
export default async function show(page) {
  const {
    name: keyspace,
    keyspaces,
    picker,
  } = await keyspacePicker(page, (one) => one.contract.replication === 'raft');
  const base = path`/v1/keyspaces/${keyspace}`;
  const note = scopeNote('The list has only the leases on whose keys you have read or write.');
  const content = h('div.stack');
  const pages = pager(() => refresh());
  const find = h('input', {
    type: 'search',
    placeholder: 'Name of a lock',
    'aria-label': 'Name of a lock',
    onchange: (event) => select(encodeURIComponent(event.currentTarget.value)),
  });
  page.root.append(header('Locks', 'Holders and waiters, and the leases that keep them alive.', find, picker), content);

  /** @param {string} lock The name, percent-encoded, since it may be any bytes. */
  function select(lock) {
    page.set({ lock: lock || null });
    refresh();
  }

  /** The leases that have not ended meanwhile. @param {string[]} ids @returns {Promise<Map<string, Lease>>} */
  async function details(ids) {
    const parts = await getAll([...new Set(ids)].map((id) => `${base}/leases/${id}?limit=${KEYS}`));
    return new Map(
      parts
        .filter((part) => part.status !== 404)
        .map(bodyOf)
        .map((lease) => [lease.id, lease]),
    );
  }

  /** A page of leases through all shards. The cursor is `SHARD:LEASE`. @param {number} shards */
  async function listLeases(shards) {
    const [first, after] = (pages.cursor ?? '0:').split(':');
    const paths = Array.from(
      { length: shards - first },
      (_, at) => `${base}/leases?shard=${Number(first) + at}&limit=${LEASES}${after && !at ? `&after=${after}` : ''}`,
    );
    const found = [];
    for (const [at, part] of (await getAll(paths)).entries()) {
      const { leases, next } = bodyOf(part);
      found.push(
        ...leases.map((/** @type {any} */ lease) => ({ ...lease, cursor: `${Number(first) + at}:${lease.id}` })),
      );
      if (next || found.length > LEASES) {
        const rows = found.slice(0, LEASES);
        return { rows, next: rows.at(-1).cursor };
      }
    }
    return { rows: found, next: null };
  }

  /** @param {string} id @param {string} [lock] */
  const revoke = (id, lock) =>
    button('Revoke', async () => {
      const { keys } = await get(`${base}/leases/${id}`, { limit: KEYS });
      const names = keys.map((/** @type {any} */ key) => readable(key.key));
      await act({
        title: `Revoke the lease ${id}`,
        action: 'Revoke',
        name: lock ? readable(lock) : id,
        body: [
          h(
            'p',
            'The client loses all its locks, and its later writes with a fence are rejected. ' +
              'A write without a fence is still applied.',
          ),
          names.length > 0 && h('p.wrap', `Deleted keys${names.length < KEYS ? '' : ' include'}: ${list(names)}`),
        ],
        command: () => cli('lease revoke', { keyspace }, id),
        async run(once) {
          const { data } = await once('DELETE', `${base}/leases/${id}`);
          return `Revoked the lease, and deleted ${plural(data.keys, 'key')}.`;
        },
        after: refresh,
      });
    });

  /** @param {string} lock */
  async function queue(lock) {
    const [state, places] = await getAll([`${base}/locks/${lock}`, `${base}/keys?prefix=${lock}/&limit=${PLACES}`]);
    const close = button('Close', () => select(''), { kind: 'quiet' });
    if (state.status !== 200) return card(readable(lock), problemView(problemOf(state)), close);
    const { holder, waiters } = state.json;
    if (!holder) return card(readable(lock), empty('No client holds this lock'), close);
    const depth = readable(lock).split('/').length + 1;
    /** @type {{lease: string, token: number}[]} */
    const others = (places.json.items ?? [])
      .map((/** @type {any} */ item) => ({ parts: atob(item.key_base64).split('/'), token: item.create_revision }))
      .filter((/** @type {any} */ { parts, token }) => parts.length === depth && token > holder.token)
      .map((/** @type {any} */ { parts, token }) => ({ lease: parts.at(-1), token }))
      .filter((/** @type {any} */ { lease }) => /^([1-9a-f][0-9a-f]{0,14}|[1-7][0-9a-f]{15})$/.test(lease));
    const first = [holder, ...others.sort((a, b) => a.token - b.token).slice(0, LEASES)];
    const leases = await details(first.map((place) => place.lease));
    const rows = first.filter((place) => leases.has(place.lease));
    return card(
      `Queue of ${readable(lock)}`,
      [
        table(
          [
            { title: 'State', cell: (place) => (place === holder ? badge('Holds', 'ok') : badge('Waits')) },
            { title: 'Fencing token', class: 'num', cell: (place) => place.token },
            { title: 'Lease', class: 'mono', cell: (place) => place.lease },
            { title: 'Remaining', cell: (place) => remaining(leases.get(place.lease)) },
            { title: '', class: 'num', cell: (place) => revoke(place.lease, lock) },
          ],
          rows,
          { label: 'Queue', key: (place) => place.lease },
        ),
        waiters >= rows.length && h('p.muted.small', `The table omits some of the ${plural(waiters, 'waiter')}.`),
      ],
      close,
    );
  }

  const refresh = live(page.signal, content, 2000, async () => {
    const selected = page.params.get('lock')?.replace(/[^\w%~./-]/gu, encodeURIComponent);
    const { rows, next } = await listLeases(keyspaces.find(({ name }) => name === keyspace)?.contract.shards ?? 1);
    const leases = await details(rows.map((row) => row.id));
    const names = [
      ...new Set(
        [...leases.values()].flatMap(({ id, keys }) =>
          keys.flatMap(({ key }) => key.match(new RegExp(`^(.+)(?:/|%2F)${id}$`))?.[1] ?? []),
        ),
      ),
    ].sort();
    const states = await getAll(names.slice(0, LOCKS).map((name) => `${base}/locks/${name}`));
    const locks = states.flatMap(({ json }, at) => (json.holder ? [{ ...json, name: names[at] }] : []));
    const denied = states.find((state) => state.status === 403);
    const holders = await details(locks.map((lock) => lock.holder.lease).filter((id) => !leases.has(id)));
    const isPartial = next || pages.cursor || names.length > LOCKS || rows.some((row) => row.keys > KEYS);
    return [
      selected && h('div', { key: 'queue' }, await queue(selected)),
      denied && problemView(problemOf(denied)),
      card('Locks and elections', [
        table(
          [
            { title: 'Name', class: 'mono', cell: (lock) => readable(lock.name) },
            {
              title: 'Value',
              class: 'mono',
              cell: ({ holder }) => printable(fromBase64(holder.value_base64), 60) || '–',
            },
            { title: 'Fencing token', class: 'num', cell: (lock) => lock.holder.token },
            { title: 'Waiters', class: 'num', cell: (lock) => count(lock.waiters) },
            { title: 'Lease', class: 'mono', cell: (lock) => lock.holder.lease },
            {
              title: 'Remaining',
              cell: ({ holder }) => remaining(leases.get(holder.lease) ?? holders.get(holder.lease)),
            },
          ],
          locks,
          {
            label: 'Locks',
            key: (lock) => lock.name,
            selected,
            onselect: (lock) => select(lock.name),
            empty: empty(
              'No locks to show',
              'A lock appears here while a client holds it:',
              command('lock', 'nightly', '--keyspace', keyspace, '--', 'sleep', 60),
            ),
          },
        ),
        isPartial && h('p.muted.small', 'The table has only locks of the leases below. Find another lock by its name.'),
      ]),
      card('Leases', [
        table(
          [
            { title: 'Lease', class: 'mono', cell: (row) => row.id },
            { title: 'Remaining', cell: (row) => remaining(leases.get(row.id)) },
            { title: 'Keys', class: 'num', cell: (row) => count(row.keys) },
            { title: 'First key', class: 'mono', cell: (row) => readable(leases.get(row.id)?.keys[0]?.key ?? '') },
            { title: '', class: 'num', cell: (row) => revoke(row.id) },
          ],
          rows,
          { label: 'Leases', key: (row) => row.id, empty: empty('No leases to show') },
        ),
        pages.view(next),
      ]),
      note,
    ];
  });
}
