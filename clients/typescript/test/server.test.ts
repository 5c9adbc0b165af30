// The client against a real node, which QUORATE_BINARY names.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, test } from 'node:test';
import { Client, type Contract, type Keyspace, QuorateError, type Transaction, toBytes, tupleKey, txn } from 'quorate';
import { startServer } from 'quorate/testing';

const server = await startServer();
after(() => server.close());
/** No lease expires during a test, even on a busy machine. */
const ttlMs = 600_000;

function check(name: string, body: (keyspace: Keyspace) => Promise<void>, contract: Contract = { shards: 3 }): void {
  test(name, { timeout: 120_000 }, () => server.withKeyspace(body, contract));
}

async function collect<T>(items: AsyncIterable<T>, count = Infinity): Promise<T[]> {
  const all = [];
  for await (const item of items) if (all.push(item) === count) break;
  return all;
}

test('a missing binary is named', () => assert.rejects(startServer('./no-such-binary'), /ENOENT.*QUORATE_BINARY/));

check('keys and values keep their bytes', async (keyspace) => {
  const keys = ['../a b+%2F?#', 'é', Uint8Array.of(0xfe, 0)];
  for (const key of keys) await keyspace.put(key, key);
  for (const key of keys) assert.deepEqual((await keyspace.get(key)).value, toBytes(key));
  const items = await collect(keyspace.scan('', { limit: 2 }));
  assert.deepEqual(
    items.map(({ key }) => toBytes(key)),
    keys.map(toBytes),
  );
  await keyspace.put('empty', '');
  assert.equal((await keyspace.get('empty', { read: 'causal' })).text, '');
  assert.equal((await keyspace.delete('empty')).existed, true);
  assert.equal((await keyspace.get('empty')).exists, false);
});

check('conditions, idempotency keys and the past', async (keyspace) => {
  const create = () => keyspace.put('a', '100', { ifRevision: 0, idempotencyKey: 'a "b"' });
  const { revision } = await create();
  assert.equal((await create()).receipt.deduplicated, true);
  const conflict = await keyspace.put('a', '1', { ifRevision: 0 }).catch((error) => error);
  assert.equal(JSON.parse(JSON.stringify(conflict)).currentRevision, String(revision));
  await assert.rejects(keyspace.delete('a', { ifRevision: 0 }), QuorateError);
  await keyspace.put('a', '2', { ifRevision: revision });
  assert.equal((await keyspace.get('a', { revision })).text, '100');
  await assert.rejects(keyspace.get('a', { revision: revision + 100n }), QuorateError);
});

check('a transaction returns exact numbers and large values', async (keyspace) => {
  const [large, most] = ['x'.repeat(5000), 2n ** 63n - 1n];
  const { results } = await keyspace.transact({ then: [txn.increment('n', most), txn.put('a', large)] });
  assert.equal(results[0]?.number, most);
  assert.equal(results[1]?.modRevision, (await keyspace.get('a')).modRevision);
  const failed = await keyspace.transact({
    when: [txn.absent('a')],
    then: [txn.delete('a')],
    otherwise: [txn.get('a'), txn.list({ prefix: '' }, 1)],
  });
  assert.deepEqual(
    [failed.succeeded, failed.results[0]?.item?.text, failed.results[1]?.items?.length],
    [false, large, 1],
  );
  await assert.rejects(keyspace.transact({ compares: [] } as never), /no field "compares"/);
});

check('a function runs again after a change, an insertion or a deletion', async (keyspace) => {
  await keyspace.put('p/b', '1');
  const rivals = [txn.put('p/b', '2'), txn.put('p/a', '3'), txn.put('p/c', '4'), txn.delete('p/a'), txn.put('x', '5')];
  const seen = await keyspace.transaction(async (tx) => {
    tx.put('p/own', (await tx.get('x')).text ?? '');
    const items = await tx.list('p/');
    await keyspace.transact({ then: [rivals.shift() ?? txn.put('p0', 'outside')] });
    return items.map(({ text }) => text);
  });
  assert.deepEqual(seen, ['2', '4', '5']);
  assert.equal((await keyspace.get('p/own')).text, '5');
});

check("a function's error counts only if its reads were consistent", async (keyspace) => {
  const call = keyspace.transaction(async (tx) => {
    const a = await tx.get('a');
    if (!a.exists) await keyspace.transact({ then: [txn.put('a', '1'), txn.put('b', '1')] });
    tx.put('c', '1');
    throw new Error(a.text === (await tx.get('b')).text ? 'consistent' : 'mixed');
  });
  await assert.rejects(call, { message: 'consistent' });
  assert.equal((await keyspace.get('c')).exists, false);
  await assert.rejects(
    keyspace.transaction((tx) => void tx.get('a').catch(() => {})),
    /await every read/,
  );
});

