// A worker's claims of runs, and the requests that their operations share.
//
// A run has at most one operation under way, so its commits arrive in order. An operation is repeated unchanged until it
// has a verdict or a refusal, or the job is lost.

import type { Channel } from './channel.js';
import { toBytes, writeJson } from './encoding.js';
import { hasCode, invalid, QuorateError } from './errors.js';
import { ATTEMPT, type Job } from './job.js';
import { backoffMs } from './policy.js';
import { decodeProblem } from './request.js';
import { Cancelled, fitting, RUNS_MAX, type WireStep } from './runs.js';
import { Scope, sleep } from './scope.js';
import { soon } from './sharing.js';
import { DELAY_MS_MAX, isObstacle } from './work.js';

/** Requests under way at a time. Further operations wait, and then share a request. */
const REQUESTS_MAX = 2;
/** Interval at which a running step learns of a cancellation. With a tick and a request, that stays below a second. */
const POLL_MS = 400;
const TICK_MS = 200;
/** Shortest pause before an operation is repeated. */
const REPEAT_MS_MIN = 50;
/** Wait of a job that has lost its run. After a restore, the same job claims the run again. */
const FENCED_MS = 1000;
/** A commit has at most 128 steps, and its last step may be a wait. */
const UNSENT_STEPS_MAX = 127;
/** Size of unsent values from which they are sent at once. A commit then always fits into one transaction. */
const UNSENT_BYTES_MAX = 256 * 1024;

/** The end of a worker's part in a run: the result of its job, or an error for the job's worker. */
export type Ending = { action: 'ack' | 'snooze' | 'fail'; delayMs: number } | { action: 'throw'; error: unknown };

export interface NewStep {
  name: string;
  kind: string;
  value?: string;
  [field: string]: unknown;
}

export interface Commit {
  /** A step that follows the unsent steps. */
  last?: NewStep;
  /** The encoded transaction of that step. */
  txn?: string;
  fields?: object;
}

interface Outcome {
  verdict?: string;
  problem?: { status: number };
  delay_ms?: number;
  stopping?: boolean;
  run?: { input: string; version: number; idempotency_prefix: string };
  steps?: WireStep[];
  next?: string;
}

/** The answer to an operation. A `failure` belongs to the whole request. */
type Answer = Outcome & { refusal?: QuorateError; failure?: unknown };

interface Queued {
  document: string;
  resolve(answer: Answer): void;
}

/** Unwinds a function whose run waits, has ended, or belongs to another worker. */
class Exit extends Error {
  override readonly name = 'Exit';
}

/** Its stack would tell nothing, and cost time in each run. */
const EXIT = new Exit('the run does not continue in this call of its function');

export function unknownVerdict(verdict: string | undefined): Ending {
  const error = invalid(`a node has sent the unexpected verdict ${verdict}`, "use the client of the cluster's release");
  return { action: 'throw', error };
}

/** The claims of one worker. */
export class Claims {
  readonly #running = new Set<Claim>();
  readonly #queued: Queued[] = [];
  #requests = 0;
  #isScheduled = false;
  #timer: ReturnType<typeof setInterval> | undefined;

  constructor(
    private readonly channel: Channel,
    private readonly path: string,
  ) {}

  add(claim: Claim): void {
    this.#running.add(claim);
    this.#timer ??= setInterval(() => {
      for (const each of this.#running) each.tick();
    }, TICK_MS);
  }

  remove(claim: Claim): void {
    this.#running.delete(claim);
    if (this.#running.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  send(document: string): Promise<Answer> {
    return new Promise((resolve) => {
      this.#queued.push({ document, resolve });
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#isScheduled || this.#queued.length === 0) return;
    this.#isScheduled = true;
    soon(() => {
      this.#isScheduled = false;
      while (this.#requests < REQUESTS_MAX && this.#queued.length > 0) {
        const count = fitting(this.#queued.slice(0, RUNS_MAX).map(({ document }) => document));
        this.#requests++;
        void this.#exchange(this.#queued.splice(0, count)).then(() => {
          this.#requests--;
          this.#schedule();
        });
      }
    });
  }

  async #exchange(batch: Queued[]): Promise<void> {
    const body = `{"operations":[${batch.map(({ document }) => document).join()}]}`;
    try {
      const request = { method: 'POST', path: `${this.path}/work`, kind: 'idempotent', body, exempt: true } as const;
      const { outcomes } = (await this.channel.send<{ outcomes: Outcome[] }>(request)).json;
      for (const [at, { resolve }] of batch.entries()) {
        const { problem, ...outcome } = outcomes[at] ?? {};
        const refusal = problem && decodeProblem({ ...problem, headers: new Headers() }, JSON.stringify(problem));
        resolve({ ...outcome, refusal });
      }
    } catch (failure) {
      if (!hasCode(failure, 'INVALID_ARGUMENT')) for (const { resolve } of batch) resolve({ failure });
      // One malformed operation must not fail the other runs.
      else if (batch.length > 1) for (const each of batch) await this.#exchange([each]);
      else batch[0]?.resolve({ refusal: failure });
    }
  }
}

/** One claim of a run. */
export class Claim {
  run = { input: 'null', version: 0, idempotency_prefix: '' };
  readonly records = new Map<string, WireStep>();
  /** The values of the steps that have had their effects, in this replay or before. */
  readonly completed = new Map<string, string | undefined>();
  /** A wrong call. A replay might not repeat it, so it fails the run even if it is caught. */
  mistake: unknown;
  progress: string | undefined;
  ending: Ending | undefined;
  /** The error of a refused commit. Records are lost with it, so it fails the run even if it is caught. */
  refusal: QuorateError | undefined;
  /** Ends with the worker's part. */
  readonly owned: Scope;
  /** Ends once only undo steps may still run. */
  readonly forward: Scope;
  #steps: NewStep[] = [];
  #unsentBytes = 0;
  #applied = 0;
  #sequence = 0;
  #sending: Promise<unknown> | undefined;
  #answeredAt = Infinity;

