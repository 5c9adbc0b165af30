// Retries, failover and outcomes, against scripted responses.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { Client, type Fetch, QuorateError } from 'quorate';
import { fail, hang, lose, ok, receipt, refuse, refuseFor, type Step, scripted } from './scripted.js';

const tooLarge = refuseFor('idempotency_key', 'INVALID_ARGUMENT');

test('a retry keeps its key and moves to another node, where later calls stay', async () => {
  const { keyspace, sent } = scripted(lose, ok());
  await keyspace.put('a', '1');
  await keyspace.put('a', '2');
  const [first, retry, later] = sent;
  assert.match(first?.key ?? '', /^"~auto:[0-9a-f]{31}"$/);
  assert.ok(first?.key === retry?.key && retry?.key !== later?.key);
  assert.ok(first?.host !== retry?.host && retry?.host === later?.host);
});

const outcomes: [string, Step[], string, string][] = [
  ['a refusal does not settle a lost attempt', [lose, refuse('UNAUTHENTICATED')], 'UNAUTHENTICATED', 'unknown'],
  ['a decision of the keyspace settles it', [lose, refuse('CONFLICT', { receipt })], 'CONFLICT', 'not_applied'],
  ['a refused connection has no effect', [fail('ECONNREFUSED'), refuse('FENCED')], 'FENCED', 'not_applied'],
  ['a write without its key is not repeated', [tooLarge, lose], 'UNAVAILABLE', 'unknown'],
  ['a key stays while an attempt is unsettled', [lose, tooLarge], 'INVALID_ARGUMENT', 'unknown'],
  ['a provisional write is no success', [ok({ provisional: { id: 'p' } })], 'PROVISIONAL', 'unknown'],
  ["another server's page is no success", [() => new Response('hello')], 'UNSUPPORTED_VERSION', 'unknown'],
];
for (const [name, steps, code, applied] of outcomes) {
  test(name, async () => {
    const { keyspace, sent } = scripted(...steps);
    await assert.rejects(keyspace.put('a', '1'), { code, applied });
    assert.equal(sent.length, steps.length);
  });
}

const sentence = 'replication = leaderless cannot support idempotency keys';
for (const [reason, detail, hadKey] of [
  ['idempotency_key', 'another sentence', [true, false, true]],
  ['leaderless_idempotency_key', 'another sentence', [true, false, false]],
  ['other', sentence, [true, true]],
] as const) {
  test(`the reason ${reason} decides on the automatic key`, async () => {
    const head = { status: 400, headers: { 'quorate-reason': reason } };
    const refusal = () => Response.json({ code: 'INVALID_ARGUMENT', applied: 'not_applied', detail }, head);
    const { keyspace, sent } = scripted(refusal, ok());
    const first = keyspace.put('a', '1');
    await (reason === 'other' ? assert.rejects(first, QuorateError) : first);
    await keyspace.put('a', '2');
    const seen = sent.map(({ key }) => key !== null);
    assert.deepEqual(seen, hadKey);
  });
}

test("the caller's key is never dropped", async () => {
  await assert.rejects(scripted(tooLarge, ok()).keyspace.put('a', '1', { idempotencyKey: 'k' }), QuorateError);
});

test('the budget bounds the retries of an overload', async () => {
  const { keyspace, sent } = scripted(refuse('OVERLOADED'));
  await Promise.all(Array.from({ length: 100 }, () => assert.rejects(keyspace.get('a'), { code: 'OVERLOADED' })));
  assert.ok(sent.length > 100 && sent.length <= 140, String(sent.length));
  await assert.rejects(keyspace.get('a'), /retry budget is spent/);
});

test('a wait that a node asks for needs no budget, which can be set', async () => {
  const paused = refuseFor('reshard', 'UNAVAILABLE');
  const steps = [paused, refuse('OVERLOADED', { retry_after_ms: 1 }), refuse('NO_QUORUM', { retry_after_ms: 1 })];
  const fetch: Fetch = async (_, { signal }) => (steps.shift() ?? ok())(signal as AbortSignal);
  const keyspace = new Client('127.0.0.1:1', { fetch, retryPercent: 0, retryBurst: 0 }).keyspace();
  await assert.rejects(keyspace.get('a'), /NO_QUORUM.*retry budget is spent/);
});

