// One keyspace: its keys, and the handles for everything else in it.

import type { Channel } from './channel.js';
import { Consumer, type ConsumerOptions } from './consumer.js';
import { DurableFunction, type FunctionOptions, listFunctions } from './durable.js';
import { Election } from './election.js';
import {
  type Bytes,
  exact,
  type Integer,
  keyText,
  optionalBytes,
  segment,
  toBytes,
  type WireInteger,
} from './encoding.js';
import { hasCode, invalid } from './errors.js';
import { Group, type GroupSummary, listGroups } from './group.js';
import { decodeItem, type Entry, type Item, type WireItem, withContent } from './items.js';
import { Lease, type LeaseOptions } from './lease.js';
import { acquire, heldByAnother, Lock, type LockOptions } from './lock.js';
import { getMany } from './many.js';
import { Mirror, type MirrorOptions } from './mirror.js';
import { checkOptions, EXPIRY_OPTIONS, encodeExpiry, READ_OPTIONS } from './options.js';
import type { Receipt } from './receipt.js';
import type { FunctionBody } from './replay.js';
import {
  type CallOptions,
  type ConditionalOptions,
  condition,
  printable,
  type ReadOptions,
  type WriteOptions,
} from './request.js';
import { PAGE_KEYS, type Transaction } from './run.js';
import type { FunctionInfo } from './runs.js';
import { countdown } from './scope.js';
import { Stream } from './stream.js';
import { type Transacted, transact } from './transact.js';
import { type Committer, FunctionCall, type TransactionOptions } from './transaction.js';
import type { Branches, Expiry } from './txn.js';
import { Counter, MapValue, SetValue, Siblings, SortedSet } from './values.js';
import { Watch, type WatchOptions } from './watch.js';

const PUT_OPTIONS = ['ifRevision', ...EXPIRY_OPTIONS];
const LIST_OPTIONS = ['start', 'end', 'descending', 'limit', 'keysOnly', 'cursor', 'at', 'snapshot'];

export interface ListOptions extends ReadOptions {
  /** The lowest key, and the key after the highest, in both directions. */
  start?: Bytes;
  end?: Bytes;
  /** Begins at the highest key. */
  descending?: boolean;
  /** Keys on a page. The default is 1000, and more take several requests. */
  limit?: number;
  /** Leaves the values empty. */
  keysOnly?: boolean;
  /** The previous page's `next`. */
  cursor?: string;
  /** The first page's `position`, so that all pages show one state. */
  at?: string;
  /** By default, a strong list's position is one instant also for later pages. That can pause writes briefly. */
  snapshot?: boolean;
}

export interface Page {
  items: Item[];
  /** The cursor of the next page. A short page need not be the last. */
  next: string | undefined;
  /** A watch `after` this position misses and repeats nothing. Leaderless and degraded pages have none. */
  position: string | undefined;
  receipt: Receipt;
}

export interface Written {
  /** 0 if the write was acknowledged before its commit. */
  revision: bigint;
  receipt: Receipt;
}

/** A handle for one keyspace. Writes get an idempotency key, so the client's retries apply nothing twice. */
export class Keyspace {
  readonly name: string;
  readonly #channel: Channel;

  /** Use `Client.keyspace`. */
  constructor(channel: Channel) {
    this.name = channel.keyspace;
    this.#channel = channel;
  }

