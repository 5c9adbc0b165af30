// Shared groups: their workers, and the calls that inspect and mend their jobs.

import type { Channel } from './channel.js';
import { isAbandoned, leave } from './cleanup.js';
import { type Bytes, exact, segment, toBase64, writeJson } from './encoding.js';
import { amended, QuorateError } from './errors.js';
import {
  decodeJobKey,
  decodeOverrides,
  decodeQueueFlow,
  decodeSettings,
  encodeChange,
  type Flow,
  type FlowChange,
  type JobKeyListOptions,
  type JobKeyPage,
  type KeyCancelled,
  type PauseOptions,
  type QueueFlow,
  type WireFlow,
  type WireJobKey,
  type WireQueueFlow,
} from './flow.js';
import { Attempt, Job } from './job.js';
import { CALL_OPTIONS, checkOptions, refuseDelay, WRITE_OPTIONS } from './options.js';
import type { Receipt } from './receipt.js';
import { decodeRecord, type StreamRecord } from './records.js';
import type { CallOptions, ReadOptions, Reply, WriteOptions } from './request.js';
import { duration } from './scope.js';
import {
  defaultMember,
  type JobName,
  LEASE_MS,
  streamList,
  takeId,
  undoTake,
  type WireJobRecord,
  type WireUnavailable,
  work,
} from './work.js';
import { Worker } from './worker.js';

export interface GroupSummary {
  name: string;
  /** `native`, or one of Kafka's protocols. */
  kind: string;
  /** Whether workers take single records as jobs. */
  shared: boolean;
}

export interface TakeOptions extends CallOptions {
  /** Most jobs to take, up to 1,000. The default is 1. */
  limit?: number;
  /** Longest wait for a job. The default is 0. */
  waitMs?: number;
  /** The default is 30 s. */
  leaseMs?: number;
  /** The default is the host and the process. */
  member?: string;
}

/** A partition of a stopped shard. */
export interface UnavailablePartition {
  stream: string;
  partition: number;
  shard: number;
}

export interface Taken {
  jobs: Job[];
  /** Jobs that retention has removed before they were finished. */
  removed: number;
  /** Whether a partition is at its limit of running and retrying jobs, and gives only retries. */
  limited: boolean;
  unavailable: UnavailablePartition[];
  receipt: Receipt;
}

export type JobState = 'waiting' | 'running' | 'retrying' | 'dying' | 'dead';

/** The number of one stream's jobs in each state. */
export interface JobQueue extends Record<JobState, number> {
  stream: string;
  deadLetter: string | undefined;
  /** Jobs that retention has removed before they were finished. */
  removed: number;
  /** The age of the oldest unfinished job, and the time for which a ready job has waited for a worker. */
  oldestAgeMs: number;
  waitMs: number;
  /** Whether unfinished jobs make a partition refuse its producers. */
  full: boolean;
  /** The queue's limits, and the reasons why its jobs wait. A node of 0.7.0 has none. */
  flow: QueueFlow | undefined;
}

export interface JobQueues {
  queues: JobQueue[];
  unavailable: UnavailablePartition[];
  receipt: Receipt;
}

/** A job in a list. */
export interface ListedJob extends StreamRecord, JobName {
  partition: number;
  offset: bigint;
  attempts: number;
  lastError: string | undefined;
  /** The worker of a running job. */
  member: string | undefined;
  /** The rest of a running job's lease, or of a retrying job's wait. */
  dueInMs: number | undefined;
}

export interface JobListOptions extends ReadOptions {
  /** The previous page's `next`. */
  after?: string;
  /** Jobs on a page, up to 100. The default is 20. */
  limit?: number;
}

export interface JobPage {
  jobs: ListedJob[];
  next: string | undefined;
  receipt: Receipt;
}

export interface JobChanged {
  /** False if the job is in no state that the call applies to. */
  changed: boolean;
  receipt: Receipt;
}

export interface LettersReturned {
  returned: number;
  /** Whether the stream has further dead jobs. */
  more: boolean;
  receipt: Receipt;
}

/** A shared group, in which each record of a stream is a job. The first take creates the group. */
export class Group {
  readonly #path: string;

  /** Use `Keyspace.group`. */
  constructor(
    private readonly channel: Channel,
    readonly name: string,
  ) {
    this.#path = `/groups/${segment(name)}`;
  }

