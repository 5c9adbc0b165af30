// Delayed records and schedules against a real node, which QUORATE_BINARY names.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { Client, type Keyspace, type NewRecord, type Stream, txn } from 'quorate';
import { startServer } from 'quorate/testing';

const server = await startServer();
after(() => server.close());
const HOUR_MS = 3_600_000;
const NAME = 'remind/17 é?';
const RARE = '30 6 29 feb *';
const INVALID = { code: 'INVALID_ARGUMENT', applied: 'not_applied' };

function check(name: string, body: (stream: Stream, keyspace: Keyspace) => Promise<void>): void {
  const run = async (keyspace: Keyspace) => {
    await keyspace.stream('s').create();
    await body(keyspace.stream('s'), keyspace);
  };
  test(name, { timeout: 60_000 }, () => server.withKeyspace(run, { shards: 3 }));
}

const later = (value: string, hours = 1): NewRecord => ({ value, delayMs: hours * HOUR_MS });
/** Passes what a JavaScript program can pass. */
const untyped = (value: unknown) => value as never;

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found = [];
  for await (const item of items) found.push(item);
  return found;
}

/** Returns the value of each delayed record, and the hours until its time. */
async function waiting(stream: Stream): Promise<string[]> {
  const records = await all(stream.delayed({ pageSize: 2 }));
  return records.map(({ text, deliverAtMs }) => `${text} ${Math.round((deliverAtMs - Date.now()) / HOUR_MS)}`);
}

check('delayed records are listed, moved and cancelled', async (stream) => {
  const deliverAtMs = Date.now() + 3 * HOUR_MS;
  const both = { value: 'both', key: 'k', deliverAtMs, delayMs: 1 };
  const positions = await stream.appendMany(['now', later('relative', 2), both]);
  const [none, relative = '', absolute = ''] = positions.map(({ delayedId }) => delayedId);
  assert.equal((await stream.putDelayed(NAME, later('old'))).found, false);
  assert.equal((await stream.putDelayed(NAME, later('new'))).found, true);
  await stream.putDelayed(NAME, later('dropped'), { ifWaiting: 'keep' });
  assert.deepEqual(await waiting(stream), ['new 1', 'relative 2', 'both 3']);
  const shown = await stream.getDelayed(absolute);
  assert.deepEqual([none, shown?.id, shown?.key, shown?.deliverAtMs], [undefined, absolute, 'k', deliverAtMs]);
  for (const found of [true, false]) assert.equal((await stream.cancelDelayed(relative)).found, found);
  await stream.moveDelayed(NAME, { deliverAtMs: deliverAtMs + 1 });
  assert.deepEqual((await stream.describe()).delayed, { records: 2, nextMs: deliverAtMs, schedules: 0 });
  await stream.moveDelayed(NAME, { delayMs: 0 });
  assert.equal((await stream.read(0, { from: 1, waitMs: 20_000 })).records[0]?.text, 'new');
  assert.equal(await stream.getDelayed(NAME), undefined);
});

check('transactions change delayed records', async (stream, keyspace) => {
  const first = await keyspace.transact({
    then: [txn.append('s', later('plain')), txn.putDelayed('s', NAME, later('named'))],
  });
  const plain = first.results[0]?.appended?.delayedId ?? '';
  const second = await keyspace.transact({
    then: [txn.moveDelayed('s', plain, { delayMs: 2 * HOUR_MS }), txn.cancelDelayed('s', 'never')],
  });
  const found = [...first.results, ...second.results].map((result) => result.found);
  assert.deepEqual(found, [undefined, false, true, false]);
  assert.deepEqual(await waiting(stream), ['named 1', 'plain 2']);
  await keyspace.transaction((tx) => {
    tx.put('order/17', 'paid');
    tx.cancelDelayed('s', NAME);
    tx.moveDelayed('s', plain, { delayMs: 4 * HOUR_MS });
    tx.putDelayed('s', 'survey', later('survey', 3), { ifWaiting: 'keep' });
    tx.putSchedule('s', NAME, 'digest', { cron: RARE });
  });
  assert.deepEqual(await waiting(stream), ['survey 3', 'plain 4']);
  const deleted = await keyspace.transact({ then: [txn.deleteSchedule('s', NAME)] });
  assert.deepEqual([deleted.results[0]?.found, await stream.getSchedule(NAME)], [true, undefined]);
});

check('a debounce has a longest wait, and a delay can be repeated under a key', async (stream) => {
  for (const _ of [1, 2]) await stream.append(later('once'), { idempotencyKey: 'once' });
  await stream.putDelayed(NAME, { ...later('first'), delayMaxMs: 2 * HOUR_MS });
  await stream.putDelayed(NAME, { ...later('last', 5), delayMaxMs: 4 * HOUR_MS });
  assert.deepEqual(await waiting(stream), ['once 1', 'last 2']);
});

check('ensure creates a stream, or changes only the given fields', async (_, keyspace) => {
  const jobs = keyspace.stream('jobs');
  await jobs.ensure({ cleanup: 'consumed', groups: 'senders' });
  await jobs.ensure({ partitions: 2 });
  const { contract } = await jobs.describe();
  assert.deepEqual([contract.groups, contract.partitions], [['senders'], 2]);
});

