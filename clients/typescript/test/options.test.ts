// An argument is understood or refused.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client, txn } from 'quorate';
import { clientFromEnv, tlsFetch } from 'quorate/node';
import { ok, scripted } from './scripted.js';

const INVALID = { code: 'INVALID_ARGUMENT', applied: 'not_applied' };

test('every call refuses an option that it lacks, and options that are no object', async () => {
  const { client, keyspace, sent } = scripted(ok());
  const [stream, election] = [keyspace.stream('s'), keyspace.election('e')];
  const consumer = keyspace.consumer({ group: 'g', stream: 's' });
  const delivery = { group: 'g', stream: 's', partition: 0, committed: 0n, next: 1n, token: 1n } as never;
  const calls: ((options: never) => unknown)[] = [
    (o) => new Client('127.0.0.1:1', o),
    (o) => clientFromEnv(o, {}),
    (o) => tlsFetch(o),
    (o) => client.createKeyspace('k', {}, o),
    (o) => client.deleteKeyspace('k', o),
    (o) => client.refreshNodes(o),
    (o) => keyspace.get('a', o),
    (o) => keyspace.getMany([], o),
    (o) => keyspace.expiry('a', o),
    (o) => keyspace.put('a', '1', o),
    (o) => keyspace.delete('a', o),
    (o) => keyspace.list('', o),
    (o) => keyspace.scan('', o).next(),
    (o) => keyspace.transact({}, o),
    (o) => keyspace.transact(o),
    (o) => keyspace.transaction(() => {}, o),
    (o) => keyspace.transaction((tx) => tx.put('a', '1', o)),
    (o) => keyspace.watch(o),
    (o) => keyspace.mirror('', o),
    (o) => keyspace.lease(o),
    (o) => keyspace.lock('l', o),
    (o) => keyspace.tryLock('l', o),
    (o) => keyspace.counter('a').increment(1, o),
    (o) => keyspace.set('a').has('m', o),
    (o) => keyspace.sortedSet('a').range(o),
    (o) => keyspace.consumer(o),
    (o) => keyspace.groups(o).next(),
    (o) => election.campaign('v', o),
    (o) => election.leader(o),
    (o) => election.observe(o).next(),
    (o) => stream.create({}, o),
    (o) => stream.append('v', o),
    (o) => stream.appendMany([], o),
    (o) => stream.read(0, o),
    (o) => stream.records(0, o).next(),
    (o) => stream.putDelayed('d', { value: 'v', delayMs: 1 }, o),
    (o) => stream.moveDelayed('d', o),
    (o) => stream.schedules(o).next(),
    (o) => consumer.poll(o),
    (o) => consumer.deliveries(o).next(),
    (o) => consumer.commit(delivery, o),
    (o) => consumer.transact(delivery, o),
    (o) => txn.put('a', '1', o),
    (o) => txn.putDelayed('s', 'd', { value: 'v', delayMs: 1 }, o),
  ];
  for (const options of [{ ifAbsent: true }, 5000, new AbortController().signal, new Map()]) {
    for (const call of calls) await assert.rejects(async () => call(options as never), INVALID, `${options}: ${call}`);
  }
  assert.equal(sent.length, 0);
});

test("a call refuses another call's option, a guard that it cannot keep, and a value of another type", async () => {
  const { keyspace, sent } = scripted(ok());
  const stream = keyspace.stream('s');
  const calls = [
    () => keyspace.get('a', { idempotencyKey: 'k' } as never),
    () => keyspace.put('a', '1', { read: 'strong' } as never),
    () => keyspace.delete('a', { ttlMs: 5 } as never),
    () => keyspace.delete('a', { ifRevision: 0 }),
    () => keyspace.lock('l', { idempotencyKey: 'k' } as never),
    () => keyspace.list('', { keysOnly: 'false' } as never),
    () => keyspace.list('', { end: 5 } as never),
    () => keyspace.watch({ prefix: 0 } as never),
    () => keyspace.set('a').add('ab' as never),
    () => stream.create({}, { idempotencyKey: 'k' } as never),
    () => stream.create(4 as never),
    () => stream.append({ value: 'v', partitionKey: 'k' } as never),
    () => stream.append({ value: 'v', headers: ['id'] } as never),
    () => stream.appendMany('' as never),
    () => txn.put('a', '1', { lease: null } as never),
    () => txn.delete({ prefix: 'a', limit: 1 } as never),
  ];
  for (const call of calls) await assert.rejects(async () => call(), INVALID, `${call}`);
  assert.equal(sent.length, 0);
  await keyspace.put('a', '1', { ifAbsent: undefined } as never);
});
