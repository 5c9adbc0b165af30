// Locks with fencing tokens. An election is a lock whose holder publishes a value.

import { isEndOfWait } from './call.js';
import type { Channel } from './channel.js';
import { LEAVE_MS } from './cleanup.js';
import { segment, type WireInteger, writeJson } from './encoding.js';
import { amended, hasCode, invalid, isTemporary, notApplied, QuorateError } from './errors.js';
import type { Keyspace } from './keyspace.js';
import { Lease, lost } from './lease.js';
import { CALL_OPTIONS, checkOptions } from './options.js';
import { ATTEMPT_MS, backoffMs } from './policy.js';
import type { Receipt } from './receipt.js';
import { duration, Scope, sleep, throwIfAborted } from './scope.js';

/** Time that a node first gets for taking a free lock. It doubles while the lock has no other holder. */
const FIRST_TRY_MS = 125;
const CHECK_MS_MAX = 1000;

export interface LockOptions {
  /** Time for which the lock outlives this process. The default is 10 s. */
  ttlMs?: number;
  /** Time to wait for other holders: by default 60 s in `lock`, 0 in `tryLock`, and without a limit in `campaign`. */
  waitMs?: number;
  /** Time for the requests besides `waitMs`, instead of the client's. */
  timeoutMs?: number;
  /** Ends the wait. It does not release an acquired lock. */
  signal?: AbortSignal;
}

/** A place in a lock's queue. */
interface Candidate {
  channel: Channel;
  name: string;
  path: string;
  lease: Lease;
}

export interface Grant extends Candidate {
  token: bigint;
  fence: string;
  receipt: Receipt;
}

export interface WireLock {
  holder: { lease: string; token: WireInteger; mod_revision: WireInteger; value_base64: string } | null;
}

/** A held lock. A process can be paused after any check, so only the writes through `keyspace` are safe. */
export class Lock {
  /** Its writes fail with `FENCED` once the lock is lost. */
  readonly keyspace: Keyspace;
  /** The fencing token, which is greater than that of every earlier holder. */
  readonly token: bigint;
  /** The name and the token, for `Keyspace.fenced` in another process. */
  readonly fence: string;
  /** Aborts once the lock is released or may be lost, whatever removed it. */
  readonly signal: AbortSignal;
  readonly receipt: Receipt;
  #released: Promise<void> | undefined;

  /** Use `Keyspace.lock`. */
  constructor(
    keyspace: Keyspace,
    protected readonly grant: Grant,
  ) {
    this.keyspace = keyspace.fenced(grant.fence);
    this.token = grant.token;
    this.fence = grant.fence;
    this.signal = grant.lease.signal;
    this.receipt = grant.receipt;
    void this.#monitor();
  }

  /** Fails with `LEASE_NOT_FOUND` if the lock was lost. After any other error, the lock expires by itself. */
  release(): Promise<void> {
    this.#released ??= this.#revoke();
    return this.#released;
  }

  async #revoke(): Promise<void> {
    const keys = await this.grant.lease.revoke().catch((error) => {
      throw hasCode(this.signal.reason, 'LEASE_NOT_FOUND') ? this.signal.reason : error;
    });
    if (keys === 0) throw this.#removed();
  }

  /** A deletion of the lock's key leaves the lease alive, so renewals cannot detect it. */
  async #monitor(): Promise<void> {
    const { lease } = this.grant;
    while (await sleep(Math.min(CHECK_MS_MAX, lease.ttlMs / 3), this.signal)) {
      try {
        const holder = await holderOf(this.grant, this.signal);
        if (!holder || BigInt(holder.token) !== this.token) lease.abandon(this.#removed());
      } catch (error) {
        if (hasCode(error, 'KEYSPACE_NOT_FOUND')) lease.abandon(this.#removed());
        if (hasCode(error, 'PERMISSION_DENIED')) return;
      }
    }
  }

  #removed(): QuorateError {
    return lost(`the lock ${this.fence} was removed`);
  }
}

export function heldByAnother(name: string): QuorateError {
  return notApplied('DEADLINE_EXCEEDED', `another client still holds "${name}"`, 'ask again, or raise waitMs');
}

