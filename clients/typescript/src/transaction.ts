// A transaction as a function. Its reads become compares, and its writes wait for the commit.

import type { Channel } from './channel.js';
import { type Bytes, fromBinary, toBinary, toBytes, toText, writeJson } from './encoding.js';
import { aborted, amended, invalid, isTemporary, notApplied, QuorateError } from './errors.js';
import { type Content, type Lookup, withContent } from './items.js';
import type { Keyspace } from './keyspace.js';
import { backoffMs, outcomeAfter } from './policy.js';
import type { Receipt } from './receipt.js';
import type { NewRecord } from './records.js';
import type { CallOptions, ReadOptions, WriteOptions } from './request.js';
import { duration, Scope, sleep, throwIfAborted } from './scope.js';
import { encodeBranches } from './transact.js';
import * as txn from './txn.js';

/** The server's limit on the compares of a transaction. */
const GUARDS_MAX = 1024;
/** Shortest pause before a commit is sent again, which the retry budget does not limit. */
const SETTLE_PAUSE_MS = 500;
/** A repeated commit must outlast a queue for held keys. */
const SETTLE_ATTEMPT_MS = 10_000;

export interface TransactionOptions extends CallOptions {
  /** Time after which a conflict or an unknown outcome fails the call. The default is 30 s. */
  retryMs?: number;
}

/** The view of one run of a transaction's function. Reads include the run's own writes. */
export interface Transaction {
  get(key: Bytes): Promise<Lookup>;
  /** Returns all keys with a prefix, in order. A new key under the prefix is a conflict too. */
  list(prefix: Bytes): Promise<(Content & { key: string })[]>;
  put(key: Bytes, value: Bytes, expiry?: txn.Expiry): void;
  delete(key: Bytes): void;
  append(stream: string, record: NewRecord | Bytes): void;
}

/** The reads and writes of one run. Keys have the form of `toBinary`. */
class Run implements Transaction {
  readonly guards: txn.Compare[] = [];
  /** The error of a read. It prevents the commit, even if the function catches it. */
  failedRead: unknown;
  pendingReads = 0;
  hasEnded = false;
  readonly #reads = new Map<string, Uint8Array | undefined>();
  readonly #listed = new Set<string>();
  readonly #writes = new Map<string, { value?: Uint8Array; operation: txn.Operation }>();
  readonly #appends: txn.Operation[] = [];

  constructor(
    private readonly keyspace: Keyspace,
    private readonly options: ReadOptions,
  ) {}

  get operations(): txn.Operation[] {
    return [...Array.from(this.#writes.values(), ({ operation }) => operation), ...this.#appends];
  }

  get(key: Bytes): Promise<Lookup> {
    return this.#reading(async () => {
      const name = toBinary(key);
      if (!this.#writes.has(name) && !this.#reads.has(name)) {
        const entry = await this.keyspace.get(key, this.options);
        requireStrong(entry.receipt);
        this.#record(name, entry);
      }
      const value = this.#valueOf(name);
      return value ? withContent({ exists: true }, value) : { exists: false };
    });
  }

  list(prefix: Bytes): Promise<(Content & { key: string })[]> {
    return this.#reading(async () => {
      const start = toBinary(prefix);
      if (!this.#listed.has(start)) await this.#load(start);
      const names = [...new Set([...this.#reads.keys(), ...this.#writes.keys()])];
      return names.sort().flatMap((name) => {
        const value = name.startsWith(start) && this.#valueOf(name);
        return value ? withContent({ key: toText(fromBinary(name)) }, value) : [];
      });
    });
  }

  put(key: Bytes, value: Bytes, expiry?: txn.Expiry): void {
    this.#requireOpen();
    this.#writes.set(toBinary(key), { value: toBytes(value), operation: txn.put(key, value, expiry) });
  }

  delete(key: Bytes): void {
    this.#requireOpen();
    this.#writes.set(toBinary(key), { operation: txn.delete(key) });
  }

  append(stream: string, record: NewRecord | Bytes): void {
    this.#requireOpen();
    this.#appends.push(txn.append(stream, record));
  }

  /** Guards each key, and each gap between keys. One revision cannot guard a range, since shards count separately. */
  async #load(prefix: string): Promise<void> {
    let start = prefix || '\0';
    const guardGap = (end: string) => {
      if (start !== end) this.#guard(txn.absent({ start: fromBinary(start), end: fromBinary(end) }));
    };
    for await (const page of this.keyspace.pages(fromBinary(prefix), { ...this.options, snapshot: false })) {
      requireStrong(page.receipt);
      for (const item of page.items) {
        const name = toBinary(item.key);
        guardGap(name);
        this.#record(name, item);
        start = `${name}\0`;
      }
    }
    guardGap(prefix.replace(/\xff+$/, '').replace(/.$/s, (last) => String.fromCharCode(last.charCodeAt(0) + 1)));
    this.#listed.add(prefix);
  }

  /** Keeps only the first read of a key, so that the function sees the value that the guard names. */
  #record(name: string, { value, modRevision }: { value?: Uint8Array; modRevision: bigint }): void {
    if (this.#reads.has(name)) return;
    if (value && modRevision === 0n) throw unguardable('has no revision');
    this.#guard(txn.unchanged(fromBinary(name), modRevision));
    this.#reads.set(name, value);
  }

  #guard(compare: txn.Compare): void {
    if (this.guards.length === GUARDS_MAX) {
      throw invalid(
        `the reads need more than ${GUARDS_MAX} compares`,
        'read fewer keys: a listed key needs two compares',
      );
    }
    this.guards.push(compare);
  }

