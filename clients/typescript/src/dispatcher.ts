// One run of a worker. It has at most two requests in flight: a take with results, and results alone.

import type { Channel } from './channel.js';
import { aborted, amended, notApplied, QuorateError } from './errors.js';
import { HeldJob, type Holder } from './held.js';
import { onTermination, presentContext } from './host.js';
import { describe, type Job } from './job.js';
import { Outbox, type Parcel, TRANSACTIONS_MAX } from './outbox.js';
import { ATTEMPT_MS, ATTEMPT_MS_MIN, backoffMs } from './policy.js';
import type { CallOptions } from './request.js';
import { Scope, sleep } from './scope.js';
import { standBy, standByTake, startStandby } from './standby.js';
import { inJobSpan } from './trace.js';
import {
  type Carried,
  type Effect,
  isOutage,
  JOBS_MAX,
  type JobResult,
  type Member,
  StreamOrder,
  type Take,
  takeId,
  type WireWork,
  work,
} from './work.js';
import type { Handler, Settings } from './worker.js';

/** A lease counts from the start of its take, so a take waits for at most a sixth of the lease, within these bounds. */
const WAIT_MS = { min: 100, max: 5000 };
/** Shortest pause after a failed request, or after a take that came back early without a job. */
const PAUSE_MS = 100;
/** A stop lets a take reach this age, so that the recovery of its jobs does not overtake it. */
const INTERRUPT_MS = 250;
/** Time for which a stop tries to recover the jobs of an interrupted take. */
const RECOVERY_MS = 5000;
/** Time after the grace period for which a stop repeats results. By default, it then fits into Kubernetes' 30 s. */
const FLUSH_MS = 4000;
/** Number of stuck handlers that ends a worker with a lower concurrency. They hold memory that only an exit frees. */
const STUCK_MIN = 16;
/** Time for which transactions go alone after a refused request. A node of release 0.7.0 refuses all of them. */
const REFUSED_MS = 60_000;
/** Time for which they go alone after one has run out of time. A held key or a stopped shard would delay each request. */
const LATE_MS = 10_000;
/** Time after which a job without a handler is released. A handler may continue after its job's result or transaction. */
const READY_MS_MAX = 1000;
/** Most results for which a take waits. Further results gain little, and must still fit into the request. */
const GATHERED_MAX = TRANSACTIONS_MAX / 2;
/** Longest wait of a take for results. Handlers that do not wait themselves have ended by then. */
const GATHER_MS_MAX = 25;

function unconfirmed(): QuorateError {
  const detail = 'the worker has stopped before a node confirmed the result';
  return notApplied('CANCELLED', detail, 'none: an unfinished job runs again after its lease');
}

export class Dispatcher implements Holder {
  readonly member: Member;
  isSignalled = false;
  readonly #outbox = new Outbox();
  readonly #inContext = presentContext();
  /** Ends with a second signal, and ends the grace period. */
  readonly #hurry = new Scope();
  /** Ends when a stop makes no more requests. */
  readonly #sending = new Scope();
  readonly #streams: StreamOrder;
  /** Jobs that wait for the return of a handler whose own job already has its result or transaction. */
  readonly #ready = new Set<HeldJob>();
  readonly #running = new Set<HeldJob>();
  readonly #stuck = new Set<HeldJob>();
  #waiters: (() => void)[] = [];
  /** Whether a take that does not wait is in flight, so that results can wait for the next take. */
  #isTakingNow = false;
  #isSending = false;
  #carriesFrom = 0;
  #failure: unknown;

  constructor(
    channel: Channel,
    group: string,
    streams: readonly string[],
    private readonly handler: Handler,
    readonly settings: Settings,
    readonly stop: Scope,
  ) {
    const { member: name, leaseMs } = settings;
    this.#streams = new StreamOrder(streams);
    // A silent node must leave time for another node.
    this.member = { channel, group, name, leaseMs, attemptMs: Math.min(ATTEMPT_MS, leaseMs / 4 + ATTEMPT_MS_MIN) };
  }

