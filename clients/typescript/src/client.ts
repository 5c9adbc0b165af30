// The entry point: endpoints, a login, and handles for keyspaces.

import { Channel } from './channel.js';
import type { Fetch } from './connector.js';
import { toBase64, writeJson } from './encoding.js';
import { baseUrls } from './endpoints.js';
import { hasCode, invalid, notApplied } from './errors.js';
import { type Access, Credentials } from './exchange.js';
import { Keyspace } from './keyspace.js';
import type { WireNodes } from './nodes.js';
import { CALL_OPTIONS, checkObject, checkOptions } from './options.js';
import { RetryBudget } from './policy.js';
import { type CallOptions, printable } from './request.js';
import { duration, sleep } from './scope.js';
import type { Session } from './session.js';
import { connectorFor, HAS_TLS, PORTABLE } from './sockets.js';
import { checkOpenTelemetry, type OpenTelemetry } from './trace.js';
import { Transport } from './transport.js';

const FOLLOW_MS_MIN = 100;
export const CLIENT_OPTIONS = [
  'timeoutMs',
  'retryPercent',
  'retryBurst',
  'token',
  'user',
  'password',
  'fetch',
  'zone',
  'openTelemetry',
];

export interface ClientOptions {
  /** Time for a call with all its attempts. The default is 10 s. */
  timeoutMs?: number;
  /** The retry budget: retries for every 100 calls, and further retries in a burst. Both are 20 by default. */
  retryPercent?: number;
  retryBurst?: number;
  /** An API token. */
  token?: string;
  user?: string;
  password?: string;
  /** Replaces the global `fetch`, for example with `tlsFetch` of `quorate/node`, which makes HTTPS the default. */
  fetch?: Fetch;
  /** The zone of this process. Reads prefer its working nodes, unless they go to a shard's leader. */
  zone?: string;
  /** The module `@opentelemetry/api`. Requests and records then carry the active span, and each job has a span. */
  openTelemetry?: OpenTelemetry;
}

export type Login = Pick<ClientOptions, 'token' | 'user' | 'password' | 'fetch'>;

/** The settings of a keyspace or stream that differ from their defaults, under their names in the manual. */
export type Contract = Readonly<Record<string, unknown>>;

/** A client of one cluster. Share it in the whole process. */
export class Client {
  readonly #transport: Transport;
  #isFollowing = false;

  /**
   * Takes the addresses of all nodes, as a list or separated by commas. This sends no request. `renew` is called before
   * requests, about once a second, and returns a new login and `fetch` if they have changed.
   */
  constructor(endpoints: string | readonly string[], options: ClientOptions = {}, renew?: () => Login | undefined) {
    checkOptions(options, CLIENT_OPTIONS);
    const hasTls = HAS_TLS in Object(options.fetch);
    const urls = baseUrls(endpoints, hasTls);
    const timeoutMs = duration('timeoutMs', options.timeoutMs ?? 10_000);
    const credentials = new Credentials(accessOf(options), () => {
      try {
        const login = renew?.();
        return login && accessOf(login);
      } catch {
        // A file may be half written, and the last login may still work.
        return undefined;
      }
    });
    const budget = new RetryBudget(options.retryPercent, options.retryBurst);
    const openTelemetry = checkOpenTelemetry(options.openTelemetry);
    this.#transport = new Transport(urls, timeoutMs, budget, credentials, options.zone, hasTls, openTelemetry);
  }

  /** The session, which every request carries and every response advances. */
  get session(): Session {
    return this.#transport.session;
  }

  /** Returns a handle. This sends no request. */
  keyspace(name = 'default'): Keyspace {
    return new Keyspace(new Channel(this.#transport, name));
  }

  /**
   * Creates a keyspace unless it exists. It fails with `CONFLICT` if the keyspace has another contract. A new balanced
   * keyspace gets `hash = slots`, unless the contract names a hash.
   */
  async createKeyspace(name: string, contract: Contract = {}, options?: CallOptions): Promise<Keyspace> {
    checkObject('a contract', contract);
    const channel = new Channel(this.#transport, name);
    const request = { method: 'PUT', path: '', kind: 'idempotent', body: writeJson(contract) } as const;
    const { json } = await channel.send<{ contract?: { idempotency_ttl_s?: number } }>(request, options);
    const ttlS = json.contract?.idempotency_ttl_s;
    if (ttlS) this.#transport.keyTtlMs.set(name, ttlS * 1000);
    return new Keyspace(channel);
  }

  /** Deletes a keyspace with all its data. A missing keyspace is no error. */
  async deleteKeyspace(name: string, options?: CallOptions): Promise<void> {
    try {
      await new Channel(this.#transport, name).send({ method: 'DELETE', path: '', kind: 'idempotent' }, options);
      this.#transport.keyTtlMs.delete(name);
    } catch (error) {
      if (!hasCode(error, 'KEYSPACE_NOT_FOUND')) throw error;
    }
  }

  /**
   * Reads the cluster's nodes, and adds the voters and data nodes to the endpoints. Calls then bypass a proxy. These
   * addresses get the login, and use TLS if any named endpoint does, or if the client has TLS settings. Nodes that
   * have left are dropped. A standby node gets calls only if it is a named endpoint, or in the client's zone.
   */
  async refreshNodes(options?: CallOptions): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    const request = { method: 'GET', path: '/nodes', kind: 'read' } as const;
    const origin = { keyspace: '', path: '/v1' };
    const { json } = await this.#transport.call<WireNodes>(origin, request, { ...options, read: 'strong' });
    if (!json.nodes) throw notApplied('UNSUPPORTED_VERSION', 'the response lists no nodes', 'check the endpoints');
    this.#transport.nodes.follow(json);
  }

  /** Calls `refreshNodes` now, and then at this interval until `close`. A failed refresh keeps the known nodes. */
  async followNodes(everyMs = 10_000): Promise<void> {
    const pauseMs = Math.max(FOLLOW_MS_MIN, duration('everyMs', everyMs));
    if (this.#isFollowing) return;
    this.#isFollowing = true;
    const refresh = () => this.refreshNodes().catch(() => {});
    await refresh();
    void (async () => {
      while (await sleep(pauseMs, this.#transport.lifetime)) await refresh();
    })();
  }

  /** Ends all calls, watches, mirrors and renewals. Leases and locks can still be released, or else expire. */
  close(): void {
    this.#transport.lifetime.end(notApplied('CANCELLED', 'the client is closed', 'create a new client'));
  }
}

function accessOf(login: Login): Access {
  if (login.fetch && typeof login.fetch !== 'function') throw invalid('fetch is no function', 'pass a function');
  const portable = login.fetch ? Object(login.fetch)[PORTABLE] : {};
  return { authorization: authorization(login), connector: connectorFor(login.fetch), portable };
}

function authorization({ token, user, password }: Login): string | undefined {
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
