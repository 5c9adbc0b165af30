// The parts that need Node.js: settings from the environment, and private certificates.

import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import { createSecureContext } from 'node:tls';
import { Client, type ClientOptions } from './client.js';
import { invalid } from './errors.js';
import type { Fetch } from './transport.js';

/** Shorter than the time after which a node closes an idle connection. */
const IDLE_MS = 5000;

/** Texts in PEM form. */
export interface TlsOptions {
  /** The authority of the nodes' certificates. It replaces the public authorities. */
  ca?: string;
  /** The client's certificate, and its private key. */
  cert?: string;
  key?: string;
}

/**
 * Creates a client from `QUORATE_ENDPOINTS`, `QUORATE_TOKEN_FILE`, `QUORATE_USER`, `QUORATE_PASSWORD_FILE`,
 * `QUORATE_TLS_CA`, `QUORATE_TLS_CERT` and `QUORATE_TLS_KEY`. The default endpoint is that of `quorate dev`.
 */
export function clientFromEnv(
  options: ClientOptions = {},
  env: Record<string, string | undefined> = process.env,
): Client {
  const file = (name: string) => (env[name] ? readText(name, env[name]) : undefined);
  const tls = { ca: file('QUORATE_TLS_CA'), cert: file('QUORATE_TLS_CERT'), key: file('QUORATE_TLS_KEY') };
  const hasTls = Object.values(tls).some((text) => text !== undefined);
  const addresses = (env.QUORATE_ENDPOINTS || '127.0.0.1:7400').split(',');
  const endpoints = addresses.map((each) => (hasTls && !each.includes('://') ? `https://${each.trim()}` : each));
  return new Client(endpoints, {
    token: file('QUORATE_TOKEN_FILE')?.split('\n')[0]?.trim(),
    user: env.QUORATE_USER || undefined,
    password: file('QUORATE_PASSWORD_FILE')?.split('\n')[0],
    fetch: hasTls ? tlsFetch(tls) : undefined,
    ...options,
  });
}

/** Returns a `fetch` for `ClientOptions` that uses these certificates, which the global `fetch` cannot do. */
export function tlsFetch(tls: TlsOptions): Fetch {
  const agent = new Agent({ secureContext: secureContext(tls), keepAlive: true, timeout: IDLE_MS });
  return async (url, init) => {
    if (!url.startsWith('https:')) return fetch(url, init);
    const { method, body, signal } = init;
    signal?.throwIfAborted();
    const incoming = await new Promise<IncomingMessage>((resolve, reject) => {
      const outgoing = request(url, { agent, method, headers: Object.fromEntries(new Headers(init.headers)) }, resolve);
      const abort = () => outgoing.destroy();
      signal?.addEventListener('abort', abort);
      outgoing.on('close', () => signal?.removeEventListener('abort', abort));
      outgoing.on('error', reject).end(body);
    });
    const headers = Object.entries(incoming.headers).map(([name, value]) => [name, String(value)]);
    return new Response(incoming, { status: incoming.statusCode, headers });
  };
}

function secureContext({ ca, cert, key }: TlsOptions) {
  try {
    if ((cert === undefined) !== (key === undefined)) throw new Error('a certificate and its key belong together');
    // Node.js ignores an authority that it cannot parse.
    if (ca !== undefined) new X509Certificate(ca);
    return createSecureContext({ ca, cert, key });
  } catch (error) {
    throw invalid(`the certificates cannot be used: ${error}`, 'give certificates and an unencrypted key in PEM form');
  }
}

/** Reads UTF-8, or UTF-16 with a byte order mark, with any line ending. */
function readText(variable: string, path: string): string {
  try {
    const bytes = readFileSync(path);
    const encoding = { fffe: 'utf-16le', feff: 'utf-16be' }[bytes.toString('hex', 0, 2)];
    return new TextDecoder(encoding).decode(bytes).replace(/\r\n?/g, '\n');
  } catch (error) {
    throw invalid(`${variable} cannot be read: ${error}`, 'name a readable file');
  }
}
