// Requests and responses as values, with the options that calls share.

import type { Head } from './connector.js';
import { type Bytes, exact, type Integer, parseJson, percentEncode, type WireInteger } from './encoding.js';
import { hasCode, invalid, QuorateError } from './errors.js';
import type { KeyLife } from './keylife.js';
import { decodeReceipt, type Receipt, type WireReceipt } from './receipt.js';
import type { Scope } from './scope.js';
import type { Turns } from './turns.js';

export interface CallOptions {
  /** Ends the call. The error still says whether a write was applied. */
  signal?: AbortSignal;
  /** Time for all attempts of a request, instead of the client's. */
  timeoutMs?: number;
}

export interface ReadOptions extends CallOptions {
  /** The freshness, such as `bounded(5s)`. The keyspace's contract has the default. */
  read?: 'strong' | 'causal' | 'eventual' | `bounded(${string})`;
}

export interface WriteOptions extends CallOptions {
  /** Replaces the client's automatic key, so that another call or process can repeat the write. */
  idempotencyKey?: string;
  /** With `none` or `leader`, the write has no automatic key, and is not repeated after a lost response. */
  ack?: 'none' | 'leader' | 'quorum' | 'all';
}

export interface ConditionalOptions extends WriteOptions {
  /** Fails with `CONFLICT` unless the key has this `modRevision`. A missing key has 0. */
  ifRevision?: Integer;
}

export type Query = Record<string, Bytes | Integer | boolean | undefined>;

export interface Request {
  method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE';
  path: string;
  /** A `write` is safe to repeat only under an idempotency key. An `idempotent` write needs no key. */
  kind: 'read' | 'write' | 'idempotent';
  /** Whether a `write` gets no automatic key, and so is not repeated after a lost response. */
  isKeyless?: boolean;
  query?: Query;
  headers?: Record<string, string | undefined>;
  body?: Uint8Array | string;
  /** Returns the body for the attempts after an unknown outcome. */
  repeatedBody?: () => string;
  /** A key whose shard's leader should get the request. */
  key?: Bytes;
  /** The call's options besides those that all requests of its kind have. */
  takes?: readonly string[];
  /** Shared by the calls that send one write under one idempotency key. */
  keyLife?: KeyLife;
  /** Longest first wait for one node, instead of `ATTEMPT_MS`. */
  attemptMs?: number;
  /** Time for which the node may wait for an event. It extends all time limits. */
  waitMs?: number;
  /** Whether the node reports the end of `waitMs` as `DEADLINE_EXCEEDED`, which is then no failure of the node. */
  blocks?: boolean;
  /** Exempts the request from the retry budget and the queue of calls, so that a busy client keeps its leases. */
  exempt?: boolean;
  /** Whether the response has a receipt for each key, and none of its own. */
  lacksReceipt?: boolean;
}

/** The properties that all requests of a handle share. */
export interface Origin {
  /** Empty for a request about the cluster, whose response has no receipt. */
  keyspace: string;
  path: string;
  fence?: string;
  queue?: Queue;
  /** Whether the requests give something back, and so get one more attempt's time after the client is closed. */
  cleansUp?: boolean;
}

/** The queue of one call of a function. A request's time limit begins only after the wait for a slot. */
export interface Queue {
  turns: Turns;
  until: number;
  hasBegun: boolean;
}

export interface Reply<T> {
  json: T;
  receipt: Receipt;
  /** Start of the successful attempt. */
  sentAt: number;
  /** Whether an earlier attempt has an unknown outcome. */
  followsLostAttempt?: boolean;
  headers: Head['headers'];
  body: Uint8Array;
}

export function queryString(...queries: (Query | undefined)[]): string {
  let text = '';
  for (const query of queries) {
    for (const name in query) {
      const value = query[name];
      if (value === undefined) continue;
      text += `${text ? '&' : '?'}${name}=${percentEncode(typeof value === 'object' ? value : String(value))}`;
    }
  }
  return text;
}

export function condition({ ifRevision }: ConditionalOptions): Record<string, string> {
  if (ifRevision === undefined) return {};
  return exact(ifRevision) === 0n ? { 'if-none-match': '*' } : { 'if-match': `"${ifRevision}"` };
}

/** Checks a header's value. The error omits the value, which may be secret. */
export function printable(name: string, value: string): string {
  if (typeof value === 'string' && /^[ -~]+$/.test(value)) return value;
  throw invalid(`${name} is empty, or is not printable ASCII`, 'pass one line of ASCII text');
}

interface WireProblem {
  code: string;
  applied: string;
  detail: string;
  next_step: string;
  retry_after_ms?: number;
  receipt?: WireReceipt;
  current_revision?: WireInteger;
}

/** Decodes a node's problem details, or the error page of a proxy. */
export function decodeProblem({ status, headers }: Head, body: string): QuorateError {
  try {
    const wire = parseJson<WireProblem>(body);
    if (!wire.code || !wire.applied) throw new TypeError('the body has no code or outcome');
    return new QuorateError({
      code: wire.code,
      applied: wire.applied === 'not_applied' || wire.applied === 'applied' ? wire.applied : 'unknown',
      detail: wire.detail,
      nextStep: wire.next_step,
      reason: headers.get('quorate-reason') ?? undefined,
      status,
      retryAfterMs: wire.retry_after_ms,
      receipt: wire.receipt && decodeReceipt(wire.receipt),
      currentRevision: wire.current_revision === undefined ? undefined : BigInt(wire.current_revision),
    });
  } catch {
    return new QuorateError({
      code: status >= 500 ? 'UNAVAILABLE' : 'INVALID_ARGUMENT',
      applied: status >= 500 ? 'unknown' : 'not_applied',
      detail: `HTTP status ${status}, without problem details`,
      nextStep: 'check the endpoint, and the proxies between this client and the node',
      status,
    });
  }
}

/** Errors of Node.js that precede the request: of the connection, of DNS, and of the node's certificate. */
const UNSENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|UNABLE_TO_|CERT_|ERR_TLS_CERT)|SELF_SIGNED/;
/** Deno's `fetch` has no codes, and names the failed phase only in a sentence. */
const UNSENT_IN_DENO = /^error sending request for url \S+ client error \(Connect\)/;

/** Returns the error for a missing response. The outcome is unknown unless the request was certainly not sent. */
export function connectionError(endpoint: string, cause: unknown, attempt: Scope): QuorateError {
  if (hasCode(cause, 'INVALID_ARGUMENT')) return cause;
  const thrown = Object(attempt.aborted ? attempt.reason : cause);
  const { code, syscall, message } = thrown.cause ?? thrown;
  const isUnsent = syscall === 'connect' || UNSENT.test(code) || UNSENT_IN_DENO.test(message);
  return new QuorateError({
    code: attempt.aborted ? 'DEADLINE_EXCEEDED' : 'UNAVAILABLE',
    applied: !attempt.aborted && isUnsent ? 'not_applied' : 'unknown',
    detail: `${endpoint}: ${message || code || 'the request was ended'}`,
    nextStep: 'check the endpoints and the settings of TLS, and the nodes with quorate status',
    cause,
  });
}
