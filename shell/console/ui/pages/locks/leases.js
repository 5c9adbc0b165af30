// Reads a keyspace's leases and locks. Each holder or waiter of the lock NAME has the key NAME/LEASE, bound to its
// lease, so the leases' keys name all locks.
import { get, Problem, path } from '../../lib/api.js';
import { bodyOf, getAll, problemOf } from '../../lib/batch.js';
import { h } from '../../lib/dom.js';
import { count } from '../../lib/format.js';
import { fromPercent, toPercent } from '../../lib/key.js';
import { go, href } from '../../lib/router.js';
import { fromBase64 } from '../../lib/value.js';

/** @typedef {{id: string, ttl_ms: number, remaining_ms: number, keys: Uint8Array[], keyCount: number}} Lease */
/** @typedef {{lease: string, token: number, value_base64: string}} Place The holder, or a waiter. */
/** @typedef {{lock?: string, lease?: string}} Selection */

/** Each refresh of the lists reads at most this many leases, and this many keys of each. */
export const [LEASES_MAX, KEYS_MAX] = [500, 100];
/** The node counts no more waiters, and a page has no more keys. */
const WAITERS_MAX = 1000;
const LEASE_ID = /^([1-9a-f][0-9a-f]{0,14}|[1-7][0-9a-f]{15})$/;

/** @param {number} waiters */
const waitersText = (waiters) => `${count(waiters)}${waiters < WAITERS_MAX ? '' : ' or more'}`;

/** All names of locks here are percent-encoded, since a name may be any bytes. */
export class Leases {
  shards = 1;

  /** @param {string} keyspace @param {() => unknown} refresh */
  constructor(keyspace, refresh) {
    this.keyspace = keyspace;
    this.refresh = refresh;
    this.url = path`/v1/keyspaces/${keyspace}`;
  }

  /** A reshard changes the number while the page is open. */
  async readShards() {
    try {
      this.shards = (await get(this.url, { read: 'eventual' })).contract.shards;
    } catch (error) {
      // The next read is denied too, and names the permission that this page needs.
      if (!(error instanceof Problem && error.status === 403)) throw error;
    }
  }

  /** @param {Selection} selection */
  select(selection) {
    go('locks', { keyspace: this.keyspace, ...selection });
  }

  /** @param {Selection} selection @param {string} text */
  link(selection, text) {
    return h('a.mono', { href: href('locks', { keyspace: this.keyspace, ...selection }) }, text);
  }

  /** The leases that have not ended meanwhile. @param {string[]} ids @returns {Promise<Map<string, Lease>>} */
  async details(ids, keysMax = KEYS_MAX) {
    const parts = await getAll([...new Set(ids)].map((id) => `${this.url}${path`/leases/${id}`}?limit=${keysMax}`));
    const bodies = parts.filter((part) => part.json?.code !== 'LEASE_NOT_FOUND').map(bodyOf);
    const keyOf = (/** @type {{key_base64: string}} */ key) => fromBase64(key.key_base64);
    return new Map(
      bodies.map((body) => [body.id, { ...body, keys: body.keys.map(keyOf), keyCount: body.keys.length }]),
    );
  }

  /** The next leases through all shards. @param {{shard: number, after?: string}} [from] */
  async list(from = { shard: 0 }) {
    await this.readShards();
    /** @type {{id: string, keys: number, shard: number}[]} */
    const found = [];
    const shards = Array.from({ length: this.shards }, (_, shard) => shard).slice(from.shard);
    let hasMore = false;
    for (const shard of shards) {
      const query = { shard, after: shard === from.shard ? from.after : null, limit: LEASES_MAX };
      const { leases, next } = await get(`${this.url}/leases`, query);
      found.push(...leases.map((/** @type {any} */ lease) => ({ ...lease, shard })));
      hasMore = Boolean(next) || found.length > LEASES_MAX;
      if (hasMore) break;
    }
    const rows = found.slice(0, LEASES_MAX);
    const details = await this.details(rows.map((row) => row.id));
    const listed = rows.flatMap(({ id, keys }) => {
      const lease = details.get(id);
      return lease ? [{ ...lease, keyCount: keys }] : [];
    });
    const last = rows[rows.length - 1];
    return { listed, next: hasMore ? { shard: last.shard, after: last.id } : null };
  }

  /** With several shards, the keys of a lock without a tag are below NAME/{NAME}. @param {string} name */
  storedName(name) {
    return this.shards > 1 && !/%7[bd]/.test(name) ? `${name}/%7b${name}%7d` : name;
  }

  /** The lock in which a lease's key is a place, if any. @param {string} id @param {Uint8Array} key */
  lockOf(id, key) {
    const [, stored, lease] = /^(.+)\/(\w+)$/.exec(toPercent(key)) ?? [];
    if (lease !== id) return undefined;
    const [, name] = /^(.+)\/%7b\1%7d$/.exec(stored) ?? [];
    return name && this.storedName(name) === stored ? name : stored;
  }

  /** @param {Lease[]} leases */
  lockNames(leases) {
    return [...new Set(leases.flatMap(({ id, keys }) => keys.flatMap((key) => this.lockOf(id, key) ?? [])))].sort();
  }

  /** @param {string} name */
  lockUrl(name) {
    return `${this.url}/locks/${path`${fromPercent(name)}`}`;
  }

  /** The named locks that are still held. A user may see a lease, but not its lock. @param {string[]} names */
  async locks(names) {
    const parts = await getAll(names.map((name) => this.lockUrl(name)));
    const denial = parts.find((part) => part.status === 403);
    const states = parts.map((part) => (part.status === 403 ? {} : bodyOf(part)));
    const held = states.map((state, at) => ({ ...state, name: names[at] })).filter((state) => state.holder);
    const leases = await this.details(held.map((lock) => lock.holder.lease));
    const locks = held.map((lock) => ({
      ...lock,
      waiters: waitersText(lock.waiters),
      lease: leases.get(lock.holder.lease),
    }));
    return { locks, denial: denial && problemOf(denial) };
  }

  /** The holder and the waiters, in their order. @param {string} name */
  async queue(name) {
    await this.readShards();
    const prefix = fromPercent(`${this.storedName(toPercent(fromPercent(name)))}/`);
    const keys = `${this.url}/keys?values=true&limit=${WAITERS_MAX}&prefix=${path`${prefix}`}`;
    const [{ holder, waiters }, { items, next }] = (await getAll([this.lockUrl(name), keys])).map(bodyOf);
    /** @type {Place[]} */
    const found = items.map((/** @type {any} */ item) => ({
      lease: atob(item.key_base64).slice(prefix.length),
      token: item.create_revision,
      value_base64: item.value_base64,
    }));
    const waiting = found.filter(({ lease, token }) => LEASE_ID.test(lease) && token > holder?.token);
    /** @type {Place[]} */
    const places = holder ? [holder, ...waiting.sort((a, b) => a.token - b.token)] : [];
    return { places, waiters: waitersText(waiters), isComplete: !next };
  }
}
