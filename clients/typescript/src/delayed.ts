// Delayed records and schedules, and their forms in the HTTP API.

import type { Bytes, WireInteger } from './encoding.js';
import { invalid } from './errors.js';
import { checkOptions } from './options.js';
import type { Receipt } from './receipt.js';
import {
  DUE_FIELDS,
  type Due,
  decodeContent,
  encodeDue,
  encodeRecord,
  hasTime,
  type NewRecord,
  type RecordContent,
  type WireContent,
} from './records.js';
import type { ReadOptions } from './request.js';

export interface IfWaiting {
  /** If a record waits under the name, `replace` debounces the job, and `keep` makes it unique. Default: `replace`. */
  ifWaiting?: 'replace' | 'keep';
}

export interface PagingOptions extends ReadOptions {
  /** Items in one request, up to 1,000. The default is 100. */
  pageSize?: number;
}

/** A record that waits for its time. */
export interface DelayedRecord extends RecordContent {
  /** The record's name, or an assigned ID, which begins with `@`. */
  id: string;
  deliverAtMs: number;
  receipt: Receipt;
}

export interface DelayedCounts {
  records: number;
  /** The earliest time of these records. */
  nextMs: number | undefined;
  schedules: number;
}

export interface DelayedChanged {
  /** Whether a record waited under the ID, or a schedule had the name, before the call. */
  found: boolean;
  receipt: Receipt;
}

/** The multiples of an interval since 1970, or the times of a cron expression in an IANA zone (default: UTC). */
export type ScheduleTimes = { everyMs: number } | { cron: string; zone?: string };

export interface ScheduleStored extends DelayedChanged {
  /** The next three due times. A paused schedule has none. */
  nextMs: number[];
}

/** A schedule, with the content of its records. It has either `everyMs`, or `cron` and `zone`. */
export interface Schedule extends RecordContent {
  name: string;
  everyMs: number | undefined;
  cron: string | undefined;
  zone: string | undefined;
  paused: boolean;
  /** The next three due times. A paused schedule has none. */
  nextMs: number[];
  /** The due time of the last record. */
  lastMs: number | undefined;
  receipt: Receipt;
}

export interface WireDelayed extends WireContent {
  id: string;
  deliver_at_ms: WireInteger;
}

export interface WireCounts {
  records: number;
  next_ms: number | null;
  schedules: number;
}

export interface WireSchedule extends WireContent {
  name: string;
  every_ms: number | null;
  cron: string | null;
  zone: string | null;
  paused: boolean;
  next_ms: number[];
  last_ms: number | null;
}

export function encodePut(record: NewRecord, options?: IfWaiting): object {
  const encoded = encodeRecord(record);
  if (!hasTime(encoded)) {
    throw invalid('the delayed record has no time', 'give it delayMs or deliverAtMs');
  }
  return { record: encoded, if_waiting: options?.ifWaiting };
}

export function encodeMove(due: Due): object {
  checkOptions(due, DUE_FIELDS);
  const encoded = encodeDue(Object(due));
  if (!hasTime(encoded)) throw invalid('the move has no time', 'pass { delayMs } or { deliverAtMs }');
  return encoded;
}

export function encodeSchedule(record: NewRecord | Bytes, times: ScheduleTimes): object {
  const { everyMs, cron, zone, ...unknown } = Object(times);
  // Without this check, a misspelled zone would mean UTC.
  const [field] = Object.keys(unknown);
  if (field) throw invalid(`a schedule has no field "${field}"`, 'pass { everyMs } or { cron, zone }');
  return { record: encodeRecord(record), every_ms: everyMs, cron, zone };
}

export function decodeDelayed(wire: WireDelayed, receipt: Receipt): DelayedRecord {
  return decodeContent(wire, { id: wire.id, deliverAtMs: Number(wire.deliver_at_ms), receipt });
}

export function decodeCounts({ records, next_ms, schedules }: WireCounts): DelayedCounts {
  return { records, nextMs: next_ms ?? undefined, schedules };
}

export function decodeSchedule(wire: WireSchedule, receipt: Receipt): Schedule {
  return decodeContent(wire, {
    name: wire.name,
    everyMs: wire.every_ms ?? undefined,
    cron: wire.cron ?? undefined,
    zone: wire.zone ?? undefined,
    paused: wire.paused,
    nextMs: wire.next_ms,
    lastMs: wire.last_ms ?? undefined,
    receipt,
  });
}
