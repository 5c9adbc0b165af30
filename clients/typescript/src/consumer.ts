// Members of consumer groups.

import type { Channel } from './channel.js';
import { randomHex, segment, type WireInteger, writeJson } from './encoding.js';
import { Members } from './members.js';
import { CALL_OPTIONS, checkOptions, refuseDelay } from './options.js';
import { ATTEMPT_MS, PATIENCE_MS } from './policy.js';
import type { Receipt } from './receipt.js';
import { decodeRecord, type StreamRecord, type WireRecord } from './records.js';
import type { CallOptions, WriteOptions } from './request.js';
import { duration } from './scope.js';
import { encodeBranches, type Transacted, transact } from './transact.js';
import { type Branches, commitOffset, committedOffset, type GroupPartition } from './txn.js';

export interface ConsumerOptions {
  group: string;
  stream: string;
  /** The default is random. A restarted process with the same name need not wait for its old lease. */
  member?: string;
  /** Time after which an uncommitted delivery goes to another member. The default is 30 s. */
  leaseMs?: number;
  /** Records in a delivery. The default is 100. */
  limit?: number;
}

/** Records of one partition, which a poll has leased. */
export interface Delivery extends GroupPartition {
  records: StreamRecord[];
  /** Deliveries of these records so far, including this delivery. */
  attempt: number;
  /** Offsets that retention or a trim removed before the group committed them. */
  skipped: bigint;
  /** The group's offset before and after these records. */
  committed: bigint;
  next: bigint;
  token: bigint;
  streamId: bigint | undefined;
  receipt: Receipt;
}

interface WireDelivery {
  records: WireRecord[];
  more: boolean;
  partition: number;
  attempt: number;
  skipped?: WireInteger;
  committed: WireInteger;
  next: WireInteger;
  token: WireInteger | null;
  stream_id?: WireInteger;
}

/** The method by which a transaction's function tells a consumer that it commits a delivery. */
export const USE = Symbol.for('quorate.use');

/**
 * A member of a group, which processes one delivery at a time. Give each concurrent loop its own consumer. Loops that
 * share one poll as further members, but only after two polls have overlapped or a superseded delivery was settled.
 */
export class Consumer {
  readonly member: string;
  readonly keyspaceName: string;
  readonly #path: string;
  readonly #members: Members;

  /** Use `Keyspace.consumer`. */
  constructor(
    private readonly channel: Channel,
    private readonly options: ConsumerOptions,
  ) {
    checkOptions(options, ['group', 'stream', 'member', 'leaseMs', 'limit']);
    this.keyspaceName = channel.keyspace;
    this.member = options.member ?? randomHex(16);
    this.#members = new Members(this.member);
    this.#path = `/groups/${segment(options.group)}`;
  }

  /** Returns records, or undefined if none arrive within `waitMs`. A poll before the commit returns them again. */
  async poll(options: CallOptions & { waitMs?: number } = {}): Promise<Delivery | undefined> {
    const member = this.#members.beginPoll();
    let delivery: Delivery | undefined;
    try {
      delivery = await this.#poll(member, options);
      return delivery;
    } finally {
      this.#members.endPoll(member, delivery);
    }
  }

  async #poll(member: string, options: CallOptions & { waitMs?: number }): Promise<Delivery | undefined> {
    const { group, stream, leaseMs = 30_000, limit = 100 } = this.options;
    const waitMs = duration('waitMs', options.waitMs ?? ATTEMPT_MS);
    const body = writeJson({ stream, member, max: limit, lease_ms: leaseMs, wait_ms: waitMs });
    const path = `${this.#path}/poll`;
    const request = {
      method: 'POST',
      path,
      kind: 'idempotent',
      body,
      waitMs,
      exempt: waitMs > 0,
      takes: ['waitMs'],
    } as const;
    for (;;) {
      const { json, receipt } = await this.channel.send<WireDelivery>(request, options);
      if (json.records.length > 0) return decodeDelivery(group, stream, json, receipt);
      if (!json.more) return undefined;
    }
  }

  /** Polls until the signal aborts, or no node has worked for a minute. The loop must commit each delivery. */
  async *deliveries(options: CallOptions = {}): AsyncGenerator<Delivery, void> {
    checkOptions(options, CALL_OPTIONS);
    const { signal, timeoutMs = PATIENCE_MS } = options;
    for (;;) {
      const delivery = await this.poll({ signal, timeoutMs });
      if (delivery) yield delivery;
    }
  }

  /** Commits the records. It fails with `FENCED` if they went to another member. */
  commit(delivery: Delivery, options?: CallOptions): Promise<Receipt> {
    return this.#members.settle(delivery, () => this.#settle(delivery, { next: delivery.next }, options));
  }

  /** Gives the records back. They are delivered again after a pause, during which their partition waits. */
  async retry(delivery: Delivery, afterMs = 0, options?: CallOptions): Promise<Receipt> {
    refuseDelay(options, 'pass the pause as the second argument');
    const change = { retry_in_ms: duration('afterMs', afterMs) };
    return this.#members.settle(delivery, () => this.#settle(delivery, change, options));
  }

  /** Restarts the delivery's lease, for work that takes longer than `leaseMs`. */
  renew(delivery: Delivery, options?: CallOptions): Promise<Receipt> {
    this.#members.use(delivery);
    return this.#settle(delivery, {}, options);
  }

  /**
   * Applies `then` and commits the records in one transaction, so that their effect happens exactly once. If it has not
   * `succeeded`, or its outcome is unknown, poll again.
   */
  async transact(
    delivery: Delivery,
    branches: Omit<Branches, 'otherwise'>,
    options?: WriteOptions,
  ): Promise<Transacted> {
    encodeBranches(branches);
    const when = [...(branches.when ?? []), committedOffset(delivery, delivery.committed)];
    const then = [...(branches.then ?? []), commitOffset(delivery, delivery.next, delivery.streamId)];
    return this.#members.settle(delivery, () => transact(this.channel, { ...branches, when, then }, options));
  }

  [USE](delivery: Delivery): void {
    this.#members.use(delivery);
  }

  async #settle({ stream, partition, token }: Delivery, change: object, options?: CallOptions): Promise<Receipt> {
    const [path, body] = [`${this.#path}/commit`, writeJson({ stream, partition, token, ...change })];
    return (await this.channel.send({ method: 'POST', path, kind: 'idempotent', body }, options)).receipt;
  }
}

function decodeDelivery(group: string, stream: string, wire: WireDelivery, receipt: Receipt): Delivery {
  return {
    group,
    stream,
    partition: wire.partition,
    records: wire.records.map(decodeRecord),
    attempt: wire.attempt,
    skipped: BigInt(wire.skipped ?? 0),
    committed: BigInt(wire.committed),
    next: BigInt(wire.next),
    token: BigInt(wire.token ?? 0),
    streamId: wire.stream_id === undefined ? undefined : BigInt(wire.stream_id),
    receipt,
  };
}
