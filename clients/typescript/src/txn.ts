// Compares and operations for `Keyspace.transact`.

import { encodeMove, encodePut, encodeSchedule, type IfWaiting, type ScheduleTimes } from './delayed.js';
import { type Bytes, exact, type Integer, toBase64 } from './encoding.js';
import { checkOptions, checkSurplus, EXPIRY_OPTIONS, type Expiry, encodeExpiry } from './options.js';
import { type Due, encodeRecord, type NewRecord } from './records.js';
import { encodeRun, type FunctionName, functionName, type RunKey } from './runs.js';
import { encodeBranches } from './transact.js';
import { ENTRUST, type JobToken } from './work.js';

export interface Compare {
  readonly compare: object;
}

export interface Operation {
  readonly operation: object;
}

export interface Branches {
  when?: readonly Compare[];
  then?: readonly Operation[];
  otherwise?: readonly Operation[];
}

export type { Expiry };

/** The keys with a prefix, or the keys from `start` and below `end`. An empty `end` has no limit. */
export type Range = { prefix: Bytes } | { start: Bytes; end: Bytes };
export type Relation = 'equal' | 'not_equal' | 'greater' | 'less';
/** `number` is the decimal integer in a key. Each target is 0 for a missing key. */
export type Target = 'version' | 'create_revision' | 'mod_revision' | 'number';

export interface GroupPartition {
  group: string;
  stream: string;
  partition: number;
}

function encodeKeys(keys: Bytes | Range): object {
  if (typeof keys !== 'object' || keys === null || ArrayBuffer.isView(keys)) return { key_base64: toBase64(keys) };
  if ('prefix' in keys) {
    checkOptions(keys, ['prefix']);
    return { prefix_base64: toBase64(keys.prefix) };
  }
  checkOptions(keys, ['start', 'end']);
  return { key_base64: toBase64(keys.start), range_end_base64: toBase64(keys.end) };
}

/** Compares a key, or every key of a range. An empty range counts as one missing key. */
export function compare(keys: Bytes | Range, target: Target, result: Relation, value: Integer): Compare {
  return { compare: { ...encodeKeys(keys), target, result, value: exact(value) } };
}

export function absent(keys: Bytes | Range): Compare {
  return compare(keys, 'version', 'equal', 0);
}

export function exists(key: Bytes): Compare {
  return compare(key, 'version', 'greater', 0);
}

/** Holds if the key still has this `modRevision`. */
export function unchanged(key: Bytes, revision: Integer): Compare {
  return compare(key, 'mod_revision', 'equal', revision);
}

/** Holds if the decimal number in the key is `least` or more. */
export function atLeast(key: Bytes, least: Integer): Compare {
  return compare(key, 'number', 'greater', exact(least) - 1n);
}

/** Holds if the key has this value. Other relations compare bytes, so "9" is greater than "100". */
export function holds(key: Bytes, value: Bytes, result: Relation = 'equal'): Compare {
  return { compare: { ...encodeKeys(key), target: 'value', result, value_base64: toBase64(value) } };
}

/** Holds if a group has this committed offset, which is 0 before the first commit. */
export function committedOffset({ group, stream, partition }: GroupPartition, offset: Integer): Compare {
  return { compare: { committed_offset: { group, stream, partition }, result: 'equal', value: exact(offset) } };
}

export function put(key: Bytes, value: Bytes, expiry: Expiry = {}): Operation {
  checkOptions(expiry, EXPIRY_OPTIONS);
  return { operation: { put: { ...encodeKeys(key), value_base64: toBase64(value), ...encodeExpiry(expiry) } } };
}

/** Adds to the decimal number in a key. A missing key counts as 0. */
export function increment(key: Bytes, by?: Integer): Operation;
export function increment(key: Bytes, by: Integer = 1, ...surplus: unknown[]): Operation {
  checkSurplus(surplus, ['keepTtl']);
  return { operation: { increment: { ...encodeKeys(key), by: exact(by) } } };
}

export function get(key: Bytes): Operation {
  return { operation: { get: encodeKeys(key) } };
}

export function list(range: Range, limit = 1000): Operation {
  return { operation: { range: { ...encodeKeys(range), limit } } };
}

function remove(keys: Bytes | Range): Operation;
function remove(keys: Bytes | Range, ...surplus: unknown[]): Operation {
  checkSurplus(surplus);
  return { operation: { delete: encodeKeys(keys) } };
}

export { remove as delete };

export function append(stream: string, record: NewRecord | Bytes): Operation;
export function append(stream: string, record: NewRecord | Bytes, ...surplus: unknown[]): Operation {
  checkSurplus(surplus);
  return { operation: { append: { stream, ...encodeRecord(record) } } };
}

/** Stores a record with `delayMs` or `deliverAtMs` under a name, which is its ID. */
export function putDelayed(stream: string, name: string, record: NewRecord, options?: IfWaiting): Operation {
  checkOptions(options, ['ifWaiting']);
  return { operation: { put_delayed: { stream, name, ...encodePut(record, options) } } };
}

/** Gives a delayed record another time. A missing record is no error. */
export function moveDelayed(stream: string, id: string, due: Due): Operation {
  return { operation: { move_delayed: { stream, id, ...encodeMove(due) } } };
}

/** Removes a delayed record. A missing record is no error. */
export function cancelDelayed(stream: string, id: string): Operation {
  return { operation: { cancel_delayed: { stream, id } } };
}

/** Creates or replaces a schedule. */
export function putSchedule(stream: string, name: string, record: NewRecord | Bytes, times: ScheduleTimes): Operation {
  return { operation: { put_schedule: { stream, name, ...encodeSchedule(record, times) } } };
}

/** Removes a schedule. A missing schedule is no error. */
export function deleteSchedule(stream: string, name: string): Operation {
  return { operation: { delete_schedule: { stream, name } } };
}

/** Starts a run of a durable function, unless a run with this ID exists. */
export function start<I>(
  target: FunctionName<I> | string,
  id: string,
  input?: NoInfer<I>,
  options?: RunKey,
): Operation {
  checkOptions(options, ['key']);
  return { operation: { start: { function: functionName(target), run: encodeRun({ id, input, ...options }) } } };
}

/** Commits the offset of a group's next record. It fails if the stream was created again since `streamId` was read. */
export function commitOffset(
  { group, stream, partition }: GroupPartition,
  next: Integer,
  streamId: bigint | undefined,
): Operation {
  return { operation: { commit_offset: { group, stream, partition, next: exact(next), stream_id: streamId } } };
}

/**
 * Finishes a job. The transaction fails with `FENCED` if the job is finished, or went to another worker. After this
 * call, a handler's return no longer finishes the job: it fails the attempt unless the operation was applied.
 */
export function ack(job: JobToken): Operation {
  const { group, stream, partition, offset, token } = job;
  Object(job)[ENTRUST]?.();
  return { operation: { ack: { group, stream, partition, offset: exact(offset), token: exact(token) } } };
}

/** A transaction inside a transaction. It needs one shard, and cannot use streams. */
export function nested(branches: Branches): Operation {
  return { operation: { txn: encodeBranches(branches) } };
}
