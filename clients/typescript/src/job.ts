// A job that a take has leased, and the results that end its attempt.

import { toText } from './encoding.js';
import { amended, invalid, notApplied, QuorateError } from './errors.js';
import { refuseDelay } from './options.js';
import { decodeRecord, type StreamRecord } from './records.js';
import type { CallOptions, WriteOptions } from './request.js';
import { Scope, throwIfAborted } from './scope.js';
import { encodeBranches, type Transacted, transact } from './transact.js';
import { ack, type Branches } from './txn.js';
import {
  delay,
  type Effect,
  ENTRUST,
  errorText,
  isObstacle,
  type JobName,
  type JobResult,
  type JobToken,
  type Member,
  snoozeScope,
  type WireJob,
  work,
} from './work.js';

/** The method by which a function's worker reaches the state of its job. */
export const ATTEMPT = Symbol('quorate.attempt');

/** The state of one attempt, which a job shares with its worker. */
export class Attempt {
  /** Ends when the handler should stop. */
  readonly scope = new Scope();
  /** Whether a result that ends the attempt was sent, or a transaction has finished the job. */
  hasResult = false;
  /** Whether a transaction may have finished the job. */
  isEntrusted = false;
  /** The error with which a handler's return fails the attempt, since the handler has tried another result. */
  doubt: string | undefined;
  /** Whether the handler waits in `finish`, so that its work is done. */
  isFinishing = false;

  constructor(readonly member: Member) {}

  /** Whether a signal has stopped the job's worker. */
  get isSignalled(): boolean {
    return false;
  }

  /** Passes an error to the worker's `onError`. */
  report(_error: unknown, _job?: Job): void {}

  /** Begins the worker's time limit anew. */
  restartLimit(): void {}

  /** Notes a call that ends the attempt. A worker waits for it, also if the handler does not. */
  track<T>(call: Promise<T>): Promise<T> {
    return call;
  }

  /** Waits after a failed finishing transaction, and returns whether to repeat it. Only a worker does. */
  async outlast(_error: QuorateError, _failures: number, _signal?: AbortSignal): Promise<boolean> {
    return false;
  }

  /**
   * Tries the finishing transaction in the next request of a worker. Without an answer, it returns the idempotency key
   * if the transaction may have been applied.
   */
  async carry(_branches: Branches, _signal?: AbortSignal): Promise<Transacted | string | undefined> {
    return undefined;
  }

  /** Sends a result in a request of its own. A worker sends batches instead. */
  async send(job: Job, result: JobResult, options?: CallOptions): Promise<Effect> {
    return (await work(this.member, undefined, [{ job, result }], options)).json.results[0] ?? 'fenced';
  }
}

export class Job implements StreamRecord, JobToken {
  readonly group: string;
  readonly stream: string;
  readonly partition: number;
  readonly offset: bigint;
  readonly token: bigint;
  /** The number of this attempt, from 1. */
  readonly attempt: number;
  /** The start of the error of the last failed attempt. */
  readonly lastError: string | undefined;
  readonly timestampMs: number;
  readonly key: string | undefined;
  readonly value: Uint8Array;
  readonly isTombstone: boolean;
  readonly headers: StreamRecord['headers'];
  readonly #state: Attempt;

  /** Use `Group.worker` or `Group.take`. */
  constructor(wire: WireJob, state: Attempt) {
    const record = decodeRecord(wire);
    this.group = state.member.group;
    this.stream = wire.stream;
    this.partition = record.partition;
    this.offset = record.offset;
    this.token = BigInt(wire.token);
    this.attempt = wire.attempt;
    this.lastError = wire.last_error ?? undefined;
    this.timestampMs = record.timestampMs;
    this.key = record.key;
    this.value = record.value;
    this.isTombstone = record.isTombstone;
    this.headers = record.headers;
    this.#state = state;
  }

  get text(): string {
    return toText(this.value);
  }

  get keyspaceName(): string {
    return this.#state.member.channel.keyspace;
  }

  /**
   * A worker aborts it when the handler should stop. Its reason is `FENCED` for a lost lease, `DEADLINE_EXCEEDED` at
   * the time limit, and `CANCELLED` after the grace period of a stop. It never aborts for a job from `Group.take`.
   */
  get signal(): AbortSignal {
    return this.#state.scope.signal;
  }

  /**
   * Applies `then` and finishes the job in one transaction, so that these writes take effect once. It fails with
   * `FENCED` if the job is finished, or went to another worker.
   *
   * If a compare does not hold, `otherwise` finishes the job, even if it is empty. If `otherwise` is missing or only
   * reads, the job stays unfinished, and a handler's return fails the attempt.
   *
   * In a worker and without `timeoutMs`, the call outlasts conflicts, outages, a quota and a full disk. At the time
   * limit, the job is snoozed.
   */
  finish(branches: Branches = {}, options?: WriteOptions): Promise<Transacted> {
    return this.#state.track(this.#finish(branches, options));
  }

  /** Finishes the job. Like all results, it fails with `FENCED` if the job went to another worker. */
  ack(options?: CallOptions): Promise<void> {
    return this.#end(() => ({ action: 'ack' }), options);
  }

