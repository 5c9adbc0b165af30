// Elections: one leader at a time, with a fenced handle and a value that others can observe.

import { isEndOfWait } from './call.js';
import type { Channel } from './channel.js';
import { type Bytes, fromBase64, segment, toBase64, writeJson } from './encoding.js';
import { type Content, withContent } from './items.js';
import type { Keyspace } from './keyspace.js';
import { acquire, heldByAnother, Lock, type LockOptions, type WireLock } from './lock.js';
import { CALL_OPTIONS, checkOptions } from './options.js';
import { ATTEMPT_MS, PATIENCE_MS } from './policy.js';
import type { Receipt } from './receipt.js';
import type { CallOptions, Query, Reply } from './request.js';

export interface Leader extends Content {
  token: bigint;
  receipt: Receipt;
}

/** The lock of an election's leader. `release` resigns. */
export class Leadership extends Lock {
  /** Replaces the published value. It fails with `FENCED` once the leadership is lost. */
  async proclaim(value: Bytes, options?: CallOptions): Promise<Receipt> {
    const { channel, name: key, path, lease, token } = this.grant;
    const body = writeJson({ lease: lease.id, token, value_base64: toBase64(value) });
    return (await channel.send({ method: 'PUT', path, key, kind: 'write', body }, options)).receipt;
  }
}

export class Election {
  readonly #path: string;

  /** Use `Keyspace.election`. */
  constructor(
    private readonly keyspace: Keyspace,
    private readonly channel: Channel,
    readonly name: string,
  ) {
    this.#path = `/elections/${segment(name)}`;
  }

  /** Waits until this client leads, also through outages. The value is typically its address. */
  async campaign(value: Bytes, options: LockOptions = {}): Promise<Leadership> {
    const grant = await acquire(this.channel, this.name, toBase64(value), options, Infinity);
    if (!grant) throw heldByAnother(this.name);
    return new Leadership(this.keyspace, grant);
  }

  async leader(options?: CallOptions): Promise<Leader | undefined> {
    checkOptions(options, CALL_OPTIONS);
    return decodeLeader(await this.channel.get(this.#path, {}, { ...options, read: 'strong' }, { key: this.name }));
  }

  /** Yields the present leader, and then the leader after each change. A slow loop skips to the newest state. */
  async *observe(options: CallOptions = {}): AsyncGenerator<Leader | undefined, void> {
    checkOptions(options, CALL_OPTIONS);
    const { signal, timeoutMs = PATIENCE_MS } = options;
    let query: Query | undefined;
    for (;;) {
      const wait = query && { query, waitMs: ATTEMPT_MS, blocks: true };
      try {
        const request = { method: 'GET', path: this.#path, kind: 'read', exempt: true, ...wait } as const;
        const reply = await this.channel.send<WireLock>(request, { read: 'strong', signal, timeoutMs });
        const { token = 0, mod_revision = 0 } = reply.json.holder ?? {};
        query = { known_token: token, known_mod_revision: mod_revision };
        yield decodeLeader(reply);
      } catch (error) {
        if (!wait || !isEndOfWait(error)) throw error;
      }
    }
  }
}

function decodeLeader({ json: { holder }, receipt }: Reply<WireLock>): Leader | undefined {
  return holder ? withContent({ token: BigInt(holder.token), receipt }, fromBase64(holder.value_base64)) : undefined;
}
