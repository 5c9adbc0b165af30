// The entry point: endpoints, a login, and handles for keyspaces.

import { Channel } from './channel.js';
import { toBase64, writeJson } from './encoding.js';
import { hasCode, invalid, notApplied } from './errors.js';
import { Keyspace } from './keyspace.js';
import { Nodes } from './policy.js';
import { type CallOptions, printable } from './request.js';
import { duration } from './scope.js';
import type { Session } from './session.js';
import { type Fetch, Transport } from './transport.js';

export interface ClientOptions {
  /** Time for a call with all its attempts. The default is 10 s. */
  timeoutMs?: number;
  /** An API token. */
  token?: string;
  user?: string;
  password?: string;
  /** Replaces the global `fetch`, for example with `tlsFetch` of `quorate/node`. */
  fetch?: Fetch;
}

/** The settings of a keyspace or stream that differ from their defaults, under their names in the manual. */
export type Contract = Readonly<Record<string, unknown>>;

/** A client of one cluster. Share it in the whole process. */
export class Client {
  readonly #transport: Transport;

  /** Takes the addresses of all nodes, as a list or separated by commas. This sends no request. */
  constructor(endpoints: string | readonly string[], options: ClientOptions = {}) {
    const nodes = new Nodes([...new Set([endpoints].flat().join(',').split(',').map(baseUrl))]);
    const timeoutMs = duration('timeoutMs', options.timeoutMs ?? 10_000);
    const send = options.fetch ?? ((url, init) => fetch(url, init));
    this.#transport = new Transport(nodes, timeoutMs, send, authorization(options));
  }

  /** The session, which every request carries and every response advances. */
  get session(): Session {
    return this.#transport.session;
  }

  /** Returns a handle. This sends no request. */
  keyspace(name = 'default'): Keyspace {
    return new Keyspace(new Channel(this.#transport, name));
  }

  /** Creates a keyspace unless it exists. It fails with `CONFLICT` if the keyspace has another contract. */
  async createKeyspace(name: string, contract: Contract = {}, options?: CallOptions): Promise<Keyspace> {
    const channel = new Channel(this.#transport, name);
    await channel.send({ method: 'PUT', path: '', kind: 'idempotent', body: writeJson(contract) }, options);
    return new Keyspace(channel);
  }

  /** Deletes a keyspace with all its data. A missing keyspace is no error. */
  async deleteKeyspace(name: string, options?: CallOptions): Promise<void> {
    try {
      await new Channel(this.#transport, name).send({ method: 'DELETE', path: '', kind: 'idempotent' }, options);
    } catch (error) {
      if (!hasCode(error, 'KEYSPACE_NOT_FOUND')) throw error;
    }
  }

  /** Ends all calls, watches, mirrors and renewals. Leases and locks that were not released then expire. */
  close(): void {
    this.#transport.lifetime.end(notApplied('CANCELLED', 'the client is closed', 'create a new client'));
  }
}

function baseUrl(endpoint: string): string {
  const text = endpoint.includes('://') ? endpoint : `http://${endpoint.trim()}`;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search) {
    throw invalid('an endpoint is missing or malformed', 'write each as http://HOST:PORT or https://HOST:PORT');
  }
  return url.origin + url.pathname.replace(/\/$/, '');
}

function authorization({ token, user, password }: ClientOptions): string | undefined {
  if (user === undefined && password === undefined) {
    return token === undefined ? undefined : `Bearer ${printable('the token', token)}`;
  }
  if (token !== undefined || !user || user.includes(':') || password === undefined) {
    throw invalid(
      'the login is incomplete or ambiguous',
      'give either a token, or a password and a user without a colon',
    );
  }
  return `Basic ${toBase64(`${user}:${password}`)}`;
}