  constructor(
    private readonly claims: Claims,
    private readonly job: Job,
    readonly id: string,
  ) {
    this.owned = new Scope(job[ATTEMPT]().scope);
    this.forward = new Scope(this.owned);
    claims.add(this);
    this.owned.onEnd((error) => {
      this.ending ??= { action: 'throw', error };
      claims.remove(this);
    });
  }

  async begin(version: number): Promise<void> {
    const claim = { version, attempt: this.job.attempt, timestamp_ms: this.job.timestampMs };
    const { refusal } = await this.#operate(`"claim":${writeJson(claim)}`);
    if (refusal) this.end({ action: 'throw', error: refusal });
    this.#answeredAt = performance.now();
    this.check();
  }

  /** Ends the worker's part, unless it has ended. */
  end(ending: Ending): Ending {
    this.ending ??= ending;
    this.owned.end(EXIT);
    return this.ending;
  }

  /** Throws the reason why the function must not continue. `isNew` is for a step that is no undo. */
  check(isNew = false): void {
    if (this.ending) throw EXIT;
    if (this.refusal) throw this.refusal;
    if (isNew && this.mistake) throw this.mistake;
    if (isNew && this.forward.aborted) throw new Cancelled();
  }

  /** Keeps a step for the next commit. Returns whether that commit is due. */
  record(step: NewStep): boolean {
    this.#steps.push(step);
    this.#unsentBytes += toBytes(step.value ?? '').length;
    return this.#steps.length >= UNSENT_STEPS_MAX || this.#unsentBytes >= UNSENT_BYTES_MAX;
  }

  /** Waits until all steps are recorded. */
  async settle(): Promise<void> {
    while (this.#sending) await this.#sending;
    if (this.#steps.length > 0) await this.commit();
  }

  /** Sends the unsent records. Returns false after a conflict of the transaction, or else its refusal. */
  async commit(commit: Commit = {}): Promise<boolean | QuorateError> {
    while (this.#sending) await this.#sending;
    this.check();
    const result = await this.#start(commit);
    this.check();
    return result;
  }

  /** Lets a quiet run send its late records, and learn of a cancellation. */
  tick(): void {
    if (!this.#sending && performance.now() >= this.#answeredAt + POLL_MS) void this.#start({});
  }

  #start(commit: Commit): Promise<boolean | QuorateError> {
    const sending = this.#commit(commit).finally(() => {
      [this.#sending, this.#answeredAt] = [undefined, performance.now()];
    });
    this.#sending = sending;
    return sending;
  }

  async #commit({ last, txn, fields }: Commit): Promise<boolean | QuorateError> {
    const [steps, { progress }] = [last ? [...this.#steps, last] : this.#steps, this];
    [this.#steps, this.#unsentBytes, this.progress] = [[], 0, undefined];
    const sequence = steps.length > 0 || progress || fields ? ++this.#sequence : this.#applied;
    const text = JSON.stringify({ after: this.#applied, sequence, steps, progress, ...fields });
    const part = `"commit":${txn ? `${text.slice(0, -1)},"txn":${txn}}` : text}`;
    const { verdict, refusal } = await this.#operate(part, txn !== undefined);
    if (refusal && !txn) this.refusal = refusal;
    if (verdict === 'continue') this.#applied = sequence;
    else if (txn) this.progress ??= progress;
    if (verdict === 'continue' && txn && last) this.completed.set(last.name, last.value);
    return refusal ?? verdict === 'continue';
  }

  /** Sends an operation, and records its outcome with all pages of steps. */
  async #operate(part: string, hasTxn = false): Promise<Answer> {
    const answer = await this.#repeat(part);
    const { verdict, refusal, failure, next } = answer;
    // A step's own writes can be fenced too. If the run is fenced instead, the commit of that failure shows it.
    if (hasCode(refusal, 'FENCED') && !hasTxn) {
      this.end({ action: 'snooze', delayMs: FENCED_MS });
    } else if (verdict === 'ack' || verdict === 'snooze' || verdict === 'fail') {
      this.end({ action: verdict, delayMs: Math.min(answer.delay_ms ?? 0, DELAY_MS_MAX) });
    } else if (verdict === 'continue' || verdict === 'conflict') {
      this.run = answer.run ?? this.run;
      for (const step of answer.steps ?? []) this.records.set(step.name, step);
      if (answer.stopping) this.forward.end(new Cancelled());
      const page = next === undefined ? undefined : await this.#operate(`"steps_after":${JSON.stringify(next)}`);
      if (page?.refusal) this.end({ action: 'throw', error: page.refusal });
    } else if (!refusal && !this.ending) {
      // A request without a permission is no fault of the run, so only its job fails.
      this.end(failure ? { action: 'throw', error: failure } : unknownVerdict(verdict));
    }
    return answer;
  }

  async #repeat(part: string): Promise<Answer> {
    const document = `{"id":${JSON.stringify(this.id)},"offset":${this.job.offset},"token":${this.job.token},${part}}`;
    for (let failures = 1; !this.ending; failures++) {
      const answer = await this.owned.race(this.claims.send(document)).catch((): Answer => ({}));
      const error = answer.refusal ?? answer.failure;
      if (!(error instanceof QuorateError && (error.applied !== 'not_applied' || isObstacle(error, true))))
        return answer;
      if (failures === 1) this.job[ATTEMPT]().report(error);
      await sleep(Math.max(REPEAT_MS_MIN, backoffMs(failures)), this.owned);
    }
    return {};
  }
}