/** Acquires a lock, or with a value an election. Returns undefined if another client holds it after `waitMs`. */
export async function acquire(
  channel: Channel,
  name: string,
  valueBase64: string | undefined,
  options: LockOptions,
  defaultWaitMs: number,
): Promise<Grant | undefined> {
  checkOptions(options, [...CALL_OPTIONS, 'ttlMs', 'waitMs']);
  const { ttlMs, signal, timeoutMs = channel.transport.timeoutMs } = options;
  if (channel.fence) {
    const detail = 'a fenced handle takes no lock, since the writes under that lock could not carry both fences';
    throw invalid(detail, 'take the lock through a handle without a fence');
  }
  const path = `/${valueBase64 === undefined ? 'locks' : 'elections'}/${segment(name)}`;
  const until = performance.now() + duration('waitMs', options.waitMs ?? defaultWaitMs);
  const deadline = until + duration('timeoutMs', timeoutMs);
  const remainingTime = () => new Scope(signal).limit(deadline - performance.now());
  for (let failures = 1; ; failures++) {
    let lease: Lease | undefined;
    let grant: Grant | undefined;
    try {
      lease = await Lease.grant(channel, { ttlMs, beside: name, signal, timeoutMs });
      grant = await waitInQueue({ channel, name, path, lease }, valueBase64, until, remainingTime());
      return grant;
    } catch (error) {
      throwIfAborted(signal);
      if (!(error instanceof QuorateError)) throw error;
      // A waiter that has lost its lease or its place begins again.
      const mayPass = isTemporary(error) || hasCode(error, 'LEASE_NOT_FOUND');
      if (!mayPass) throw error;
      if (performance.now() >= until) throw amended(error, { idempotencyKey: undefined, nextStep: 'ask again' });
    } finally {
      if (lease && !grant) await leaveQueue(lease, remainingTime());
    }
    await sleep(backoffMs(failures), signal);
  }
}

/** If the revocation fails, the place in the queue expires. */
async function leaveQueue(lease: Lease, scope: Scope): Promise<void> {
  const revoked = new Scope();
  lease.revoke({ timeoutMs: ATTEMPT_MS }).then(revoked.end, revoked.end);
  scope.onEnd(() => revoked.limit(LEAVE_MS));
  await revoked.ended();
  scope.end();
}

async function waitInQueue(
  candidate: Candidate,
  valueBase64: string | undefined,
  until: number,
  scope: Scope,
): Promise<Grant | undefined> {
  const { channel, name: key, path, lease } = candidate;
  const body = writeJson({ lease: lease.id, keep_place: true, value_base64: valueBase64 });
  const { signal } = new Scope(scope, lease.signal);
  try {
    for (let tryMs = FIRST_TRY_MS; ;) {
      const waitMs = Math.min(ATTEMPT_MS, Math.max(tryMs, until - performance.now()));
      try {
        const request = {
          method: 'POST',
          path,
          key,
          kind: 'idempotent',
          body,
          waitMs,
          blocks: true,
          exempt: true,
        } as const;
        const { json, receipt } = await channel.send<{ token: WireInteger; fence: string }>(request, { signal });
        return { ...candidate, token: BigInt(json.token), fence: json.fence, receipt };
      } catch (error) {
        if (!isEndOfWait(error)) throw error;
      }
      if (performance.now() < until) continue;
      // A node has one time limit for the write and the wait, so its timeout does not show that the lock is held.
      try {
        const holder = await holderOf(candidate, signal);
        if (holder && holder.lease !== lease.id) return undefined;
      } catch (error) {
        // A user who may only write cannot see the holder.
        if (!hasCode(error, 'PERMISSION_DENIED')) throw error;
        if (tryMs >= CHECK_MS_MAX) return undefined;
      }
      tryMs *= 2;
    }
  } finally {
    scope.end();
  }
}

async function holderOf({ channel, name: key, path }: Candidate, signal: AbortSignal): Promise<WireLock['holder']> {
  const request = { method: 'GET', path, key, kind: 'read', exempt: true } as const;
  return (await channel.send<WireLock>(request, { read: 'strong', signal })).json.holder;
}
