// Rules for retries: at which node, after which pause, and how many.

import { type Applied, aborted, type Problem } from './errors.js';
import { Scope } from './scope.js';

/** Longest first wait for one node. A node reports a missing majority after 2.5 s. */
export const ATTEMPT_MS = 3000;
/** Nodes refuse a request with a time limit of 40 ms or less. */
export const ATTEMPT_MS_MIN = 50;
/** Time for which an endless iteration looks for a working node. */
export const PATIENCE_MS = 60_000;
const AVOID_MS = 5000;
/** Each running call needs a connection, so further calls wait. */
const RUNNING_MAX = 256;
const RETRY_BURST = 20;
const RETRIES_PER_CALL = 0.2;

/** Returns a random pause, whose range doubles with each failure. */
export function backoffMs(failures: number): number {
  return Math.random() * Math.min(1000, 25 * 2 ** failures);
}

/** Keeps to one node until that node fails, and then avoids it for a while. */
export class Nodes {
  readonly #avoidedUntil = new Map<string, number>();
  #current: number;

  constructor(readonly endpoints: readonly string[]) {
    this.#current = Math.floor(Math.random() * endpoints.length);
  }

  /** Returns the next node that is not avoided, or else the node whose failure is the oldest. */
  pick(): string {
    const now = performance.now();
    const readyAt = (endpoint: string) => Math.max(now, this.#avoidedUntil.get(endpoint) ?? 0);
    const order = [...this.endpoints.slice(this.#current), ...this.endpoints.slice(0, this.#current)];
    const best = order.reduce((best, endpoint) => (readyAt(endpoint) < readyAt(best) ? endpoint : best));
    this.#current = this.endpoints.indexOf(best);
    return best;
  }

  avoid(endpoint: string): void {
    this.#avoidedUntil.set(endpoint, performance.now() + AVOID_MS);
  }
}

/** Limits the retries of all calls, so that they cannot prolong an outage. */
export class RetryBudget {
  #tokens = RETRY_BURST;
  /** A stopping node fails all running calls at once. The reserve pays for their retries, but not for an overload. */
  #reserve = RUNNING_MAX;

  onCall(): void {
    if (this.#tokens < RETRY_BURST) this.#tokens += RETRIES_PER_CALL;
    else this.#reserve = Math.min(RUNNING_MAX, this.#reserve + RETRIES_PER_CALL);
  }

  take(isFailover: boolean): boolean {
    if (isFailover && this.#reserve >= 1) this.#reserve--;
    else if (this.#tokens >= 1) this.#tokens--;
    else return false;
    return true;
  }
}

/** Admits `RUNNING_MAX` calls at a time, in their order. */
export class CallSlots {
  #free = RUNNING_MAX;
  readonly #waiting = new Set<Scope>();

  async acquire(signal: AbortSignal): Promise<void> {
    if (this.#free > 0) {
      this.#free--;
      return;
    }
    const turn = new Scope(signal);
    this.#waiting.add(turn);
    await turn.ended();
    // `release` removes the waiter that gets its slot.
    if (this.#waiting.delete(turn)) throw aborted(signal);
  }

  release(): void {
    const [next] = this.#waiting;
    if (next && this.#waiting.delete(next)) next.end();
    else this.#free++;
  }
}

/** Returns whether any attempt applied a write, given the earlier attempts and the latest failure. */
export function outcomeAfter(earlier: Applied, { receipt, code, applied }: Problem, hasKey: boolean): Applied {
  // An error with a receipt was decided in the keyspace's order, where an applied attempt would have left its key.
  const isDecided = (receipt && !receipt.degraded) || code === 'IDEMPOTENCY_KEY_REUSED';
  if (isDecided && hasKey && applied === 'not_applied') return applied;
  return applied === 'applied' || earlier === 'not_applied' ? applied : earlier;
}
