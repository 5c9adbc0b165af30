// The records of streams, and their form in the HTTP API.

import { type Bytes, fromBase64, toBase64, toText, type WireInteger } from './encoding.js';
import { type Content, withContent } from './items.js';
import { checkOptions } from './options.js';

export interface NewRecord {
  /** Null is a tombstone, which removes the key from a compacted stream. */
  value: Bytes | null;
  key?: Bytes;
  /** By default, the key's hash selects the partition. */
  partition?: number;
  headers?: readonly (readonly [name: Bytes, value: Bytes | null])[];
  timestampMs?: number;
  /** Unix time before which the record is not appended. */
  deliverAtMs?: number;
}

export interface StreamRecord extends Content {
  partition: number;
  offset: bigint;
  timestampMs: number;
  key: string | undefined;
  /** A tombstone has an empty `value`. */
  isTombstone: boolean;
  headers: [name: string, value: Uint8Array | null][];
}

export interface RecordPosition {
  partition: number;
  /** A delayed record gets its offset only when it is due. */
  offset: bigint | undefined;
}

export interface WirePosition {
  partition: number;
  offset: WireInteger | null;
}

export interface WireRecord {
  partition: number;
  offset: WireInteger;
  timestamp_ms: WireInteger;
  key_base64: string | null;
  value_base64: string | null;
  headers: { name_base64: string; value_base64: string | null }[];
}

export function encodeRecord(record: NewRecord | Bytes): object {
  if (typeof record !== 'object' || ArrayBuffer.isView(record)) return encodeValue(record);
  checkOptions(record);
  return {
    ...encodeValue('isTombstone' in record && record.isTombstone ? null : record.value),
    key_base64: record.key === undefined ? undefined : toBase64(record.key),
    partition: record.partition,
    headers: record.headers?.map(([name, value]) => ({ name_base64: toBase64(name), ...encodeValue(value) })),
    timestamp_ms: record.timestampMs,
    deliver_at_ms: record.deliverAtMs,
  };
}

function encodeValue(value: Bytes | null): object {
  return value === null ? { value } : { value_base64: toBase64(value) };
}

export function decodeRecord(wire: WireRecord): StreamRecord {
  const fields: Omit<StreamRecord, keyof Content> = {
    partition: wire.partition,
    offset: BigInt(wire.offset),
    timestampMs: Number(wire.timestamp_ms),
    key: wire.key_base64 === null ? undefined : toText(fromBase64(wire.key_base64)),
    isTombstone: wire.value_base64 === null,
    headers: wire.headers.map(({ name_base64: name, value_base64: value }) => [
      toText(fromBase64(name)),
      value === null ? null : fromBase64(value),
    ]),
  };
  return withContent(fields, fromBase64(wire.value_base64 ?? ''));
}

export function decodePosition({ partition, offset }: WirePosition): RecordPosition {
  return { partition, offset: offset === null ? undefined : BigInt(offset) };
}
