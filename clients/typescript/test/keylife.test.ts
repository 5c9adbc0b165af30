// A write of unknown outcome is sent again only while the cluster certainly remembers its idempotency key.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { Client, type QuorateError } from 'quorate';
import { fail, lose, ok, type Step, scripted } from './scripted.js';

const MINUTE_MS = 60_000;

/** Returns a function that makes a step take time by this clock alone. */
function slowing(t: TestContext, clock: { now(): number }): (step: Step, ms: number) => Step {
  const real = clock.now.bind(clock);
  let aheadMs = 0;
  t.mock.method(clock, 'now', () => real() + aheadMs);
  return (step, ms) => (signal) => {
    aheadMs += ms;
    return step(signal);
  };
}

const isForgotten = ({ applied, problem }: QuorateError) => applied === 'unknown' && !problem.idempotencyKey;

for (const [name, clock] of Object.entries({ wall: Date, monotonic: performance })) {
  test(`a write is not sent after ten minutes by the ${name} clock`, async (t) => {
    const slow = slowing(t, clock)(lose, 5 * MINUTE_MS);
    const { keyspace, sent } = scripted(slow, slow, ok());
    await assert.rejects(keyspace.put('a', '1', { timeoutMs: 60 * MINUTE_MS }), isForgotten);
    assert.equal(sent.length, 2);
  });
}

test("a function's commit is not settled after its key has ended", async (t) => {
  const slow = slowing(t, Date)(lose, 5 * MINUTE_MS);
  const steps = [slow, slow, ok({ succeeded: true })];
  const fetch = async () => (steps.shift() ?? lose)(new AbortController().signal);
  const keyspace = new Client('127.0.0.1:1', { fetch, retryPercent: 0, retryBurst: 0 }).keyspace();
  const call = keyspace.transaction((tx) => tx.put('a', '1'));
  await assert.rejects(call, isForgotten);
  assert.equal(steps.length, 1);
});

test('a late response to a retry proves nothing', async (t) => {
  const { keyspace } = scripted(lose, slowing(t, Date)(ok(), 10 * MINUTE_MS));
  await assert.rejects(keyspace.put('a', '1'), isForgotten);
});

test('time without a possible effect does not age a key', async (t) => {
  const slow = slowing(t, Date);
  const { keyspace } = scripted(slow(fail('ECONNREFUSED'), 10 * MINUTE_MS), lose, ok(), slow(ok(), 10 * MINUTE_MS));
  await keyspace.put('a', '1');
  await keyspace.put('a', '2');
});

test('a chosen key lasts as long as the contract says', async (t) => {
  const slow = slowing(t, Date);
  await scripted(slow(lose, 10 * MINUTE_MS), ok()).keyspace.put('a', '1', { idempotencyKey: 'order-17' });
  for (const idempotencyKey of ['order-17', undefined]) {
    const { client, sent } = scripted(ok({ contract: { idempotency_ttl_s: 60 } }), slow(lose, MINUTE_MS), ok());
    const keyspace = await client.createKeyspace('short');
    await assert.rejects(keyspace.put('a', '1', { idempotencyKey }), isForgotten);
    assert.equal(sent.length, 2);
  }
});

test('a node judges a retry by its age', async (t) => {
  const problem = { code: 'DEADLINE_EXCEEDED', applied: 'unknown', detail: '' };
  const expired: Step = () => Response.json(problem, { status: 504, headers: { 'quorate-reason': 'key_expired' } });
  const steps = [slowing(t, Date)(lose, 7 * MINUTE_MS), expired];
  const ages: (string | null)[] = [];
  const keyspace = new Client('127.0.0.1:1', {
    fetch: async (_url, { headers }) => {
      ages.push(new Headers(headers).get('quorate-retry-age-ms'));
      return (steps.shift() ?? ok())(new AbortController().signal);
    },
  }).keyspace();
  await assert.rejects(keyspace.put('a', '1', { idempotencyKey: 'order-17' }), isForgotten);
  const minutes = ages.map((age) => age && Math.floor(Number(age) / MINUTE_MS));
  assert.deepEqual(minutes, [null, 7]);
});
