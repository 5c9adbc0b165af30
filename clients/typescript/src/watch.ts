// Watches: every change of some keys, once, also when nodes fail.

import type { Channel } from './channel.js';
import { type Bytes, fromBase64, optionalBytes, parseJson, toText, type WireInteger } from './encoding.js';
import { invalid } from './errors.js';
import { Feed, type ServerEvent } from './feed.js';
import { decodeVersion, type Item, type NoContent, type WireItem, withContent } from './items.js';
import { CALL_OPTIONS, checkOptions } from './options.js';
import { PATIENCE_MS } from './policy.js';
import { duration, Scope } from './scope.js';

export interface WatchOptions {
  /** One key, or a prefix. The default is all keys. */
  key?: Bytes;
  prefix?: Bytes;
  /** The position of a page, or of an earlier change. The default is `now`. */
  after?: string;
  /** Time for which the watch looks for a working node. The default is 60 s. */
  patienceMs?: number;
  /** Time for the start of a watch without a position, instead of the client's. */
  timeoutMs?: number;
  signal?: AbortSignal;
}

export type KeyEvent = ({ type: 'put' } & Item) | ({ type: 'delete'; key: string } & NoContent);

/** The changes of one revision in one shard. Different shards have no order among each other. */
export interface Change {
  events: KeyEvent[];
  revision: bigint;
  /** Pass it as `after` to continue in another process. */
  position: string;
}

/** An iterable of changes. It has a connection only during a loop, and a later loop continues after the last change. */
export class Watch implements AsyncIterable<Change> {
  private constructor(
    private readonly feed: Feed,
    private readonly patienceMs: number,
    private readonly signal?: AbortSignal,
  ) {}

  /** Use `Keyspace.watch`. */
  static async start(channel: Channel, options: WatchOptions): Promise<Watch> {
    checkOptions(options, [...CALL_OPTIONS, 'key', 'prefix', 'after', 'patienceMs']);
    const { key, prefix, after = 'now', patienceMs = PATIENCE_MS, signal } = options;
    if ('after' in options && options.after === undefined) {
      throw invalid('`after` is undefined, as for a page without a position', "list again, or pass 'now'");
    }
    const feed = new Feed(channel, { key: optionalBytes(key), prefix: optionalBytes(prefix) }, after);
    const watch = new Watch(feed, duration('patienceMs', patienceMs), signal);
    const timeoutMs = duration('timeoutMs', options.timeoutMs ?? channel.transport.timeoutMs);
    const start = new Scope(signal).limit(timeoutMs);
    try {
      // The first event fixes the position, so that the writes before the first loop are not missed.
      if (after === 'now') for await (const _ of feed.events(Infinity, start)) break;
      return watch;
    } catch (error) {
      throw (start.aborted && !signal?.aborted && feed.failure) || error;
    } finally {
      start.end();
    }
  }

  /** All changes up to this position were delivered. */
  get position(): string {
    return this.feed.position;
  }

  /** Whether the watch waits at a node without a majority. */
  get isDegraded(): boolean {
    return this.feed.isDegraded;
  }

  /** Fails with `COMPACTED` if the history after the position was removed. */
  async *[Symbol.asyncIterator](): AsyncGenerator<Change, void> {
    for await (const event of this.feed.events(this.patienceMs, this.signal)) {
      if (event.event === 'changes') yield decodeChange(event);
    }
  }
}

export function decodeChange({ id = '', data = '' }: ServerEvent): Change {
  const wire = parseJson<{ revision: WireInteger; events: (WireItem & { type: string })[] }>(data);
  const events = wire.events.map((event): KeyEvent => {
    if (event.type === 'delete') return { type: 'delete', key: toText(fromBase64(event.key_base64)) };
    return withContent({ type: 'put', ...decodeVersion(event) }, fromBase64(event.value_base64 ?? ''));
  });
  return { events, revision: BigInt(wire.revision), position: id };
}
