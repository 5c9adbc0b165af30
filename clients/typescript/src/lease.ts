// Leases, which the client renews in the background.

import type { Channel } from './channel.js';
import { isAbandoned, leave } from './cleanup.js';
import { writeJson } from './encoding.js';
import { amended, hasCode, isTemporary, notApplied, type QuorateError } from './errors.js';
import { CALL_OPTIONS, checkOptions } from './options.js';
import { ATTEMPT_MS, ATTEMPT_MS_MIN } from './policy.js';
import type { Receipt } from './receipt.js';
import type { CallOptions, Request } from './request.js';
import { duration, Scope, sleep } from './scope.js';

/** The part of a lease's time that the holder relies on, since the leader's clock may run faster. */
export const CERTAIN_SHARE = 0.98;

export interface LeaseOptions extends CallOptions {
  /** Time for which the lease outlives this process. The default is 10 s. */
  ttlMs?: number;
  /** A key in whose shard the lease is kept. The keys of that shard are the cheapest to bind. */
  beside?: string;
  /** A repeated call with this key returns the same lease. */
  idempotencyKey?: string;
}

export function lost(detail: string): QuorateError {
  return notApplied('LEASE_NOT_FOUND', detail, 'stop the work that relied on it, and acquire it again');
}

/** Keys that are put with `{ lease: lease.id }` are deleted when the lease ends. */
export class Lease {
  readonly #scope: Scope;
  #certainUntil = 0;

  private constructor(
    private readonly channel: Channel,
    readonly id: string,
    readonly ttlMs: number,
    readonly receipt: Receipt,
  ) {
    this.#scope = new Scope(channel.transport.lifetime);
  }

  /** Use `Keyspace.lease`. */
  static async grant(channel: Channel, options: LeaseOptions): Promise<Lease> {
    checkOptions(options, [...CALL_OPTIONS, 'ttlMs', 'beside', 'idempotencyKey']);
    const { ttlMs = 10_000, beside, signal, idempotencyKey, timeoutMs = channel.transport.timeoutMs } = options;
    const [sentAt, body] = [performance.now(), writeJson({ ttl_ms: duration('ttlMs', ttlMs), beside })];
    const request = { method: 'POST', path: '/leases', kind: 'write', body } as const;
    const { json, receipt } = await channel
      .send<{ id: string }>(request, { signal, timeoutMs, idempotencyKey })
      .catch(async (error) => {
        // With the caller's idempotency key, another call may use the same lease.
        if (idempotencyKey !== undefined || !isAbandoned(error, channel, signal)) throw error;
        if (error.problem.idempotencyKey) await leave(undo(channel, request, error.problem.idempotencyKey));
        throw amended(error, { idempotencyKey: undefined, nextStep: 'ask again' });
      });
    const lease = new Lease(channel.withFence(undefined), json.id, ttlMs, receipt);
    try {
      // Any attempt may have started the lease's time, so a slow grant leaves little time that is certain.
      const tookMs = performance.now() - sentAt;
      const isOld = tookMs > ttlMs / 3 || (idempotencyKey !== undefined && receipt.deduplicated);
      if (isOld) await lease.#renew({ signal, timeoutMs: Math.max(0, timeoutMs - tookMs) });
      else lease.#extend(sentAt, ttlMs);
    } catch (error) {
      lease.abandon(error);
      if (idempotencyKey === undefined) await leave(lease.revoke({ timeoutMs: ATTEMPT_MS }));
      throw error;
    }
    void lease.#keepAlive();
    return lease;
  }

  /** Aborts once the lease may have ended, even if no node responds. The client then stops renewing it. */
  get signal(): AbortSignal {
    return this.#scope.signal;
  }

  /** The time for which the lease certainly does not expire. */
  get leftMs(): number {
    return this.signal.aborted ? 0 : Math.max(0, this.#certainUntil - performance.now());
  }

  /** Stops the renewals, so that the lease expires. */
  abandon(reason?: unknown): void {
    this.#scope.end(reason);
  }

  /** Ends the lease, and returns the number of its keys. It fails with `LEASE_NOT_FOUND` if the lease had ended. */
  async revoke(options?: CallOptions): Promise<number> {
    this.abandon();
    return revoke(this.channel, this.id, options);
  }

  async #keepAlive(): Promise<void> {
    const dueMs = () => Math.max(this.ttlMs / 20, this.leftMs - (this.ttlMs * 2) / 3);
    for (let pauseMs = dueMs(); await sleep(pauseMs, this.signal);) {
      try {
        await this.#renew({ signal: this.signal, timeoutMs: this.leftMs });
        pauseMs = dueMs();
      } catch (error) {
        if (hasCode(error, 'LEASE_NOT_FOUND', 'KEYSPACE_NOT_FOUND')) this.abandon(lost(`lease ${this.id} has ended`));
        pauseMs = this.ttlMs / (isTemporary(error) ? 20 : 3);
      }
    }
  }

  async #renew(options: CallOptions): Promise<void> {
    // A silent node must leave time for another node.
    const attemptMs = Math.min(ATTEMPT_MS, this.ttlMs / 4 + ATTEMPT_MS_MIN);
    const { json, sentAt } = await this.channel.send<{ remaining_ms: number }>(
      { method: 'POST', path: `/leases/${this.id}/keepalive`, kind: 'idempotent', attemptMs, exempt: true },
      options,
    );
    this.#extend(sentAt, json.remaining_ms);
  }

  #extend(sentAt: number, remainingMs: number): void {
    this.#certainUntil = sentAt + remainingMs * CERTAIN_SHARE;
    this.#scope.limit(this.leftMs, () => lost(`lease ${this.id} was not renewed in time, and may have expired`));
  }
}

async function revoke(channel: Channel, id: string, options?: CallOptions): Promise<number> {
  const request = { method: 'DELETE', path: `/leases/${id}`, kind: 'write', exempt: true } as const;
  return (await channel.forCleanup().send<{ keys: number }>(request, options)).json.keys;
}

/** Revokes the lease of an aborted grant. Only a repetition of the grant returns the lease's ID. */
async function undo(channel: Channel, grant: Request, idempotencyKey: string): Promise<void> {
  const options = { timeoutMs: ATTEMPT_MS };
  const { json } = await channel.forCleanup().send<{ id: string }>(grant, { ...options, idempotencyKey });
  await revoke(channel, json.id, options);
}
