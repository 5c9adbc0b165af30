// Live changes of the selected key, or of the keys in the current folder. Only Raft orders changes.

import { cli } from '../../lib/action.js';
import { poll, subscribe } from '../../lib/api.js';
import { h, render } from '../../lib/dom.js';
import { problemView, receiptView } from '../../lib/explain.js';
import { count } from '../../lib/format.js';
import { plainText, toPercent } from '../../lib/key.js';
import { href } from '../../lib/router.js';
import { badge, button, card, notice, staleNote, table } from '../../lib/ui.js';
import { fromBase64, printable, toBase64 } from '../../lib/value.js';
import { collectionType } from './redis.js';

/** @typedef {{id: number, revision: string, key: Uint8Array, isPut: boolean, value: string}} Row */
/** @typedef {'key' | 'prefix'} Scope */

const ROWS_MAX = 20;
/** A watch stops after this many changes or bytes, so that a forgotten tab does not follow a busy keyspace. */
const [CHANGES_MAX, BYTES_MAX] = [10_000, 16 << 20];
const REFRESH_MS = 1000;

/** @param {import('./store.js').Store} store @param {() => void} onChange */
export function changesPanel(store, onChange) {
  const element = h('div');
  /** @type {{scope: Scope, id: string, stopped: AbortController} | null} */
  let running = null;
  /** @type {Row[]} */
  let rows = [];
  let seen = 0;
  /** @type {import('../../lib/dom.js').Child} */
  let status = null;

  /** The part of the selection that a watch follows. @param {Scope} scope */
  const queryOf = (scope) =>
    Object.fromEntries((scope === 'key' ? ['key'] : ['prefix', 'start', 'end']).map((id) => [id, store.bytes(id)]));
  /** @param {Scope} scope */
  const idOf = (scope) => Object.values(queryOf(scope)).map(toBase64).join();

  function stop() {
    running?.stopped.abort();
    running = null;
    draw();
  }

  /** @param {Scope} scope */
  function start(scope) {
    running?.stopped.abort();
    running = { scope, id: idOf(scope), stopped: new AbortController() };
    [rows, seen, status] = [[], 0, null];
    watch(AbortSignal.any([running.stopped.signal, store.page.signal]), scope).catch((error) => {
      status = problemView(error);
      stop();
    });
    draw();
  }

  /** @param {AbortSignal} signal @param {Scope} scope */
  function watch(signal, scope) {
    let [drawn, bytes] = [0, 0];
    poll(signal, REFRESH_MS, async () => {
      if (seen === drawn) return;
      drawn = seen;
      draw();
      onChange();
    });
    /** @type {import('../../lib/api.js').Listener} */
    const listener = ({ event, data }) => {
      if (event === 'started') {
        status = receiptView(data.receipt);
        // The shown keys may be from before the watch's position.
        onChange();
      }
      if (event === 'degraded') status = notice('warn', 'The node has no majority, and sees no changes', data.reason);
      if (event === 'restored') status = null;
      if (event !== 'changes') return draw();
      for (const { type, key_base64, value_base64 = '' } of data.events) {
        const start = fromBase64(value_base64.slice(0, 200));
        const collection = collectionType(start);
        const value = store.isTyped ? '' : collection ? `(Redis ${collection.name})` : printable(start, 60);
        const row = { id: ++seen, revision: String(data.revision), key: fromBase64(key_base64), value };
        rows = [{ ...row, isPut: type === 'put' }, ...rows.slice(0, ROWS_MAX - 1)];
        bytes += key_base64.length + value_base64.length;
      }
      if (seen < CHANGES_MAX && bytes < BYTES_MAX) return;
      status = notice('info', `The watch stopped after ${count(seen)} changes`, 'Start it again to continue.');
      stop();
    };
    return subscribe(signal, `${store.url}/watch`, { ...queryOf(scope), after: 'now' }, listener, (sinceMs) => {
      status = staleNote(sinceMs);
      draw();
    });
  }

  function draw() {
    /** @param {Scope} scope */
    const starter = (scope) => button(`Watch the ${scope}`, async () => start(scope), { icon: 'play' });
    const actions = running
      ? button('Stop', async () => stop(), { icon: 'pause' })
      : [store.bytes('key').length > 0 && starter('key'), starter('prefix')];
    const body = [
      rows.length ? changesTable() : h('p.muted', running ? 'No change yet.' : 'A watch shows each change at once.'),
      seen > rows.length && h('p.muted.small', `The table has the newest ${rows.length} of ${count(seen)} changes.`),
      running && watchCommand(running.scope),
      status,
    ];
    const subject = running && printable(store.bytes(running.scope), 60);
    const title = running ? `Live changes of ${subject ? `the ${running.scope} ${subject}` : 'the list'}` : null;
    render(element, card(title ?? 'Live changes', h('div.stack', body), actions));
  }

  function changesTable() {
    const link = (/** @type {Row} */ { key }) =>
      h('a', { href: href('keys', store.params({ key })) }, printable(key, 60));
    return table(
      [
        { title: 'Revision', cell: (row) => row.revision },
        { title: 'Change', cell: (row) => (row.isPut ? badge('put') : badge('delete', 'warn')) },
        { title: 'Key', class: 'mono', cell: link },
        { title: 'Value', class: 'mono', cell: (row) => row.value },
      ],
      rows,
      { label: 'Changes', key: (row) => String(row.id) },
    );
  }

  /** @param {Scope} scope */
  function watchCommand(scope) {
    if (scope === 'key') return store.command(['watch'], store.bytes('key'), [], {});
    // The command has no bounds.
    if (store.bytes('start').length || store.bytes('end').length) return null;
    const prefix = store.bytes('prefix');
    const text = plainText(prefix);
    const keyspace = store.name !== 'default' && store.name;
    return cli('watch', { prefix: [text ?? toPercent(prefix)], percent: text === null, keyspace });
  }

  /** A running watch moves to the new selection. */
  function follow() {
    if (!running || running.id === idOf(running.scope)) return draw();
    return running.scope === 'key' && !store.bytes('key').length ? stop() : start(running.scope);
  }

  return { element, follow };
}