check('schedules are paused, run and deleted', async (stream) => {
  const stored = await stream.putSchedule(NAME, 'report', { cron: RARE, zone: 'Europe/Berlin' });
  const shown = await stream.getSchedule(NAME);
  assert.deepEqual([stored.found, shown?.nextMs, shown?.lastMs], [false, stored.nextMs, undefined]);
  assert.deepEqual([shown?.cron, shown?.zone, shown?.text], [RARE, 'Europe/Berlin', 'report']);
  assert.equal((await stream.pauseSchedule(NAME)).found, true);
  assert.equal((await stream.runSchedule(NAME))?.offset, 0n);
  await stream.putSchedule('tick', 'tick', { everyMs: 1000 });
  const listed = async () => (await all(stream.schedules({ pageSize: 1 }))).map((one) => [one.paused, one.everyMs]);
  assert.deepEqual((await listed()).flat(), [true, undefined, false, 1000]);
  assert.equal((await stream.read(0, { from: 1, waitMs: 20_000 })).records[0]?.text, 'tick');
  await stream.resumeSchedule(NAME);
  for (const found of [true, false]) assert.equal((await stream.deleteSchedule('tick')).found, found);
  assert.deepEqual([await stream.getSchedule('tick'), await stream.runSchedule('tick')], [undefined, undefined]);
  assert.deepEqual(await listed(), [[false, undefined]]);
});

check('a retry after a lost response sends the same time', async (stream, { name }) => {
  const bodies: string[] = [];
  const client = new Client(server.endpoint, {
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      const isLost = url.includes('/delayed/') && bodies.push(await new Response(init.body).text()) === 1;
      if (isLost) throw new Error('the response is lost');
      return response;
    },
  });
  const { found } = await client.keyspace(name).stream('s').putDelayed(NAME, later('once'));
  assert.deepEqual([found, bodies.length, new Set(bodies).size, await waiting(stream)], [false, 2, 1, ['once 1']]);
});

check('a misplaced or misspelled delay is refused', async (stream, keyspace) => {
  const append = txn.append as (...parts: unknown[]) => txn.Operation;
  const misspelled = ['delay', 'delay_ms', 'delaySeconds', 'delayMillis', 'deliverAt', 'deliver_at_ms', 'deliverAfter'];
  for (const name of [...misspelled, 'delayMs', 'deliverAtMs']) {
    const options = untyped({ [name]: HOUR_MS });
    const calls = [
      () => stream.append('v', options),
      () => stream.appendMany([later('v'), 'v'], options),
      () => stream.putDelayed('a', later('v'), options),
      () => stream.moveDelayed('a', { delayMs: 0 }, options),
      () => stream.putSchedule('a', 'v', { cron: RARE }, options),
      () => stream.putSchedule('a', untyped({ value: 'v', [name]: HOUR_MS }), { cron: RARE }),
      () => stream.runSchedule('a', options),
      async () => append('s', 'v', options),
      () => keyspace.transact({ otherwise: [txn.append('s', 'v')] }, options),
      () => keyspace.transaction((tx) => Reflect.apply(tx.append, tx, ['s', 'v', options])),
      () => keyspace.transaction((tx) => tx.append('s', 'v'), options),
    ];
    if (misspelled.includes(name)) calls.push(() => stream.append(untyped({ value: 'v', [name]: HOUR_MS })));
    for (const call of calls) await assert.rejects(call, INVALID, `${name}: ${call}`);
  }
  await assert.rejects(stream.append({ value: 'v', delayMs: -1 }), INVALID);
  await assert.rejects(stream.putDelayed('a', { value: 'v' }), INVALID);
  await assert.rejects(stream.putDelayed('a', later('v'), untyped({ if_waiting: 'keep' })), INVALID);
  await assert.rejects(stream.moveDelayed('a', untyped(HOUR_MS)), INVALID);
  await assert.rejects(stream.putSchedule('a', 'v', untyped({ cron: RARE, timezone: 'Europe/Berlin' })), INVALID);
  assert.deepEqual([(await stream.read(0)).records, await waiting(stream)], [[], []]);
});

check('a job or a delivery is not given back without its delay', async (stream, keyspace) => {
  await stream.append('v');
  const [job] = (await keyspace.group('shared').take('s')).jobs;
  const consumer = keyspace.consumer({ group: 'ordered', stream: 's' });
  const delivery = await consumer.poll();
  assert.ok(job && delivery);
  await assert.rejects(job.release(untyped({ delayMs: HOUR_MS })), INVALID);
  await assert.rejects(job.fail('slow', untyped({ delay: HOUR_MS })), INVALID);
  await assert.rejects(consumer.retry(delivery, undefined, untyped({ delayMs: HOUR_MS })), INVALID);
  await job.fail('slow', { delayMs: HOUR_MS });
});

check('a record that was read can be appended again', async (stream, keyspace) => {
  await keyspace.transact({ then: ['mapped'].map(txn.append.bind(null, 's')) });
  await stream.appendMany((await stream.read(0)).records);
  const texts = (await stream.read(0)).records.map(({ text }) => text);
  assert.deepEqual(texts, ['mapped', 'mapped']);
});
