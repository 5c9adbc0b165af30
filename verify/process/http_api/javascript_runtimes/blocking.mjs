// A handler blocks the event loop while another process waits for its job for longer than the lease. The thread that
// renews the lease needs the client's certificates and token.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { clientFromEnv } from 'quorate/node';

const LEASE_MS = 4000;
const keyspace = clientFromEnv({ timeoutMs: 30_000 }).keyspace();
const group = keyspace.group('renderers');

if (process.argv[2] === 'rival') {
  console.log((await group.take('reports', { waitMs: 2 * LEASE_MS })).jobs.length);
} else {
  await keyspace.stream('reports').create({ backoff_ms: 1 });
  await keyspace.stream('reports').append('yearly');
  const stolen = [];
  const block = () => stolen.push(execFileSync('node', ['blocking.mjs', 'rival'], { encoding: 'utf8' }).trim());
  await group.worker('reports').run(block, { leaseMs: LEASE_MS, untilIdle: true });
  assert.deepEqual(stolen, ['0']);
}