test('an invalid argument or an option without effect is refused before any request', async () => {
  const { keyspace, sent } = scripted(ok());
  const calls = [
    keyspace.put('a', '1', { ttl: 5 } as never),
    keyspace.put('a', '1', { idempotency_key: 'k' } as never),
    keyspace.put('a', '1', { lease: { id: '1' } } as never),
    keyspace.put('a', '1', { signal: new AbortController() } as never),
    keyspace.put('a', '1', { keepTtl: true, ttlMs: 5 }),
    keyspace.put('a', new Uint8Array(2 ** 24)),
    keyspace.list('a', { revision: 1 } as never),
    keyspace.counter('a').increment(1, { ttlMs: 5 } as never),
    keyspace.transact({}, { ifRevision: 0 } as never),
    keyspace.transact({ when: [undefined] } as never),
    keyspace.transaction(() => {}, { idempotencyKey: '' }),
    keyspace.transaction((tx) => tx.put('a', '1', { ifRevision: 0 } as never)),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, { code: 'INVALID_ARGUMENT', applied: 'not_applied' })));
  assert.equal(sent.length, 0);
});

test('no call outlives its time, even if fetch ignores the signal', { timeout: 30_000 }, async () => {
  const [{ keyspace }, brief] = [scripted(() => new Promise(() => {})), { timeoutMs: 20 }];
  const calls = [
    keyspace.get('a', brief),
    keyspace.watch(brief),
    keyspace.mirror('', brief),
    keyspace.tryLock('a', brief),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, { code: 'DEADLINE_EXCEEDED' })));
});

test('the calls of a paused keyspace leave room for other keyspaces', async () => {
  const { client, keyspace } = scripted(...Array(256).fill(hang), ok());
  const stuck = Array.from({ length: 300 }, () => assert.rejects(keyspace.get('a'), { code: 'CANCELLED' }));
  await client.keyspace('other').get('a');
  client.close();
  await Promise.all(stuck);
});

test("a mirror's start outlasts the retry budget", async () => {
  const steps = [refuse('NO_QUORUM'), ok({ items: [], position: '1' })];
  const fetch: Fetch = async (_, { signal }) => (steps.shift() ?? hang)(signal as AbortSignal);
  (await new Client('127.0.0.1:1', { fetch, retryBurst: 0 }).keyspace().mirror('')).close();
});

test("a failed commit under the caller's key does not settle a lost attempt", async () => {
  const { keyspace } = scripted(lose, ok({ succeeded: false }), refuse('FENCED', { receipt }));
  const call = keyspace.transaction((tx) => tx.put('a', '1'), { idempotencyKey: 'k' });
  await assert.rejects(call, { code: 'FENCED', applied: 'unknown' });
});

test('the CommonJS build recognizes the errors of the ES module', async () => {
  const { hasCode } = createRequire(import.meta.url)('quorate');
  await assert.rejects(scripted(refuse('FENCED')).keyspace.get('a'), (error) => hasCode(error, 'FENCED'));
});

test('a password is sent as UTF-8', async () => {
  const fetch: Fetch = async (_, { headers }) => {
    const detail = new Headers(headers).get('authorization');
    return Response.json({ code: 'UNAUTHENTICATED', applied: 'not_applied', detail }, { status: 401 });
  };
  const client = new Client('127.0.0.1:1', { user: 'ann', password: 'é:', fetch });
  await assert.rejects(client.keyspace().get('a'), /Basic YW5uOsOpOg==/);
});

test('a deadline ends a silent call', async () => {
  const call = scripted(hang).keyspace.put('a', '1', { timeoutMs: 20 });
  await assert.rejects(call, { code: 'DEADLINE_EXCEEDED', applied: 'unknown' });
});

test('an abort tells sent writes from queued writes', async () => {
  const [{ keyspace }, controller] = [scripted(hang), new AbortController()];
  const put = () =>
    keyspace.put('a', '1', { signal: controller.signal }).catch((error) => `${error.code} ${error.applied}`);
  const calls = Array.from({ length: 300 }, put);
  setImmediate(() => controller.abort());
  assert.deepEqual(await Promise.all(calls), [
    ...Array(256).fill('CANCELLED unknown'),
    ...Array(44).fill('CANCELLED not_applied'),
  ]);
});

