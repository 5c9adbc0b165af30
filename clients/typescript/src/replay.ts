// A run as its function sees it. The function replays from the top, and finds its recorded steps by their names.
//
// No step begins before the earlier steps are recorded. The nodes decide about retries, waits and the run's final state.

import type { Channel } from './channel.js';
import { Claim, type Claims, type Ending, type NewStep, unknownVerdict } from './claim.js';
import { toBytes } from './encoding.js';
import { hasCode, invalid } from './errors.js';
import { isGenerator } from './held.js';
import { ATTEMPT, type Job } from './job.js';
import { checkArray, checkOptions } from './options.js';
import type { Transaction } from './run.js';
import {
  Cancelled,
  type FunctionName,
  fromJson,
  functionName,
  Reject,
  type RunKey,
  type RunName,
  StepFailed,
  toJson,
  WaitTimeout,
  waitMs,
} from './runs.js';
import { inStepSpan, traced } from './trace.js';
import { txnRequest } from './transact.js';
import type { Committer, TransactionOptions } from './transaction.js';
import { errorText, isObstacle } from './work.js';

const UNDO_PREFIX = 'undo:';
const NAME_BYTES_MAX = 128;
const STEP_BYTES_MAX = 2 ** 20;
const PROGRESS_BYTES_MAX = 1024;
const ERROR_BYTES_MAX = 2048;
const ATTEMPTS_MAX = 1000;

/** One attempt of a step. */
export interface Step {
  readonly name: string;
  /** The number of this attempt, from 1. An attempt that a crash has ended does not count. */
  readonly attempt: number;
  /** A key for another system. It is the same in all attempts of this step. */
  readonly idempotencyKey: string;
  /** Aborts if the worker loses the run, or if the run is cancelled and this is no undo. */
  readonly signal: AbortSignal;
  /** Sets the run's progress. */
  progress(value: unknown): void;
}

export interface StepOptions<Undone> {
  /** Runs as a step if the run later fails or is cancelled, and gets the step's `value`. The latest step goes first. */
  undo?: (argument: Undone) => unknown;
  /** The default is 5. */
  attempts?: number;
  /** The first of the growing pauses between attempts. The default is 1 s. */
  backoffMs?: number;
}

/** A run that another run has started. `name` is the parent's step. */
export interface Child<Result = unknown> extends RunName {
  name: string;
  /** It exists only for the type checker. */
  readonly types?: { result: Result };
}

/**
 * The first argument of a durable function. Each step has its own name, and returns its value as JSON has recorded it.
 * Await one call at a time, and make none inside a step. Clocks, random numbers and I/O belong inside steps.
 *
 * A run that must wait unwinds its function with an error. Catch only `StepFailed`, and throw other errors again.
 */
export interface Run {
  readonly id: string;
  readonly key: string | undefined;
  /** The declared version of the code that began this run. */
  readonly version: number;
  /** Whether the next new step throws `Cancelled`. */
  readonly cancelled: boolean;
  /** Sets the progress in the run's status, within a second. It has at most 1 KiB of JSON. */
  progress(value: unknown): void;
  /**
   * Runs a function at least once, and records its value. After an exception, the run waits for a backoff, and replays.
   * The last attempt, or a `Reject`, throws `StepFailed`.
   */
  step<T>(name: string, body: (step: Step) => T | Promise<T>, options?: StepOptions<Step & { value: T }>): Promise<T>;
  /** Like `step`, for a transaction. Its writes commit with the step's record, so they take effect exactly once. */
  transaction<T>(
    name: string,
    body: (tx: Transaction) => T | Promise<T>,
    options?: StepOptions<Transaction & { value: T }>,
  ): Promise<T>;
  /** Continues after this time. The run holds no place in a worker meanwhile. */
  sleep(name: string, ms: number): Promise<void>;
  /** Returns the value of the signal with this name, which may have arrived before. Throws `WaitTimeout`. */
  wait<T = unknown>(name: string, options?: { timeoutMs?: number }): Promise<T>;
  /** Starts a run of a function as a child. A cancellation of this run spreads to it. */
  start<I, R>(
    name: string,
    target: FunctionName<I, R> | string,
    input?: NoInfer<I>,
    options?: RunKey,
  ): Promise<Child<R>>;
  /** Returns the results of children. The first failed child throws `StepFailed`, and the other children continue. */
  gather<R>(name: string, children: readonly Child<R>[]): Promise<R[]>;
}

export type FunctionBody<Input, Result> = (run: Run, input: Input) => Result | Promise<Result>;