check('conflicting functions take turns', async (keyspace) => {
  let runs = 0;
  const add = async (tx: Transaction) => {
    runs++;
    tx.put('n', String(Number((await tx.get('n')).text ?? 0) + 1));
  };
  await Promise.all(Array.from({ length: 60 }, () => keyspace.transaction(add)));
  assert.equal((await keyspace.get('n')).text, '60');
  assert.ok(runs <= 150, `${runs} runs`);
});

check('a function with a key commits once, also if the first call makes it fail', async (keyspace) => {
  const sell = async (tx: Transaction) => {
    if ((await tx.get('sold')).exists) throw new Error('sold out');
    tx.increment('sold');
  };
  await keyspace.transaction(sell, { idempotencyKey: 'a', ack: 'all' });
  await assert.rejects(keyspace.transaction(sell, { idempotencyKey: 'a' }), { code: 'IDEMPOTENCY_KEY_REUSED' });
  await assert.rejects(keyspace.transaction(sell, { idempotencyKey: 'b' }), /sold out/);
});

check('a function reads the newest tuples with its own writes, and keeps an expiry', async (keyspace) => {
  const key = (number: number) => tupleKey('order', number);
  await keyspace.transact({ then: [-1, 9, 10, 11].map((n) => txn.put(key(n), String(n), { ttlMs })) });
  const [newest, expiry] = await keyspace.transaction(async (tx) => {
    tx.delete(key(11));
    tx.increment(key(10), 5);
    tx.put(key(9), 'nine', { keepTtl: true });
    return [await tx.list(tupleKey('order'), { descending: true, limit: 2 }), await tx.expiry(key(9))] as const;
  });
  assert.equal(newest.map(({ text }) => text).join(), '15,nine');
  assert.ok(expiry && (await keyspace.expiry(key(9))));
});

test('the nodes can be listed', () => server.client.refreshNodes());

check('a watch begins at its call, continues in a later loop, and sees an expiry', async (keyspace) => {
  const watch = await keyspace.watch({ prefix: 'w/' });
  await keyspace.put('w/a', '1', { ttlMs: 1 });
  const changes = [...(await collect(watch, 1)), ...(await collect(watch, 1))];
  assert.deepEqual(
    changes.flatMap(({ events }) => events.map(({ type, text }) => [type, text])),
    [
      ['put', '1'],
      ['delete', undefined],
    ],
  );
  const idle = await keyspace.watch({ prefix: 'w/', after: watch.position, signal: AbortSignal.timeout(20) });
  await assert.rejects(collect(idle), { code: 'DEADLINE_EXCEEDED' });
});

check('a scan fails once its instant is compacted', async (keyspace) => {
  const putAll = (value: string) => keyspace.transact({ then: [...'abc'].map((key) => txn.put(key, value)) });
  await putAll('old');
  const scan = keyspace.scan('', { limit: 1 });
  await scan.next();
  await putAll('new');
  assert.equal((await scan.next()).value?.text, 'old');
  const { position } = await keyspace.list('');
  await fetch(`${server.endpoint}/v1/keyspaces/${keyspace.name}/compact?position=${position}`, { method: 'POST' });
  await assert.rejects(scan.next(), { code: 'COMPACTED' });
});

check('a mirror admits its staleness, and recovers from a compaction', async (keyspace) => {
  let isCutOff = true;
  const client = new Client(server.endpoint, {
    timeoutMs: 60_000,
    fetch: (url, init) => (isCutOff && url.includes('/watch') ? Promise.reject(new Error('cut')) : fetch(url, init)),
  });
  try {
    await keyspace.put('m/a', '1');
    const mirror = await client.keyspace(keyspace.name).mirror('m/');
    await keyspace.delete('m/a');
    const deletedAt = performance.now();
    await keyspace.put('m/b', '2');
    await assert.rejects(mirror.sync({ timeoutMs: 200 }), { code: 'DEADLINE_EXCEEDED' });
    assert.ok(performance.now() - deletedAt <= mirror.stalenessMs && mirror.get('m/a'));
    const { position } = await keyspace.list('');
    const url = `${server.endpoint}/v1/keyspaces/${keyspace.name}/compact?position=${position}`;
    assert.ok((await fetch(url, { method: 'POST' })).ok);
    isCutOff = false;
    await mirror.sync();
    await keyspace.put('m/c', '3');
    await mirror.sync();
    assert.deepEqual(
      [...mirror].map(({ key }) => key),
      ['m/b', 'm/c'],
    );
  } finally {
    client.close();
  }
});

