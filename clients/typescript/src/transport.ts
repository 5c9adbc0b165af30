// The state that all handles of one client share, and the admission of calls.

import { Call } from './call.js';
import { toBinary } from './encoding.js';
import type { Credentials } from './exchange.js';
import { type Node, Nodes } from './nodes.js';
import { CALL_OPTIONS, checkOptions, READ_OPTIONS, WRITE_OPTIONS } from './options.js';
import { ATTEMPT_MS, PerKeyspace, type RetryBudget, RUNNING_MAX, Slots } from './policy.js';
import type { Origin, ReadOptions, Reply, Request, WriteOptions } from './request.js';
import { duration, Scope } from './scope.js';
import { Session } from './session.js';
import type { OpenTelemetry } from './trace.js';
import { Turns } from './turns.js';

const OPENING_MAX = 16;
const PROBE_MS = 1000;
/** A queued call keeps a tenth of its time, up to this much, since a last-moment attempt only wastes a node's work. */
const KEPT_MS_MAX = 1000;
const OPTIONS = { read: READ_OPTIONS, write: WRITE_OPTIONS, idempotent: [...CALL_OPTIONS, 'ack'] };

export class Transport {
  readonly session = new Session();
  /** Ends when the client is closed. */
  readonly lifetime = new Scope();
  readonly nodes: Nodes;
  readonly turns = new PerKeyspace(() => new Turns());
  /** Watches connect a few at a time. Hundreds at once would delay all other calls, and take their idle connections. */
  readonly openings = new Slots(OPENING_MAX);
  /** For each keyspace, the time until which its writes get no automatic key. */
  readonly leaderlessUntil = new Map<string, number>();
  /** The `idempotency_ttl_s` of each keyspace whose contract the client has seen, in milliseconds. */
  readonly keyTtlMs = new Map<string, number>();
  /** A paused keyspace can take only half of the client's slots. */
  readonly #keyspaceSlots = new PerKeyspace(() => new Slots(RUNNING_MAX));
  readonly #slots = new Slots(2 * RUNNING_MAX);

  constructor(
    endpoints: readonly string[],
    readonly timeoutMs: number,
    readonly budget: RetryBudget,
    readonly credentials: Credentials,
    zone?: string,
    hasTls = false,
    readonly openTelemetry?: OpenTelemetry,
  ) {
    this.nodes = new Nodes(endpoints, (node) => void this.#probe(node), zone, hasTls);
  }

  async call<T>(origin: Origin, request: Request, options: ReadOptions & WriteOptions = {}): Promise<Reply<T>> {
    checkOptions(options, request.takes ? [...OPTIONS[request.kind], ...request.takes] : OPTIONS[request.kind]);
    const timeoutMs = duration('timeoutMs', options.timeoutMs ?? this.timeoutMs) + (request.waitMs ?? 0);
    const [call, { queue, keyspace }] = [new Call<T>(this, origin, request, options), origin];
    const scope = origin.cleansUp ? this.#outliving(options.signal) : new Scope(options.signal, this.lifetime);
    const deadline = performance.now() + timeoutMs;
    const until = queue ? Math.max(queue.until, deadline) : deadline - Math.min(KEPT_MS_MAX, timeoutMs / 10);
    const ofKeyspace = this.#keyspaceSlots.enter(keyspace);
    const held = [];
    try {
      if (queue && !queue.hasBegun) {
        const readKeys = request.kind === 'read' && request.key ? [toBinary(request.key)] : [];
        held.push(await queue.turns.admitNewcomer(readKeys, scope, until));
        queue.hasBegun = true;
      }
      for (const slots of request.exempt || request.waitMs ? [] : [queue?.turns.requests ?? ofKeyspace, this.#slots]) {
        const wait = slots.acquire(scope, until);
        if (wait) await wait;
        held.push(slots);
      }
      return await call.run(scope, queue ? performance.now() + timeoutMs : deadline);
    } finally {
      for (const slots of held) slots.release();
      this.#keyspaceSlots.leave(keyspace);
      scope.end();
    }
  }

  #outliving(signal: AbortSignal | undefined): Scope {
    const scope = new Scope(signal);
    new Scope(scope, this.lifetime).onEnd((reason) => scope.limit(ATTEMPT_MS, () => reason));
    return scope;
  }

  async #probe(node: Node): Promise<void> {
    const scope = new Scope(this.lifetime).limit(PROBE_MS);
    const outgoing = { endpoint: node.endpoint, target: '/readyz', method: 'GET', headers: {} };
    const response = await this.credentials.current.connector(outgoing, scope).catch(() => undefined);
    if (response?.status === 200) node.recover();
    scope.end();
  }
}
