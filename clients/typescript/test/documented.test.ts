// Each value in the manual's tables of contracts is accepted as it is shown.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import type { ReadOptions } from 'quorate';
import { startServer } from 'quorate/testing';

const server = await startServer();
after(() => server.close());

/** Returns the fields and values of a page's table. */
function shown(page: string): [string, unknown][] {
  const text = readFileSync(new URL(`../../../../docs/concepts/${page}`, import.meta.url), 'utf8');
  const table = text.split('| field | values | default | meaning |')[1]?.split('\n\n')[0] ?? '';
  const found = [...table.matchAll(/^\| `(\w+)` \|([^|]*)/gm)].flatMap(([, field = '', cell = '']) =>
    [...cell.matchAll(/`(.+?)`/g)].map(([, value = '']): [string, unknown] => [
      field,
      /^(true|false|\[)/.test(value) ? JSON.parse(value) : value,
    ]),
  );
  assert.ok(found.length > 10, `the table of ${page} has another form`);
  return found;
}

test('the values of a stream', () =>
  server.withKeyspace(async (keyspace) => {
    for (const [number, [field, value]] of shown('streams.md').entries()) {
      const stream = keyspace.stream(`s${number}`);
      await stream.create({ [field]: value, groups: String(value).includes('consumed') ? 'senders' : undefined });
      if (field === 'cleanup') assert.deepEqual((await stream.describe()).contract.cleanup, [value].flat());
    }
  }));

test('the levels of a read', () =>
  server.withKeyspace(async (keyspace) => {
    for (const [field, read] of shown('contracts.md')) {
      if (field === 'read') assert.equal((await keyspace.get('missing', { read } as ReadOptions)).exists, false);
    }
  }));
