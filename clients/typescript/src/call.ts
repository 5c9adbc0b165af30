// A call: one deadline for all attempts, failover, and only those retries that are safe.

import { type Head, type Outgoing, readAll } from './connector.js';
import { parseJson, randomHex, toText } from './encoding.js';
import { type Applied, aborted, amended, hasCode, invalid, isTemporary, type Problem, QuorateError } from './errors.js';
import { type Access, exchange } from './exchange.js';
import { AUTOMATIC_KEY_PREFIX, KeyLife } from './keylife.js';
import type { Failures, Node } from './nodes.js';
import { ATTEMPT_MS, ATTEMPT_MS_MIN, backoffMs, isDecided } from './policy.js';
import { decodeReceipt, type WireReceipt } from './receipt.js';
import {
  connectionError,
  decodeProblem,
  type Origin,
  printable,
  queryString,
  type ReadOptions,
  type Reply,
  type Request,
  type WriteOptions,
} from './request.js';
import { Scope, sleep, throwIfAborted } from './scope.js';
import { traced } from './trace.js';
import type { Transport } from './transport.js';

const NODE_TIMEOUT_MS_MAX = 60_000;
/** A node closes the connection during a much longer request, which would look like a lost response. */
const VALUE_BYTES_MAX = 1.5 * 2 ** 20;
const DOCUMENT_BYTES_MAX = 6 * 2 ** 20;
const TARGET_BYTES_MAX = 2 ** 16;
/** Time that the last attempt during a reshard gets. */
const LAST_ATTEMPT_MS = 250;
/** Time for which a keyspace counts as leaderless. It may be deleted, and created with another contract. */
const LEADERLESS_MS = 10_000;

/** Keys begin with the time, so that a node stores them side by side. */
export function automaticKey(): string {
  return `${AUTOMATIC_KEY_PREFIX}${Date.now().toString(16).padStart(11, '0')}${randomHex(10)}`;
}

export class Call<T> {
  readonly #target: string;
  readonly #life: KeyLife;
  readonly #keySuffix: string;
  #key: string | undefined;
  #applied: Applied = 'not_applied';
  #attempts = 0;
  /** The header `Retry-After` of the last attempt. */
  #retryAfterMs: number | undefined;

