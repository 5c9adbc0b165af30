// Rules for retries: after which pause, and how many. Limits on concurrent calls.

import { aborted, invalid, type Problem } from './errors.js';
import type { Request } from './request.js';
import { Scope } from './scope.js';

/** Longest first wait for one node. A node reports a missing majority after 2.5 s. */
export const ATTEMPT_MS = 3000;
/** Nodes refuse a request with a time limit of 40 ms or less. */
export const ATTEMPT_MS_MIN = 50;
/** Time for which an endless iteration looks for a working node. */
export const PATIENCE_MS = 60_000;
/** Each running call needs a connection, so further calls of a keyspace wait. */
export const RUNNING_MAX = 256;

/** Returns a random pause, whose range doubles with each failure. */
export function backoffMs(failures: number): number {
  return Math.random() * Math.min(1000, 25 * 2 ** failures);
}

/** Limits the retries of all calls, so that they cannot prolong an outage. */
export class RetryBudget {
  #tokens: number;
  /** A stopping node fails all running calls at once. The reserve pays for their retries, but not for an overload. */
  #reserve: number;

  constructor(
    private readonly percent = 20,
    private readonly burst = 20,
  ) {
    if (![percent, burst].every((each) => typeof each === 'number' && each >= 0)) {
      throw invalid(`retryPercent is ${percent}, and retryBurst is ${burst}`, 'pass numbers that are not negative');
    }
    this.#tokens = burst;
    this.#reserve = percent + burst > 0 ? RUNNING_MAX : 0;
  }

  onCall(): void {
    if (this.#tokens < Math.max(1, this.burst)) this.#tokens += this.percent / 100;
    else this.#reserve = Math.min(RUNNING_MAX, this.#reserve + this.percent / 100);
  }

  take(isFailover: boolean): boolean {
    if (isFailover && this.#reserve >= 1) this.#reserve--;
    else if (this.#tokens >= 1) this.#tokens--;
    else return false;
    return true;
  }
}

/** Admits a number of calls at a time, in their order. */
export class Slots {
  readonly #waiting = new Set<Scope>();

  constructor(private free: number) {}

  /** Returns a promise only if the call must wait, which it does until a time or the end of its scope. */
  acquire(scope: Scope, until: number): Promise<void> | undefined {
    if (this.free > 0) {
      this.free--;
      return undefined;
    }
    const wait = new Scope(scope).limit(until - performance.now());
    this.#waiting.add(wait);
    return wait.ended().then(() => {
      // `release` removes the waiter that gets its slot.
      if (this.#waiting.delete(wait)) throw aborted(wait);
    });
  }

  release(): void {
    const [next] = this.#waiting;
    if (next && this.#waiting.delete(next)) next.end();
    else this.free++;
  }
}

/** Keeps a value for each keyspace while calls use it. */
export class PerKeyspace<T> {
  readonly #entries = new Map<string, { value: T; users: number }>();

  constructor(private readonly create: () => T) {}

  enter(keyspace: string): T {
    const entry = this.#entries.get(keyspace) ?? { value: this.create(), users: 0 };
    if (entry.users++ === 0) this.#entries.set(keyspace, entry);
    return entry.value;
  }

  leave(keyspace: string): void {
    const entry = this.#entries.get(keyspace);
    if (entry && --entry.users === 0) this.#entries.delete(keyspace);
  }
}

/** Returns whether the error of a write with an idempotency key also states the outcome of all earlier attempts. */
export function isDecided({ receipt, code, applied }: Problem, request: Request): boolean {
  if (applied !== 'not_applied') return applied === 'applied';
  // An error with a receipt was decided in the keyspace's order, where an applied attempt would have left its key.
  return code === 'IDEMPOTENCY_KEY_REUSED' || (receipt !== undefined && !receipt.degraded && !request.query?.remember);
}
