// The time for which a write may be sent again under its idempotency key.

/** Marks the keys that the client makes itself. */
export const AUTOMATIC_KEY_PREFIX = '~auto:';
const AUTOMATIC_TTL_MS = 10 * 60_000;
/** The default of a contract's `idempotency_ttl_s`. */
const CHOSEN_TTL_MS = 24 * 3_600_000;
/** The rest of a key's time is a margin for the network, and for the rate of the leader's clock. */
const CERTAIN_SHARE = 0.9;

/** Counts from the first attempt that a node may have applied. */
export class KeyLife {
  #ttlMs = Infinity;
  #monotonicMs = 0;
  #wallMs = 0;
  /** Whether an attempt may have been applied, so that every further attempt relies on the key. */
  isInUse = false;

  /** Notes the start of an attempt. `contractTtlMs` is the keyspace's `idempotency_ttl_s`, if the client knows it. */
  onAttempt(key: string | undefined, contractTtlMs = CHOSEN_TTL_MS): void {
    if (this.isInUse) return;
    const ownMs = key?.startsWith(AUTOMATIC_KEY_PREFIX) ? AUTOMATIC_TTL_MS : Infinity;
    this.#ttlMs = key === undefined ? Infinity : Math.min(ownMs, contractTtlMs);
    [this.#monotonicMs, this.#wallMs] = [performance.now(), Date.now()];
  }

  /** Notes that a node has refused a retry as too old. Only the nodes know every contract. */
  end(): void {
    this.#ttlMs = 0;
  }

  /** The monotonic clock stops while the machine is suspended, and the wall clock can be set back. */
  get ageMs(): number {
    return Math.max(performance.now() - this.#monotonicMs, Date.now() - this.#wallMs);
  }

  get leftMs(): number {
    if (!this.isInUse) return Infinity;
    return this.#ttlMs * CERTAIN_SHARE - this.ageMs;
  }
}
