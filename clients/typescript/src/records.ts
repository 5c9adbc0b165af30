// The records of streams, and their form in the HTTP API.

import { type Bytes, fromBase64, toBase64, toText, type WireInteger } from './encoding.js';
import { invalid } from './errors.js';
import { type Content, withContent } from './items.js';
import { checkOptions, checkSpelling, delayNames } from './options.js';
import { duration } from './scope.js';

/** The time before which a record is not appended. With both fields, the later time counts. */
export interface Due {
  /** Unix time. */
  deliverAtMs?: number;
  /** Wait from the request's arrival, on the leader's clock. */
  delayMs?: number;
}

export interface NewRecord extends Due {
  /** Null is a tombstone, which removes the key from a compacted stream. */
  value: Bytes | null;
  key?: Bytes;
  /** By default, the key's hash selects the partition. */
  partition?: number;
  headers?: readonly (readonly [name: Bytes, value: Bytes | null])[];
  timestampMs?: number;
  /** Limits a debounce: the record is due at most this long after the first put that it replaces. */
  delayMaxMs?: number;
}

export const DUE_FIELDS = ['deliverAtMs', 'delayMs'];
const RECORD_FIELDS = ['value', 'key', 'partition', 'headers', 'timestampMs', 'delayMaxMs', ...DUE_FIELDS];

export interface RecordContent extends Content {
  partition: number;
  key: string | undefined;
  /** A tombstone has an empty `value`. */
  isTombstone: boolean;
  headers: [name: string, value: Uint8Array | null][];
}

export interface StreamRecord extends RecordContent {
  offset: bigint;
  timestampMs: number;
}

export interface RecordPosition {
  partition: number;
  /** A delayed record gets its offset only when it is due. */
  offset: bigint | undefined;
  /** The ID by which a delayed record is moved or cancelled. */
  delayedId?: string;
}

export interface WirePosition {
  partition: number;
  offset: WireInteger | null;
  delayed_id?: string;
}

export interface WireContent {
  partition: number;
  key_base64: string | null;
  value_base64: string | null;
  headers: { name_base64: string; value_base64: string | null }[];
}

export interface WireRecord extends WireContent {
  offset: WireInteger;
  timestamp_ms: WireInteger;
}

export interface WireDue {
  deliver_at_ms?: number;
  delay_ms?: number;
}

export interface WireNewRecord extends WireDue {
  [field: string]: unknown;
}

const encodeDelay = (name: string, ms: number | undefined | null) => (ms == null ? undefined : duration(name, ms));

export const hasTime = (wire: WireDue) => (wire.deliver_at_ms ?? wire.delay_ms) !== undefined;

export function encodeDue(due: Due): WireDue {
  const wire = { deliver_at_ms: due.deliverAtMs ?? undefined, delay_ms: encodeDelay('delayMs', due.delayMs) };
  const [other] = hasTime(wire) ? [] : delayNames(due);
  if (other) throw invalid(`there is no field ${other}`, 'use delayMs or deliverAtMs');
  return wire;
}

export function encodeRecord(record: NewRecord | Bytes): WireNewRecord {
  if (typeof record !== 'object' || ArrayBuffer.isView(record)) return encodeValue(record);
  if (record === null) throw invalid('the record is null', 'pass { value: null } for a tombstone');
  // A record that was read from a stream has further properties, and can be appended as it is.
  if ('isTombstone' in record) checkSpelling(record, RECORD_FIELDS);
  else checkOptions(record, RECORD_FIELDS);
  return {
    ...encodeValue('isTombstone' in record && record.isTombstone ? null : record.value),
    key_base64: record.key === undefined ? undefined : toBase64(record.key),
    partition: record.partition,
    headers: encodeHeaders(record.headers),
    timestamp_ms: record.timestampMs,
    delay_max_ms: encodeDelay('delayMaxMs', record.delayMaxMs),
    ...encodeDue(record),
  };
}

function encodeHeaders(headers: NewRecord['headers']): object[] | undefined {
  if (headers === undefined) return undefined;
  if (!Array.isArray(headers) || !headers.every((header) => Array.isArray(header) && header.length === 2)) {
    throw invalid('the headers are no array of pairs', 'pass [[name, value]], or Object.entries(headers)');
  }
  return headers.map(([name, value]) => ({ name_base64: toBase64(name), ...encodeValue(value) }));
}

function encodeValue(value: Bytes | null): WireNewRecord {
  return value === null ? { value } : { value_base64: toBase64(value) };
}

export function decodeRecord(wire: WireRecord): StreamRecord {
  return decodeContent(wire, { offset: BigInt(wire.offset), timestampMs: Number(wire.timestamp_ms) });
}

export function decodeContent<T extends object>(wire: WireContent, more: T): RecordContent & T {
  const fields: Omit<RecordContent, keyof Content> = {
    partition: wire.partition,
    key: wire.key_base64 === null ? undefined : toText(fromBase64(wire.key_base64)),
    isTombstone: wire.value_base64 === null,
    headers: wire.headers.map(({ name_base64: name, value_base64: value }) => [
      toText(fromBase64(name)),
      value === null ? null : fromBase64(value),
    ]),
  };
  return withContent({ ...fields, ...more }, fromBase64(wire.value_base64 ?? ''));
}

export function decodePosition({ partition, offset, delayed_id: delayedId }: WirePosition): RecordPosition {
  return { partition, offset: offset === null ? undefined : BigInt(offset), ...(delayedId && { delayedId }) };
}
