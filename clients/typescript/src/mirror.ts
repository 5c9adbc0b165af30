// A local copy of a prefix, which a list and a watch keep current.

import type { Channel } from './channel.js';
import { type Bytes, keyText, toBytes } from './encoding.js';
import { aborted, invalid, isTemporary, notApplied, QuorateError } from './errors.js';
import { Feed } from './feed.js';
import type { Item } from './items.js';
import type { Keyspace, Page } from './keyspace.js';
import { CALL_OPTIONS, checkOptions } from './options.js';
import { ATTEMPT_MS, backoffMs, PATIENCE_MS } from './policy.js';
import type { CallOptions } from './request.js';
import { duration, Scope, sleep } from './scope.js';
import { decodeChange } from './watch.js';

const PROBES_MAX = 64;
const RELOAD_PAUSE_MS = 1000;

export interface MirrorOptions {
  /** Time between the strong reads that bound the staleness. The default is 1 s. */
  refreshMs?: number;
  /** Limits the first load. By default, it begins again after temporary errors for 60 s. */
  timeoutMs?: number;
  /** Ends the first load. Only `close` ends the mirror. */
  signal?: AbortSignal;
}

/** The result of a strong read: a copy at this position has every write that was acknowledged before `sentAt`. */
interface Probe {
  sentAt: number;
  position: string;
}

/** Reads never wait or fail: during an outage the mirror keeps its keys, and `stalenessMs` grows. */
export class Mirror implements Iterable<Item> {
  #items = new Map<string, Item>();
  #position = '';
  #movedAt = 0;
  #currentAt = 0;
  #error: unknown;
  #feed: Feed | undefined;
  /** The probes whose positions the copy has not reached, oldest first. */
  #probes: Probe[] = [];
  readonly #waiters = new Map<Scope, number>();
  readonly #scope: Scope;

  private constructor(
    private readonly keyspace: Keyspace,
    private readonly channel: Channel,
    private readonly prefix: Uint8Array,
  ) {
    this.#scope = new Scope(channel.transport.lifetime);
  }

  /** Use `Keyspace.mirror`. */
  static async start(keyspace: Keyspace, channel: Channel, prefix: Bytes, options: MirrorOptions): Promise<Mirror> {
    checkOptions(options, [...CALL_OPTIONS, 'refreshMs']);
    const refreshMs = duration('refreshMs', options.refreshMs ?? 1000);
    const mirror = new Mirror(keyspace, channel, toBytes(prefix));
    try {
      await mirror.#loadFirst(options);
    } catch (error) {
      mirror.close();
      throw error;
    }
    void mirror.#follow();
    void mirror.#refresh(refreshMs);
    return mirror;
  }

  /** Looks up a whole key, including the prefix. Callers share the item, and must not change its bytes. */
  get(key: Bytes): Item | undefined {
    return this.#items.get(keyText(key));
  }