check('a lease takes its keys with it', async (keyspace) => {
  const lease = await keyspace.lease({ ttlMs });
  await keyspace.put('a', '1', { lease: lease.id });
  assert.equal(await lease.revoke(), 1);
  assert.equal((await keyspace.get('a')).exists, false);
});

check('a holder learns that its lock was deleted, and is fenced', async (keyspace) => {
  const lock = await keyspace.lock('job', { ttlMs, waitMs: 0 });
  assert.equal(await keyspace.tryLock('job', { ttlMs }), undefined);
  await Promise.all([once(lock.signal, 'abort'), keyspace.transact({ then: [txn.delete({ prefix: 'job/' })] })]);
  await assert.rejects(lock.keyspace.put('a', '1'), { code: 'FENCED' });
  await keyspace.stream('s').create({ delivery: 'at_most_once' });
  await keyspace.stream('s').append('a');
  await assert.rejects(lock.keyspace.consumer({ group: 'g', stream: 's' }).poll(), { code: 'FENCED' });
  await assert.rejects(lock.keyspace.lease(), { code: 'FENCED' });
  await assert.rejects(lock.keyspace.lock('inner'), { code: 'INVALID_ARGUMENT' });
  await assert.rejects(lock.release(), { code: 'LEASE_NOT_FOUND' });
  assert.ok((await keyspace.withLock('job', ({ token }) => token, { ttlMs })) > lock.token);
});

check('an observer follows the leaders of an election', async (keyspace) => {
  const election = keyspace.election('chief');
  const leaders = election.observe();
  assert.deepEqual(await leaders.next(), { done: false, value: undefined });
  const ann = await election.campaign('ann', { ttlMs });
  const bob = election.campaign('bob', { ttlMs });
  await ann.proclaim('ann:2');
  assert.equal((await leaders.next()).value?.text, 'ann:2');
  await ann.release();
  assert.equal((await bob).token, (await election.leader())?.token);
  await assert.rejects(ann.proclaim('late'), { code: 'FENCED' });
  await (await bob).release();
});

check('records keep their parts, and are delivered until their commit', async (keyspace) => {
  const stream = keyspace.stream('s');
  await stream.create();
  await stream.appendMany(['', { key: 'k', value: null, headers: [['h', 'v']] }]);
  const records = await collect(stream.records(0, { limit: 1 }));
  assert.deepEqual(
    records.map(({ key, isTombstone, headers }) => [key, isTombstone, headers]),
    [
      [undefined, false, []],
      ['k', true, [['h', toBytes('v')]]],
    ],
  );
  const consumer = keyspace.consumer({ group: 'g', stream: 's', leaseMs: ttlMs });
  for await (const delivery of consumer.deliveries()) {
    await consumer.renew(delivery);
    await (delivery.attempt === 1 ? consumer.retry(delivery) : consumer.commit(delivery));
    if (delivery.attempt > 1) break;
  }
  assert.equal(await consumer.poll({ waitMs: 0 }), undefined);
  const [[followed]] = await Promise.all([
    collect(stream.records(0, { from: 2, follow: true }), 1),
    stream.append('new'),
  ]);
  assert.equal(followed?.text, 'new');
  assert.equal((await stream.describe()).partitions[0]?.highWatermark, 3n);
  await stream.delete();
  await assert.rejects(stream.read(0), { code: 'STREAM_NOT_FOUND' });
});

check('a reader of pages notices a stream that was created again', async (keyspace) => {
  const [reader, writer] = [keyspace.stream('s'), keyspace.stream('s')];
  await writer.create();
  await writer.append('old');
  const { next } = await reader.read(0);
  await writer.delete();
  await writer.create();
  await writer.appendMany(['would be skipped', 'new']);
  await assert.rejects(reader.read(0, { from: next }), { code: 'STREAM_NOT_FOUND' });
  assert.equal((await reader.read(0)).records.length, 2);
});

check('a full delivery can write two keys for each record, once', async (keyspace) => {
  await keyspace.stream('s').create({ delivery: 'exactly_once' });
  await keyspace.stream('s').appendMany(Array.from({ length: 150 }, (_, n) => String(n)));
  const consumer = keyspace.consumer({ group: 'g', stream: 's' });
  const delivery = await consumer.poll();
  assert.ok(delivery?.records.length === 100);
  const then = delivery.records.flatMap(({ text }) => [txn.increment(`n/${text}`), txn.put(`v/${text}`, text)]);
  for (const expected of [true, false]) assert.equal((await consumer.transact(delivery, { then })).succeeded, expected);
});

