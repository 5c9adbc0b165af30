// Errors. Each says whether the operation was applied, and what to do next.

import type { Receipt } from './receipt.js';

export type Applied = 'not_applied' | 'applied' | 'unknown';

/** A node explains each code at `/errors/CODE`. The client adds `CANCELLED`, `PROVISIONAL` and the codes of runs. */
export type Code =
  | 'CANCELLED'
  | 'COMPACTED'
  | 'CONFLICT'
  | 'CORRUPT'
  | 'DEADLINE_EXCEEDED'
  | 'FENCED'
  | 'GROUP_NOT_FOUND'
  | 'IDEMPOTENCY_KEY_REUSED'
  | 'INVALID_ARGUMENT'
  | 'KEYSPACE_NOT_FOUND'
  | 'KEY_NOT_FOUND'
  | 'LEASE_NOT_FOUND'
  | 'NOT_LEADER'
  | 'NO_QUORUM'
  | 'NO_SPACE'
  | 'OVERLOADED'
  | 'PERMISSION_DENIED'
  | 'PROTECTED'
  | 'PROVISIONAL'
  | 'QUOTA_EXCEEDED'
  | 'RUN_CANCELLED'
  | 'RUN_FAILED'
  | 'STREAM_NOT_FOUND'
  | 'TOO_STALE'
  | 'UNAUTHENTICATED'
  | 'UNAVAILABLE'
  | 'UNSUPPORTED_VERSION';

/** The facts of a failure. */
export interface Problem {
  code: Code | (string & {});
  applied: Applied;
  detail: string;
  nextStep: string;
  /** The cause within the code, such as `several_shards`. */
  reason?: string;
  /** The HTTP status, if a node responded. */
  status?: number;
  retryAfterMs?: number;
  /** Present if the keyspace's data caused the error, as with a conflict. */
  receipt?: Receipt;
  /** After `CONFLICT`, the key's revision; 0 if the key does not exist. */
  currentRevision?: bigint;
  /** After `PROVISIONAL`, the ID under which the HTTP API reports the write's outcome. */
  provisionalId?: string;
  /** A call that is repeated with this key is applied only once. */
  idempotencyKey?: string;
  attempts?: number;
  cause?: unknown;
}

/** A process can load both builds of the package, whose errors share this mark. */
const MARK = Symbol.for('quorate.error');

/** The error of every call. Check `applied` first. */
export class QuorateError extends Error {
  override readonly name = 'QuorateError';
  readonly code: Problem['code'];
  /** Whether any attempt of the call took effect. */
  readonly applied: Applied;

  constructor(readonly problem: Readonly<Problem>) {
    const { code, applied, detail, nextStep, cause } = problem;
    super(`${code} (${applied}): ${detail}; next: ${nextStep}`, cause === undefined ? undefined : { cause });
    this.code = code;
    this.applied = applied;
  }

  toJSON(): object {
    return { ...this.problem, currentRevision: this.problem.currentRevision?.toString(), cause: undefined };
  }
}

Object.defineProperty(QuorateError.prototype, MARK, { value: true });
Object.defineProperty(QuorateError, Symbol.hasInstance, {
  value(this: typeof QuorateError, value: object) {
    return this === QuorateError ? MARK in Object(value) : Object.prototype.isPrototypeOf.call(this.prototype, value);
  },
});

/** Returns whether a thrown value is a `QuorateError` with one of these codes. */
export function hasCode<C extends Code>(error: unknown, ...codes: C[]): error is QuorateError & { code: C } {
  return error instanceof QuorateError && codes.some((code) => code === error.code);
}

/** Returns whether another node, or a later attempt, may succeed. */
export function isTemporary(error: unknown): boolean {
  return hasCode(error, 'NO_QUORUM', 'NOT_LEADER', 'UNAVAILABLE', 'OVERLOADED', 'DEADLINE_EXCEEDED', 'TOO_STALE');
}

export function notApplied(code: Code, detail: string, nextStep: string, cause?: unknown): QuorateError {
  return new QuorateError({ code, applied: 'not_applied', detail, nextStep, cause });
}

export function invalid(detail: string, nextStep: string): QuorateError {
  return notApplied('INVALID_ARGUMENT', detail, nextStep);
}

export function amended(error: QuorateError, changes: Partial<Problem>): QuorateError {
  return new QuorateError({ ...error.problem, ...changes });
}

/** Returns the error for an aborted signal. */
export function aborted({ reason }: { reason: unknown }): QuorateError {
  if (reason instanceof QuorateError)
    return notApplied(reason.code as Code, reason.problem.detail, reason.problem.nextStep);
  return Object(reason).name === 'TimeoutError'
    ? notApplied('DEADLINE_EXCEEDED', 'the time limit has passed', 'check the nodes with quorate status', reason)
    : notApplied('CANCELLED', 'the call was aborted', 'call again with another signal', reason);
}
