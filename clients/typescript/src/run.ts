// One run of a transaction's function. Its reads become compares, and its writes wait for the commit.

import type { Channel } from './channel.js';
import { type Consumer, type Delivery, USE } from './consumer.js';
import type { IfWaiting, ScheduleTimes } from './delayed.js';
import { type Bytes, fromBinary, type Integer, int64, toBinary, toBytes, toText } from './encoding.js';
import { amended, hasCode, invalid, QuorateError } from './errors.js';
import { type Content, decodeItem, type Item, type Lookup, type WireItem, withContent } from './items.js';
import type { Job } from './job.js';
import type { Keyspace } from './keyspace.js';
import { checkArray, checkOptions, checkSurplus, EXPIRY_OPTIONS, type Expiry, encodeExpiry } from './options.js';
import type { Receipt } from './receipt.js';
import type { Due, NewRecord } from './records.js';
import type { ReadOptions } from './request.js';
import { type FunctionName, functionName, type RunKey } from './runs.js';
import { transact } from './transact.js';
import { contains, type Footprint, type Span } from './turns.js';
import * as txn from './txn.js';

/** The server's limit on the compares, and on the operations, of a transaction. */
const GUARDS_MAX = 1024;
/** The server's limit on the keys of a page. */
export const PAGE_KEYS = 1000;

export interface RangeOptions {
  /** The lowest key, and the key after the highest, in both directions. */
  start?: Bytes;
  end?: Bytes;
  /** The most keys to return. Changes beyond the keys that were read are no conflict. */
  limit?: number;
  descending?: boolean;
}

/** The view of one run of a transaction's function. Reads include the run's own writes. */
export interface Transaction {
  get(key: Bytes): Promise<Lookup>;
  /** Reads several keys in one request, or in several beyond 4 MiB, and returns a result for each. */
  getMany(keys: readonly Bytes[]): Promise<Lookup[]>;
  /** Returns the keys with a prefix, in order. A new key among them is a conflict too. */
  list(prefix: Bytes, options?: RangeOptions): Promise<(Content & { key: string })[]>;
  /** Returns a key's expiry. It fails after the run's own put with `ttlMs` or `lease`. */
  expiry(key: Bytes): Promise<Date | undefined>;
  put(key: Bytes, value: Bytes, expiry?: Expiry): void;
  delete(key: Bytes): void;
  /** Adds to the decimal number in a key, and keeps its expiry. It causes no conflict unless the run reads the key. */
  increment(key: Bytes, by?: Integer): void;
  append(stream: string, record: NewRecord | Bytes): void;
  /** Stores a record with `delayMs` or `deliverAtMs` under a name, which is its ID. */
  putDelayed(stream: string, name: string, record: NewRecord, options?: IfWaiting): void;
  /** Gives a delayed record another time, if it still waits. */
  moveDelayed(stream: string, id: string, due: Due): void;
  /** Removes a delayed record, if it still waits. */
  cancelDelayed(stream: string, id: string): void;
  /** Creates or replaces a schedule. */
  putSchedule(stream: string, name: string, record: NewRecord | Bytes, times: ScheduleTimes): void;
  /** Removes a schedule, if it exists. */
  deleteSchedule(stream: string, name: string): void;
  /** Starts a run of a durable function, unless a run with this ID exists. */
  start<I>(target: FunctionName<I> | string, id: string, input?: NoInfer<I>, options?: RunKey): void;
  /** Commits the records with the writes. The call fails with `CONFLICT` if the group's offset has moved. */
  commitDelivery(consumer: Consumer, delivery: Delivery): void;
  /** Finishes the job with the writes. The call fails with `FENCED` if the job is finished, or has another worker. */
  finishJob(job: Job): void;
}

type Stored = { value?: Uint8Array; modRevision: bigint };
/** An increment has `by`, a put has a `value`, and a delete has neither. */
type Write = { by?: bigint; value?: Uint8Array; expiry?: Expiry };

/** Keys have the form of `toBinary`. */
export class Run implements Transaction {
  readonly guards: txn.Compare[] = [];
  readonly offsetGuards: txn.Compare[] = [];
  /** The error of a read. It prevents the commit, even if the function catches it. */
  failedRead: unknown;
  pendingReads = 0;
  /** One request shows one instant, but several need a check. */
  requests = 0;
  hasEnded = false;
  readonly #reads = new Map<string, Stored>();
  readonly #spans: Span[] = [];
  readonly #writes = new Map<string, Write>();
  readonly #streamOperations: txn.Operation[] = [];
  readonly #partitions: string[] = [];

