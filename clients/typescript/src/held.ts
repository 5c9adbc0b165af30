// A job that a worker holds: its lease, its handler and its time limit.

import { aborted, amended, notApplied, type QuorateError } from './errors.js';
import { Attempt, describe, fenced, Job } from './job.js';
import { CERTAIN_SHARE } from './lease.js';
import type { CallOptions } from './request.js';
import { Scope, sleep } from './scope.js';
import { DELAY_MS_MAX, delay, type Effect, errorText, type JobResult, type Member, type WireJob } from './work.js';
import type { Handler, Settings } from './worker.js';

/** The services of a job's worker. */
export interface Holder {
  readonly member: Member;
  readonly settings: Settings;
  post(job: Job, result: JobResult): Promise<Effect>;
  report(error: unknown, job?: Job): void;
}

export class HeldJob extends Attempt {
  readonly job: Job;
  /** The number of results that end the attempt and have no answer yet. */
  unanswered = 0;
  /** Ends when the lease is lost, or no longer needed. */
  readonly #lease = new Scope();
  readonly #timeLimit = new Scope();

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

  /** Runs the handler, and posts its result. It calls `onStuck` if the handler outlasts its limit and its grace. */
  async run(handler: Handler, onStuck: () => void): Promise<void> {
    void this.#limitTime(onStuck);
    try {
      await handler(this.job);
      this.#conclude(this.doubt === undefined ? { action: 'ack' } : { action: 'fail', error: this.doubt }, true);
    } catch (error) {
      // The reason of an abort was reported before.
      if (!this.scope.aborted) this.holder.report(error, this.job);
      this.#conclude({ action: 'fail', error: errorText(error) });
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
    if (this.hasResult) return;
    this.hasResult = true;
    const report = (error: unknown) => this.holder.report(error, this.job);
    this.send(this.job, result).then((effect) => {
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
    if (!(await sleep(timeLimitMs, this.#timeLimit))) return;
    const detail = `${describe(this.job)} has exceeded its time limit of ${timeLimitMs} ms`;
    const error = notApplied('DEADLINE_EXCEEDED', detail, 'make the handler faster, or raise timeLimitMs');
    this.#conclude({ action: 'fail', error: detail });
    this.#interrupt(error);
    if (await sleep(graceMs, this.#timeLimit)) onStuck();
  }

  async #keepLease(takenAt: number): Promise<void> {
    const [{ leaseMs }, lease] = [this.member, this.#lease];
    const late = () => fenced(this.job, 'was not renewed in time, and may go to another worker');
    lease.onEnd((reason) => {
      if (reason && !this.hasResult) this.#interrupt(reason);
    });
    // After a repeated take, the lease's start is uncertain. Its first renewal is then due at once, and needs time.
    lease.limit(Math.max(takenAt + leaseMs * CERTAIN_SHARE - performance.now(), leaseMs / 3), late);
    for (let since = takenAt; await sleep(since + leaseMs / 3 - performance.now(), lease);) {
      since = performance.now();
      // A refused `reject` takes its result back.
      if (this.hasResult) continue;
      const effect = await this.holder.post(this.job, { action: 'renew' }).catch(() => undefined);
      if (effect === 'applied') lease.limit(since + leaseMs * CERTAIN_SHARE - performance.now(), late);
      else if (effect) lease.end(effect === 'finished' && this.isEntrusted ? undefined : fenced(this.job));
    }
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