  /**
   * Returns a worker. A later stream gives jobs only if the earlier streams have too few, or have just had a job
   * snoozed or released.
   */
  worker(streams: string | readonly string[]): Worker {
    return new Worker(this.channel, this.name, streams);
  }

  /** Leases jobs without a worker. The caller renews them, and gives each a result. */
  async take(streams: string | readonly string[], options: TakeOptions = {}): Promise<Taken> {
    checkOptions(options, [...CALL_OPTIONS, 'limit', 'waitMs', 'leaseMs', 'member']);
    const { limit: max = 1, member: name = defaultMember(), signal, timeoutMs } = options;
    const [waitMs, leaseMs] = [
      duration('waitMs', options.waitMs ?? 0),
      duration('leaseMs', options.leaseMs ?? LEASE_MS),
    ];
    const member = { channel: this.channel, group: this.name, name, leaseMs };
    const take = { streams: streamList(streams), max, waitMs, id: takeId(), isRepeated: false };
    const { json, receipt } = await work(member, take, [], { signal, timeoutMs }).catch(async (error) => {
      if (isAbandoned(error, this.channel, signal)) await leave(undoTake(member, take));
      throw error;
    });
    const jobs = json.jobs.map((wire) => new Job(wire, new Attempt(member)));
    return { jobs, removed: json.removed, limited: json.limited, unavailable: json.unavailable, receipt };
  }

  /** Counts the jobs of each stream. */
  async queues(options?: ReadOptions): Promise<JobQueues> {
    type WireQueue = Omit<JobQueue, 'deadLetter' | 'oldestAgeMs' | 'waitMs' | 'full' | 'flow'> & {
      dead_letter: string | null;
      oldest_age_ms: number;
      wait_ms: number;
      /** Nodes of 0.7.0 have no full queues. */
      full?: boolean;
      flow?: WireQueueFlow;
    };
    type Wire = { queues: WireQueue[]; unavailable: WireUnavailable[] };
    const { json, receipt } = await this.channel.get<Wire>(`${this.#path}/queues`, {}, options);
    const queues = json.queues.map(({ dead_letter, oldest_age_ms, wait_ms, full = false, flow, ...counts }) => {
      const times = { oldestAgeMs: oldest_age_ms, waitMs: wait_ms };
      return { ...counts, ...times, full, deadLetter: dead_letter ?? undefined, flow: flow && decodeQueueFlow(flow) };
    });
    return { queues, unavailable: json.unavailable, receipt };
  }

  /** Returns one page of a stream's jobs in a state. */
  async jobs(stream: string, state: JobState, options: JobListOptions = {}): Promise<JobPage> {
    type WireListed = WireJobRecord & { attempts: number; member: string | null; due_in_ms: number | null };
    type Wire = { jobs: WireListed[]; next: string | null };
    const query = { stream, state, after: options.after, limit: options.limit };
    const { json, receipt } = await this.channel.get<Wire>(`${this.#path}/jobs`, query, options, {
      takes: ['after', 'limit'],
    });
    const jobs = json.jobs.map((wire) =>
      Object.assign(decodeRecord(wire), {
        stream: wire.stream,
        attempts: wire.attempts,
        lastError: wire.last_error ?? undefined,
        member: wire.member ?? undefined,
        dueInMs: wire.due_in_ms ?? undefined,
      }),
    );
    return { jobs, next: json.next ?? undefined, receipt };
  }

  /** Ends the wait of a retrying or dying job. */
  async runJob(job: JobName, options?: WriteOptions): Promise<JobChanged> {
    const { json, receipt } = await this.#change<JobChanged>('run', encodeName(job), options);
    return { changed: json.changed, receipt };
  }

  /** Finishes a job in any state, and fences its worker. */
  async cancelJob(job: JobName, options?: WriteOptions): Promise<JobChanged> {
    const { json, receipt } = await this.#change<JobChanged>('cancel', encodeName(job), options);
    return { changed: json.changed, receipt };
  }

  /** Lets dead jobs run again in this group, with new attempts: one job, or up to 1,000 jobs of a stream. */
  async returnDead(jobs: JobName | string, options?: WriteOptions): Promise<LettersReturned> {
    const fields = typeof jobs === 'string' ? { stream: jobs } : encodeName(jobs);
    const { json, receipt } = await this.#change<LettersReturned>('return', fields, options);
    return { returned: json.returned, more: json.more, receipt };
  }