  constructor(
    private readonly keyspace: Keyspace,
    private readonly channel: Channel,
    private readonly options: ReadOptions,
  ) {}

  get operations(): txn.Operation[] {
    const writes = Array.from(this.#writes, ([name, { by, value, expiry }]) => {
      if (by !== undefined) return txn.increment(fromBinary(name), by);
      return value ? txn.put(fromBinary(name), value, expiry) : txn.delete(fromBinary(name));
    });
    return [...writes, ...this.#streamOperations];
  }

  get footprint(): Footprint {
    const reads = new Set([...this.#reads.keys(), ...this.#partitions]);
    return { reads, spans: [...this.#spans], writes: [...this.#writes.keys(), ...this.#partitions] };
  }

  /** A key that the caller is permitted to read. */
  get readKey(): string | undefined {
    return this.#reads.keys().next().value ?? this.#spans[0]?.start;
  }

  get(key: Bytes, ...surplus: unknown[]): Promise<Lookup> {
    return this.#reading(async () => {
      checkSurplus(surplus);
      const name = toBinary(key);
      if (this.#isUnknown(name)) await this.#loadKey(name);
      return this.#lookup(name);
    });
  }

  getMany(keys: readonly Bytes[]): Promise<Lookup[]> {
    return this.#reading(async () => {
      checkArray('keys', keys);
      const names = keys.map(toBinary);
      await this.#loadKeys([...new Set(names)].filter((name) => this.#isUnknown(name)));
      return names.map((name) => this.#lookup(name));
    });
  }

  list(prefix: Bytes, options: RangeOptions = {}): Promise<(Content & { key: string })[]> {
    return this.#reading(async () => {
      // A program may pass this method to `map`, whose second argument is an index.
      if (typeof options !== 'number') checkOptions(options, ['start', 'end', 'limit', 'descending']);
      const { limit = Infinity, descending = false } = options;
      if (!(limit >= 1) || Math.floor(limit) !== limit) throw invalid(`limit is ${limit}`, 'pass a positive integer');
      let span = spanOf(toBinary(prefix), toBinary(options.start ?? ''), toBinary(options.end ?? ''));
      if (!contains(span, span.start)) return [];
      const covers = ({ start, end }: Span) => start <= span.start && (!end || (span.end !== '' && span.end <= end));
      if (!this.#spans.some(covers)) span = await this.#loadSpan(span, limit, descending);
      const all = new Set([...this.#reads.keys(), ...this.#writes.keys()]);
      const names = [...all].filter((name) => contains(span, name)).sort();
      const items = (descending ? names.reverse() : names).flatMap((name) => {
        const { value } = this.#lookup(name);
        return value ? withContent({ key: toText(fromBinary(name)) }, value) : [];
      });
      return items.slice(0, limit);
    });
  }

  async expiry(key: Bytes): Promise<Date | undefined> {
    this.#requireOpen();
    const name = toBinary(key);
    const write = this.#writes.get(name);
    if (write && !write.expiry?.keepTtl) {
      if (write.expiry?.ttlMs === undefined && write.expiry?.lease === undefined) return undefined;
      throw invalid(
        "the expiry of the function's own put is not known before the commit",
        'read the expiry before the put',
      );
    }
    return this.#reading(async () => {
      if (!this.#reads.has(name)) await this.#loadKey(name);
      if (!this.#reads.get(name)?.value) return undefined;
      this.requests++;
      return this.keyspace.expiry(key, this.options);
    });
  }

  put(key: Bytes, value: Bytes, options: Expiry = {}): void {
    this.#requireOpen();
    checkOptions(options, EXPIRY_OPTIONS);
    const { ttl_ms: ttlMs, lease, keep_ttl: keepTtl } = encodeExpiry(options);
    const earlier = this.#writes.get(toBinary(key));
    const expiry = keepTtl && earlier ? earlier.expiry : { ttlMs, lease, keepTtl };
    this.#writes.set(toBinary(key), { value: toBytes(value), expiry });
  }

  delete(key: Bytes, ...surplus: unknown[]): void {
    checkSurplus(surplus);
    this.#requireOpen();
    this.#writes.set(toBinary(key), {});
  }

  increment(key: Bytes, by: Integer = 1, ...surplus: unknown[]): void {
    checkSurplus(surplus, ['keepTtl']);
    this.#requireOpen();
    // A transaction can change each key only once.
    const earlier = this.#writes.get(toBinary(key)) ?? { by: 0n, expiry: { keepTtl: true } };
    const change =
      earlier.by === undefined ? { value: sum(earlier.value, int64(by)) } : { by: int64(earlier.by + int64(by)) };
    this.#writes.set(toBinary(key), { ...earlier, ...change });
  }

  append(stream: string, record: NewRecord | Bytes, ...surplus: unknown[]): void {
    checkSurplus(surplus);
    this.#requireOpen();
    this.#streamOperations.push(txn.append(stream, record));
  }

  putDelayed(stream: string, name: string, record: NewRecord, options?: IfWaiting): void {
    this.#requireOpen();
    this.#streamOperations.push(txn.putDelayed(stream, name, record, options));
  }

  moveDelayed(stream: string, id: string, due: Due): void {
    this.#requireOpen();
    this.#streamOperations.push(txn.moveDelayed(stream, id, due));
  }

  cancelDelayed(stream: string, id: string): void {
    this.#requireOpen();
    this.#streamOperations.push(txn.cancelDelayed(stream, id));
  }

  putSchedule(stream: string, name: string, record: NewRecord | Bytes, times: ScheduleTimes): void {
    this.#requireOpen();
    this.#streamOperations.push(txn.putSchedule(stream, name, record, times));
  }

  deleteSchedule(stream: string, name: string): void {
    this.#requireOpen();
    this.#streamOperations.push(txn.deleteSchedule(stream, name));
  }

  start<I>(target: FunctionName<I> | string, id: string, input?: I, options?: RunKey): void {
    this.#requireOpen();
    this.#streamOperations.push(txn.start(functionName(target, this.keyspace.name), id, input, options));
  }

  commitDelivery(consumer: Consumer, delivery: Delivery): void {
    this.#requireOpen();
    if (consumer?.keyspaceName !== this.keyspace.name || !delivery) {
      throw invalid('the delivery is missing, or is of another keyspace', "poll in the transaction's keyspace");
    }
    consumer[USE]?.(delivery);
    this.offsetGuards.push(txn.committedOffset(delivery, delivery.committed));
    this.#streamOperations.push(txn.commitOffset(delivery, delivery.next, delivery.streamId));
    this.#partitions.push(`\0${delivery.group}\0${delivery.stream}\0${delivery.partition}`);
  }

  finishJob(job: Job): void {
    this.#requireOpen();
    if (job?.keyspaceName !== this.keyspace.name) {
      throw invalid('the job is missing, or is of another keyspace', "take it in the transaction's keyspace");
    }
    this.#streamOperations.push(txn.ack(job));
  }

  async #loadKey(name: string): Promise<void> {
    const entry = await this.keyspace.get(fromBinary(name), this.options);
    this.#accept(entry.receipt);
    this.#record(name, entry);
  }

  /** A node's refusal of a large read has no reason of its own, so each refused chunk is halved. */
  async #loadKeys(names: string[]): Promise<void> {
    for (let done = 0, size = GUARDS_MAX; done < names.length;) {
      const chunk = names.slice(done, done + size);
      const then = chunk.map((name) => txn.get(fromBinary(name)));
      const reply = await transact(this.channel, { then }, this.options, 'read').catch((error) => {
        if (chunk.length === 1 || !hasCode(error, 'INVALID_ARGUMENT')) throw error;
        size = Math.floor(chunk.length / 2);
      });
      if (!reply) continue;
      this.#accept(reply.receipt);
      for (const [at, name] of chunk.entries()) this.#record(name, reply.results[at]?.item ?? { modRevision: 0n });
      done += chunk.length;
    }
  }

  /** Reads and guards enough keys for the limit, and returns the span that they cover. */
  async #loadSpan(whole: Span, limit: number, descending: boolean): Promise<Span> {
    const deletes = [...this.#writes].filter(([name, w]) => !w.value && w.by === undefined && contains(whole, name));
    const count = limit + deletes.length;
    const { items, digest } = await this.#fetch(whole, count, descending);
    const last = items[count - 1]?.[0];
    const span = last === undefined ? whole : { ...whole, ...(descending ? { start: last } : { end: `${last}\0` }) };
    const range = { key_base64: btoa(span.start), range_end_base64: btoa(span.end) };
    this.#guard({ compare: { ...range, target: 'digest', result: 'equal', value: digest } });
    for (const [name, item] of items) if (!this.#reads.has(name)) this.#reads.set(name, item);
    this.#spans.push(span);
    return span;
  }

  async #fetch({ start, end }: Span, count: number, descending: boolean) {
    const range = { start: fromBinary(start), end: end ? fromBinary(end) : undefined };
    const items: [string, Item][] = [];
    let digest = '0';
    let cursor: string | undefined;
    do {
      const limit = Math.min(PAGE_KEYS, count - items.length);
      const query = { ...range, descending: descending || undefined, limit, cursor, values: true };
      type Wire = { items: WireItem[]; next: string | null; digest: string };
      const page: { json: Wire; receipt: Receipt } = await this.channel.send<Wire>(
        { method: 'GET', path: '/keys', kind: 'read', query, headers: { 'quorate-digest': digest } },
        this.options,
      );
      this.#accept(page.receipt);
      for (const item of page.json.items) items.push([atob(item.key_base64), decodeItem(item)]);
      [digest, cursor] = [page.json.digest, page.json.next ?? undefined];
    } while (cursor !== undefined && items.length < count);
    return { items, digest };
  }

  /** The function sees only the first read of a key. A different later read makes the commit fail. */
  #record(name: string, { value, modRevision }: Stored): void {
    const first = this.#reads.get(name);
    if (value && modRevision === 0n) throw unguardable('has no revision');
    if (first?.modRevision !== modRevision) this.#guard(txn.unchanged(fromBinary(name), modRevision));
    if (!first) this.#reads.set(name, { value, modRevision });
  }

