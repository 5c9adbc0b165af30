// Conflicting transaction functions of one client take turns. That saves commits that would fail; the compares alone
// ensure the isolation.

import { Slots } from './policy.js';
import type { Scope } from './scope.js';

/** Longest time for which a turn blocks others, since a function may be slow, or may wait for another function. */
const TURN_MS_MAX = 2000;
const REQUESTS_MAX = 32;
const CONTENDED_MAX = 2;

/** The keys from `start` and below `end`, in the form of `toBinary`. An empty `end` has no limit. */
export interface Span {
  start: string;
  end: string;
}

export function contains({ start, end }: Span, key: string): boolean {
  return start <= key && (end === '' || key < end);
}

/** The keys that a run has read and written. */
export interface Footprint {
  reads: Set<string>;
  spans: Span[];
  writes: string[];
}

function changes({ writes }: Footprint, { reads, spans }: Footprint): boolean {
  return writes.some((key) => reads.has(key) || spans.some((span) => contains(span, key)));
}

export interface Turn {
  footprint: Footprint;
  number: number;
  /** The waiters to check when this turn ends. */
  blocked: Turn[];
  wait?: Scope;
  lapse?: ReturnType<typeof setTimeout>;
}

/** The turns for each key. */
class Index extends Map<string, Set<Turn>> {
  enter(keys: Iterable<string>, turn: Turn): void {
    for (const key of keys) this.set(key, (this.get(key) ?? new Set<Turn>()).add(turn));
  }

  leave(keys: Iterable<string>, turn: Turn): void {
    for (const key of keys) if (this.get(key)?.delete(turn) && this.get(key)?.size === 0) this.delete(key);
  }

  any(keys: Iterable<string>): Turn | undefined {
    for (const key of keys) for (const turn of this.get(key) ?? []) return turn;
    return undefined;
  }
}

/** The turns of one keyspace. A turn is free if it conflicts with no holder, nor with the oldest waiter. */
export class Turns {
  /** Every request of a function needs one of these slots. */
  readonly requests = new Slots(REQUESTS_MAX);
  readonly #newcomers = new Slots(REQUESTS_MAX);
  readonly #contended = new Slots(CONTENDED_MAX);
  readonly #waitingWriters = new Index();
  readonly #holders = new Set<Turn>();
  readonly #listers = new Set<Turn>();
  readonly #readers = new Index();
  readonly #writers = new Index();
  readonly #waiters = new Set<Turn>();
  #oldest: Turn | undefined;
  #count = 0;

  /**
   * Takes a further slot for a call's first request, so that a crowd of new calls cannot delay the calls that have
   * begun. Few such requests read a key that a waiter writes, since their runs will probably be repeated.
   */
  async admitNewcomer(readKeys: string[], scope: Scope, until: number): Promise<Slots> {
    await this.#newcomers.acquire(scope, until);
    if (!this.#waitingWriters.any(readKeys)) return this.#newcomers;
    this.#newcomers.release();
    await this.#contended.acquire(scope, until);
    return this.#contended;
  }

  tryTake(footprint: Footprint): Turn | undefined {
    const turn = { footprint, number: this.#count++, blocked: [] };
    if (this.#blocker(turn)) return undefined;
    this.#grant(turn);
    return turn;
  }

  /** Waits for a turn, and ends the scope. Returns undefined if the scope ends first. */
  async take(footprint: Footprint, wait: Scope): Promise<Turn | undefined> {
    const turn = { footprint, number: this.#count++, blocked: [], wait };
    this.#waiters.add(turn);
    this.#waitingWriters.enter(footprint.writes, turn);
    this.#oldest ??= turn;
    this.#admit(turn);
    await wait.ended();
    if (!this.#waiters.has(turn)) return turn;
    this.end(turn);
    return undefined;
  }

  update(turn: Turn, footprint: Footprint): void {
    if (!this.#holders.has(turn)) return;
    this.#leave(turn);
    turn.footprint = footprint;
    this.#enter(turn);
  }

  end(turn: Turn): void {
    clearTimeout(turn.lapse);
    this.#leave(turn);
    for (const waiter of turn.blocked.splice(0).sort((a, b) => a.number - b.number)) this.#admit(waiter);
  }

  #admit(waiter: Turn): void {
    if (waiter.wait?.aborted) return;
    const blocker = this.#blocker(waiter);
    if (blocker) blocker.blocked.push(waiter);
    else this.#grant(waiter);
  }

  #blocker(turn: Turn): Turn | undefined {
    const own = turn.footprint;
    const conflicts = ({ footprint }: Turn) => changes(own, footprint) || changes(footprint, own);
    const holder = this.#writers.any(own.reads) ?? this.#readers.any(own.writes);
    if (holder) return holder;
    for (const other of own.spans.length > 0 ? this.#holders : this.#listers) if (conflicts(other)) return other;
    return this.#oldest && this.#oldest !== turn && conflicts(this.#oldest) ? this.#oldest : undefined;
  }

  #grant(turn: Turn): void {
    this.#leave(turn);
    this.#enter(turn);
    turn.lapse = setTimeout(() => this.end(turn), TURN_MS_MAX);
    turn.wait?.end();
  }

  #enter(turn: Turn): void {
    this.#holders.add(turn);
    if (turn.footprint.spans.length > 0) this.#listers.add(turn);
    this.#readers.enter(turn.footprint.reads, turn);
    this.#writers.enter(turn.footprint.writes, turn);
  }

  #leave(turn: Turn): void {
    if (this.#waiters.delete(turn)) this.#waitingWriters.leave(turn.footprint.writes, turn);
    if (turn === this.#oldest) [this.#oldest] = this.#waiters;
    if (!this.#holders.delete(turn)) return;
    this.#listers.delete(turn);
    this.#readers.leave(turn.footprint.reads, turn);
    this.#writers.leave(turn.footprint.writes, turn);
  }
}