const typed: Record<string, (keyspace: Keyspace) => Promise<void>> = {
  async counter(keyspace) {
    const counter = keyspace.counter('a');
    assert.equal((await counter.get()).value, 0n);
    await counter.increment(2n ** 53n + 1n);
    assert.equal((await counter.get()).value, 2n ** 53n + 1n);
    await assert.rejects(keyspace.set('a').get(), /values = counter/);
    assert.equal((await counter.reset()).value, 0n);
  },
  async set(keyspace) {
    const set = keyspace.set('a');
    assert.equal((await set.add(['x', 'y'])).value, 2);
    await set.remove(['x']);
    assert.deepEqual([(await set.get()).value, (await set.has('y')).value], [new Set(['y']), true]);
  },
  async map(keyspace) {
    const map = keyspace.map('a');
    await Promise.all([map.put('t', 'x'), map.put('old', ''), map.increment('n', 2), map.add('s', ['x', 'y'])]);
    await Promise.all([map.remove('s', ['x']), map.delete('old')]);
    assert.deepEqual(Object.fromEntries((await map.get()).value), { t: 'x', n: 2n, s: new Set(['y']) });
  },
  async sorted_set(keyspace) {
    const board = keyspace.sortedSet('a');
    await Promise.all([board.score('x', 1), board.increment('y', 2.5)]);
    assert.deepEqual((await board.range({ descending: true, limit: 1 })).value, [{ member: 'y', score: 2.5 }]);
    assert.deepEqual([(await board.rank('x')).value, (await board.rank('z')).value], [0, undefined]);
  },
  async siblings(keyspace) {
    const cart = keyspace.siblings('a');
    await cart.set('x');
    await cart.set('y');
    const { values, context } = (await cart.get()).value;
    assert.deepEqual(values, ['x', 'y']);
    assert.equal((await cart.unset((await cart.set('xy', context)).value)).value, 0);
  },
};
const leaderless = { replication: 'leaderless', on_partition: 'accept', ack: 'leader', read: 'causal' };
for (const [values, body] of Object.entries(typed)) {
  check(`values = ${values}`, body, values === 'siblings' ? { values, ...leaderless } : { values });
}

check('a function reads many large values', async (keyspace) => {
  for (const key of 'abcde') await keyspace.put(key, key.repeat(900_000));
  const found = await keyspace.transaction((tx) => tx.getMany([...'abcdef']));
  assert.equal(found.map(({ text }) => text?.[0] ?? '-').join(''), 'abcde-');
  await assert.rejects(
    keyspace.transaction((tx) => tx.getMany(['f', 'k'.repeat(10_000), 'g'])),
    /INVALID_ARGUMENT/,
  );
});

check("a function's expiry includes its own writes", async (keyspace) => {
  for (const key of 'abcd') await keyspace.put(key, '1', { ttlMs });
  const expiries = await keyspace.transaction(async (tx) => {
    ['a'].forEach(tx.delete, tx);
    tx.put('b', '2');
    tx.put('c', '2', { keepTtl: true });
    tx.increment('d');
    tx.put('e', '2', { ttlMs });
    await assert.rejects(tx.expiry('e'), /before the put/);
    return Promise.all([...'abcd'].map(tx.expiry, tx));
  });
  assert.deepEqual(expiries.map(Boolean), [false, false, true, true]);
});

check('a function ignores no option, and gets fitting advice', async (keyspace) => {
  const refuses = (body: (tx: Transaction) => unknown, text: RegExp) =>
    assert.rejects(keyspace.transaction(body), text);
  await refuses((tx) => Reflect.apply(tx.delete, tx, ['a', { ifRevision: 1 }]), /no option ifRevision/);
  assert.throws(() => Reflect.apply(txn.delete, txn, ['a', { ifRevision: 1 }]), /no option ifRevision/);
  await refuses((tx) => Reflect.apply(tx.increment, tx, ['a', 1, { ttlMs }]), /no option ttlMs/);
  await refuses((tx) => tx.put('a', '1', { keepTtl: 'false' } as object), /no boolean/);
  await assert.rejects(keyspace.put('a', '1', { keepTtl: 'false' } as object), /no boolean/);
  for (const options of [{ reverse: true }, { desc: true }, { descending: 'false' }] as object[]) {
    await refuses((tx) => tx.list('', options), /descending/);
    await assert.rejects(keyspace.list('', options), /descending/);
  }
  const fill = (tx: Transaction) => Array.from({ length: 1000 }, (_, n) => tx.put(`k${n}`, ''));
  await assert.rejects(keyspace.transaction(fill, { idempotencyKey: 'many' }), /write fewer keys/);
  const read = (merged: Keyspace) => merged.transaction((tx) => tx.get('a'));
  await assert.rejects(server.withKeyspace(read, { replication: 'leaderless', read: 'causal' }), /run the function in/);
});
