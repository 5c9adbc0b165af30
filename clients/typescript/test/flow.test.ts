// Flow control against a real node, which QUORATE_BINARY names.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import type { FlowChange, Group, Job, Keyspace } from 'quorate';
import { startServer } from 'quorate/testing';

const server = await startServer();
after(() => server.close());
/** No lease or snooze ends during a test, even on a busy machine. */
const LONG_MS = 600_000;
const BINARY_KEY = '\udcff/ &';

/** Runs a test with a job for each key in the stream `s`. */
function check(name: string, keys: (string | undefined)[], body: (group: Group, keyspace: Keyspace) => Promise<void>) {
  const run = async (keyspace: Keyspace) => {
    await keyspace.stream('s').create({ groups: ['g'] });
    await keyspace.stream('s').appendMany(keys.map((key) => ({ key, value: '' })));
    await body(keyspace.group('g'), keyspace);
  };
  test(name, { timeout: 60_000 }, () => server.withKeyspace(run));
}

/** Takes the jobs that may start, and returns their keys. */
async function taken(group: Group, limit = 10): Promise<string[]> {
  return (await group.take('s', { limit, leaseMs: LONG_MS })).jobs.map(({ key }) => key ?? '').sort();
}

check('a backlog of one key does not delay another key', [...Array(100).fill('noisy'), 'quiet'], async (group) => {
  assert.deepEqual(await taken(group, 2), ['noisy', 'quiet']);
});

for (const setting of ['rate', 'keyRate']) {
  check(`a test waits for the jobs behind a ${setting}`, ['a', 'a', 'a'], async (group) => {
    const handled: Job[] = [];
    await group.limit('s', { [setting]: { jobs: 1, perS: 1 } });
    await server.runUntilIdle([group.worker('s'), (job) => handled.push(job)]);
    assert.equal(handled.length, 3);
  });
}

check('a change keeps the settings that it does not name', ['a'], async (group) => {
  const [rate, keyRate] = [
    { jobs: 30, perS: 60 },
    { jobs: 50, perS: 1 },
  ];
  await group.limit('s', { concurrency: 7, rate, keyConcurrency: 2 });
  await group.limit('s', { keyBreaker: 3, unset: ['keyConcurrency'] });
  await group.limit('s', { key: BINARY_KEY, keyRate, keyOrder: true });
  const flow = await group.flow('s');
  assert.deepEqual([flow.concurrency, flow.rate, flow.keyConcurrency, flow.keyBreaker], [7, rate, undefined, 3]);
  const inherited = { keyConcurrency: undefined, keyBreaker: undefined };
  assert.deepEqual(flow.overrides, [{ key: BINARY_KEY, paused: false, keyRate, keyOrder: true, ...inherited }]);
  const counted = (await group.queues()).queues[0]?.flow;
  assert.deepEqual([counted?.rate, counted?.overrides, counted?.blocked], [rate, 1, undefined]);

  for (const wrong of [{}, { keyConcurrency: 0 }, { key_rate: keyRate }, { rate: '10/s' }, { unset: ['fair'] }]) {
    await assert.rejects(group.limit('s', wrong as FlowChange), { code: 'INVALID_ARGUMENT' });
  }
  await assert.rejects(group.pause('s', { key: undefined }), { code: 'INVALID_ARGUMENT' });
});

check('an operator sees why keys wait, and mends them', ['a', 'a', 'a', BINARY_KEY, undefined], async (group) => {
  await group.limit('s', { keyConcurrency: 1 });
  await group.pause('s', { key: BINARY_KEY });
  assert.deepEqual(await taken(group), ['', 'a']);
  const found = (await group.keys('s')).keys.map(({ key, reason, waiting }) => [key, `${reason} ${waiting}`] as const);
  const expected = new Map().set(undefined, 'no_job 0').set('a', 'concurrency 2').set(BINARY_KEY, 'pause 1');
  assert.deepEqual(new Map(found), expected);
  const [paused] = (await group.keys('s', { reason: 'pause' })).keys;
  assert.deepEqual([paused?.oldestOffset, paused?.limits.paused, paused?.limits.keyConcurrency], [3n, true, 1]);
  assert.equal((await group.keys('s', { key: BINARY_KEY })).keys[0]?.key, BINARY_KEY);
  assert.equal((await group.keys('s', { after: (await group.keys('s', { limit: 1 })).next })).keys.length, 2);

  assert.equal((await group.cancelKey('s', 'a')).cancelled, 2);
  await group.pause('s');
  await group.resume('s', { key: BINARY_KEY });
  assert.deepEqual(await taken(group), []);
  assert.equal((await group.queues()).queues[0]?.flow?.blocked, 'pause');
  await group.resume('s');
  assert.deepEqual(await taken(group), [BINARY_KEY]);
});

check('a handler snoozes its key', ['busy', 'busy', 'other'], async (group, keyspace) => {
  await group.limit('s', { keyConcurrency: 1 });
  const snooze = (job: Job) => job.snooze(LONG_MS, { scope: job.key === 'busy' ? 'key' : 'job' });
  await group.worker('s').run(snooze, { untilIdle: true });
  const found = (await group.keys('s')).keys.map(({ key, reason, retrying }) => `${key} ${reason} ${retrying}`);
  assert.deepEqual(found, ['busy snooze 1', 'other backoff 1']);
  await server.skipWaits(keyspace);
  assert.deepEqual(await taken(group), ['busy', 'other']);
});
