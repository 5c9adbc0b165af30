// The collections of the Redis API. The section "Storage format" of docs/reference/redis.md has their encoding.

import { h } from '../../lib/dom.js';
import { plural } from '../../lib/format.js';
import { notice, table } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';

const MARK = '\xffqredis\x01';
const HEADER_BYTES = MARK.length + 1;
const HEAD_BYTES = HEADER_BYTES + 9;

/** The types by their letters. Only types with `columns` can be stored in one value.
 * @type {Record<string, {name: string, nouns: [string, string?], command: string, columns?: string[]} | undefined>} */
const TYPES = {
  h: { name: 'hash', nouns: ['field'], command: 'HSCAN', columns: ['Field', 'Value'] },
  s: { name: 'set', nouns: ['member'], command: 'SSCAN', columns: ['Member'] },
  z: { name: 'sorted set', nouns: ['member'], command: 'ZRANGE', columns: ['Member', 'Score'] },
  l: { name: 'list', nouns: ['element'], command: 'LRANGE' },
  x: { name: 'stream', nouns: ['entry', 'entries'], command: 'XRANGE' },
};

/** Returns null if the encoding is cut short. @param {Uint8Array} bytes @param {string[]} columns */
function readRows(bytes, columns) {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  /** @type {(string | Uint8Array)[][]} */
  const rows = [];
  for (let at = HEADER_BYTES; at < bytes.length; ) {
    const row = [];
    for (const column of columns) {
      if (at + 4 > bytes.length) return null;
      const end = at + (column === 'Score' ? 8 : 4 + view.getUint32(at, true));
      if (end > bytes.length) return null;
      row.push(column === 'Score' ? String(view.getFloat64(at)) : bytes.subarray(at + 4, end));
      at = end;
    }
    rows.push(row);
  }
  return rows;
}

/**
 * Shows a value that is a collection or its head. Returns null for other values.
 * @param {Uint8Array} bytes @param {ReturnType<typeof import('../../lib/ui.js').pager>} pages @param {number} pageRows
 */
export function collectionView(bytes, pages, pageRows) {
  const start = String.fromCharCode(...bytes.subarray(0, HEADER_BYTES + 1));
  const isHead = start[MARK.length] === 'p' && bytes.length === HEAD_BYTES;
  const type = start.startsWith(MARK) && TYPES[start[isHead ? HEADER_BYTES : MARK.length]];
  if (!type) return null;
  const title = (/** @type {number} */ count) => `Redis ${type.name} with ${plural(count, ...type.nouns)}`;
  if (isHead) {
    const count = new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(HEADER_BYTES + 1, true);
    const hint = `Its content is in pages, which only the Redis API reads: use ${type.command}.`;
    return { isHead, content: notice('info', title(Number(count)), hint) };
  }
  const rows = type.columns && readRows(bytes, type.columns);
  if (!type.columns || !rows?.length) return null;
  const columns = type.columns.map((name, at) => ({
    title: name,
    class: 'mono',
    cell: (/** @type {(string | Uint8Array)[]} */ row) => printable(row[at]),
  }));
  const paged = pages.slice(rows, pageRows);
  const content = [
    h('p', title(rows.length)),
    table(columns, paged.rows, { label: 'Content of the value' }),
    paged.bar,
  ];
  return { isHead, content };
}