test('a function does not run again after an unknown outcome', async () => {
  let runs = 0;
  const call = scripted(tooLarge, lose).keyspace.transaction((tx) => tx.put('a', String(++runs)));
  await assert.rejects(call, { applied: 'unknown' });
  assert.equal(runs, 1);
});

test('a function cannot use a provisional read', async () => {
  const { keyspace } = scripted(ok({}, { delivered: 'provisional' }));
  await assert.rejects(
    keyspace.transaction((tx) => tx.get('a').catch(() => tx.put('a', 'default'))),
    /cannot guard a read that is provisional/,
  );
});

test('a lease reports its end while all nodes are silent', async () => {
  const granted = ok({ id: '1', remaining_ms: 100 });
  const lease = await scripted(granted, granted, hang).keyspace.lease({ ttlMs: 100 });
  await once(lease.signal, 'abort');
  assert.equal(lease.signal.reason.code, 'LEASE_NOT_FOUND');
});

test('a slow write is not taken for a held lock', async () => {
  const steps = [ok({ id: '1' }), refuse('DEADLINE_EXCEEDED'), ok({ holder: null }), ok({ token: 7, fence: 'a:7' })];
  const { client, keyspace } = scripted(...steps);
  assert.equal((await keyspace.tryLock('a', { ttlMs: 600_000 }))?.token, 7n);
  client.close();
});

test("a dead node does not hide another node's refusal", async () => {
  const { keyspace } = scripted(refuse('NO_QUORUM'), lose);
  await assert.rejects(keyspace.put('a', '1', { ack: 'leader' }), { code: 'NO_QUORUM', applied: 'unknown' });
});

test('a commit is settled under its key', async () => {
  const commit = async (second: Step) => {
    const { keyspace, sent } = scripted(hang, second);
    const call = keyspace.transaction((tx) => tx.put('a', '1'), { timeoutMs: 20 });
    const applied = await call.catch((error) => error.applied);
    assert.ok(sent.length === 2 && sent[0]?.key === sent[1]?.key);
    return applied;
  };
  const responses = [ok({ succeeded: true }), refuse('UNAUTHENTICATED'), refuse('FENCED', { receipt })];
  assert.deepEqual(await Promise.all(responses.map(commit)), [undefined, 'unknown', 'not_applied']);
});

test('an unsettled commit ends after retryMs', async () => {
  const call = scripted(hang).keyspace.transaction((tx) => tx.put('a', '1'), { timeoutMs: 20, retryMs: 50 });
  await assert.rejects(call, { code: 'DEADLINE_EXCEEDED', applied: 'unknown' });
});

test("a sync names the mirror's failure", async (t) => {
  const { client, keyspace } = scripted(ok({ items: [], position: '1' }), refuse('PERMISSION_DENIED'));
  t.after(() => client.close());
  const mirror = await keyspace.mirror('a');
  while (!mirror.error) await new Promise(setImmediate);
  await assert.rejects(mirror.sync({ timeoutMs: 20 }), { code: 'PERMISSION_DENIED' });
});

test('a cancellation that fails halfway is partly applied', async () => {
  const { keyspace } = scripted(ok({ cancelled: 2, next: '1.0.9' }), refuse('QUOTA_EXCEEDED'));
  await assert.rejects(keyspace.group('g').cancelKey('s', 'a'), { code: 'QUOTA_EXCEEDED', applied: 'unknown' });
});

test('a worker is idle only after a take without results', async () => {
  const record = { stream: 's', partition: 0, offset: 0, timestamp_ms: 0, key_base64: null, value_base64: '' };
  const none = { jobs: [], results: [], removed: 0, limited: false, unavailable: [] };
  const jobs = [{ ...record, headers: [], token: 1, attempt: 1 }];
  const { keyspace, sent } = scripted(ok({ ...none, jobs }), ok({ ...none, results: ['applied'] }), ok(none));
  const worker = keyspace.group('g').worker('s');
  await worker.run(() => {}, { untilIdle: true, concurrency: 1 });
  assert.equal(sent.length, 3);
});
