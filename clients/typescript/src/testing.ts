// A throw-away node for the tests of an application.

import { spawn } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Client, type Contract } from './client.js';
import { randomHex } from './encoding.js';
import { notApplied } from './errors.js';
import type { Keyspace } from './keyspace.js';

const START_MS_MAX = 30_000;
const LOG_CHARACTERS_MAX = 4000;

export interface TestServer {
  readonly endpoint: string;
  readonly client: Client;
  /** Runs a test in a new keyspace, and then deletes the keyspace. */
  withKeyspace<T>(test: (keyspace: Keyspace) => T | Promise<T>, contract?: Contract): Promise<T>;
  /** Stops the node, and removes its data. */
  close(): Promise<void>;
}

/** Starts a node on a free port. The node also stops if this process dies. */
export async function startServer(binary = process.env.QUORATE_BINARY || 'quorate'): Promise<TestServer> {
  const directory = await mkdtemp(join(tmpdir(), 'quorate-'));
  const flags = ['--http', '127.0.0.1:0', '--ready-json', '--exit-on-stdin-close', '--log', 'warn'];
  const node = spawn(binary, ['server', '--data-dir', directory, '--cluster-id', randomHex(16), ...flags]);
  let log = '';
  const record = (text: unknown) => {
    log = `${log}${text}`.slice(-LOG_CHARACTERS_MAX);
  };
  node.on('error', record).stderr.on('data', record);
  const exited = new Promise<undefined>((resolve) => node.on('close', () => resolve(undefined)));
  const stop = async () => {
    node.kill('SIGKILL');
    await exited;
    await rm(directory, { recursive: true, force: true });
  };

  const timer = setTimeout(() => node.kill('SIGKILL'), START_MS_MAX);
  const firstLine = new Promise<string>((resolve) => createInterface(node.stdout).once('line', resolve));
  const endpoint = (await Promise.race([firstLine, exited]))?.match(/"http":"(.+?)"/)?.[1];
  clearTimeout(timer);
  if (!endpoint) {
    await stop();
    throw notApplied(
      'UNAVAILABLE',
      `${binary} did not start: ${log}`,
      'put quorate on the PATH, or set QUORATE_BINARY',
    );
  }

  // Tests often share a busy machine.
  const client = new Client(endpoint, { timeoutMs: START_MS_MAX });
  let count = 0;
  return {
    endpoint,
    client,
    async withKeyspace(test, contract) {
      const keyspace = await client.createKeyspace(`test-${++count}`, contract);
      try {
        return await test(keyspace);
      } finally {
        await client.deleteKeyspace(keyspace.name);
      }
    },
    close() {
      client.close();
      return stop();
    },
  };
}
