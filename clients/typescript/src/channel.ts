// The way from a keyspace's handles to the transport.

import { segment } from './encoding.js';
import type { Query, ReadOptions, Reply, Request, WriteOptions } from './request.js';
import type { Transport } from './transport.js';

/** Sends requests whose paths are relative to one keyspace, and adds the fence to every write. */
export class Channel {
  readonly path: string;

  constructor(
    readonly transport: Transport,
    readonly keyspace: string,
    readonly fence?: string,
  ) {
    this.path = `/v1/keyspaces/${segment(keyspace)}`;
  }

  withFence(fence: string | undefined): Channel {
    return new Channel(this.transport, this.keyspace, fence);
  }

  send<T>(request: Request, options: ReadOptions & WriteOptions = {}): Promise<Reply<T>> {
    const isRead = request.kind === 'read';
    const query = { ...(isRead ? { read: options.read } : { ack: options.ack }), ...request.query };
    const headers = { ...request.headers, 'quorate-fence': isRead ? undefined : this.fence };
    return this.transport.call({ ...request, path: this.path + request.path, query, headers }, options);
  }

  get<T>(path: string, query: Query, options?: ReadOptions): Promise<Reply<T>> {
    return this.send({ method: 'GET', path, kind: 'read', query }, options);
  }
}
