// The handle of a durable function, which starts, reads and mends runs, and the worker that continues them.

import type { Channel } from './channel.js';
import { Claims } from './claim.js';
import { segment, writeJson } from './encoding.js';
import { invalid, notApplied } from './errors.js';
import { isGenerator } from './held.js';
import type { Job } from './job.js';
import { checkArray, checkOptions } from './options.js';
import { type Definition, type FunctionBody, type Home, Replay } from './replay.js';
import type { CallOptions, Reply, Request } from './request.js';
import {
  decodeStatus,
  decodeStep,
  encodeRun,
  type FunctionInfo,
  type FunctionName,
  fitting,
  fromJson,
  type NewRun,
  QUEUE_PREFIX,
  RUNS_MAX,
  RunCancelled,
  type RunChanged,
  type RunDetails,
  RunFailed,
  type RunKey,
  type RunState,
  type RunStatus,
  shown,
  toJson,
  type WireStatus,
  type WireStep,
  waitMs,
} from './runs.js';
import { countdown, Scope, sleep } from './scope.js';
import { Sharing } from './sharing.js';
import { presentParent } from './trace.js';
import { isOutage, SOURCE, type Source } from './work.js';
import { settingsOf, Worker, type WorkerOptions } from './worker.js';

/** Longest wait of one request for results. */
const POLL_MS_MAX = 30_000;
/** Runs on a page of a list. */
const LIST_RUNS = 100;
/** Pause before a worker tries again to create its queue. */
const DECLARE_PAUSE_MS = 1000;
/** The method by which the test server runs a worker, and learns the number of its wakeups. */
export const SERVE = Symbol.for('quorate.serve');

export interface FunctionOptions {
  /** A run keeps the version that began it. The default is 1. */
  version?: number;
}

export interface RunListOptions extends CallOptions, RunKey {
  state?: RunState;
}

/** The time limit begins anew at each step, and `onError` also gets the errors of steps and runs. */
export type FunctionWorkerOptions = Omit<WorkerOptions, 'backoff'>;

type WireResults = { runs: { run: WireStatus; result: string | null }[]; missing: string[] };
type WireDetails = { run: WireStatus; input: string; result: string | null; steps: WireStep[]; next: string | null };

export class DurableFunction<Input = unknown, Result = unknown> implements FunctionName<Input, Result> {
  declare readonly types?: { input: Input; result: Result };
  readonly keyspaceName: string;
  readonly #channel: Channel;
  readonly #path: string;
  readonly #definition: Definition | undefined;
  readonly #starts = new Sharing((documents) => this.#start(documents));
  readonly #waits = new Sharing((ids) => this.#results(ids, POLL_MS_MAX));

