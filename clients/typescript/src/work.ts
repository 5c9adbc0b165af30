// The request of a shared group that applies results and takes jobs.

import type { Channel } from './channel.js';
import { randomHex, segment, type WireInteger, writeJson } from './encoding.js';
import { type Applied, hasCode, invalid, isTemporary } from './errors.js';
import { ATTEMPT_MS } from './policy.js';
import type { WireRecord } from './records.js';
import type { CallOptions, Reply } from './request.js';
import type { WireTransacted } from './transact.js';

/** The server's limit on the jobs, and on the results, of one request. */
export const JOBS_MAX = 1000;
export const LEASE_MS = 30_000;
export const DELAY_MS_MAX = 30 * 24 * 3_600_000;
const ERROR_BYTES_MAX = 512;

/** The method by which `txn.ack` tells a job that a transaction is meant to finish it. */
export const ENTRUST = Symbol.for('quorate.entrust');

/** The property by which a worker tells the test server where it takes its jobs. */
export const SOURCE = Symbol.for('quorate.source');

export interface Source {
  keyspace: string;
  group: string;
  streams: string[];
}

/** The place of a job's record. */
export interface JobName {
  readonly stream: string;
  readonly partition: number;
  readonly offset: bigint;
}

/** One attempt of a job. */
export interface JobToken extends JobName {
  readonly group: string;
  readonly token: bigint;
}

export interface JobResult {
  action: 'ack' | 'renew' | 'release' | 'snooze' | 'fail' | 'reject';
  delayMs?: number;
  error?: string;
  scope?: 'key';
  /** The transaction that has this `ack`. The request carries it in place of the result. */
  carried?: Carried;
}

/** A transaction of `finish` in a worker's request, and then its outcome. */
export interface Carried {
  /** The encoded item of the request's `transactions`. */
  document: string;
  answer?: WireTransacted;
  /** Whether a transaction without an answer may have been applied. */
  isOpen: boolean;
}

export type Effect = 'applied' | 'finished' | 'fenced' | 'no_dead_letter' | (string & {});

export interface WireJobRecord extends WireRecord {
  stream: string;
  last_error: string | null;
}

export interface WireJob extends WireJobRecord {
  token: WireInteger;
  attempt: number;
}

export interface WireWork {
  jobs: WireJob[];
  results: Effect[];
  transactions?: { answer?: WireTransacted; problem?: { code: string; applied: Applied } }[];
  removed: number;
  limited: boolean;
  unavailable: WireUnavailable[];
}

export interface WireUnavailable {
  stream: string;
  partition: number;
  shard: number;
}

export interface Take {
  streams: readonly string[];
  max: number;
  waitMs: number;
  id: number;
  /** Whether an earlier request with this ID has an unknown outcome. */
  isRepeated: boolean;
}

/** The properties that all requests of one member share. */
export interface Member {
  channel: Channel;
  group: string;
  name: string;
  leaseMs: number;
  attemptMs?: number;
}

export function work(
  { channel, group, name, leaseMs, attemptMs }: Member,
  take: Take | undefined,
  results: readonly { job: JobToken; result: JobResult }[],
  options?: CallOptions,
): Promise<Reply<WireWork>> {
  const plain = results.filter(({ result }) => !result.carried);
  const fields = {
    member: name,
    lease_ms: leaseMs,
    ...(take && { streams: take.streams, max: take.max, wait_ms: take.waitMs, take_id: take.id }),
    results: plain.map(({ job: { stream, partition, offset, token }, result: { action, delayMs, error, scope } }) => {
      return { stream, partition, offset, token, action, delay_ms: delayMs, error, scope };
    }),
  };
  const transactions = results.flatMap(({ result }) => result.carried?.document ?? []);
  const write = (all: object) =>
    transactions.length > 0 ? `${writeJson(all).slice(0, -1)},"transactions":[${transactions}]}` : writeJson(all);
  const repeatedBody = take && (() => write({ ...fields, repeated: true }));
  const body = take?.isRepeated && repeatedBody ? repeatedBody() : write(fields);
  const [path, waitMs] = [`/groups/${segment(group)}/work`, take?.waitMs];
  const request = { method: 'POST', path, kind: 'idempotent', body, repeatedBody, waitMs, attemptMs } as const;
  // A job's token is its fence.
  return channel.withFence(undefined).send({ ...request, exempt: true }, options);
}