  /** Returns a handle whose writes fail with `FENCED` once the lock with this `fence` is lost. */
  fenced(fence: string): Keyspace {
    return new Keyspace(this.#channel.withFence(printable('the fence', fence)));
  }

  /** Reads a key, now or at a past `revision`. A missing key is no error: check `exists`. */
  async get(key: Bytes, options: ReadOptions & { revision?: Integer } = {}): Promise<Entry> {
    const name = keyText(key);
    const revision = options.revision === undefined ? undefined : exact(options.revision);
    try {
      const { headers, body, receipt } = await this.#channel.get(`/keys/${segment(key)}`, { revision }, options, {
        key,
        takes: ['revision'],
      });
      const number = (field: string) => BigInt(headers.get(`quorate-${field}`) ?? 0);
      const revisions = { createRevision: number('create-revision'), modRevision: number('mod-revision') };
      return withContent({ exists: true, key: name, ...revisions, version: number('version'), receipt }, body);
    } catch (error) {
      const receipt = hasCode(error, 'KEY_NOT_FOUND') && error.problem.receipt;
      if (!receipt) throw error;
      return { exists: false, key: name, createRevision: 0n, modRevision: 0n, version: 0n, receipt };
    }
  }

  /** Reads keys independently, with one request for up to 1,024 keys and 4 MiB, and returns a result for each. */
  getMany(keys: readonly Bytes[], options: ReadOptions = {}): Promise<Entry[]> {
    return getMany(this.#channel, keys, options);
  }

  /** Returns the time at which a key ends, by the cluster's clocks. A missing or lasting key has none. */
  async expiry(key: Bytes, options?: ReadOptions): Promise<Date | undefined> {
    try {
      type Wire = { expires_ms: WireInteger | null };
      const { json } = await this.#channel.get<Wire>(`/values/${segment(key)}`, { part: 'expiry' }, options, { key });
      return json.expires_ms === null ? undefined : new Date(Number(json.expires_ms));
    } catch (error) {
      if (hasCode(error, 'KEY_NOT_FOUND')) return undefined;
      throw error;
    }
  }

  /** Sets a key to exactly these bytes. */
  async put(key: Bytes, value: Bytes, options: ConditionalOptions & Expiry = {}): Promise<Written> {
    const [path, query, body] = [`/keys/${segment(key)}`, encodeExpiry(options), toBytes(value)];
    const { json, receipt } = await this.#channel.send<{ revision: WireInteger | null }>(
      { method: 'PUT', path, kind: 'write', query, headers: condition(options), body, key, takes: PUT_OPTIONS },
      options,
    );
    return { revision: BigInt(json.revision ?? 0), receipt };
  }

  /** Removes a key. A missing key is no error. */
  async delete(key: Bytes, options: ConditionalOptions = {}): Promise<Written & { existed: boolean | undefined }> {
    const headers = condition(options);
    if (headers['if-none-match'])
      throw invalid('a delete with ifRevision 0 has no effect', "pass the key's modRevision");
    const { json, receipt } = await this.#channel.send<{ revision: WireInteger | null; existed?: boolean }>(
      {
        method: 'DELETE',
        path: `/keys/${segment(key)}`,
        kind: 'write',
        headers,
        key,
        takes: ['ifRevision'],
      },
      options,
    );
    return { revision: BigInt(json.revision ?? 0), existed: json.existed, receipt };
  }

  /** Returns one page of the keys with a prefix. `scan` returns all keys. */
  async list(prefix: Bytes, options: ListOptions = {}): Promise<Page> {
    checkOptions(options, [...READ_OPTIONS, ...LIST_OPTIONS]);
    const { start, end, limit = PAGE_KEYS, keysOnly, cursor, at, snapshot = true, descending } = options;
    if (limit > PAGE_KEYS) return this.#listLong(prefix, limit, options);
    const range = {
      prefix: toBytes(prefix).length > 0 ? prefix : undefined,
      start: optionalBytes(start),
      end: optionalBytes(end),
    };
    const query = {
      ...range,
      limit,
      values: !keysOnly,
      cursor,
      at,
      snapshot,
      descending: descending || undefined,
    };
    type Wire = { items: WireItem[]; next: string | null; position?: string };
    const { json, receipt } = await this.#channel.get<Wire>('/keys', query, options, { takes: LIST_OPTIONS });
    return { items: json.items.map(decodeItem), next: json.next ?? undefined, position: json.position, receipt };
  }

  async #listLong(prefix: Bytes, limit: number, options: ListOptions): Promise<Page> {
    const leftMs = countdown(options.timeoutMs ?? this.#channel.transport.timeoutMs);
    const page = await this.list(prefix, { ...options, limit: PAGE_KEYS });
    while (page.next !== undefined && page.items.length < limit) {
      const rest = { limit: Math.min(PAGE_KEYS, limit - page.items.length), cursor: page.next, at: page.position };
      const { items, next } = await this.list(prefix, { ...options, ...rest, timeoutMs: leftMs() });
      page.items.push(...items);
      page.next = next;
    }
    return page;
  }

  /** Iterates over all pages, at the first page's position. It fails with `COMPACTED` if that history is removed. */
  async *pages(prefix: Bytes, options: ListOptions = {}): AsyncGenerator<Page, void> {
    let page = await this.list(prefix, options);
    for (let at: string | undefined; page.next !== undefined;) {
      const cursor = page.next;
      at ??= page.position;
      yield page;
      page = await this.list(prefix, { ...options, cursor, at });
    }
    yield page;
  }

  /** Iterates over the keys with a prefix, in order. A strong scan shows one instant, or fails. */
  async *scan(prefix: Bytes, options?: ListOptions): AsyncGenerator<Item, void> {
    for await (const page of this.pages(prefix, options)) yield* page.items;
  }

  /** Applies `then` if all compares of `when` hold, and else `otherwise`. Check the result's `succeeded`. */
  transact(branches: Branches, options?: WriteOptions): Promise<Transacted> {
    return transact(this.#channel, branches, options);
  }

  /**
   * Runs a function, and commits its writes if none of its reads has changed. After a conflict the function runs again,
   * so it must have no other effects. It never runs again after an unknown outcome.
   */
  transaction<T>(body: (tx: Transaction) => T | Promise<T>, options: TransactionOptions = {}): Promise<T> {
    return this.#transaction(body, options);
  }

  async #transaction<T>(body: (tx: Transaction) => T | Promise<T>, options: TransactionOptions, commit?: Committer) {
    const { turns } = this.#channel.transport;
    const keyspaceOf = (channel: Channel) => new Keyspace(channel);
    try {
      return await new FunctionCall(keyspaceOf, this.#channel, turns.enter(this.name), body, options, commit).result();
    } finally {
      turns.leave(this.name);
    }
  }

  /** Watches a key or a prefix. The watch has every change after this promise resolves, or `after` a position. */
  watch(options: WatchOptions = {}): Promise<Watch> {
    return Watch.start(this.#channel, options);
  }

  /** Loads the keys with a prefix into memory, and keeps them current until the mirror is closed. */
  mirror(prefix: Bytes, options: MirrorOptions = {}): Promise<Mirror> {
    return Mirror.start(this, this.#channel, prefix, options);
  }

  /** Grants a lease, and renews it until it is revoked or lost. */
  lease(options: LeaseOptions = {}): Promise<Lease> {
    return Lease.grant(this.#channel, options);
  }

  /** Waits for a lock, and holds it until `release`. It fails with `DEADLINE_EXCEEDED` after `waitMs`. */
  async lock(name: string, options: LockOptions = {}): Promise<Lock> {
    const grant = await acquire(this.#channel, name, undefined, options, 60_000);
    if (!grant) throw heldByAnother(name);
    return new Lock(this, grant);
  }

  /** Takes a free lock. Returns undefined if another client holds the lock. */
  async tryLock(name: string, options: LockOptions = {}): Promise<Lock | undefined> {
    const grant = await acquire(this.#channel, name, undefined, options, 0);
    return grant && new Lock(this, grant);
  }

  /**
   * Holds a lock while a function runs. Afterwards, it fails with `LEASE_NOT_FOUND` if the lock was lost meanwhile.
   * Other failures of the release are not reported, and the lock then expires.
   */
  async withLock<T>(name: string, work: (lock: Lock) => T | Promise<T>, options?: LockOptions): Promise<T> {
    const lock = await this.lock(name, options);
    let hasReturned = false;
    try {
      const result = await work(lock);
      hasReturned = true;
      return result;
    } finally {
      // A failed release must not hide the result or the error of the work.
      await lock.release().catch((error) => {
        if (hasReturned && hasCode(error, 'LEASE_NOT_FOUND')) throw error;
      });
    }
  }

  election(name: string): Election {
    return new Election(this, this.#channel, name);
  }

  /** Returns a counter, in a keyspace with `values = counter`. */
  counter(key: Bytes): Counter {
    return new Counter(this.#channel, key, 'counter');
  }

  /** Returns a set, in a keyspace with `values = set`. To set a key, use `put`. */
  set(key: Bytes): SetValue {
    return new SetValue(this.#channel, key, 'set');
  }

  /** Returns a map, in a keyspace with `values = map`. */
  map(key: Bytes): MapValue {
    return new MapValue(this.#channel, key, 'map');
  }

  /** Returns a set with scores, in a keyspace with `values = sorted_set`. */
  sortedSet(key: Bytes): SortedSet {
    return new SortedSet(this.#channel, key, 'sorted_set');
  }

  /** Returns a key's concurrent values, in a keyspace with `values = siblings`. */
  siblings(key: Bytes): Siblings {
    return new Siblings(this.#channel, key, 'siblings');
  }

  stream(name: string): Stream {
    return new Stream(this.#channel, name);
  }

  /** Returns a member of a consumer group. The first delivery creates the group. */
  consumer(options: ConsumerOptions): Consumer {
    return new Consumer(this.#channel, options);
  }

  /** Returns a shared group, whose workers take single records as jobs. This sends no request. */
  group(name: string): Group {
    return new Group(this.#channel, name);
  }

  /** Iterates over the groups of all kinds, by name. */
  groups(options?: ReadOptions): AsyncGenerator<GroupSummary, void> {
    return listGroups(this.#channel, options);
  }

  /** Returns a durable function, and sends no request. Only a worker needs its code. */
  function<Input = unknown, Result = unknown>(
    name: string,
    body?: FunctionBody<Input, Result>,
    options?: FunctionOptions,
  ): DurableFunction<Input, Result> {
    const home = { channel: this.#channel, transaction: this.#transaction.bind(this) };
    return new DurableFunction(home, name, body, options);
  }

  /** Returns the durable functions with the numbers of their runs, by name. */
  functions(options?: CallOptions): Promise<FunctionInfo[]> {
    return listFunctions(this.#channel, options);
  }
}
