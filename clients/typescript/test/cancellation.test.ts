// An aborted caller leaves no lock, lease, job or place in a queue behind.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { Client, type Keyspace } from 'quorate';
import { startServer } from 'quorate/testing';

const server = await startServer();
after(() => server.close());
/** No lease expires during a test, even on a busy machine. */
const ttlMs = 600_000;
const timeout = 60_000;

type Ending = 'an abort' | 'close';
type Call = (keyspace: Keyspace, signal: AbortSignal) => Promise<unknown>;

/**
 * Ends a call once the node has applied its first request for a path, and withholds that response. Returns the
 * response's body after the node has applied a revocation or a release.
 */
async function interrupt(keyspace: Keyspace, ending: Ending, path: string, call: Call): Promise<string> {
  const controller = new AbortController();
  let withheld: string | undefined;
  const { promise: cleanup, resolve: onCleanup } = Promise.withResolvers<void>();
  const client: Client = new Client(server.endpoint, {
    async fetch(url, init) {
      const request = new Request(url, init);
      const isCleanup = request.method === 'DELETE' || (await request.clone().text()).includes('"release"');
      const response = await fetch(request);
      if (isCleanup) onCleanup();
      if (withheld !== undefined || !request.url.includes(path)) return response;
      withheld = await response.text();
      if (ending === 'close') client.close();
      else controller.abort();
      throw new Error('the response is withheld');
    },
  });
  await assert.rejects(call(client.keyspace(keyspace.name), controller.signal), /CANCELLED/);
  // A server's shutdown closes the client while the cleanup runs.
  client.close();
  await cleanup;
  return withheld ?? '';
}

for (const ending of ['an abort', 'close'] as const) {
  const check = (name: string, body: (keyspace: Keyspace) => Promise<void>) =>
    test(`after ${ending}, ${name}`, { timeout }, () => server.withKeyspace(body));

  check('a waiter leaves the queue', async (keyspace) => {
    await interrupt(keyspace, ending, '/locks/', (own, signal) => own.lock('a', { ttlMs, signal }));
    assert.deepEqual((await keyspace.list('a/')).items, []);
  });

  check('a grant is undone', async (keyspace) => {
    const granted = await interrupt(keyspace, ending, '/leases', (own, signal) => own.lease({ ttlMs, signal }));
    await assert.rejects(keyspace.put('key', 'up', { lease: JSON.parse(granted).id }), /LEASE_NOT_FOUND/);
  });

  check('a holder releases its lock', async (keyspace) => {
    await interrupt(keyspace, ending, '/keys/work', (own, signal) =>
      own.withLock('a', () => own.get('work', { signal }), { ttlMs }),
    );
    assert.deepEqual((await keyspace.list('a/')).items, []);
  });

  check('a take is undone', async (keyspace) => {
    await keyspace.stream('s').create();
    await keyspace.stream('s').appendMany(['a', 'b', 'c']);
    await interrupt(keyspace, ending, '/work', (own, signal) =>
      own.group('g').take('s', { limit: 2, leaseMs: ttlMs, signal }),
    );
    const { jobs } = await keyspace.group('g').take('s', { limit: 3 });
    assert.deepEqual(
      jobs.map(({ attempt }) => attempt),
      [1, 1, 1],
    );
  });
}