/** The parts of a keyspace that its functions use. */
export interface Home {
  channel: Channel;
  transaction<T>(body: (tx: Transaction) => Promise<T>, options: TransactionOptions, commit: Committer): Promise<T>;
}

export interface Definition {
  home: Home;
  name: string;
  version: number;
  body: FunctionBody<never, unknown>;
}

/** A step that runs the program's code. */
interface Plan {
  name: string;
  kind: 'step' | 'transaction' | 'undo';
  body: (argument: never) => unknown;
  isTransaction: boolean;
  attempts: number;
  backoffMs: number;
  undoneValue?: string;
}

export class Replay implements Run {
  readonly id: string;
  readonly key: string | undefined;
  readonly #claim: Claim;
  readonly #seen = new Set<string>();
  /** The undo of each step that has begun, under the step's name. A transaction can commit after the function ends. */
  readonly #undos: Plan[] = [];
  /** The step whose call has not returned. */
  #present: string | undefined;
  #hasReturned = false;

  constructor(
    private readonly definition: Definition,
    private readonly job: Job,
    claims: Claims,
  ) {
    [this.id, this.key] = [job.text, job.key];
    this.#claim = new Claim(claims, job, this.id);
  }

  get version(): number {
    return this.#claim.run.version;
  }

  get cancelled(): boolean {
    return this.#claim.forward.aborted;
  }

  /** Claims the run, and continues it as far as possible. */
  async execute(): Promise<Ending> {
    const claim = this.#claim;
    try {
      await claim.begin(this.definition.version);
      await this.#complete().catch((failure) => this.#undo(failure));
      return claim.ending ?? claim.end(unknownVerdict('continue'));
    } catch (error) {
      return claim.end({ action: 'throw', error });
    }
  }

  progress(value: unknown): void {
    this.#claim.progress = toJson(value, 'the progress', PROGRESS_BYTES_MAX);
  }

  step<T>(name: string, body: (step: Step) => T | Promise<T>, options?: StepOptions<Step & { value: T }>): Promise<T> {
    return this.#calling(name, () => this.#step(name, 'step', body, options));
  }

  transaction<T>(name: string, body: (tx: Transaction) => T | Promise<T>, options?: StepOptions<never>) {
    return this.#calling(name, () => this.#step<T>(name, 'transaction', body, options));
  }

  sleep(name: string, ms: number): Promise<void> {
    return this.#calling(
      name,
      async () => void (await this.#wait({ name, kind: 'sleep', delay_ms: waitMs('ms', ms) })),
    );
  }

