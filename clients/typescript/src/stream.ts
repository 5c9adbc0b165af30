// Streams: ordered logs of records, in partitions.

import type { Channel } from './channel.js';
import type { Contract } from './client.js';
import {
  type DelayedChanged,
  type DelayedCounts,
  type DelayedRecord,
  decodeCounts,
  decodeDelayed,
  decodeSchedule,
  encodeMove,
  encodePut,
  encodeSchedule,
  type IfWaiting,
  type PagingOptions,
  type Schedule,
  type ScheduleStored,
  type ScheduleTimes,
  type WireCounts,
  type WireDelayed,
  type WireSchedule,
} from './delayed.js';
import { type Bytes, exact, type Integer, segment, type WireInteger, writeJson } from './encoding.js';
import { notApplied } from './errors.js';
import { checkArray, checkObject, checkOptions, READ_OPTIONS, refuseDelay, WRITE_OPTIONS } from './options.js';
import { ATTEMPT_MS, PATIENCE_MS } from './policy.js';
import type { Receipt } from './receipt.js';
import {
  type Due,
  decodePosition,
  decodeRecord,
  encodeRecord,
  type NewRecord,
  type RecordPosition,
  type StreamRecord,
  type WirePosition,
  type WireRecord,
} from './records.js';
import type { CallOptions, ReadOptions, Reply, Request, WriteOptions } from './request.js';
import { duration } from './scope.js';

const PAGE_OPTIONS = ['from', 'limit', 'waitMs'];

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
  /** The counts need all shards of the stream. */
  delayed?: DelayedCounts;
  receipt: Receipt;
}

export interface Appended extends RecordPosition {
  receipt: Receipt;
}

/** Lowest end of a restored partition. A restored stream has a new ID, but its readers' offsets stay valid. */
const RESTORED_END_MIN = 1_000_000_000n;

export class Stream {
  readonly #path: string;
  /** The place of each partition's last page. */
  readonly #lastPages = new Map<number, { streamId: bigint; next: bigint }>();

  /** Use `Keyspace.stream`. */
  constructor(
    private readonly channel: Channel,
    readonly name: string,
  ) {
    this.#path = `/streams/${segment(name)}`;
  }

  /** Creates the stream unless it exists. It fails with `CONFLICT` if the stream has another contract. */
  async create(contract: Contract = {}, options?: CallOptions): Promise<Receipt> {
    return await this.#declare('PUT', {}, contract, options);
  }

  /**
   * Creates the stream, or changes the given fields of its contract. All other fields keep their values, such as the
   * groups that workers have declared. A program may call it at each start.
   */
  async ensure(contract: Contract = {}, options?: CallOptions): Promise<Receipt> {
    return await this.#declare('PATCH', { create: 'true' }, contract, options);
  }