  /** Checks the arguments, before any wait. */
  constructor(
    private readonly transport: Transport,
    private readonly origin: Origin,
    private readonly request: Request,
    private readonly options: ReadOptions & WriteOptions,
  ) {
    const [{ kind, body = '' }, { read, ack, idempotencyKey }] = [request, options];
    this.#life = request.keyLife ?? new KeyLife();
    this.#target = origin.path + request.path + queryString(kind === 'read' ? { read } : { ack }, request.query);
    if (kind === 'write' && idempotencyKey !== undefined) this.#key = printable('idempotencyKey', idempotencyKey);
    ({ request: this.request, keySuffix: this.#keySuffix } = traced(transport.openTelemetry, request, this.#key));
    if (this.#target.length > TARGET_BYTES_MAX) throw invalid('a key or name is too long', 'use at most 4 KiB');
    const bytesMax = typeof body === 'string' ? DOCUMENT_BYTES_MAX : VALUE_BYTES_MAX;
    if (body.length > bytesMax) {
      throw invalid(`the body of ${body.length} bytes exceeds the limit of ${bytesMax}`, 'split it over several calls');
    }
  }

  run(scope: Scope, deadline: number): Promise<Reply<T>> {
    const { ack } = this.options;
    const needsKey = !this.#isRepeatable && !this.request.isKeyless && ack !== 'none' && ack !== 'leader';
    return needsKey && performance.now() >= (this.transport.leaderlessUntil.get(this.origin.keyspace) ?? 0)
      ? this.#withAutomaticKey(scope, deadline)
      : this.#repeat(scope, deadline);
  }

  get #isRepeatable(): boolean {
    return this.request.kind !== 'write' || this.#key !== undefined;
  }

  /** An automatic key never makes a write fail that would succeed without it. */
  async #withAutomaticKey(scope: Scope, deadline: number): Promise<Reply<T>> {
    try {
      this.#key = automaticKey() + this.#keySuffix;
      return await this.#repeat(scope, deadline);
    } catch (error) {
      if (!hasCode(error, 'INVALID_ARGUMENT', 'NO_SPACE')) throw error;
      const { reason } = error.problem;
      if (reason === 'leaderless_idempotency_key') {
        // Such a keyspace has also refused the attempts whose responses were lost.
        this.transport.leaderlessUntil.set(this.origin.keyspace, performance.now() + LEADERLESS_MS);
      } else if (reason !== 'idempotency_key' || error.applied !== 'not_applied') {
        throw error;
      }
      [this.#key, this.#applied, this.#attempts, this.#life.isInUse] = [undefined, 'not_applied', 0, false];
      return this.#repeat(scope, deadline);
    }
  }

  async #repeat(scope: Scope, deadline: number): Promise<Reply<T>> {
    const [{ nodes, budget, credentials }, { attemptMs = ATTEMPT_MS, waitMs = 0, blocks }] = [
      this.transport,
      this.request,
    ];
    const failures: Failures = new Map();
    let timeouts = 0;
    // A node's refusal explains more than a later attempt that meets a dead node or the deadline.
    let refusal: QuorateError | undefined;
    throwIfAborted(scope);
    budget.onCall();
    const next = () => (this.request.kind === 'read' && nodes.near(failures)) || nodes.pick(failures);
    for (let node = this.#leader() ?? next(); ; node = next()) {
      // The limit doubles once every node has exceeded it, so that a slow request can still finish.
      const patienceMs = attemptMs * 2 ** Math.floor(timeouts / nodes.count) + waitMs;
      const access = credentials.current;
      this.#life.onAttempt(this.#key, this.transport.keyTtlMs.get(this.origin.keyspace));
      const keyMs = this.#life.leftMs;
      if (keyMs < ATTEMPT_MS_MIN) throw this.#final(keyExpired());
      const limitMs = Math.min(deadline - performance.now(), this.#isRepeatable ? patienceMs : Infinity, keyMs);
      const result = await this.#attempt(node, access, limitMs, scope);
      if (!(result instanceof QuorateError)) return result;

      const { code, status } = result.problem;
      const mayRepeat = this.#isRepeatable || this.#applied === 'not_applied';
      if (mayRepeat && !scope.aborted && credentials.isOutdated(access, result)) continue;
      if (!isTemporary(result) || (blocks && isEndOfWait(result))) throw this.#final(result);
      if (this.#life.leftMs < ATTEMPT_MS_MIN) throw this.#final(keyExpired());
      const isBlameless = code === 'OVERLOADED' || isReshard(result.problem) || (waitMs > 0 && scope.isCancelled);
      if (!isBlameless) nodes.avoid(node, status === undefined, failures);
      if (scope.isCancelled) throw this.#final(aborted(scope));
      if (code === 'DEADLINE_EXCEEDED') timeouts++;
      else if (status !== undefined) refusal = result;

      const [error, leftMs] = [refusal ?? result, deadline - performance.now() - ATTEMPT_MS_MIN];
      const { pauseMs, isFree } = this.#pause(result.problem, leftMs);
      if (!mayRepeat || pauseMs > leftMs) throw this.#final(error);
      if (!isFree && !this.request.exempt && !budget.take(code === 'UNAVAILABLE' || code === 'NOT_LEADER')) {
        const nextStep = `the client's retry budget is spent, so retry later; ${error.problem.nextStep}`;
        throw this.#final(amended(error, { nextStep }));
      }
      if (!(await sleep(pauseMs, scope))) throw this.#final(aborted(scope));
    }
  }

  #leader(): Node | undefined {
    const { key, kind } = this.request;
    if (key === undefined) return undefined;
    const level = kind === 'read' ? this.options.read : 'strong';
    return this.transport.nodes.leader(this.origin.keyspace, key, level, this.#isRepeatable);
  }

  /** Returns the pause before the next attempt, and whether that attempt needs no budget. */
  #pause(problem: Problem, leftMs: number): { pauseMs: number; isFree: boolean } {
    const { code, status, applied, retryAfterMs } = problem;
    const [hasTriedAll, pauseMs] = [this.#attempts >= this.transport.nodes.count, backoffMs(this.#attempts)];
    // A request that reached no node has caused no load, so the next node gets it at once.
    if (status === undefined && applied === 'not_applied' && !hasTriedAll) return { pauseMs: 0, isFree: true };
    if (isReshard(problem)) {
      return { pauseMs: Math.min(pauseMs, Math.max(LAST_ATTEMPT_MS, leftMs - LAST_ATTEMPT_MS)), isFree: true };
    }
    const after = (askedMs = 0) => pauseMs + (code === 'OVERLOADED' || hasTriedAll ? askedMs : 0);
    const askedMs = retryAfterMs ?? this.#retryAfterMs;
    const isRefusal = applied === 'not_applied' && (code === 'OVERLOADED' || code === 'UNAVAILABLE');
    // A header alone is no estimate, so a call with less time may pay for an earlier attempt.
    const isFree = isRefusal && askedMs !== undefined && after(askedMs) <= leftMs;
    return { pauseMs: after(isFree ? askedMs : retryAfterMs), isFree };
  }

  async #attempt(node: Node, access: Access, limitMs: number, call: Scope): Promise<Reply<T> | QuorateError> {
    const [sentAt, outgoing] = [performance.now(), this.#outgoing(node, limitMs)];
    const scope = new Scope(call).limit(limitMs);
    let result: Reply<T> | QuorateError;
    this.#attempts++;
    this.#retryAfterMs = undefined;
    try {
      const incoming = await exchange(outgoing, access, this.transport.session, scope);
      const hasReceipt = this.origin.keyspace !== '' && !this.request.lacksReceipt;
      result = decodeReply(incoming, await readAll(incoming), sentAt, hasReceipt);
      this.#learn(node, incoming);
    } catch (error) {
      result = connectionError(node.endpoint, error, scope);
    }
    scope.end();
    if (result instanceof QuorateError && result.problem.reason === 'key_expired') this.#life.end();
    // The process was paused, so the request may have arrived after the key's end.
    if (this.#life.leftMs <= 0) result = keyExpired();
    if (!(result instanceof QuorateError)) result.followsLostAttempt = this.#applied === 'unknown';
    else if (outgoing.write) this.#addOutcome(result, outgoing);
    this.#life.isInUse ||= this.#applied !== 'not_applied';
    return result;
  }

  #outgoing({ endpoint }: Node, limitMs: number): Outgoing {
    const [{ method, repeatedBody, kind, blocks, waitMs, headers: own }, key] = [this.request, this.#key];
    const body = this.#applied === 'unknown' && repeatedBody ? repeatedBody() : this.request.body;
    const nodeMs = Math.min(limitMs, (blocks && waitMs) || NODE_TIMEOUT_MS_MAX);
    const headers: Record<string, string> = { 'quorate-timeout-ms': String(Math.max(1, Math.floor(nodeMs))) };
    for (const name in own) if (own[name]) headers[name] = own[name];
    if (key) headers['idempotency-key'] = JSON.stringify(key);
    if (key && this.#life.isInUse) headers['quorate-retry-age-ms'] = String(Math.floor(this.#life.ageMs));
    if (kind !== 'read' && this.origin.fence) headers['quorate-fence'] = this.origin.fence;
    // A repeated poll must not count as a failed delivery.
    if (this.#applied === 'unknown') headers['quorate-repeated'] = 'true';
    const write = this.#isRepeatable ? 'keyed' : 'bare';
    return { endpoint, target: this.#target, method, headers, body, write: kind === 'read' ? undefined : write };
  }

  #learn(node: Node, { status, headers }: Head): void {
    const [leaders, seconds] = [headers.get('quorate-leaders'), headers.get('retry-after')];
    node.isSilent = false;
    if (status < 500) node.recover();
    // A proxy's error names no zone, and so erases none.
    node.zone = headers.get('quorate-zone') ?? node.zone ?? '';
    if (leaders) this.transport.nodes.learn(this.origin.keyspace, node, leaders);
    if (seconds && /^\d+$/.test(seconds)) this.#retryAfterMs = 1000 * Number(seconds);
  }

  #addOutcome({ problem }: QuorateError, { mayBeRepeated }: Outgoing): void {
    if (problem.applied === 'applied' || (this.#key && isDecided(problem, this.request))) {
      this.#applied = problem.applied;
    } else if (this.#applied === 'not_applied') {
      // A refusal of the request's own form would also have met an earlier copy.
      const coversCopies = problem.code === 'INVALID_ARGUMENT' || problem.reason === 'idempotency_key';
      this.#applied = mayBeRepeated && !coversCopies ? 'unknown' : problem.applied;
    }
  }

  /** Adds the outcome of all attempts to the error that ends the call. */
  #final(error: QuorateError): QuorateError {
    const { leftMs } = this.#life;
    const key = leftMs < ATTEMPT_MS_MIN ? undefined : this.#key;
    let { nextStep } = error.problem;
    if (this.#applied === 'unknown' && error.code !== 'PROVISIONAL' && error.code !== 'IDEMPOTENCY_KEY_REUSED') {
      const when = key?.startsWith(AUTOMATIC_KEY_PREFIX) ? ` within ${Math.floor(leftMs / 1000)} s` : '';
      if (key)
        nextStep = `repeat the call${when} with the idempotencyKey ${JSON.stringify(key)}: it is applied only once`;
      else if (this.request.kind === 'write') nextStep = 'read the data that the call changes, and decide again';
    }
    return amended(error, { applied: this.#applied, attempts: this.#attempts, idempotencyKey: key, nextStep });
  }
}

function keyExpired(): QuorateError {
  const detail = "the cluster may have forgotten the write's idempotency key, so the write is not sent again";
  const nextStep = 'read the data that the call changes, and decide again';
  return new QuorateError({ code: 'DEADLINE_EXCEEDED', applied: 'unknown', detail, nextStep });
}

/** Returns whether a node reports that the wait of a request with `blocks` is over. */
export function isEndOfWait(error: unknown): boolean {
  return hasCode(error, 'DEADLINE_EXCEEDED') && error.problem.status !== undefined;
}

function isReshard(problem: Problem): boolean {
  return problem.code === 'UNAVAILABLE' && problem.reason === 'reshard';
}

function decodeReply<T>(
  { status, headers, token }: Head & { token?: string },
  body: Uint8Array,
  sentAt: number,
  hasReceipt: boolean,
): Reply<T> | QuorateError {
  if (status < 200 || status >= 300) return decodeProblem({ status, headers }, toText(body));
  try {
    const wire = parseJson<WireReceipt>(hasReceipt ? (headers.get('quorate-receipt') ?? '') : '{"revision":null}');
    if (token !== undefined) wire.session = token;
    const receipt = decodeReceipt(wire);
    const isJson = headers.get('content-type')?.includes('json');
    const json = (isJson ? parseJson(toText(body)) : {}) as T & { provisional?: { id: string } };
    if (!json.provisional) return { json, receipt, sentAt, headers, body };
    return new QuorateError({
      code: 'PROVISIONAL',
      applied: 'unknown',
      detail: 'no majority can be reached, and the write was accepted provisionally',
      nextStep: `read its outcome at ${headers.get('location')}`,
      provisionalId: json.provisional.id,
      status,
      receipt,
    });
  } catch (cause) {
    const detail = `HTTP status ${status}, with a response that cannot be decoded`;
    const nextStep = 'check that the endpoint is a Quorate node';
    return new QuorateError({ code: 'UNSUPPORTED_VERSION', applied: 'unknown', detail, nextStep, status, cause });
  }
}
