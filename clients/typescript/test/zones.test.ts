// Reads prefer the client's zone, against scripted nodes.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { Client, type Fetch, type ReadOptions } from 'quorate';
import { clientFromEnv } from 'quorate/node';

/** Returns nodes that respond with their numbers, from 1 on. The client begins at node 1, which is the leader. */
function inZones(t: TestContext, zones: string[], zone?: string, variable?: string) {
  const [down, clock] = [new Set<number>(), { now: 1 }];
  t.mock.method(Math, 'random', () => 0);
  t.mock.method(performance, 'now', () => clock.now);
  const fetch: Fetch = async (url) => {
    const id = Number(new URL(url).port);
    if (down.has(id)) return new Response('', { status: 502 });
    const headers = new Headers({ 'quorate-receipt': `{"revision":${id}}`, 'quorate-leaders': `${id};1;strong` });
    for (const name of ['create-revision', 'mod-revision', 'version']) headers.set(`quorate-${name}`, '1');
    if (zones[id - 1]) headers.set('quorate-zone', Buffer.from(zones[id - 1] ?? '').toString('latin1'));
    return Response.json({ revision: id }, { headers });
  };
  const endpoints = zones.map((_, at) => `127.0.0.1:${at + 1}`).join(',');
  const client = clientFromEnv({ fetch, zone }, { QUORATE_ENDPOINTS: endpoints, QUORATE_ZONE: variable });
  t.after(() => client.close());
  /** Reads once for each expected node. */
  const expectReaders = async (expected: string, options: ReadOptions = { read: 'eventual' }) => {
    let ids = '';
    for (const _ of expected) ids += (await client.keyspace().get('k', options)).receipt.revision;
    assert.equal(ids, expected);
  };
  return { client, down, clock, expectReaders };
}

for (const read of ['causal', 'bounded(5s)', 'eventual'] as const) {
  test(`${read} reads discover their zone, and leaders keep their calls`, async (t) => {
    const { client, expectReaders } = inZones(t, ['a', 'b', 'é'], 'é');
    await expectReaders('12333', { read });
    await expectReaders('11', { read: 'strong' });
    await expectReaders('11', {});
    assert.equal((await client.keyspace('without-known-leader').put('k', '')).revision, 1n);
  });
}

const cases: [string, string[], string | undefined, string | undefined, string][] = [
  ['without a zone, reads stay at one node', ['a', 'b', 'c'], undefined, '', '1111'],
  ['the environment names the zone', ['a', 'b', 'c'], undefined, 'b', '1222'],
  ['the option overrides the environment', ['a', 'b', 'c'], 'c', 'b', '1233'],
  ['an empty option turns the zone off', ['a', 'b', 'c'], '', 'b', '1111'],
  ['a zone without nodes ends its search', ['a', 'b', 'c'], 'x', undefined, '12311'],
  ['a node without a zone does not end the discovery', ['', 'a', 'b'], 'b', undefined, '1233'],
];
for (const [name, zones, zone, variable, expected] of cases) {
  test(name, (t) => inZones(t, zones, zone, variable).expectReaders(expected));
}

test('a zone is text', () => {
  assert.throws(() => new Client('127.0.0.1:1', { zone: 1 as never }), { code: 'INVALID_ARGUMENT' });
});

test('reads leave failed nodes until a probe', async (t) => {
  const { down, clock, expectReaders } = inZones(t, ['a', 'b', 'c', 'b'], 'b');
  await expectReaders('122');
  down.add(2);
  await expectReaders('344');
  down.add(4);
  await expectReaders('11');
  down.delete(2);
  await expectReaders('11');
  clock.now += 5000;
  await expectReaders('122');
});