  async run(): Promise<void> {
    const onSignal = () => {
      if (this.isSignalled) this.#hurry.end();
      this.isSignalled = true;
      this.stop.end();
    };
    const restoreSignals = this.settings.signals ? onTermination(onSignal) : undefined;
    startStandby(this.member, (error) => this.report(error));
    const open = new Scope(this.member.channel.transport.lifetime);
    open.onEnd((reason) => reason && this.#abort(aborted(open)));
    this.stop.onEnd(() => this.#wake());
    const taking = this.#takeJobs().catch((error) => this.#abort(error));
    await this.stop.ended();

    const grace = new Scope(open, this.#hurry).limit(this.settings.graceMs);
    grace.onEnd(() => {
      this.#sending.limit(FLUSH_MS, unconfirmed);
      this.#wake();
    });
    // A waiting take of this worker must not get the released jobs.
    await taking;
    for (const held of this.#ready) held.release();
    this.#ready.clear();
    await this.#until(() => this.#running.size === 0 || grace.aborted);
    const stopped = notApplied('CANCELLED', 'the worker has stopped', 'stop the work on this job, which runs again');
    for (const held of [...this.#running, ...this.#stuck]) held.release(stopped);
    await this.#until(() => this.#outbox.size === 0);
    open.end();
    this.#sending.end(unconfirmed());
    restoreSignals?.();
    if (this.#failure) throw this.#failure;
  }

  get carriesTransaction(): boolean {
    return this.#outbox.fitsTransaction && performance.now() >= this.#carriesFrom && !this.#sending.aborted;
  }

  post(job: Job, result: JobResult): Promise<Effect> {
    this.#streams.onResult(job, result);
    const effect = this.#outbox.add(job, result);
    this.#wake();
    return effect;
  }

  withdraw(carried: Carried): void {
    this.#outbox.withdraw(carried);
    this.#wake();
  }

  report(error: unknown, job?: Job): void {
    const { onError } = this.settings;
    (async () => onError(error, job))().catch((thrown) => console.error('quorate: onError has failed:', thrown));
  }

  /** A handler counts as free while its result is on the way, so that one request can carry it and replace its job. */
  get #free(): number {
    let busy = this.#ready.size;
    for (const held of this.#running) if (held.unanswered === 0 || held.scope.aborted) busy++;
    return Math.min(JOBS_MAX, this.settings.concurrency - busy);
  }

  async #takeJobs(): Promise<void> {
    const { stop, member } = this;
    const { untilIdle, leaseMs } = this.settings;
    const longestMs = Math.ceil(Math.max(WAIT_MS.min, untilIdle ? 0 : Math.min(WAIT_MS.max, leaseMs / 6)));
    let [id, isRepeated, takenAt, sentAt] = [takeId(), false, 0, 0];
    /** Ends the standby thread's watch of the present take, and returns whether that thread has given its jobs up. */
    let endWatch: (() => boolean) | undefined;
    const interrupt = new Scope();
    stop.onEnd(() => interrupt.limit(sentAt + INTERRUPT_MS - performance.now(), () => {}));
    for (let failures = 0; !stop.aborted;) {
      if (this.#free <= 0) {
        this.#isTakingNow = false;
        this.#sendResults();
        await this.#until(() => stop.aborted || this.#free > 0);
        this.#isTakingNow = true;
      }
      // Handlers that return in the same turn of the event loop share a request.
      if (this.#running.size > 0) await sleep(0);
      const max = this.#free;
      if (stop.aborted || max <= 0) continue;

      const batch = this.#outbox.drain();
      sentAt = performance.now();
      // A request with results is answered at once, so only a request without any proves that no job is ready.
      const isIdle = this.#running.size + this.#ready.size + this.#outbox.size + batch.length === 0;
      const isLast = untilIdle && isIdle && !isRepeated;
      const waitMs = batch.length > 0 || isLast ? 0 : longestMs;
      const take = { streams: this.#streams.next(), max, waitMs, id, isRepeated };
      endWatch ??= standByTake(member, take);
      if (!isRepeated) takenAt = sentAt;
      this.#isTakingNow = take.waitMs === 0;
      const answer = await this.#request(take, batch, { signal: interrupt.signal });
      let pauseMs = 0;
      if (answer instanceof QuorateError) {
        isRepeated ||= answer.applied !== 'not_applied';
        if (!isOutage(answer) && !stop.aborted) this.#abort(answer);
        pauseMs = PAUSE_MS + backoffMs(++failures);
      } else {
        [id, isRepeated, failures] = [takeId(), false, 0];
        const awaited = this.#outbox.unsent + answer.jobs.length;
        this.#accept(answer, takenAt, endWatch());
        endWatch = undefined;
        if (answer.transactions?.length && answer.jobs.length >= max) {
          await this.#gather(awaited, performance.now() - sentAt);
        }
        if (isLast && answer.jobs.length === 0) stop.end();
        if (answer.jobs.length === 0 && performance.now() - sentAt < take.waitMs / 2) pauseMs = PAUSE_MS;
      }
      this.#isTakingNow = pauseMs === 0;
      this.#wake();
      if (pauseMs > 0) await sleep(pauseMs, stop);
    }
    interrupt.end();
    this.#isTakingNow = false;
    this.#wake();
    if (isRepeated) {
      const take = { streams: this.#streams.preferred, max: 0, waitMs: 0, id, isRepeated };
      const answer = await this.#request(take, [], { timeoutMs: RECOVERY_MS, signal: this.#sending.signal });
      if (!(answer instanceof QuorateError)) this.#accept(answer, takenAt, true);
    }
    endWatch?.();
  }

  /**
   * Waits until this many results are queued, but no longer than the last request took. A commit costs about the same
   * for few transactions as for many. Without this wait, the handlers divide into groups that take turns, each with its
   * own commit.
   */
  async #gather(count: number, tookMs: number): Promise<void> {
    const waiting = new Scope(this.stop).limit(Math.min(tookMs, GATHER_MS_MAX), () => {});
    waiting.onEnd(() => this.#wake());
    await this.#until(() => waiting.aborted || this.#outbox.unsent >= Math.min(count, GATHERED_MAX));
    waiting.end();
  }

  /** Sends the results that no take carries soon. */
  #sendResults(): void {
    if (this.#isSending || !this.#hasStrandedResults) return;
    this.#isSending = true;
    const sending = this.#sending;
    const send = async () => {
      // A take that the same event causes carries the results instead.
      await sleep(0);
      for (let failures = 0; this.#hasStrandedResults;) {
        const answer = await this.#request(undefined, this.#outbox.drain(), { signal: sending.signal });
        if (answer instanceof QuorateError && !isOutage(answer) && !sending.aborted) this.#abort(answer);
        this.#wake();
        if (isOutage(answer)) await sleep(PAUSE_MS + backoffMs(++failures), sending);
        else failures = 0;
      }
      this.#isSending = false;
    };
    void send();
  }

  get #hasStrandedResults(): boolean {
    return this.#outbox.has(this.#isTakingNow ? 'renew' : undefined);
  }

  async #request(take: Take | undefined, batch: Parcel[], options: CallOptions): Promise<WireWork | QuorateError> {
    try {
      const { json } = await work(this.member, take, batch, options);
      if (json.transactions?.some(({ problem }) => problem?.code === 'DEADLINE_EXCEEDED')) {
        this.#carriesFrom = performance.now() + LATE_MS;
      }
      this.#outbox.answer(batch, json);
      return json;
    } catch (cause) {
      const detail = 'a response to a worker cannot be decoded';
      const undecodable = {
        code: 'UNSUPPORTED_VERSION',
        applied: 'unknown',
        detail,
        nextStep: 'check the nodes',
      } as const;
      let error = cause instanceof QuorateError ? cause : new QuorateError(undecodable);
      // The transactions may have been the only reason for a refusal, so the rest is repeated as after an outage.
      const isRefused = error.code === 'INVALID_ARGUMENT' && batch.some(({ result }) => result.carried);
      if (isRefused) {
        this.#carriesFrom = performance.now() + REFUSED_MS;
        error = amended(error, { code: 'UNAVAILABLE' });
      }
      if (this.#sending.aborted)
        this.#outbox.fail(batch, amended(aborted(this.#sending), { applied: 'unknown' }), true);
      // The results may succeed without the take.
      else this.#outbox.fail(batch, error, !take && !isOutage(error));
      if (isOutage(error) && !isRefused && !options.signal?.aborted) this.report(error);
      return error;
    }
  }

  #accept({ jobs, removed }: WireWork, takenAt: number, isGivenUp: boolean): void {
    const taken = jobs.map((wire) => new HeldJob(this, wire, takenAt));
    const tokens = taken.map(({ job }) => job);
    const endStandby = standBy(this.member, tokens, this.settings.timeLimitMs);
    for (const [at, held] of taken.entries()) {
      held.endStandby = () => endStandby(at);
      if (isGivenUp) held.release();
      else this.#ready.add(held);
    }
    if (removed > 0) {
      const detail = `retention has removed ${removed} unfinished jobs`;
      this.report(notApplied('COMPACTED', detail, 'give the stream cleanup = consumed'));
    }
    this.#startHandlers();
    if (this.#ready.size > 0) void this.#releaseUnstarted(taken);
  }

  /** Leaves the jobs that find no handler in time to other workers. A stop releases them itself. */
  async #releaseUnstarted(taken: HeldJob[]): Promise<void> {
    const waiting = new Scope(this.stop);
    const started = this.#until(() => !taken.some((held) => this.#ready.has(held)) || waiting.aborted);
    void started.then(() => waiting.end());
    if (!(await sleep(Math.min(READY_MS_MAX, this.settings.leaseMs / 3), waiting))) return;
    for (const held of taken) if (this.#ready.delete(held)) held.release();
    this.#wake();
  }

  #startHandlers(): void {
    for (const held of this.#ready) {
      if (this.stop.aborted || this.#running.size >= this.settings.concurrency) break;
      this.#ready.delete(held);
      if (held.scope.aborted) {
        held.release();
        continue;
      }
      this.#running.add(held);
      const { openTelemetry } = this.member.channel.transport;
      const handler = (job: Job) => this.#inContext(() => inJobSpan(openTelemetry, job, this.handler));
      void held
        .run(handler, () => this.#abandon(held))
        .then(() => {
          this.#running.delete(held);
          this.#stuck.delete(held);
          this.#startHandlers();
        });
    }
    this.#wake();
  }

  /** Gives the place of a stuck handler to another job. */
  #abandon(held: HeldJob): void {
    const nextStep = "pass job.signal to the handler's waits";
    this.#running.delete(held);
    const count = this.#stuck.add(held).size;
    const detail = `the handler of ${describe(held.job)} ignores its time limit, and another handler takes its place`;
    this.report(notApplied('DEADLINE_EXCEEDED', detail, nextStep), held.job);
    if (count >= Math.max(STUCK_MIN, this.settings.concurrency)) {
      const detail = `the worker has stopped, since ${count} handlers ignore their time limit`;
      this.#abort(notApplied('CANCELLED', detail, `restart the process, and ${nextStep}`));
    }
    this.#startHandlers();
  }

  #abort(failure: unknown): void {
    this.#failure ??= failure;
    this.stop.end();
  }

  #wake(): void {
    for (const resume of this.#waiters.splice(0)) resume();
    this.#sendResults();
  }

  async #until(holds: () => boolean): Promise<void> {
    while (!holds()) await new Promise<void>((resolve) => this.#waiters.push(resolve));
  }
}
