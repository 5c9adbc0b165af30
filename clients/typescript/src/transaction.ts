// A transaction as a function: its runs, its turns and its commit.

import type { Channel } from './channel.js';
import { fromBinary } from './encoding.js';
import { aborted, amended, invalid, isTemporary, notApplied, QuorateError } from './errors.js';
import { KeyLife } from './keylife.js';
import type { Keyspace } from './keyspace.js';
import { checkOptions, WRITE_OPTIONS } from './options.js';
import { ATTEMPT_MS_MIN, backoffMs, isDecided } from './policy.js';
import { type CallOptions, printable, type ReadOptions, type Request, type WriteOptions } from './request.js';
import { Run, type Transaction } from './run.js';
import { duration, Scope, sleep, throwIfAborted } from './scope.js';
import { txnRequest } from './transact.js';
import type { Turn, Turns } from './turns.js';
import * as txn from './txn.js';

/** Shortest pause before a commit is sent again, which the retry budget does not limit. */
const SETTLE_PAUSE_MS = 500;
/** A repeated commit must outlast a queue for held keys. */
const SETTLE_ATTEMPT_MS = 10_000;
const REPEAT_WITH_KEY = 'call again with the same idempotencyKey: the function is applied only once';

export interface TransactionOptions extends CallOptions {
  /** Time after which a conflict or an unknown outcome fails the call. The default is 30 s. */
  retryMs?: number;
  /**
   * At most one call with this key commits. A later call applies nothing: it fails with `IDEMPOTENCY_KEY_REUSED`, or
   * succeeds if its commit is identical.
   */
  idempotencyKey?: string;
  /** A commit has at least `quorum`. */
  ack?: WriteOptions['ack'];
}

/** Sends a commit in another way, and returns whether its compares held. */
export type Committer = (branches: txn.Branches) => Promise<boolean>;

/** One call of `Keyspace.transaction`. */
export class FunctionCall<T> {
  readonly #channel: Channel;
  readonly #until: number;
  readonly #reading: ReadOptions;
  readonly #writing: WriteOptions;
  readonly #takesTurns: boolean;
  #turn: Turn | undefined;
  /** Whether a lost commit can still apply. The caller's key does not record a commit that has failed. */
  #isInDoubt = false;

  constructor(
    private readonly keyspaceOf: (channel: Channel) => Keyspace,
    base: Channel,
    private readonly turns: Turns,
    private readonly body: (tx: Transaction) => T | Promise<T>,
    options: TransactionOptions,
    private readonly committer?: Committer,
  ) {
    checkOptions(options, [...WRITE_OPTIONS, 'retryMs']);
    const { retryMs = 30_000, signal, idempotencyKey, ack } = options;
    if (typeof body !== 'function') throw invalid('the transaction is no function', 'pass a function, or use transact');
    if (idempotencyKey !== undefined) printable('idempotencyKey', idempotencyKey);
    const timeoutMs = duration('timeoutMs', options.timeoutMs ?? base.transport.timeoutMs);
    this.#until = performance.now() + duration('retryMs', retryMs);
    this.#channel = base.withQueue({ turns, until: this.#until, hasBegun: false });
    this.#takesTurns = retryMs > 0;
    this.#reading = { signal, timeoutMs, read: 'strong' };
    this.#writing = { signal, timeoutMs, idempotencyKey, ack: ack === 'none' || ack === 'leader' ? undefined : ack };
  }

