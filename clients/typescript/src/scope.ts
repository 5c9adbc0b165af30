// Cancellation and timers. A scope that has ended leaves no timer, and nothing in its parents.

import { aborted, invalid } from './errors.js';

/** `setTimeout` fires at once for a longer time. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** All children of a signal share one listener, since Node.js warns of a leak at the eleventh listener. */
const children = new WeakMap<AbortSignal, Set<Scope>>();

function childrenOf(parent: AbortSignal): Set<Scope> {
  const scopes = children.get(parent) ?? new Set();
  if (!children.has(parent)) {
    children.set(parent, scopes);
    parent.addEventListener('abort', () => {
      for (const scope of scopes) scope.end(parent.reason);
    });
  }
  return scopes;
}

/** A signal that aborts with any of its parents, at its time limit, or by `end`. */
export class Scope {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  readonly #parents: AbortSignal[];
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(...parents: (AbortSignal | undefined)[]) {
    this.#parents = parents.filter((parent) => parent !== undefined);
    for (const parent of this.#parents) childrenOf(parent).add(this);
    const ended = this.#parents.find((parent) => parent.aborted);
    if (ended) this.end(ended.reason);
  }

  /** Replaces the time limit. */
  limit(ms: number, reason = (): unknown => new DOMException('no response in time', 'TimeoutError')): this {
    clearTimeout(this.#timer);
    if (this.signal.aborted || ms === Infinity) return this;
    const fire = () => (ms > TIMER_MS_MAX ? this.limit(ms - TIMER_MS_MAX, reason) : this.end(reason()));
    this.#timer = setTimeout(fire, Math.max(0, Math.min(ms, TIMER_MS_MAX)));
    return this;
  }

  end(reason?: unknown): void {
    clearTimeout(this.#timer);
    for (const parent of this.#parents) childrenOf(parent).delete(this);
    this.#controller.abort(reason);
  }

  async ended(): Promise<void> {
    if (!this.signal.aborted) await new Promise((resolve) => this.signal.addEventListener('abort', resolve));
  }
}

/** Waits, and returns false as soon as the signal aborts. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<boolean> {
  await new Scope(signal).limit(ms).ended();
  return !signal?.aborted;
}

export function throwIfAborted(signal?: AbortSignal): void {
  if (signal?.aborted) throw aborted(signal);
}

/** Checks an argument that is a time. */
export function duration(name: string, ms: number): number {
  if (typeof ms === 'number' && ms >= 0) return Math.ceil(ms);
  throw invalid(`${name} is ${ms}`, 'pass a number of milliseconds that is not negative');
}