  /** Use `Keyspace.function`. */
  constructor(
    home: Home,
    readonly name: string,
    body: FunctionBody<Input, Result> | undefined,
    options: FunctionOptions = {},
  ) {
    checkOptions(options, ['version']);
    const { version = 1 } = options;
    if (version !== version >>> 0) throw invalid(`version is ${version}`, 'pass an unsigned integer of 32 bits');
    if (body !== undefined && (typeof body !== 'function' || isGenerator(body))) {
      throw invalid('the code is no plain or async function', 'pass a function of the run and its input');
    }
    [this.#channel, this.keyspaceName, this.#path] = [home.channel, home.channel.keyspace, pathOf(name)];
    this.#definition = body && { home, name, version, body };
  }

  /** Returns a worker. This sends no request. */
  worker(): FunctionWorker {
    if (this.#definition) return new FunctionWorker(this.#definition);
    throw invalid(`the function ${this.name} has no code`, 'pass its code to keyspace.function');
  }

  /** Starts a run, or returns the existing run with this ID. Without an ID, the run gets a random ID. */
  async start(id?: string, input?: Input, { key, ...options }: RunKey & CallOptions = {}): Promise<RunStatus> {
    if (hasAny(options)) return (await this.startMany([{ id, input, key }], options))[0] as RunStatus;
    const [started, place] = await this.#starts.ask(this.#encode({ id, input, key }));
    return started[place] as RunStatus;
  }

  /** Starts runs, with one request for up to 1,000 runs and 2 MiB. After an error, some may have started. */
  async startMany(runs: readonly NewRun<Input>[], options?: CallOptions): Promise<RunStatus[]> {
    checkArray('runs', runs);
    const leftMs = countdown(options?.timeoutMs ?? this.#channel.transport.timeoutMs);
    const documents = runs.map((run) => this.#encode(run));
    const started: RunStatus[] = [];
    while (documents.length > 0) {
      started.push(
        ...(await this.#start(documents.splice(0, fitting(documents)), { ...options, timeoutMs: leftMs() })),
      );
    }
    return started;
  }

  /**
   * Waits for a run's end, and returns its result. It fails with `RunFailed`, `RunCancelled`, `KEY_NOT_FOUND`, or after
   * `timeoutMs` with `DEADLINE_EXCEEDED`. By default, the wait has no limit.
   */
  async result(id: string, options?: CallOptions): Promise<Result> {
    return (await this.results([id], options))[0] as Result;
  }

  /** Like `result`, for many runs, which share their requests. The results are in the given order. */
  async results(ids: readonly string[], options: CallOptions = {}): Promise<Result[]> {
    checkArray('ids', ids);
    const { timeoutMs = Infinity, ...others } = options;
    const [leftMs, open, found] = [countdown(timeoutMs), new Set(ids), new Map<string, Result>()];
    while (open.size > 0) {
      const [asked, waitMs] = [[...open.values().take(RUNS_MAX)], Math.ceil(Math.min(POLL_MS_MAX, leftMs()))];
      const documents = asked.map((id) => writeJson(id));
      const mayShare = asked.length === 1 && waitMs === POLL_MS_MAX && !hasAny(others);
      const { json, receipt } = mayShare
        ? (await this.#waits.ask(documents.join()))[0]
        : await this.#results(documents, waitMs, others);
      const [missing, ended] = [
        json.missing.find((id) => open.has(id)),
        json.runs.filter(({ run }) => open.has(run.id)),
      ];
      if (missing !== undefined) {
        const detail = `the function ${this.name} has no run ${missing}`;
        throw notApplied('KEY_NOT_FOUND', detail, 'check the ID, or start the run');
      }
      for (const { run, result } of ended) {
        const Failure = run.state === 'cancelled' ? RunCancelled : RunFailed;
        if (run.state !== 'completed') throw new Failure(decodeStatus(run, receipt));
        found.set(run.id, fromJson(result));
        open.delete(run.id);
      }
      if (ended.length === 0 && leftMs() === 0) {
        const detail = `run ${asked[0]} of ${this.name} has not ended within ${timeoutMs} ms`;
        throw notApplied('DEADLINE_EXCEEDED', detail, 'wait again, and check that a worker runs');
      }
    }
    return ids.map((id) => found.get(id) as Result);
  }

  /** It fails with `KEY_NOT_FOUND` for an unknown ID. */
  async status(id: string, options?: CallOptions): Promise<RunStatus> {
    const { json, receipt } = await this.#channel.get<WireDetails>(`${this.#path}/run`, { id }, options);
    return decodeStatus(json.run, receipt);
  }

  /** Returns a run with its input, its result and all its steps. */
  async show(id: string, options?: CallOptions): Promise<RunDetails> {
    for (let steps: WireStep[] = [], after: string | undefined; ;) {
      const { json, receipt } = await this.#channel.get<WireDetails>(`${this.#path}/run`, { id, after }, options);
      [steps, after] = [[...steps, ...json.steps], json.next ?? undefined];
      if (after !== undefined) continue;
      const values = { input: shown(json.input), result: shown(json.result) };
      steps.sort((one, other) => one.number - other.number);
      return { run: decodeStatus(json.run, receipt), ...values, steps: steps.map(decodeStep) };
    }
  }

  /** Iterates over the runs by state, and then from the latest. With `key`, it begins at the latest start. */
  async *list({ state, key, ...options }: RunListOptions = {}): AsyncGenerator<RunStatus, void> {
    type Wire = { runs: WireStatus[]; next: string | null };
    let after: string | undefined;
    do {
      const query = { state, key, after, limit: LIST_RUNS };
      const { json, receipt }: Reply<Wire> = await this.#channel.get<Wire>(`${this.#path}/runs`, query, options);
      for (const run of json.runs) yield decodeStatus(run, receipt);
      after = json.next ?? undefined;
    } while (after !== undefined);
  }

  /** Gives a run the value for `run.wait(name)`. Only the first signal of a name counts. */
  async signal(id: string, name: string, value?: unknown, options?: CallOptions): Promise<RunChanged> {
    return this.#change('signal', { id, name, value: toJson(value, 'the signal') }, options);
  }

  /** Cancels a run and its descendants. A worker then undoes their steps. */
  cancel(id: string, options?: CallOptions): Promise<RunChanged> {
    return this.#change('cancel', { id }, options);
  }

  /** Repeats the step that has failed a run. It fails with `CONFLICT` if the run has undone steps. */
  resume(id: string, options?: CallOptions): Promise<RunChanged> {
    return this.#change('resume', { id }, options);
  }

  /** Deletes an ended run and its descendants, so that its ID can start another run. */
  delete(id: string, options?: CallOptions): Promise<RunChanged> {
    return this.#change('delete', { id }, options);
  }

  /** For tests: brings the end of each sleep, timeout and backoff nearer. Returns the number of these waits. */
  async advanceTime(ms: number, options?: CallOptions): Promise<number> {
    const request = { kind: 'write', isKeyless: true, body: writeJson({ by_ms: waitMs('ms', ms) }) } as const;
    return (await this.#post<{ moved: number }>('advance', request, options)).json.moved;
  }

  #encode(run: NewRun<Input>): string {
    return writeJson({ ...encodeRun(run), traceparent: presentParent(this.#channel.transport.openTelemetry) });
  }

  async #start(documents: readonly string[], options?: CallOptions): Promise<RunStatus[]> {
    type Wire = { runs: { run: WireStatus }[] };
    const { json, receipt } = await this.#post<Wire>('start', { body: `{"runs":[${documents.join()}]}` }, options);
    return json.runs.map(({ run }) => decodeStatus(run, receipt));
  }

  #results(ids: readonly string[], waitMs: number, options?: CallOptions): Promise<Reply<WireResults>> {
    const body = `{"ids":[${ids.join()}],"wait_ms":${waitMs}}`;
    return this.#post('results', { kind: 'read', body, waitMs }, options);
  }

  async #change(verb: string, document: object, options?: CallOptions): Promise<RunChanged> {
    type Wire = { changed: boolean; state: string | null };
    const { json, receipt } = await this.#post<Wire>(verb, { body: writeJson(document) }, options);
    return { changed: json.changed, state: json.state ?? undefined, receipt };
  }

  #post<T>(verb: string, request: Partial<Request>, options?: CallOptions): Promise<Reply<T>> {
    return this.#channel.send(
      { method: 'POST', path: `${this.#path}/${verb}`, kind: 'idempotent', ...request },
      options,
    );
  }
}

/** Continues the runs of one function. It is the job worker of the function's queue. */
export class FunctionWorker {
  readonly #jobs: Worker;
  readonly #stop = new Scope();

  /** Use `DurableFunction.worker`. */
  constructor(private readonly definition: Definition) {
    const queue = QUEUE_PREFIX + definition.name;
    this.#jobs = new Worker(definition.home.channel, queue, queue);
  }

  /** The nodes that the worker's client knows. */
  get endpoints(): string[] {
    return this.#jobs.endpoints;
  }

  get [SOURCE](): Source {
    return this.#jobs[SOURCE];
  }

  /** Continues up to `concurrency` runs at a time until the worker is stopped. A run that waits does not count. */
  async run(options?: FunctionWorkerOptions): Promise<void> {
    await this[SERVE](options);
  }

  /** Like `run`, but also returns once each run has ended or waits. */
  runUntilIdle(options?: FunctionWorkerOptions): Promise<void> {
    return this.run({ signals: false, ...options, untilIdle: true });
  }

  /** Claims no more runs. `run` returns after `graceMs` at the latest. */
  stop(): void {
    this.#stop.end();
    this.#jobs.stop();
  }

  async [SERVE](options: WorkerOptions = {}): Promise<number> {
    const [{ channel }, path] = [this.definition.home, pathOf(this.definition.name)];
    const [{ onError }, stop] = [settingsOf(options), new Scope(this.#stop, options.signal)];
    for (let isDeclared = false; !isDeclared && !stop.aborted;) {
      try {
        await channel.send({ method: 'PUT', path, kind: 'idempotent' }, { signal: stop.signal });
        isDeclared = true;
      } catch (error) {
        if (stop.aborted) break;
        if (!isOutage(error)) throw error;
        onError(error);
        await sleep(DECLARE_PAUSE_MS, stop);
      }
    }
    stop.end();
    const claims = new Claims(channel, path);
    let wakeups = 0;
    await this.#jobs.run((job) => {
      wakeups++;
      return this.#handle(job, claims);
    }, options);
    return wakeups;
  }

  async #handle(job: Job, claims: Claims): Promise<void> {
    if (job.isTombstone || !job.text.isWellFormed()) return;
    const ending = await new Replay(this.definition, job, claims).execute();
    if (ending.action === 'throw') throw ending.error;
    if (ending.action === 'snooze') await job.snooze(ending.delayMs);
    if (ending.action === 'fail') await job.fail('a step failed', { delayMs: ending.delayMs });
  }
}

export async function listFunctions(channel: Channel, options?: CallOptions): Promise<FunctionInfo[]> {
  type Wire = { functions: (Omit<FunctionInfo, 'retentionS'> & { retention_s: number | null })[] };
  const { json } = await channel.get<Wire>('/functions', {}, options);
  return json.functions.map(({ retention_s, ...counts }) => ({ ...counts, retentionS: retention_s ?? undefined }));
}

/** A call with a signal or a time limit of its own shares no request. */
function hasAny(options: object): boolean {
  return Object.values(options).some((value) => value !== undefined);
}

function pathOf(name: string): string {
  return `/functions/${segment(name)}`;
}