  async result(): Promise<T> {
    try {
      return await this.#repeat();
    } catch (cause) {
      if (!this.#isInDoubt) throw cause;
      const lost = notApplied('UNAVAILABLE', 'a commit got no response, and the next run failed', '', cause);
      const { idempotencyKey } = this.#writing;
      const error = cause instanceof QuorateError ? cause : lost;
      const nextStep = error.code === 'IDEMPOTENCY_KEY_REUSED' ? error.problem.nextStep : REPEAT_WITH_KEY;
      throw amended(error, { applied: 'unknown', idempotencyKey, nextStep });
    } finally {
      this.#endTurn();
    }
  }

  async #repeat(): Promise<T> {
    const [{ signal }, { lifetime }] = [this.#reading, this.#channel.transport];
    for (let runs = 1, failures = 0; ; runs++) {
      throwIfAborted(signal);
      const run = new Run(this.keyspaceOf(this.#channel), this.#channel, this.#reading);
      const [ending] = await Promise.allSettled([(async () => this.body.call(undefined, run))()]);
      run.hasEnded = true;
      if (run.failedRead) throw run.failedRead;
      const verdict = await (ending.status === 'rejected' ? this.#checkFailure(run) : this.#finish(run));
      if (verdict === 'done') return ending.status === 'rejected' ? Promise.reject(ending.reason) : ending.value;
      this.#endTurn();
      const pauseMs = verdict === 'conflict' ? backoffMs(++failures) : 0;
      if (performance.now() + pauseMs < this.#until) {
        if (pauseMs > 0) await sleep(pauseMs, signal);
        this.#turn = await this.turns.take(run.footprint, this.#remainingTime());
      }
      throwIfAborted(signal);
      throwIfAborted(lifetime);
      const detail = `other writes conflicted with all ${runs} runs`;
      if (!this.#turn) throw notApplied('CONFLICT', detail, 'call again, or raise retryMs');
    }
  }

  async #finish(run: Run): Promise<'done' | 'conflict' | 'busy'> {
    if (run.pendingReads > 0) throw invalid("the transaction's function returned during a read", 'await every read');
    const [when, then] = [[...run.guards, ...run.offsetGuards], run.operations];
    if (then.length === 0 && !this.#writing.idempotencyKey && !this.committer)
      return (await this.#isConsistent(run)) ? 'done' : 'conflict';
    if (this.#turn) {
      this.turns.update(this.#turn, run.footprint);
    } else if (this.#takesTurns && when.length > 0 && then.length > 0) {
      this.#turn = this.turns.tryTake(run.footprint);
      if (!this.#turn) return 'busy';
    }
    if (await (this.committer?.({ when, then }) ?? this.#commit(this.#request({ when, then })))) return 'done';
    if (run.offsetGuards.length === 0 || (await this.#holds(run.offsetGuards))) return 'conflict';
    throw notApplied('CONFLICT', "the group's offset has moved since the delivery", 'poll again');
  }

  /** A function may have failed only because it saw half of another transaction, or the effect of an earlier call. */
  async #checkFailure(run: Run): Promise<'done' | 'conflict'> {
    if (!(await this.#isConsistent(run))) return 'conflict';
    if (this.#writing.idempotencyKey && run.readKey !== undefined) {
      const never = txn.compare(fromBinary(run.readKey), 'version', 'less', 0);
      await this.#channel.send(this.#request({ when: [never] }), this.#writing).catch((error) => {
        throw amended(error, { applied: 'not_applied' });
      });
    }
    return 'done';
  }

  /** Returns whether the reads were all true at one instant. */
  async #isConsistent(run: Run): Promise<boolean> {
    return run.requests <= 1 || this.#holds(run.guards);
  }

  async #holds(when: txn.Compare[]): Promise<boolean> {
    const reply = await this.#channel.send<{ succeeded: boolean }>(txnRequest({ when }, 'read'), this.#reading);
    return reply.json.succeeded;
  }

  #request(branches: txn.Branches): Request {
    return { ...txnRequest(branches, 'write'), query: { remember: this.#writing.idempotencyKey && 'success' } };
  }

  /**
   * Commits, and settles an unknown outcome under the commit's key. The caller cannot do that with an automatic key:
   * another run would send another request, which the key does not cover.
   */
  async #commit(request: Request): Promise<boolean> {
    const [hasOwnKey, keyLife] = [this.#writing.idempotencyKey !== undefined, new KeyLife()];
    const send = (options: WriteOptions, attemptMs?: number) =>
      this.#channel.send<{ succeeded: boolean }>({ ...request, attemptMs, keyLife }, options).then(
        ({ json, followsLostAttempt }) => {
          if (hasOwnKey && followsLostAttempt) this.#isInDoubt = true;
          return json.succeeded;
        },
        (error: unknown) => (error instanceof QuorateError ? error : Promise.reject(error)),
      );
    const first = await send(this.#writing);
    if (typeof first === 'boolean') return first;
    if (first.applied !== 'unknown' || first.code === 'IDEMPOTENCY_KEY_REUSED') throw advised(first);
    this.#isInDoubt = hasOwnKey;
    const { idempotencyKey } = first.problem;
    const scope = this.#remainingTime();
    try {
      let mayPass = idempotencyKey !== undefined && isTemporary(first);
      while (mayPass && (await sleep(SETTLE_PAUSE_MS * (1 + Math.random()), scope))) {
        const result = await send({ ...this.#writing, idempotencyKey, signal: scope.signal }, SETTLE_ATTEMPT_MS);
        if (typeof result === 'boolean') return result;
        if (isDecided(result.problem, request)) throw result;
        mayPass = isTemporary(result) && keyLife.leftMs >= ATTEMPT_MS_MIN;
      }
      const nextStep = 'read the keys to learn whether the commit happened';
      const error = scope.isCancelled ? aborted(scope) : first;
      throw amended(error, { applied: 'unknown', idempotencyKey: undefined, nextStep });
    } finally {
      scope.end();
    }
  }

  #remainingTime(): Scope {
    return new Scope(this.#reading.signal, this.#channel.transport.lifetime).limit(this.#until - performance.now());
  }

  #endTurn(): void {
    if (this.#turn) this.turns.end(this.#turn);
    this.#turn = undefined;
  }
}

/** Only a commit that has run has a receipt: its results were too long for the key. */
function advised(refusal: QuorateError): QuorateError {
  const { code, reason, receipt } = refusal.problem;
  if (code !== 'INVALID_ARGUMENT' || reason !== 'idempotency_key' || !receipt) return refusal;
  return amended(refusal, { nextStep: 'write fewer keys in one function, or call it without an idempotency key' });
}