  /** Gives the job back, and does not count the attempt. */
  release(options?: CallOptions): Promise<void> {
    return this.#end(() => ({ action: 'release' }), options);
  }

  /**
   * Makes the job wait for up to 30 days, and does not count the attempt. With the scope `key`, no job of its key starts
   * in that time.
   */
  snooze(delayMs: number, { scope, ...options }: CallOptions & { scope?: 'job' | 'key' } = {}): Promise<void> {
    return this.#end(() => ({ action: 'snooze', delayMs: delay(delayMs), scope: snoozeScope(scope) }), options);
  }

  /** Ends the attempt with an error. `delayMs` replaces the backoff. */
  fail(error: unknown, { delayMs, ...options }: CallOptions & { delayMs?: number } = {}): Promise<void> {
    const wait = () => (delayMs === undefined ? undefined : delay(delayMs));
    return this.#end(() => ({ action: 'fail', error: errorText(error), delayMs: wait() }), options);
  }

  /** Makes the job dead, whatever attempts it has left. */
  reject(error: unknown, options?: CallOptions): Promise<void> {
    return this.#end(() => ({ action: 'reject', error: errorText(error) }), options);
  }

  /** Restarts the lease. A worker does that by itself. */
  async renew(options?: CallOptions): Promise<void> {
    if ((await this.#state.send(this, { action: 'renew' }, options)) !== 'applied') throw fenced(this);
  }

  [ATTEMPT](): Attempt {
    return this.#state;
  }

  [ENTRUST](): void {
    this.#state.isEntrusted = true;
    this.#state.doubt = 'the handler returned, but its transaction has not finished the job';
  }

  async #finish(branches: Branches, options?: WriteOptions): Promise<Transacted> {
    const [state, last] = [this.#state, ack(this)];
    try {
      encodeBranches(branches);
      const { when, then = [], otherwise } = branches;
      const onlyReads =
        otherwise?.length && otherwise.every(({ operation }) => 'get' in operation || 'range' in operation);
      const alwaysEnds = otherwise !== undefined && !onlyReads;
      state.isFinishing = true;
      const whole = { when, then: [...then, last], otherwise: alwaysEnds ? [...otherwise, last] : otherwise };
      const done = await this.#commit(whole, options);
      if (done.succeeded || alwaysEnds) state.hasResult = true;
      else state.doubt = 'the compares of the finishing transaction did not hold';
      return done;
    } catch (error) {
      state.doubt = errorText(error);
      throw error;
    } finally {
      state.isFinishing = false;
    }
  }

  async #commit(branches: Branches, given?: WriteOptions): Promise<Transacted> {
    // A worker's request has the same options for all its transactions.
    const isPlain = Object.keys(given ?? {}).every((name) => name === 'signal');
    const tried = isPlain ? await this.#state.carry(branches, given?.signal) : undefined;
    if (typeof tried === 'object') return tried;
    for (let [failures, options] = [1, tried ? { ...given, idempotencyKey: tried } : given]; ; failures++) {
      try {
        return await transact(this.#state.member.channel, branches, options);
      } catch (cause) {
        if (!(cause instanceof QuorateError)) throw cause;
        // A key repeats a refusal that has a receipt, so an automatic key is kept only while an outcome is unknown.
        const { applied, receipt, idempotencyKey } = cause.problem;
        const isOpen = applied === 'not_applied' && !receipt && options !== given;
        const error = isOpen ? amended(cause, { applied: 'unknown' }) : cause;
        if (applied !== 'not_applied') options = { idempotencyKey, ...given };
        else if (receipt) options = given;
        if (!isObstacle(error, true) || given?.timeoutMs !== undefined) throw error;
        if (!(await this.#state.outlast(error, failures, given?.signal))) throw error;
      }
    }
  }

  #end(build: () => JobResult, options?: CallOptions): Promise<void> {
    return this.#state.track(this.#send(build, options));
  }

  async #send(build: () => JobResult, options?: CallOptions): Promise<void> {
    const [state, hadResult] = [this.#state, this.#state.hasResult];
    try {
      throwIfAborted(options?.signal);
      refuseDelay(options, 'use snooze(delayMs), or fail(error, { delayMs })');
      const result = build();
      state.hasResult = true;
      const effect = await state.send(this, result, options);
      if (effect === 'applied' || effect === 'finished') return;
      if (effect !== 'no_dead_letter') throw fenced(this);
      state.hasResult = hadResult;
      const detail = `${describe(this)} cannot be rejected, since its stream has no dead_letter`;
      throw invalid(detail, "set dead_letter in the stream's contract, or fail the job");
    } catch (error) {
      state.doubt = errorText(error);
      throw error;
    }
  }
}

export function describe({ stream, partition, offset }: JobName): string {
  return `job ${stream}/${partition}/${offset}`;
}

export function fenced(job: JobName, cause = 'went to another worker, or was finished or cancelled'): QuorateError {
  return notApplied('FENCED', `${describe(job)} ${cause}`, 'stop the work on this job');
}