  /**
   * Changes the given settings of the group's queue in a stream, for all workers together. Limits of keys need a stream
   * with one partition.
   */
  async limit(stream: string, change: FlowChange, options?: WriteOptions): Promise<Receipt> {
    const [path, body] = [`${this.#path}/flow`, writeJson(encodeChange(stream, change))];
    return (await this.channel.send({ method: 'PUT', path, kind: 'write', body }, options)).receipt;
  }

  /** Lets no job of the queue start, or no job of one key. Running jobs continue. */
  pause(stream: string, options: PauseOptions = {}): Promise<Receipt> {
    return this.#setPaused(stream, true, options);
  }

  /** Ends the pause of the queue, or of one key. It also ends that key's snooze, and closes its breaker. */
  resume(stream: string, options: PauseOptions = {}): Promise<Receipt> {
    return this.#setPaused(stream, false, options);
  }

  /** Returns the settings of the group's queue in a stream, with all overrides. */
  async flow(stream: string, options?: ReadOptions): Promise<Flow> {
    const overrides: Flow['overrides'] = [];
    for (let after: string | undefined; ;) {
      const { json, receipt }: Reply<WireFlow> = await this.channel.get(
        `${this.#path}/flow`,
        { stream, after },
        options,
      );
      overrides.push(...decodeOverrides(json));
      if (json.next === null) return { ...decodeSettings(json), overrides, receipt };
      after = json.next;
    }
  }

  /** Returns one page of a queue's keys, each with the reason why it waits. */
  async keys(stream: string, options: JobKeyListOptions = {}): Promise<JobKeyPage> {
    type Wire = { keys: WireJobKey[]; unlabelled: number; next: string | null };
    const { reason, key, after, limit } = options;
    const query = { stream, reason, key_base64: key === undefined ? undefined : toBase64(key), after, limit };
    const takes = ['reason', 'key', 'after', 'limit'];
    const { json, receipt } = await this.channel.get<Wire>(`${this.#path}/keys`, query, options, { takes });
    return { keys: json.keys.map(decodeJobKey), unlabelled: json.unlabelled, next: json.next ?? undefined, receipt };
  }

  /**
   * Finishes all jobs of a key that do not run. A running job may fail and retry, so pause the key first. A large backlog
   * needs several requests, so some jobs may be cancelled before an error.
   */
  async cancelKey(stream: string, key: Bytes, options?: CallOptions): Promise<KeyCancelled> {
    let after: string | undefined;
    for (let cancelled = 0; ;) {
      const body = writeJson({ stream, key_base64: toBase64(key), after });
      const request = { method: 'POST', path: `${this.#path}/keys/cancel`, kind: 'idempotent', body } as const;
      const step = this.channel.send<{ cancelled: number; next?: string }>(request, options);
      const { json, receipt } = await step.catch((error: unknown) => {
        throw cancelled > 0 && error instanceof QuorateError ? amended(error, { applied: 'unknown' }) : error;
      });
      cancelled += json.cancelled;
      after = json.next;
      if (after === undefined) return { cancelled, receipt };
    }
  }

  async #setPaused(stream: string, paused: boolean, options: PauseOptions): Promise<Receipt> {
    checkOptions(options, [...WRITE_OPTIONS, 'key']);
    const { key, ...others } = options;
    return this.limit(stream, 'key' in options ? { key, paused } : { paused }, others);
  }

  #change<T>(verb: string, fields: object, options?: WriteOptions) {
    const [path, body] = [`${this.#path}/jobs/${verb}`, writeJson(fields)];
    refuseDelay(options, 'remove the option: the change takes effect at once');
    return this.channel.send<T>({ method: 'POST', path, kind: 'write', body }, options);
  }
}

function encodeName({ stream, partition, offset }: JobName): object {
  return { stream, partition, offset: exact(offset) };
}

export async function* listGroups(channel: Channel, options?: ReadOptions): AsyncGenerator<GroupSummary, void> {
  type Wire = { groups: { name: string; kind: string; shared?: boolean }[]; next: string | null };
  let after: string | undefined;
  do {
    const { json }: { json: Wire } = await channel.get<Wire>('/groups', { after }, options);
    for (const { name, kind, shared = false } of json.groups) yield { name, kind, shared };
    after = json.next ?? undefined;
  } while (after !== undefined);
}