  wait<T>(name: string, options: { timeoutMs?: number } = {}): Promise<T> {
    return this.#calling(name, async () => {
      checkOptions(options, ['timeoutMs']);
      const { timeoutMs = Infinity } = options;
      const delayMs = timeoutMs === Infinity ? undefined : waitMs('timeoutMs', timeoutMs);
      return fromJson(await this.#wait({ name, kind: 'wait', delay_ms: delayMs }));
    });
  }

  start<I, R>(name: string, target: FunctionName<I, R> | string, input?: I, options?: RunKey): Promise<Child<R>> {
    return this.#calling(name, async () => {
      checkOptions(options, ['key']);
      const [claim, own, key] = [this.#claim, this.definition, options?.key];
      if (typeof (key ?? '') !== 'string') throw invalid('the key is no string', 'convert it with String()');
      const child = { function: functionName(target, own.home.channel.keyspace), id: `${this.id}~${own.name}~${name}` };
      const record = claim.records.get(name);
      if (!record) {
        claim.check(true);
        const value = toJson(input, 'the input');
        if (claim.record({ name, kind: 'child', function: child.function, value, key })) await claim.commit();
      }
      return { ...(record?.child ?? child), name };
    });
  }

  gather<R>(name: string, children: readonly Child<R>[]): Promise<R[]> {
    return this.#calling(name, async () => {
      checkArray('children', children);
      const names = children.map((child) => child?.name);
      if (!names.every((each) => this.#seen.has(each))) throw invalid('gather needs children', 'await each run.start');
      await this.#wait({ name, kind: 'gather', children: [...new Set(names)] });
      return names.map((each) => fromJson<R>(this.#claim.records.get(each)?.value));
    });
  }

  #calling<T>(name: string, call: () => Promise<T>): Promise<T> {
    const calling = (async () => {
      this.#claim.check();
      this.#claim.mistake ??= this.#mistakeOf(name);
      if (this.#claim.mistake) throw this.#claim.mistake;
      this.#seen.add(name);
      this.#present = name;
      try {
        return await call();
      } finally {
        this.#present = undefined;
      }
    })();
    // A forgotten `await` fails the run, and must not end the process.
    calling.catch(() => {});
    return calling;
  }

  /** Checks a call before its step runs. A node would refuse only the record. */
  #mistakeOf(name: string): Error | undefined {
    const isPlain = typeof name === 'string' && /^[^\p{Cc}\p{Cs}]+$/u.test(name) && !name.startsWith(UNDO_PREFIX);
    if (!isPlain || toBytes(name).length > NAME_BYTES_MAX) {
      const advice = `use 1 to ${NAME_BYTES_MAX} bytes without control characters that do not begin with ${UNDO_PREFIX}`;
      return invalid(`${JSON.stringify(String(name).slice(0, NAME_BYTES_MAX))} is not a valid name of a step`, advice);
    }
    if (this.#present !== undefined || this.#hasReturned) {
      const place = this.#hasReturned ? "after the function's end" : `during the step ${this.#present}`;
      return invalid(`the step ${name} begins ${place}`, 'await one step at a time, or start children');
    }
    if (!this.#seen.has(name)) return undefined;
    return invalid(`the run has two steps with the name ${name}`, 'add a number to the names in a loop');
  }

  /** Returns the value of a completed step. Throws its error if it has failed. */
  #recorded(name: string): string | undefined {
    const record = this.#claim.records.get(name);
    if (record?.state === 'failed') throw new StepFailed(name, record.error ?? 'it has failed');
    if (record?.state === 'timed_out') throw new WaitTimeout(name, 'its signal has not arrived in time');
    return record?.state === 'completed' ? (record.value ?? 'null') : undefined;
  }

  async #wait(last: NewStep): Promise<string> {
    if (this.#recorded(last.name) === undefined) {
      // A call that races this wait must fail the run now. Once the run waits, that mistake would stay hidden.
      await Promise.resolve();
      this.#claim.check(true);
      await this.#claim.commit({ last });
    }
    return this.#recorded(last.name) ?? Promise.reject(new Cancelled());
  }

  async #step<T>(name: string, kind: Plan['kind'], body: Plan['body'], options: StepOptions<never> = {}): Promise<T> {
    checkOptions(options, ['undo', 'attempts', 'backoffMs']);
    const { undo, attempts = 5, backoffMs = 1000 } = options;
    if (![body, undo ?? body].every((each) => typeof each === 'function' && !isGenerator(each))) {
      throw invalid('a step or its undo is no plain or async function', 'pass a function, and do not call it');
    }
    if (!Number.isInteger(attempts) || attempts < 1 || attempts > ATTEMPTS_MAX) {
      throw invalid(`attempts is ${attempts}`, `pass 1 to ${ATTEMPTS_MAX}`);
    }
    const isTransaction = kind === 'transaction';
    const plan = { name, kind, body, isTransaction, attempts, backoffMs: waitMs('backoffMs', backoffMs) };
    if (undo) this.#undos.push({ ...plan, kind: 'undo', body: undo });
    const { value, isDue } = await this.#attempt(plan);
    // A refusal of a later step must not drop this record, or a replay would miss the undo.
    if (isDue || undo) await this.#claim.settle();
    return fromJson(value);
  }

  /** Returns a step's value, and whether the unsent records are due. */
  async #attempt(plan: Plan): Promise<{ value?: string; isDue?: boolean }> {
    const [claim, { name, kind }, isNew] = [this.#claim, plan, plan.kind !== 'undo'];
    let value = this.#recorded(name);
    if (value !== undefined) {
      claim.completed.set(name, value);
      return { value };
    }
    claim.check(isNew);
    await claim.settle();
    claim.check(isNew);
    this.job[ATTEMPT]().restartLimit();
    const [attempt, beganAt] = [(claim.records.get(name)?.attempts ?? 0) + 1, performance.now()];
    const record = (fields: object) => ({
      name,
      kind,
      duration_ms: Math.round(performance.now() - beganAt),
      ...fields,
    });
    try {
      value = await inStepSpan(this.definition.home.channel.transport.openTelemetry, name, this.id, attempt, () =>
        plan.isTransaction ? this.#transact(plan, record) : this.#call(plan, attempt),
      );
    } catch (error) {
      claim.check(isNew);
      const isDenied = hasCode(error, 'PERMISSION_DENIED');
      // As for a job, a stop and an outage cost no attempt. A denied transaction has no effect, and awaits its grant.
      const isExcused = isObstacle(error, false) || (isDenied && plan.isTransaction);
      if (this.job[ATTEMPT]().isSignalled || isExcused) claim.end({ action: 'throw', error });
      else this.job[ATTEMPT]().report(error, this.job);
      const attempts = isDenied || Object(error).name === 'Reject' ? 1 : plan.attempts;
      await claim.commit({ last: record({ error: textOf(error), attempts_max: attempts, delay_ms: plan.backoffMs }) });
      this.#recorded(name);
      throw new Cancelled();
    }
    if (plan.isTransaction) return { value };
    claim.check(isNew && this.#hasReturned);
    claim.completed.set(name, value);
    return { value, isDue: claim.record(record({ value })) };
  }

  async #call(plan: Plan, attempt: number): Promise<string | undefined> {
    const claim = this.#claim;
    const step: Step & { value: unknown } = {
      name: plan.name,
      attempt,
      idempotencyKey: `${claim.run.idempotency_prefix}-${plan.name}`,
      value: fromJson(plan.undoneValue),
      get signal() {
        return (plan.kind === 'undo' ? claim.owned : claim.forward).signal;
      },
      progress: (value) => this.progress(value),
    };
    return encodeValue(plan, await plan.body.call(undefined, step as never));
  }

  async #transact(plan: Plan, record: (fields: object) => NewStep): Promise<string | undefined> {
    const [claim, { home }, isNew] = [this.#claim, this.definition, plan.kind !== 'undo'];
    let value: string | undefined;
    const body = async (tx: Transaction) => {
      claim.check(isNew);
      const argument = Object.assign(tx, { value: fromJson(plan.undoneValue) });
      value = encodeValue(plan, await plan.body.call(undefined, argument as never));
    };
    await home.transaction(body, { retryMs: Infinity, signal: claim.owned.signal }, async (branches) => {
      claim.check(isNew);
      const { request } = traced(home.channel.transport.openTelemetry, txnRequest(branches, 'write'), undefined);
      const result = await claim.commit({ last: record({ value }), txn: String(request.body) });
      if (typeof result === 'boolean') return result;
      throw hasCode(result, 'INVALID_ARGUMENT') ? new Reject(result.message, { cause: result }) : result;
    });
    return value;
  }

  async #complete(): Promise<void> {
    const claim = this.#claim;
    let result: unknown;
    try {
      result = await this.definition.body.call(undefined, this, fromJson<never>(claim.run.input));
    } finally {
      this.#hasReturned = true;
    }
    claim.check(true);
    if (this.#present !== undefined) {
      throw invalid(`the function has returned during the step ${this.#present}`, 'await each step');
    }
    await claim.commit({ fields: { end: true, result: toJson(result, 'the result') } });
  }

  /** Records the function's error, undoes its steps, and ends the run. */
  async #undo(thrown: unknown): Promise<void> {
    const claim = this.#claim;
    if (claim.ending) return;
    const error = claim.refusal ?? claim.mistake ?? thrown;
    claim.refusal = undefined;
    claim.forward.end(new Cancelled());
    // The unsent steps go first, since their refusal must not prevent the error's record.
    await claim.settle().catch(() => {});
    claim.refusal = undefined;
    if (isObstacle(error, false)) throw error;
    if (!(error instanceof Cancelled)) this.job[ATTEMPT]().report(error, this.job);
    const fields = { error: textOf(error), failed_step: error instanceof StepFailed ? error.step : undefined };
    const undos = this.#undos.filter(({ name }) => claim.completed.has(name));
    if (undos.length > 0) await claim.commit({ fields });
    for (const plan of undos.toReversed()) {
      await this.#attempt({ ...plan, name: UNDO_PREFIX + plan.name, undoneValue: claim.completed.get(plan.name) });
    }
    await claim.commit({ fields: { ...fields, end: true } });
  }
}

/** Returns the value to record. A further attempt would only repeat the effects of a step with a wrong value. */
function encodeValue({ kind }: Plan, returned: unknown): string | undefined {
  try {
    return kind === 'undo' ? undefined : toJson(returned, "the step's value", STEP_BYTES_MAX);
  } catch (cause) {
    throw new Reject(Object(cause).message, { cause });
  }
}

function textOf(error: unknown): string {
  const isOwn = error instanceof StepFailed || error instanceof Reject || error instanceof Cancelled;
  return errorText((isOwn && error.message) || error, ERROR_BYTES_MAX);
}
