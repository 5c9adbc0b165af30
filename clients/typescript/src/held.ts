// A job that a worker holds: its lease, its handler and its time limit.

import { automaticKey } from './call.js';
import { aborted, amended, hasCode, invalid, notApplied, type QuorateError } from './errors.js';
import { wasStopped } from './host.js';
import { Attempt, describe, fenced, Job } from './job.js';
import { CERTAIN_SHARE } from './lease.js';
import { backoffMs } from './policy.js';
import type { CallOptions } from './request.js';
import { QUEUE_PREFIX } from './runs.js';
import { Scope, sleep } from './scope.js';
import { standBy } from './standby.js';
import { traced } from './trace.js';
import { decodeTransacted, type Transacted, txnRequest } from './transact.js';
import type { Branches } from './txn.js';
import {
  type Carried,
  DELAY_MS_MAX,
  delay,
  type Effect,
  errorText,
  isObstacle,
  type JobResult,
  type Member,
  type WireJob,
} from './work.js';
import type { Handler, Settings } from './worker.js';

/** Wait of a job that has met an outage or a lack of space. */
const SNOOZE_MS = 5000;
/** Shortest interval at which `finish` repeats its transaction. A full disk stays full for much longer. */
const FINISH_PAUSE_MS = 250;
/** Time by which the stop of a whole service may reach a handler's child process before the worker. */
const STOP_LAG_MS = 500;

/** Size above which a transaction goes alone. A full request then stays below the 1 MiB that proxies commonly allow. */
const CARRIED_BYTES_MAX = 4096;

/** The services of a job's worker. */
export interface Holder {
  readonly member: Member;
  readonly settings: Settings;
  readonly stop: Scope;
  /** Whether a signal has stopped the worker. The same signal may have ended whatever a handler waits for. */
  readonly isSignalled: boolean;
  /** Whether a request can carry a further transaction. */
  readonly carriesTransaction: boolean;
  post(job: Job, result: JobResult): Promise<Effect>;
  withdraw(carried: Carried): void;
  report(error: unknown, job?: Job): void;
}

export class HeldJob extends Attempt {
  readonly job: Job;
  /** The number of results that end the attempt and have no answer yet. */
  unanswered = 0;
  /** Ends the renewals by the standby thread. */
  endStandby = () => {};
  /** Whether an outage has outlasted the lease, and interrupted the handler. */
  #hasLapsed = false;
  readonly #calls: Promise<unknown>[] = [];
  /** Ends when the lease is lost, or no longer needed. */
  readonly #lease = new Scope();
  readonly #timeLimit = new Scope();
  #restartedAt = -Infinity;

  /** The lease has begun at `takenAt` or later. */
  constructor(
    private readonly holder: Holder,
    wire: WireJob,
    takenAt: number,
  ) {
    super(holder.member);
    this.job = new Job(wire, this);
    void this.#keepLease(takenAt);
  }

  override get isSignalled(): boolean {
    return this.holder.isSignalled;
  }

  override report(error: unknown, job?: Job): void {
    this.holder.report(error, job);
  }

  override restartLimit(): void {
    this.#restartedAt = performance.now();
  }

  override async send(job: Job, result: JobResult, options: CallOptions = {}): Promise<Effect> {
    const wait = new Scope(options.signal).limit(options.timeoutMs ?? Infinity);
    const ends = result.action === 'renew' ? 0 : 1;
    if (result.action === 'fail') result.delayMs ??= this.#backoffMs();
    this.unanswered += ends;
    try {
      return await wait.race(this.holder.post(job, result));
    } catch (error) {
      throw wait.aborted ? amended(aborted(wait), { applied: 'unknown' }) : error;
    } finally {
      this.unanswered -= ends;
      wait.end();
    }
  }

  /** A worker gives a transaction one try, so all errors and all retries are those of an ordinary transaction. */
  override async carry(branches: Branches, signal?: AbortSignal): Promise<Transacted | string | undefined> {
    const { transport, fence } = this.member.channel;
    if (fence || signal?.aborted || !this.holder.carriesTransaction) return undefined;
    const { request, keySuffix } = traced(transport.openTelemetry, txnRequest(branches, 'write'), undefined);
    if ((request.body?.length ?? 0) > CARRIED_BYTES_MAX) return undefined;
    const key = automaticKey() + keySuffix;
    const fields = JSON.stringify({ idempotency_key: key, traceparent: request.headers?.traceparent });
    const carried: Carried = { document: `${fields.slice(0, -1)},"txn":${request.body}}`, isOpen: true };
    // After an abort, the transaction's own call gives the error.
    await this.send(this.job, { action: 'ack', carried }, { signal }).catch(() => this.holder.withdraw(carried));
    if (carried.answer) return decodeTransacted(carried.answer);
    return carried.isOpen ? key : undefined;
  }

  override track<T>(call: Promise<T>): Promise<T> {
    this.#calls.push(call.catch(() => {}));
    return call;
  }