  #guard(compare: txn.Compare): void {
    if (this.guards.length === GUARDS_MAX) throw tooManyGuards();
    this.guards.push(compare);
  }

  #accept({ delivered }: Receipt): void {
    this.requests++;
    if (delivered !== 'linearizable') throw unguardable(`is ${delivered}`);
  }

  #isUnknown(name: string): boolean {
    const write = this.#writes.get(name);
    return !this.#reads.has(name) && (!write || write.by !== undefined);
  }

  #lookup(name: string): Lookup {
    const [write, stored] = [this.#writes.get(name), this.#reads.get(name)];
    const value = write?.by === undefined ? (write ?? stored)?.value?.slice() : sum(stored?.value, write.by);
    return value ? withContent({ exists: true }, value) : { exists: false };
  }

  async #reading<T>(read: () => Promise<T>): Promise<T> {
    this.#requireOpen();
    this.pendingReads++;
    try {
      return await read();
    } catch (cause) {
      const isLeaderless = cause instanceof QuorateError && cause.problem.reason === 'leaderless';
      const nextStep = 'run the function in a keyspace with replication = raft';
      const error = isLeaderless ? amended(cause, { nextStep }) : cause;
      this.failedRead ??= error;
      throw error;
    } finally {
      this.pendingReads--;
    }
  }

  #requireOpen(): void {
    if (this.hasEnded) throw invalid("the transaction's function has returned", 'await all work inside the function');
  }
}

function spanOf(prefix: string, start: string, end: string): Span {
  const after = prefix.replace(/\xff+$/, '').replace(/.$/s, (last) => String.fromCharCode(last.charCodeAt(0) + 1));
  return { start: (start > prefix ? start : prefix) || '\0', end: !end || (after && after < end) ? after : end };
}

function sum(value: Uint8Array | undefined, by: bigint): Uint8Array {
  const text = value ? toText(value) : '0';
  if (!/^-?\d+$/.test(text)) throw invalid('an incremented key has no decimal integer', 'put a number into the key');
  return toBytes(String(int64(int64(BigInt(text)) + by)));
}

function tooManyGuards(): QuorateError {
  const nextStep = 'read fewer keys, or list them: a list needs only one compare';
  return invalid(`the reads need more than ${GUARDS_MAX} compares`, nextStep);
}

function unguardable(reason: string): QuorateError {
  return invalid(`a transaction cannot guard a read that ${reason}`, 'use a Raft keyspace with a majority');
}
