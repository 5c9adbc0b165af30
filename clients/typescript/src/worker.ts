// The worker of a shared group, and its settings.

import type { Channel } from './channel.js';
import { Dispatcher } from './dispatcher.js';
import { invalid } from './errors.js';
import { isGenerator } from './held.js';
import { describe, type Job } from './job.js';
import { checkOptions } from './options.js';
import { duration, Scope } from './scope.js';
import { defaultMember, LEASE_MS, SOURCE, type Source, streamList } from './work.js';

const LEASE_MS_MAX = 30 * 60_000;

/**
 * A return finishes the job, and an exception fails the attempt. A `PERMISSION_DENIED` error rejects the job. The job's
 * methods give other results.
 */
export type Handler = (job: Job) => unknown;

export interface WorkerOptions {
  /** Most handlers that run at a time. The default is 1. */
  concurrency?: number;
  /** Time after which the jobs of a dead worker are retried. It is renewed at a third. The default is 30 s. */
  leaseMs?: number;
  /** Time after which a handler's attempt fails. The default is 30 minutes, and `Infinity` is no limit. */
  timeLimitMs?: number;
  /** Time that handlers get to return after a stop, or after their time limit. The default is 25 s. */
  graceMs?: number;
  /** The worker's name in lists of jobs. The default is the host and the process. */
  member?: string;
  /** Replaces the contract's backoff. It returns the milliseconds after a failed attempt, which counts from 1. */
  backoff?: (attempt: number) => number;
  /** Gets the errors of handlers and of requests. The default is `console.error`. */
  onError?: (error: unknown, job?: Job) => void;
  /** Stops the worker, as `stop` does. */
  signal?: AbortSignal;
  /**
   * Whether SIGINT, SIGTERM and SIGHUP stop the worker. The default is true. A further signal after a second ends the
   * grace period. If the program has no listener for the signal, the process then ends.
   */
  signals?: boolean;
  /** Stops the worker once no job is ready and no handler runs. */
  untilIdle?: boolean;
}

export type Settings = Required<Omit<WorkerOptions, 'backoff' | 'signal'>> & Pick<WorkerOptions, 'backoff'>;

export class Worker {
  readonly #streams: string[];
  readonly #stop = new Scope();

  /** Use `Group.worker`. */
  constructor(
    private readonly channel: Channel,
    private readonly group: string,
    streams: string | readonly string[],
  ) {
    this.#streams = streamList(streams);
  }

  /** The nodes that the worker's client knows. */
  get endpoints(): string[] {
    return this.channel.transport.nodes.endpoints;
  }

  get [SOURCE](): Source {
    return { keyspace: this.channel.keyspace, group: this.group, streams: this.#streams };
  }

  /**
   * Runs the handler for each job until the worker is stopped, and outlasts outages. It fails after a permanent error,
   * such as an unknown stream, a missing permission or an ordered group.
   *
   * A handler that ignores `job.signal` gives up its place `graceMs` after its time limit. The call fails with
   * `CANCELLED` once 16 such handlers are running, or `concurrency` of them if that is more.
   */
  async run(handler: Handler, options: WorkerOptions = {}): Promise<void> {
    const settings = settingsOf(options);
    if (typeof handler !== 'function') throw invalid('the handler is no function', 'pass a function of the job');
    if (isGenerator(handler)) throw invalid('the handler is a generator, so its code would not run', 'remove its *');
    const stop = new Scope(this.#stop, options.signal);
    await new Dispatcher(this.channel, this.group, this.#streams, handler, settings, stop).run();
  }

  /** Takes no more jobs. `run` returns once the handlers have returned, or after `graceMs`, and releases the rest. */
  stop(): void {
    this.#stop.end();
  }
}

export function settingsOf(options: WorkerOptions): Settings {
  checkOptions(options, [
    'concurrency',
    'leaseMs',
    'timeLimitMs',
    'graceMs',
    'member',
    'backoff',
    'onError',
    'signal',
    'signals',
    'untilIdle',
  ]);
  const {
    concurrency = 1,
    member = defaultMember(),
    backoff,
    onError = log,
    signals = true,
    untilIdle = false,
  } = options;
  const leaseMs = duration('leaseMs', options.leaseMs ?? LEASE_MS);
  const timeLimitMs = duration('timeLimitMs', options.timeLimitMs ?? 30 * 60_000);
  const graceMs = duration('graceMs', options.graceMs ?? 25_000);
  if (!Number.isSafeInteger(concurrency) || concurrency < 1) {
    throw invalid(`concurrency is ${concurrency}`, 'pass a positive integer');
  }
  if (leaseMs < 1 || leaseMs > LEASE_MS_MAX) throw invalid(`leaseMs is ${leaseMs}`, `pass 1 to ${LEASE_MS_MAX}`);
  if (timeLimitMs === 0) throw invalid('timeLimitMs is 0', 'pass a positive time, or Infinity for no limit');
  if (typeof onError !== 'function' || (backoff !== undefined && typeof backoff !== 'function')) {
    throw invalid('onError or backoff is no function', 'pass a function');
  }
  return { concurrency, leaseMs, timeLimitMs, graceMs, member, backoff, onError, signals, untilIdle };
}

function log(error: unknown, job?: Job): void {
  console.error(job ? `quorate: ${describe(job)}, attempt ${job.attempt}:` : 'quorate: worker:', error);
}
