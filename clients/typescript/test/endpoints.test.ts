// A client with TLS settings sends nothing in clear text to another machine. No request here leaves the process.

import assert from 'node:assert/strict';
import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { rootCertificates } from 'node:tls';
import { Client, type Fetch } from 'quorate';
import { clientFromEnv, tlsFetch } from 'quorate/node';

const folder = mkdtempDisposableSync(join(tmpdir(), 'quorate-'));
after(() => folder.remove());
const [ca = ''] = rootCertificates;
const QUORATE_TLS_CA = join(folder.path, 'ca.pem');
writeFileSync(QUORATE_TLS_CA, ca);

test('http is refused beyond loopback', async (t) => {
  const global = t.mock.method(globalThis, 'fetch', async () => new Response());
  const secure = tlsFetch({ ca });
  for (const host of ['node.test', '192.0.2.1', '[2001:db8::1]', '127.0.0.1.test', 'localhost.test']) {
    const endpoint = `HTTP://${host}:1`;
    assert.throws(() => new Client(['https://node.test:1', endpoint], { fetch: secure }), /uses no TLS/);
    assert.throws(() => clientFromEnv({}, { QUORATE_TLS_CA, QUORATE_ENDPOINTS: endpoint }), /uses no TLS/);
    const wrapped = new Client(endpoint, { fetch: (url, init) => secure(url, init) });
    await assert.rejects(wrapped.keyspace().put('a', '1'), { code: 'INVALID_ARGUMENT', applied: 'not_applied' });
  }
  assert.equal(global.mock.callCount(), 0);
  new Client('http://localhost:1,http://127.0.0.2:1,http://[::1]:1', { fetch: secure }).close();
});

for (const [named, origins] of [
  ['node.test:1', ['https://node.test:1', 'https://node.test:2']],
  ['http://127.0.0.1:1', ['http://127.0.0.1:1', 'https://node.test:2']],
] as const) {
  test(`the endpoint ${named} and a listed node use TLS beyond loopback`, async () => {
    const seen = new Set<string>();
    const fetch: Fetch = async (url) => {
      seen.add(new URL(url).origin);
      if (url.includes('/nodes')) return Response.json({ nodes: [{ http: 'node.test:2' }] });
      throw new Error('cut');
    };
    const client = clientFromEnv(
      { fetch, retryPercent: 0, retryBurst: 1 },
      { QUORATE_TLS_CA, QUORATE_ENDPOINTS: named },
    );
    await client.refreshNodes();
    await assert.rejects(client.keyspace().get('a'));
    assert.deepEqual([...seen], origins);
  });
}