  async #declare(method: 'PUT' | 'PATCH', query: Record<string, string>, contract: Contract, options?: CallOptions) {
    checkObject('a contract', contract);
    // A node takes even a single policy or group only as a list.
    const listed = (value: unknown) => (typeof value === 'string' ? [value] : value);
    const body = writeJson({ ...contract, cleanup: listed(contract.cleanup), groups: listed(contract.groups) });
    return (await this.channel.send({ method, path: this.#path, query, kind: 'idempotent', body }, options)).receipt;
  }

  async describe(options?: ReadOptions): Promise<StreamInfo> {
    type Wire = {
      contract: Contract;
      partitions: { partition: number; start: WireInteger; high_watermark: WireInteger }[];
      delayed?: WireCounts;
    };
    const { json, receipt } = await this.channel.get<Wire>(this.#path, {}, options);
    const partitions = json.partitions.map(({ partition, start, high_watermark }) => ({
      partition,
      start: BigInt(start),
      highWatermark: BigInt(high_watermark),
    }));
    return {
      contract: json.contract,
      partitions,
      ...(json.delayed && { delayed: decodeCounts(json.delayed) }),
      receipt,
    };
  }

  /** Deletes the stream with its records and committed offsets. */
  async delete(options?: WriteOptions): Promise<Receipt> {
    this.#lastPages.clear();
    return (await this.channel.send({ method: 'DELETE', path: this.#path, kind: 'write' }, options)).receipt;
  }

  /** Appends a record, or a value without a key. */
  async append(record: NewRecord | Bytes, options?: WriteOptions): Promise<Appended> {
    return (await this.appendMany([record], options))[0] as Appended;
  }

  /** Appends all records or none. It takes up to 256 records. */
  async appendMany(records: readonly (NewRecord | Bytes)[], options?: WriteOptions): Promise<Appended[]> {
    checkArray('records', records);
    checkOptions(options, WRITE_OPTIONS);
    if (records.length === 0) return [];
    const body = writeJson({ records: records.map(encodeRecord) });
    const request = { method: 'POST', path: `${this.#path}/records/batch`, kind: 'write', body } as const;
    const { json, receipt } = await this.channel.send<{ records: WirePosition[] }>(request, options);
    return json.records.map((position) => ({ ...decodePosition(position), receipt }));
  }

  /**
   * Returns one page. At the end of the partition, it waits for up to `waitMs`. An offset from this handle's last page
   * fails with `STREAM_NOT_FOUND` if the stream was deleted and created again since.
   */
  async read(partition: number, options: RecordOptions & { waitMs?: number } = {}): Promise<RecordPage> {
    const [{ from = 'earliest', limit = 100 }, waitMs] = [options, duration('waitMs', options.waitMs ?? 0)];
    const start =
      typeof from === 'object' && from?.getTime
        ? `time:${from.getTime()}`
        : typeof from === 'string'
          ? from
          : exact(from as Integer);
    const query = { partition, from: start, max: limit, wait_ms: waitMs };
    type Wire = { records: WireRecord[]; next: WireInteger; high_watermark: WireInteger; stream_id: WireInteger };
    const { json, receipt } = await this.channel.send<Wire>(
      {
        method: 'GET',
        path: `${this.#path}/records`,
        kind: 'read',
        query,
        waitMs,
        exempt: waitMs > 0,
        takes: PAGE_OPTIONS,
      },
      options,
    );
    const [next, highWatermark, streamId] = [BigInt(json.next), BigInt(json.high_watermark), BigInt(json.stream_id)];
    const [last, offset] = [this.#lastPages.get(partition), typeof from === 'string' ? 0 : Number(from)];
    const continues = last && typeof from !== 'object' && offset > 0 && offset <= last.next;
    if (continues && streamId !== last.streamId && highWatermark < RESTORED_END_MIN) {
      this.#lastPages.delete(partition);
      throw this.#replaced();
    }
    this.#lastPages.set(partition, { streamId, next });
    return { records: json.records.map(decodeRecord), next, highWatermark, streamId, receipt };
  }

  #replaced() {
    return notApplied('STREAM_NOT_FOUND', `"${this.name}" was deleted and created again`, 'read it from earliest');
  }

  /** Iterates over a partition's records, once each and in order. With `follow`, it then waits for new records. */
  async *records(
    partition: number,
    options: RecordOptions & { follow?: boolean } = {},
  ): AsyncGenerator<StreamRecord, void> {
    checkOptions(options, [...READ_OPTIONS, 'from', 'limit', 'follow']);
    const { follow, ...reading } = options;
    // The first read does not wait, since its retry would resolve `latest` again and skip records.
    let page = await this.read(partition, reading);
    const { highWatermark, streamId } = page;
    const wait = follow ? { waitMs: ATTEMPT_MS, timeoutMs: PATIENCE_MS } : {};
    for (let from: bigint | undefined; page.streamId === streamId;) {
      yield* page.records;
      // Reads make no progress at an open Kafka transaction.
      if (!follow && (page.next >= highWatermark || page.next === from)) return;
      from = page.next;
      page = await this.read(partition, { ...wait, ...reading, from });
    }
    throw this.#replaced();
  }

  /** Stores a record with `delayMs` or `deliverAtMs` under a name, which is its ID. */
  async putDelayed(name: string, record: NewRecord, options?: IfWaiting & WriteOptions): Promise<DelayedChanged> {
    checkOptions(options, [...WRITE_OPTIONS, 'ifWaiting']);
    const { ifWaiting, ...writing } = options ?? {};
    return this.#onDelayed('PUT', name, writing, encodePut(record, { ifWaiting }));
  }

  /** Returns the record that waits under a name, or under the `delayedId` of its append. */
  async getDelayed(id: string, options?: ReadOptions): Promise<DelayedRecord | undefined> {
    const path = `${this.#path}/delayed/${segment(id)}`;
    const { json, receipt } = await this.channel.get<{ record: WireDelayed | null }>(path, {}, options);
    return json.record ? decodeDelayed(json.record, receipt) : undefined;
  }

  /** Iterates over the delayed records, the earliest first. The pages are no snapshot. */
  delayed(options?: PagingOptions): AsyncGenerator<DelayedRecord, void> {
    return this.#list('delayed', 'records', decodeDelayed, options);
  }

  /** Gives a delayed record another time. With `{ delayMs: 0 }`, it is appended now. */
  async moveDelayed(id: string, due: Due, options?: WriteOptions): Promise<DelayedChanged> {
    refuseDelay(options, 'pass the time as the second argument');
    return this.#onDelayed('PATCH', id, options, encodeMove(due));
  }

  /** Removes a delayed record. If the result has `found`, the record never appears. */
  async cancelDelayed(id: string, options?: WriteOptions): Promise<DelayedChanged> {
    return this.#onDelayed('DELETE', id, options);
  }

  /** Creates or replaces a schedule. A program may put its schedules at each start: a paused schedule stays paused. */
  async putSchedule(
    name: string,
    record: NewRecord | Bytes,
    times: ScheduleTimes,
    options?: WriteOptions,
  ): Promise<ScheduleStored> {
    type Wire = { found: boolean; next_ms: number[] };
    const { json, receipt } = await this.#onSchedule<Wire>('PUT', name, '', options, encodeSchedule(record, times));
    return { found: json.found, nextMs: json.next_ms, receipt };
  }

  async getSchedule(name: string, options?: ReadOptions): Promise<Schedule | undefined> {
    const path = `${this.#path}/schedules/${segment(name)}`;
    const { json, receipt } = await this.channel.get<{ schedule: WireSchedule | null }>(path, {}, options);
    return json.schedule ? decodeSchedule(json.schedule, receipt) : undefined;
  }

  /** Iterates over the schedules, by name. */
  schedules(options?: PagingOptions): AsyncGenerator<Schedule, void> {
    return this.#list('schedules', 'schedules', decodeSchedule, options);
  }

  /** Pauses a schedule. Its due times get no record until it is resumed. */
  async pauseSchedule(name: string, options?: WriteOptions): Promise<DelayedChanged> {
    return changed(await this.#onSchedule('POST', name, '/pause', options));
  }

  async resumeSchedule(name: string, options?: WriteOptions): Promise<DelayedChanged> {
    return changed(await this.#onSchedule('POST', name, '/resume', options));
  }

  /** Appends a schedule's record now, and changes no due time. Returns undefined if no schedule has the name. */
  async runSchedule(name: string, options?: WriteOptions): Promise<Appended | undefined> {
    const { json, receipt } = await this.#onSchedule<{ appended: WirePosition | null }>('POST', name, '/run', options);
    return json.appended ? { ...decodePosition(json.appended), receipt } : undefined;
  }

  async deleteSchedule(name: string, options?: WriteOptions): Promise<DelayedChanged> {
    return changed(await this.#onSchedule('DELETE', name, '', options));
  }

  async #onDelayed(method: Request['method'], id: string, options?: WriteOptions, document?: object) {
    return changed(await this.#write(method, `delayed/${segment(id)}`, options, document));
  }

  #onSchedule<T>(method: Request['method'], name: string, verb: string, options?: WriteOptions, document?: object) {
    refuseDelay(options, 'remove the option, or store a delayed record');
    return this.#write<T>(method, `schedules/${segment(name)}${verb}`, options, document);
  }

  #write<T>(method: Request['method'], path: string, options?: WriteOptions, document?: object): Promise<Reply<T>> {
    const body = document && writeJson(document);
    return this.channel.send({ method, path: `${this.#path}/${path}`, kind: 'write', body }, options);
  }

  async *#list<Field extends string, Wire, T>(
    collection: string,
    field: Field,
    decode: (wire: Wire, receipt: Receipt) => T,
    options: PagingOptions = {},
  ): AsyncGenerator<T, void> {
    type Page = Record<Field, Wire[]> & { next: string | null };
    let after: string | undefined;
    do {
      const query = { after, limit: options.pageSize };
      const { json, receipt }: Reply<Page> = await this.channel.get(`${this.#path}/${collection}`, query, options, {
        takes: ['pageSize'],
      });
      for (const wire of json[field]) yield decode(wire, receipt);
      after = json.next ?? undefined;
    } while (after !== undefined);
  }
}

function changed({ json, receipt }: Reply<{ found: boolean }>): DelayedChanged {
  return { found: json.found, receipt };
}
