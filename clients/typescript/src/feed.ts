// The server-sent events of a watch, continued from node to node without a gap or a repetition.

import type { Channel } from './channel.js';
import { readAll } from './connector.js';
import { toText } from './encoding.js';
import { amended, isTemporary, notApplied, QuorateError } from './errors.js';
import { type Access, exchange } from './exchange.js';
import type { Failures, Node } from './nodes.js';
import { ATTEMPT_MS, backoffMs } from './policy.js';
import { connectionError, decodeProblem, type Query, queryString } from './request.js';
import { type Parent, Scope, sleep, throwIfAborted } from './scope.js';

/** Longest silence of a working connection. A node sends something every 5 s. */
const SILENCE_MS_MAX = 15_000;
/** Longest time for which a watch without a response holds up the next watch. */
const OPENING_MS_MAX = 100;

export interface ServerEvent {
  event?: string;
  id?: string;
  data?: string;
}

/** Collects events from pieces of a response. An event counts only once it is complete. */
export class EventParser {
  readonly #decoder = new TextDecoder();
  #line = '';
  #event: ServerEvent = {};

  *push(piece: Uint8Array): Generator<ServerEvent> {
    const lines = this.#decoder.decode(piece, { stream: true }).split('\n');
    lines[0] = this.#line + lines[0];
    this.#line = lines.pop() ?? '';
    for (const line of lines) {
      const [, field, value] = /^(event|id|data):(.*)/s.exec(line) ?? [];
      if (field) this.#event[field as keyof ServerEvent] = value?.trim();
      if (line.trim() !== '') continue;
      if (this.#event.event) yield this.#event;
      this.#event = {};
    }
  }
}

export class Feed {
  /** Whether the present node serves without a majority, and so receives no changes. */
  isDegraded = false;
  /** The last failure of a node. */
  failure: unknown;
  #connection: Scope | undefined;

  constructor(
    private readonly channel: Channel,
    private readonly keys: Query,
    public position: string,
  ) {}

  /** Treats the present node as failed. */
  leaveNode(): void {
    this.#connection?.end();
  }

  /** Yields events until an error is permanent, or no node has worked for `patienceMs`. */
  async *events(patienceMs: number, signal: Parent): AsyncGenerator<ServerEvent, never> {
    const { nodes, lifetime, credentials, openings } = this.channel.transport;
    const scope = new Scope(signal, lifetime);
    // The feed leaves each degraded node once, since another node may have a majority.
    const left = new Set<Node>();
    const tried: Failures = new Map();
    let [failures, workedAt] = [0, performance.now()];
    try {
      for (;;) {
        throwIfAborted(scope);
        await openings.acquire(scope, Infinity);
        const opening = new Scope(scope).limit(OPENING_MS_MAX, () => {});
        opening.onEnd(() => openings.release());
        const [node, access] = [nodes.pick(tried), credentials.current];
        let isSilent = true;
        try {
          for await (const event of this.#eventsOf(node, access, scope, opening)) {
            isSilent = false;
            this.position = event.id ?? this.position;
            if (event.event !== 'progress') this.isDegraded = event.event === 'degraded';
            if (event.event === 'changes' || event.event === 'restored') {
              left.clear();
              tried.clear();
            }
            yield event;
            failures = 0;
            workedAt = Infinity;
            if (this.isDegraded && !left.has(node) && nodes.count > 1) break;
          }
          left.add(node);
          nodes.avoid(node, false, tried);
        } catch (error) {
          isSilent &&= (error as QuorateError).problem.status === undefined;
          if (isTemporary(error) && (isSilent || !scope.aborted)) nodes.avoid(node, isSilent, tried);
          throwIfAborted(scope);
          if (credentials.isOutdated(access, error)) continue;
          this.failure = error;
          workedAt = Math.min(workedAt, performance.now());
          const isHopeless = ++failures >= nodes.count && performance.now() - workedAt >= patienceMs;
          if (!isTemporary(error) || isHopeless) throw error;
        }
        await sleep(backoffMs(failures), scope);
      }
    } finally {
      scope.end();
    }
  }

  async *#eventsOf(node: Node, access: Access, scope: Scope, opening: Scope): AsyncGenerator<ServerEvent, never> {
    const { endpoint } = node;
    const connection = new Scope(scope).limit(2 * ATTEMPT_MS);
    this.#connection = connection;
    try {
      const target = `${this.channel.path}/watch${queryString(this.keys, { after: this.position })}`;
      const outgoing = { endpoint, target, method: 'GET', headers: {} };
      const response = await exchange(outgoing, access, this.channel.transport.session, connection);
      opening.end();
      if (response.status !== 200) throw decodeProblem(response, toText(await readAll(response)));
      node.isSilent = false;
      const parser = new EventParser();
      for (;;) {
        connection.limit(SILENCE_MS_MAX);
        const value = await response.read();
        // The time that the program spends on an event is no silence of the node.
        connection.limit(Infinity);
        if (!value)
          throw notApplied('UNAVAILABLE', `${endpoint} ended the watch`, 'watch again after the last position');
        for (const event of parser.push(value)) {
          if (event.event === 'error') throw decodeProblem(response, event.data ?? '');
          yield event;
          connection.signal.throwIfAborted();
        }
      }
    } catch (error) {
      const failure = error instanceof QuorateError ? error : connectionError(endpoint, error, connection);
      throw amended(failure, { applied: 'not_applied' });
    } finally {
      opening.end();
      connection.end();
    }
  }
}