  #valueOf(name: string): Uint8Array | undefined {
    const write = this.#writes.get(name);
    return (write ? write.value : this.#reads.get(name))?.slice();
  }

  async #reading<T>(read: () => Promise<T>): Promise<T> {
    this.#requireOpen();
    this.pendingReads++;
    try {
      return await read();
    } catch (error) {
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

function unguardable(reason: string): QuorateError {
  return invalid(`a transaction cannot guard a read that ${reason}`, 'use a Raft keyspace with a majority');
}

function requireStrong({ delivered }: Receipt): void {
  if (delivered !== 'linearizable') throw unguardable(`is ${delivered}`);
}

export async function runTransaction<T>(
  keyspace: Keyspace,
  channel: Channel,
  body: (tx: Transaction) => T | Promise<T>,
  { retryMs = 30_000, signal, timeoutMs }: TransactionOptions,
): Promise<T> {
  const until = performance.now() + duration('retryMs', retryMs);
  const options = { signal, timeoutMs, read: 'strong' } as const;
  for (let runs = 1; ; runs++) {
    throwIfAborted(signal);
    const run = new Run(keyspace, options);
    const [ending] = await Promise.allSettled([(async () => body(run))()]);
    run.hasEnded = true;
    if (run.failedRead) throw run.failedRead;
    if (ending.status === 'rejected') {
      // The function may have failed only because it saw half of another transaction.
      if (await isConsistent(channel, run, options)) throw ending.reason;
    } else {
      if (run.pendingReads > 0) throw invalid("the transaction's function returned during a read", 'await every read');
      const hasWrites = run.operations.length > 0;
      if (await (hasWrites ? commit(channel, run, options, until) : isConsistent(channel, run, options)))
        return ending.value;
    }
    const pauseMs = backoffMs(runs);
    if (performance.now() + pauseMs >= until) {
      throw notApplied(
        'CONFLICT',
        `other writes changed the reads of all ${runs} runs`,
        'call again, or raise retryMs',
      );
    }
    await sleep(pauseMs, signal);
  }
}

/** Returns whether the reads were all true at one instant. */
async function isConsistent(channel: Channel, { guards }: Run, options: ReadOptions): Promise<boolean> {
  if (guards.length <= 1) return true;
  const body = writeJson(encodeBranches({ when: guards }));
  const reply = await channel.send<{ succeeded: boolean }>(
    { method: 'POST', path: '/txn', kind: 'read', body },
    options,
  );
  return reply.json.succeeded;
}

/**
 * Commits, and settles an unknown outcome under the commit's key. The caller cannot do that: another run would send
 * another request, which the key does not cover.
 */
async function commit(channel: Channel, run: Run, options: CallOptions, until: number): Promise<boolean> {
  const body = writeJson(encodeBranches({ when: run.guards, then: run.operations }));
  const send = (options: WriteOptions, attemptMs?: number) =>
    channel
      .send<{ succeeded: boolean }>({ method: 'POST', path: '/txn', kind: 'write', body, attemptMs }, options)
      .then(
        ({ json }) => json.succeeded,
        (error: unknown) => (error instanceof QuorateError ? error : Promise.reject(error)),
      );
  const first = await send(options);
  if (typeof first === 'boolean') return first;
  if (first.applied !== 'unknown') throw first;
  const { idempotencyKey } = first.problem;
  const scope = new Scope(options.signal, channel.transport.lifetime.signal).limit(until - performance.now());
  const { signal } = scope;
  try {
    let mayPass = idempotencyKey !== undefined && isTemporary(first);
    while (mayPass && (await sleep(SETTLE_PAUSE_MS * (1 + Math.random()), signal))) {
      const result = await send({ ...options, idempotencyKey, signal }, SETTLE_ATTEMPT_MS);
      if (typeof result === 'boolean') return result;
      if (outcomeAfter('unknown', result.problem, true) !== 'unknown') throw result;
      mayPass = isTemporary(result);
    }
    const isCancelled = signal.aborted && signal.reason?.name !== 'TimeoutError';
    const nextStep = 'read the keys to learn whether the commit happened';
    throw amended(isCancelled ? aborted(signal) : first, { applied: 'unknown', idempotencyKey: undefined, nextStep });
  } finally {
    scope.end();
  }
}