  override async outlast(error: QuorateError, failures: number, signal?: AbortSignal): Promise<boolean> {
    if (failures === 1) this.holder.report(error);
    const open = new Scope(this.#lease, signal);
    return sleep(FINISH_PAUSE_MS + backoffMs(failures), open).finally(open.end);
  }

  /** Runs the handler, and posts its result. It calls `onStuck` if the handler outlasts its limit and its grace. */
  async run(handler: Handler, onStuck: () => void): Promise<void> {
    void this.#limitTime(onStuck);
    try {
      if (isGenerator(await handler(this.job))) {
        throw invalid('the handler returned a generator, which did not run', 'use a function without yield');
      }
      while (this.#calls.length > 0) await this.#calls.pop();
      this.#conclude(this.doubt === undefined ? { action: 'ack' } : { action: 'fail', error: this.doubt }, true);
    } catch (error) {
      // The reason of an abort was reported before.
      if (!this.scope.aborted) this.holder.report(error, this.job);
      const { stop } = this.holder;
      const isOfStop = wasStopped(error) && !(await sleep(STOP_LAG_MS, stop));
      // Further attempts would only repeat the job's outside effects. A replay repeats no recorded step.
      const isFinal = hasCode(error, 'PERMISSION_DENIED') && !this.job.stream.startsWith(QUEUE_PREFIX);
      if (isOfStop || this.holder.isSignalled || this.#hasLapsed) this.#conclude({ action: 'release' });
      else if (isObstacle(error, this.isEntrusted)) this.#conclude({ action: 'snooze', delayMs: SNOOZE_MS });
      else this.#conclude({ action: isFinal ? 'reject' : 'fail', error: errorText(error) });
    }
    this.#timeLimit.end();
  }

  /** Gives the job back without counting the attempt, and tells its handler. */
  release(reason?: QuorateError): void {
    this.#conclude({ action: 'release' });
    this.#timeLimit.end();
    this.scope.end(reason);
  }

  /** Ends the attempt with this result, unless it has one. */
  #conclude(result: JobResult, hasReturned = false): void {
    this.#lease.end();
    if (this.hasResult) return void this.endStandby();
    this.hasResult = true;
    const report = (error: unknown) => this.holder.report(error, this.job);
    const answer = this.send(this.job, result);
    answer.catch(() => {}).then(() => this.endStandby());
    answer.then((effect) => {
      if (!hasReturned || this.scope.aborted) return;
      if (effect === 'fenced') report(fenced(this.job));
      // The failure has no effect if the handler's transaction has finished the job.
      if (effect === 'applied' && result.action === 'fail') {
        const nextStep = "check the outcome of the handler's call, and ack the job if it needs no further attempt";
        report(notApplied('CONFLICT', `${describe(this.job)} has failed: ${result.error}`, nextStep));
      }
    }, report);
  }

  async #limitTime(onStuck: () => void): Promise<void> {
    const { timeLimitMs, graceMs } = this.holder.settings;
    for (let leftMs = timeLimitMs; leftMs > 0; leftMs = this.#restartedAt + timeLimitMs - performance.now()) {
      if (!(await sleep(leftMs, this.#timeLimit))) return;
    }
    const detail = `${describe(this.job)} has exceeded its time limit of ${timeLimitMs} ms`;
    const error = notApplied('DEADLINE_EXCEEDED', detail, 'make the handler faster, or raise timeLimitMs');
    this.#conclude(this.isFinishing ? { action: 'snooze', delayMs: SNOOZE_MS } : { action: 'fail', error: detail });
    this.#interrupt(error);
    if (await sleep(graceMs, this.#timeLimit)) onStuck();
  }

  async #keepLease(takenAt: number): Promise<void> {
    const [{ leaseMs }, lease] = [this.member, this.#lease];
    lease.onEnd((reason) => {
      if (reason && !this.hasResult) this.#interrupt(reason);
    });
    for (let [since, renewedAt] = [takenAt, takenAt]; await sleep(since + leaseMs / 3 - performance.now(), lease);) {
      since = performance.now();
      // A refused result is taken back.
      if (this.hasResult) continue;
      const unanswered = new Scope(lease);
      // After a repeated take or a blocked event loop, the lease's start is uncertain, and the renewal needs time.
      void this.#lapseAfter(Math.max(renewedAt + leaseMs * CERTAIN_SHARE - since, leaseMs / 3), unanswered);
      const effect = await this.holder.post(this.job, { action: 'renew' }).catch(() => undefined);
      unanswered.end();
      if (effect === 'applied' && !lease.aborted) {
        renewedAt = since;
        this.endStandby();
        const end = standBy(this.member, [this.job], this.holder.settings.timeLimitMs);
        this.endStandby = () => end(0);
      } else if (effect) {
        lease.end(effect === 'finished' && this.isEntrusted ? undefined : fenced(this.job));
      }
    }
  }

  /** Counts short steps, so that the time of a blocked event loop does not count: the standby thread renews then. */
  async #lapseAfter(ms: number, unanswered: Scope): Promise<void> {
    const stepMs = this.member.leaseMs / 12;
    for (let leftMs = ms; leftMs > 0 || this.isFinishing || this.hasResult; leftMs -= stepMs) {
      if (!(await sleep(leftMs > 0 ? Math.min(stepMs, leftMs) : stepMs, unanswered))) return;
    }
    this.#hasLapsed = true;
    this.#interrupt(fenced(this.job, 'was not renewed in time, and may go to another worker'));
  }

  #interrupt(reason: unknown): void {
    if (this.scope.aborted) return;
    this.scope.end(reason);
    this.holder.report(reason, this.job);
  }

  #backoffMs(): number | undefined {
    try {
      const { backoff } = this.holder.settings;
      return backoff && delay(Math.min(backoff(this.job.attempt), DELAY_MS_MAX));
    } catch (error) {
      this.holder.report(error, this.job);
      return undefined;
    }
  }
}

/** Returns whether a value is a generator, or a function that makes one. */
export function isGenerator(value: unknown): boolean {
  return /^\[object (Async)?Generator/.test(Object.prototype.toString.call(value));
}