  /** Iterates over the present keys, in no particular order. */
  [Symbol.iterator](): Iterator<Item> {
    return [...this.#items.values()].values();
  }

  get size(): number {
    return this.#items.size;
  }

  get position(): string {
    return this.#position;
  }

  /** The mirror has every write that was acknowledged longer ago than this. */
  get stalenessMs(): number {
    return performance.now() - this.#currentAt;
  }

  /** The last failure since the mirror was known to be current. */
  get error(): unknown {
    return this.#error;
  }

  /** Waits until the mirror has every write that was acknowledged before this call. A timeout reports `error`. */
  async sync(options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    const { signal, timeoutMs = this.channel.transport.timeoutMs } = options;
    const [calledAt, limitMs] = [performance.now(), duration('timeoutMs', timeoutMs)];
    const waiter = new Scope(signal, this.#scope.signal).limit(limitMs);
    this.#waiters.set(waiter, calledAt);
    await this.#probe(waiter.signal);
    await waiter.ended();
    this.#waiters.delete(waiter);
    if (this.#currentAt >= calledAt) return;
    const ending = aborted(waiter.signal);
    throw ending.code === 'DEADLINE_EXCEEDED' && this.#error instanceof QuorateError ? this.#error : ending;
  }

  close(): void {
    this.#scope.end(notApplied('CANCELLED', 'the mirror is closed', 'create a new mirror'));
  }

  async #loadFirst({ signal, timeoutMs }: MirrorOptions): Promise<void> {
    const limitMs = duration('timeoutMs', timeoutMs ?? Infinity);
    const until = performance.now() + (timeoutMs ?? PATIENCE_MS);
    const scope = new Scope(signal, this.#scope).limit(limitMs);
    try {
      for (let failures = 1; ; failures++) {
        try {
          return await this.#load(scope.signal);
        } catch (error) {
          if (!isTemporary(error) || performance.now() >= until) throw error;
          if (!(await sleep(backoffMs(failures), scope))) throw scope.isCancelled ? aborted(scope) : error;
        }
      }
    } finally {
      scope.end();
    }
  }

  async #load(signal?: AbortSignal): Promise<void> {
    const [sentAt, items] = [performance.now(), new Map<string, Item>()];
    let position = '';
    for await (const page of this.keyspace.pages(this.prefix, { read: 'strong', signal })) {
      for (const item of page.items) items.set(item.key, item);
      position = positionOf(page);
    }
    this.#items = items;
    this.#probes = [{ sentAt, position }, ...this.#probes.filter((probe) => probe.sentAt > sentAt)];
    this.#advance(position);
  }

  async #follow(): Promise<void> {
    const { signal } = this.#scope;
    do {
      try {
        if (this.#feed) await this.#load(signal);
        this.#feed = new Feed(this.channel, { prefix: this.prefix }, this.#position);
        for await (const event of this.#feed.events(PATIENCE_MS, signal)) {
          for (const change of event.event === 'changes' ? decodeChange(event).events : []) {
            if (change.type === 'put') this.#items.set(change.key, change);
            else this.#items.delete(change.key);
          }
          this.#advance(this.#feed.position);
        }
      } catch (error) {
        this.#error = error;
      }
    } while (await sleep(RELOAD_PAUSE_MS, signal));
  }

  /** A silent watch proves nothing, since its node may be cut off. Only strong reads bound the staleness. */
  async #refresh(refreshMs: number): Promise<void> {
    while (await sleep(refreshMs, this.#scope.signal)) {
      const [oldest] = this.#probes;
      if (oldest && performance.now() - Math.max(oldest.sentAt, this.#movedAt) > ATTEMPT_MS) {
        this.#movedAt = performance.now();
        this.#feed?.leaveNode();
      }
      await this.#probe(this.#scope.signal);
    }
  }

  async #probe(signal: AbortSignal): Promise<void> {
    const sentAt = performance.now();
    try {
      const page = await this.keyspace.list(this.prefix, {
        read: 'strong',
        limit: 1,
        keysOnly: true,
        snapshot: false,
        signal,
      });
      this.#probes.splice(PROBES_MAX - 1, 1, { sentAt, position: positionOf(page) });
      this.#advance(this.#position);
    } catch (error) {
      if (!signal.aborted) this.#error = error;
    }
  }

  #advance(position: string): void {
    if (position !== this.#position) this.#movedAt = performance.now();
    this.#position = position;
    for (const probe of this.#probes.filter((probe) => hasReached(position, probe.position))) {
      this.#currentAt = Math.max(this.#currentAt, probe.sentAt);
      this.#error = undefined;
    }
    this.#probes = this.#probes.filter((probe) => probe.sentAt > this.#currentAt);
    for (const [waiter, calledAt] of this.#waiters) if (calledAt <= this.#currentAt) waiter.end();
  }
}

function positionOf({ position, receipt }: Page): string {
  if (position !== undefined && receipt.delivered === 'linearizable') return position;
  throw invalid('the list is not strong, or has no position', 'use a Raft keyspace, and finalize any upgrade');
}

export function hasReached(position: string, goal: string): boolean {
  const [revisions, goals] = [position.split(','), goal.split(',')];
  return (
    revisions.length === goals.length && goals.every((each, shard) => BigInt(revisions[shard] ?? 0) >= BigInt(each))
  );
}