/** Releases the jobs of an aborted take. A repetition returns those jobs, and this one takes no others. */
export async function undoTake(taker: Member, take: Take): Promise<void> {
  const [member, options] = [{ ...taker, channel: taker.channel.forCleanup() }, { timeoutMs: ATTEMPT_MS }];
  const { json } = await work(member, { ...take, max: 0, waitMs: 0, isRepeated: true }, [], options);
  const results = json.jobs.map(({ stream, partition, offset, token }) => ({
    job: { group: member.group, stream, partition, offset: BigInt(offset), token: BigInt(token) },
    result: { action: 'release' } as const,
  }));
  if (results.length > 0) await work(member, undefined, results, options);
}

/**
 * The order in which a worker asks its streams. A job can be snoozed or released for ever, so its stream then comes last
 * in the next take.
 */
export class StreamOrder {
  #present: readonly string[] = [];
  #hasYielded = false;

  constructor(readonly preferred: readonly string[]) {}

  onResult({ stream }: JobName, { action }: JobResult): void {
    if (action !== 'snooze' && action !== 'release') return;
    this.#present = [...this.#present.filter((name) => name !== stream), stream];
    this.#hasYielded = true;
  }

  next(): readonly string[] {
    if (!this.#hasYielded) this.#present = this.preferred;
    this.#hasYielded = false;
    return this.#present;
  }
}

/** Returns whether the same request may succeed later. */
export function isOutage(error: unknown): boolean {
  return isTemporary(error) || hasCode(error, 'NO_SPACE', 'QUOTA_EXCEEDED');
}

/**
 * Returns whether an error is a passing state of the cluster, and no fault of the job. A conflict or a timeout counts
 * only in the transaction that finishes the job, since a handler may cause either by itself.
 */
export function isObstacle(error: unknown, isInFinish: boolean): boolean {
  return hasCode(error, 'CONFLICT', 'DEADLINE_EXCEEDED') ? isInFinish : isOutage(error);
}

/** Returns 52 random bits. */
export function takeId(): number {
  return Number.parseInt(randomHex(7).slice(1), 16);
}

/** Returns the host and the process, as far as the runtime shows them. */
export function defaultMember(): string {
  try {
    const { process } = Object(globalThis);
    return `${process.getBuiltinModule?.('node:os').hostname() ?? process.env.HOSTNAME ?? randomHex(4)}-${process.pid}`;
  } catch {
    return randomHex(16);
  }
}

export function streamList(streams: string | readonly string[]): string[] {
  const list = [streams].flat();
  if (list.length > 0 && list.every((name) => typeof name === 'string' && name)) return list;
  throw invalid('a stream is missing, or is no name', 'pass the name of at least one stream');
}

/** Checks a wait here, since the server would refuse the results of other jobs with it. */
export function delay(ms: number): number {
  if (typeof ms === 'number' && ms >= 0 && ms <= DELAY_MS_MAX) return Math.ceil(ms);
  throw invalid(`the delay is ${ms} ms`, `pass 0 to ${DELAY_MS_MAX} ms, which are 30 days`);
}

/** Checks the scope of a snooze, for the same reason. The default is not sent. */
export function snoozeScope(scope: unknown): JobResult['scope'] {
  if (scope === undefined || scope === 'job') return undefined;
  if (scope === 'key') return scope;
  throw invalid('the scope of a snooze is unknown', "pass 'job' or 'key'");
}

/** Returns the part of a thrown value's text that a job keeps, as valid Unicode. */
export function errorText(error: unknown, bytesMax = ERROR_BYTES_MAX): string {
  let text = 'an error without a text';
  try {
    const isPlain = typeof error === 'object' && error?.toString === Object.prototype.toString;
    text = isPlain ? JSON.stringify(error) : String(error);
  } catch {
    // A program can throw any value.
  }
  const bytes = new Uint8Array(bytesMax);
  return new TextDecoder().decode(bytes.subarray(0, new TextEncoder().encodeInto(text, bytes).written));
}
