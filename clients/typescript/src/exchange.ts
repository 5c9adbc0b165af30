// One request at one node, with the present login and the session.

import type { Connector, Incoming, Outgoing } from './connector.js';
import { toBinary } from './encoding.js';
import { hasCode } from './errors.js';
import type { Scope } from './scope.js';
import { type Session, withChanges } from './session.js';

const RENEW_EVERY_MS = 1000;
/** Proxies commonly accept 8 KiB in one header, so a longer session is sent in pieces. */
const SESSION_BYTES_MAX = 7000;
const PIECE_BYTES = 3900;

/** A login, and a connector with the certificates. */
export interface Access {
  authorization: string | undefined;
  connector: Connector;
  /** The settings with which another thread can connect alike. A program's own `fetch` has none. */
  portable?: Portable;
}

export interface Portable {
  tls?: object;
}

/** The present access of a client, whose files can change. */
export class Credentials {
  #renewAt = performance.now() + RENEW_EVERY_MS;

  /** `renew` returns undefined unless a file has new and usable content. */
  constructor(
    private access: Access,
    private readonly renew: () => Access | undefined,
  ) {}

  get current(): Access {
    if (performance.now() >= this.#renewAt) {
      this.#renewAt = performance.now() + RENEW_EVERY_MS;
      this.access = this.renew() ?? this.access;
    }
    return this.access;
  }

  /** Returns whether a node has rejected an access that has a successor. */
  isOutdated(used: Access, error: unknown): boolean {
    if (!hasCode(error, 'UNAUTHENTICATED')) return false;
    this.#renewAt = 0;
    return this.current !== used;
  }
}

/** Returns a response whose headers have arrived, and the whole token if the node has sent only its changes. */
export async function exchange(
  outgoing: Outgoing,
  access: Access,
  session: Session,
  scope: Scope,
): Promise<Incoming & { token?: string }> {
  const [{ headers }, sent] = [outgoing, session.token];
  if (access.authorization) headers.authorization = access.authorization;
  headers['quorate-session-changes'] = 'true';
  if (sent.length > SESSION_BYTES_MAX) outgoing.headers = { ...headers, ...pieces(sent) };
  else if (sent) headers['quorate-session'] = sent;
  let incoming = await access.connector(outgoing, scope);
  let changes = incoming.headers.get('quorate-session-changes');
  if (changes === null) {
    session.follow(sent, incoming.headers.get('quorate-session') ?? '');
    return incoming;
  }
  if (changes === 'body') [changes, incoming] = await takeComment(incoming);
  const token = withChanges(sent, changes);
  session.follow(sent, token);
  return { ...incoming, token };
}

function pieces(token: string): Record<string, string> {
  const headers: Record<string, string> = {};
  for (let at = 0, number = 1; at < token.length; at += PIECE_BYTES, number++) {
    const name = number === 1 ? 'quorate-session' : `quorate-session-${number}`;
    headers[name] = token.slice(at, at + PIECE_BYTES) + (at + PIECE_BYTES < token.length ? '+' : '');
  }
  return headers;
}

/** Splits a body into the text of its first line, `:TEXT`, and the rest. */
async function takeComment(incoming: Incoming): Promise<[string, Incoming]> {
  let line = '';
  for (let piece = await incoming.read(); piece; piece = await incoming.read()) {
    const end = piece.indexOf(0x0a);
    line += toBinary(end < 0 ? piece : piece.subarray(0, end));
    if (end < 0) continue;
    const unread = [piece.subarray(end + 1)];
    return [line.slice(1), { ...incoming, read: async () => unread.pop() ?? incoming.read() }];
  }
  throw new Error("the response ends within the session's changes");
}
