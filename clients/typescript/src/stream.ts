// Streams: ordered logs of records, in partitions.

import type { Channel } from './channel.js';
import type { Contract } from './client.js';
import { type Bytes, exact, type Integer, segment, type WireInteger, writeJson } from './encoding.js';
import { notApplied } from './errors.js';
import { ATTEMPT_MS, PATIENCE_MS } from './policy.js';
import type { Receipt } from './receipt.js';
import {
  decodePosition,
  decodeRecord,
  encodeRecord,
  type NewRecord,
  type RecordPosition,
  type StreamRecord,
  type WirePosition,
  type WireRecord,
} from './records.js';
import type { CallOptions, ReadOptions, WriteOptions } from './request.js';
import { duration } from './scope.js';

export interface RecordOptions extends ReadOptions {
  /** An offset, an end of the partition, or a timestamp. The default is `earliest`. */
  from?: Integer | 'earliest' | 'latest' | Date;
  /** Records on a page. The default is 100. */
  limit?: number;
}

export interface RecordPage {
  records: StreamRecord[];
  /** The offset at which to continue. Offsets have gaps, so an empty page need not be the end. */
  next: bigint;
  highWatermark: bigint;
  /** Changes if the stream is deleted and created again. */
  streamId: bigint;
  receipt: Receipt;
}

export interface StreamInfo {
  contract: Contract;
  partitions: { partition: number; start: bigint; highWatermark: bigint }[];
  receipt: Receipt;
}

export interface Appended extends RecordPosition {
  receipt: Receipt;
}

export class Stream {
  readonly #path: string;

  /** Use `Keyspace.stream`. */
  constructor(
    private readonly channel: Channel,
    readonly name: string,
  ) {
    this.#path = `/streams/${segment(name)}`;
  }

  /** Creates the stream unless it exists. It fails with `CONFLICT` if the stream has another contract. */
  async create(contract: Contract = {}, options?: CallOptions): Promise<Receipt> {
    const body = writeJson(contract);
    return (await this.channel.send({ method: 'PUT', path: this.#path, kind: 'idempotent', body }, options)).receipt;
  }

  async describe(options?: ReadOptions): Promise<StreamInfo> {
    type Wire = {
      contract: Contract;
      partitions: { partition: number; start: WireInteger; high_watermark: WireInteger }[];
    };
    const { json, receipt } = await this.channel.get<Wire>(this.#path, {}, options);
    const partitions = json.partitions.map(({ partition, start, high_watermark }) => ({
      partition,
      start: BigInt(start),
      highWatermark: BigInt(high_watermark),
    }));
    return { contract: json.contract, partitions, receipt };
  }

  /** Deletes the stream with its records and committed offsets. */
  async delete(options?: WriteOptions): Promise<Receipt> {
    return (await this.channel.send({ method: 'DELETE', path: this.#path, kind: 'write' }, options)).receipt;
  }

  /** Appends a record, or a value without a key. */
  async append(record: NewRecord | Bytes, options?: WriteOptions): Promise<Appended> {
    return (await this.appendMany([record], options))[0] as Appended;
  }

  /** Appends all records or none. It takes 1 to 256 records. */
  async appendMany(records: readonly (NewRecord | Bytes)[], options?: WriteOptions): Promise<Appended[]> {
    const body = writeJson({ records: records.map(encodeRecord) });
    const request = { method: 'POST', path: `${this.#path}/records/batch`, kind: 'write', body } as const;
    const { json, receipt } = await this.channel.send<{ records: WirePosition[] }>(request, options);
    return json.records.map((position) => ({ ...decodePosition(position), receipt }));
  }

  /** Returns one page. At the end of the partition, it waits for up to `waitMs`. */
  async read(partition: number, options: RecordOptions & { waitMs?: number } = {}): Promise<RecordPage> {
    const [{ from = 'earliest', limit = 100 }, waitMs] = [options, duration('waitMs', options.waitMs ?? 0)];
    const start = typeof from === 'object' ? `time:${from.getTime()}` : typeof from === 'string' ? from : exact(from);
    const query = { partition, from: start, max: limit, wait_ms: waitMs };
    type Wire = { records: WireRecord[]; next: WireInteger; high_watermark: WireInteger; stream_id: WireInteger };
    const { json, receipt } = await this.channel.send<Wire>(
      { method: 'GET', path: `${this.#path}/records`, kind: 'read', query, waitMs, exempt: waitMs > 0 },
      options,
    );
    return {
      records: json.records.map(decodeRecord),
      next: BigInt(json.next),
      highWatermark: BigInt(json.high_watermark),
      streamId: BigInt(json.stream_id),
      receipt,
    };
  }

  /** Iterates over a partition's records, once each and in order. With `follow`, it then waits for new records. */
  async *records(
    partition: number,
    options: RecordOptions & { follow?: boolean } = {},
  ): AsyncGenerator<StreamRecord, void> {
    // The first read does not wait, since its retry would resolve `latest` again and skip records.
    let page = await this.read(partition, options);
    const { highWatermark, streamId } = page;
    const wait = options.follow ? { waitMs: ATTEMPT_MS, timeoutMs: PATIENCE_MS } : {};
    for (let from: bigint | undefined; page.streamId === streamId; ) {
      yield* page.records;
      // Reads make no progress at an open Kafka transaction.
      if (!options.follow && (page.next >= highWatermark || page.next === from)) return;
      from = page.next;
      page = await this.read(partition, { ...wait, ...options, from });
    }
    throw notApplied('STREAM_NOT_FOUND', `"${this.name}" was deleted and created again`, 'read it from earliest');
  }
}
