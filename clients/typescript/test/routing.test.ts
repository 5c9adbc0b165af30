// The choice of nodes, and long sessions, against scripted nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client, type Fetch } from 'quorate';

const headers = { 'quorate-receipt': '{"revision":1,"session":""}', 'content-type': 'application/json' };

test('calls go to working leaders, and follow the nodes only on request', async (t) => {
  let isDown = false;
  const fetch: Fetch = async (url) => {
    const id = new URL(url).port;
    if (id === '2' && isDown) throw new Error('cut');
    const body = { revision: id, nodes: [{ membership: 'voter', http: '127.0.0.1:2' }] };
    return Response.json(body, { headers: { ...headers, 'quorate-leaders': `${id};1,2;strong` } });
  };
  const client = new Client('127.0.0.1:1', { fetch });
  t.after(() => client.close());
  // The slots of foo and bar are 12182 and 5061.
  const nodes = async (keys = ['foo', 'bar', 'bar{foo}']) => {
    let ids = '';
    for (const key of keys) ids += (await client.keyspace().put(key, '')).revision;
    return ids;
  };
  assert.equal(await nodes(), '111');
  await client.followNodes();
  assert.equal(await nodes(), '212');
  isDown = true;
  assert.equal(await nodes(), '111');
  isDown = false;
  const tomorrow = performance.now() + 86_400_000;
  t.mock.method(performance, 'now', () => tomorrow);
  assert.equal(await nodes(['foo']), '1', 'only a probe brings a node back');
  assert.equal(await nodes(), '212');
});

test('a long session is split, and its changes can precede the body', async () => {
  const seen: string[] = [];
  const fetch: Fetch = async (_, init) => {
    const pieces = ['', '-2', '-3'].flatMap((end) => new Headers(init.headers).get(`quorate-session${end}`) ?? []);
    seen.push(pieces.join(' '));
    const body = ':1:0,2:5;7=;8=1:2@9.00000\n{"revision":3}';
    return new Response(body, { headers: { ...headers, 'quorate-session-changes': 'body' } });
  };
  const client = new Client('127.0.0.1:1', { fetch });
  const rest = Array.from({ length: 1024 }, (_, group) => `${100 + group}:1000`);
  const [sent, expected] = [`1:9,2:9,${rest};7=0:1;8=0:1;9=0:1`, `2:5,${rest};8=1:2;9=0:1@9.00000`];
  client.session.join(sent);
  const { revision, receipt } = await client.keyspace().put('a', '');
  assert.deepEqual([revision, receipt.session, client.session.token], [3n, expected, expected]);
  assert.deepEqual(seen, [sent.replace(/.{3900}/g, '$&+ ')]);
});

test('a named node stays in use while a switch demotes it', async (t) => {
  const nodes = [
    { node: 1, membership: 'leaving', changing: true, http: 'node:1' },
    { node: 2, membership: 'voter', http: 'node:2' },
  ];
  let listed: object = { nodes: nodes.map((node) => ({ ...node, membership: 'voter' })) };
  let lost = '';
  const fetch: Fetch = async (url) => {
    if (new URL(url).port === lost) throw new Error('cut');
    return Response.json(listed, { headers });
  };
  const client = new Client(['http://node:1', 'http://node:2'], { fetch });
  t.after(() => client.close());
  await client.refreshNodes();
  listed = { nodes, demoted_nodes: [1] };
  await client.refreshNodes();
  lost = '2';
  await client.refreshNodes();
});
