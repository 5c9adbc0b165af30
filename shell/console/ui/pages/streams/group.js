// One consumer group: its lag over time, and the reset of its offsets.
import { act, cli } from '../../lib/action.js';
import { get, path } from '../../lib/api.js';
import { bodyOf, getAll } from '../../lib/batch.js';
import { dialog } from '../../lib/dialog.js';
import { h } from '../../lib/dom.js';
import { ago, compact, count, duration, plural } from '../../lib/format.js';
import { plot } from '../../lib/plot.js';
import { href } from '../../lib/router.js';
import { button, card, empty, field, live, pager, select, stat, table } from '../../lib/ui.js';
import { showQueue } from './queue.js';
import { localNotice, read, unavailableNotice } from './reads.js';

/** @typedef {import('./stream.js').Selection} Selection */
/** @typedef {{partition: number, now: number, next: number}} Move */

const [ROWS, POINTS] = [16, 300];

/** @param {{streams?: {lag: number}[]}} group */
export const lagOf = (group) => (group.streams ?? []).reduce((sum, { lag }) => sum + lag, 0);

/**
 * The offsets that `--to` stands for. Only this dry run reads all partitions.
 * @param {Selection} selection @param {string} stream @param {string} to @param {string} only
 * @returns {Promise<Move[]>}
 */
async function resolve({ keyspace, name }, stream, to, only) {
  const url = path`/v1/keyspaces/${keyspace}/streams/${stream}`;
  const [shown, group] = await Promise.all(
    [url, path`/v1/keyspaces/${keyspace}/groups/${name}`].map((one) => get(one, { read: 'strong' })),
  );
  if (group.members) throw new Error('The group has members. Stop its Kafka clients first.');
  /** @type {any[]} */
  const chosen = shown.partitions.filter((/** @type {any} */ at) => !only || at.partition === Number(only));
  if (!chosen.length) throw new Error(`The stream has no partition ${only}.`);
  if (/^\d+$/.test(to) && chosen.length > 1)
    throw new Error('An offset belongs to one partition. Enter the partition.');
  const sought = to.startsWith('time:') ? chosen : [];
  const pages = await getAll(
    sought.map((at) => `${url}/records?partition=${at.partition}&from=${to}&max=1&read=strong`),
  );
  const committed = new Map(
    group.partitions
      .filter((/** @type {any} */ at) => at.stream === stream)
      .map((/** @type {any} */ at) => [at.partition, at.committed]),
  );
  return chosen.map(({ partition, start, stable, high_watermark: end }, at) => {
    const found = pages[at] && bodyOf(pages[at]);
    const next = found
      ? (found.records[0]?.offset ?? found.next)
      : ({ earliest: start, latest: stable }[to] ?? Number(to));
    if (next > end) throw new Error(`Offset ${next} is beyond the end of partition ${partition}, which is ${end}.`);
    return { partition, next, now: committed.get(partition) ?? start };
  });
}

/** @param {Selection} selection @param {string} stream @param {() => unknown} after */
async function reset(selection, stream, after) {
  const { keyspace, name } = selection;
  const offset = h('input', { type: 'number', min: 0 });
  const moment = h('input', { type: 'datetime-local', step: 1 });
  const partition = h('input', { type: 'number', min: 0, placeholder: 'all' });
  const [extra, line] = [h('div'), h('div')];
  let kind = 'earliest';
  const to = () => ({ offset: offset.value, time: moment.value && `time:${Date.parse(moment.value)}` })[kind] ?? kind;
  /** @param {boolean} backwards @param {boolean} isDry */
  const command = (backwards, isDry) =>
    cli('stream reset', { to: to(), partition: partition.value, backwards, 'dry-run': isDry, keyspace }, name, stream);
  const update = () => line.replaceChildren(command(true, true));
  const kinds = select(
    [
      ['earliest', 'The oldest record'],
      ['latest', 'The end'],
      ['time', 'A time'],
      ['offset', 'An offset'],
    ],
    kind,
    (chosen) => {
      kind = chosen;
      extra.replaceChildren({ time: field('Time', moment), offset: field('Offset', offset) }[kind] ?? '');
      update();
    },
  );
  update();
  /** @type {Move[] | undefined} */
  const moves = await dialog({
    title: `Reset ${name} in ${stream}`,
    action: 'Dry run',
    body: h(
      'div.stack',
      { oninput: update },
      h('div.form', field('Continue at', kinds), field('Partition', partition)),
      extra,
      line,
    ),
    run: async () => {
      if (!to()) throw new Error(`Enter the ${kind}.`);
      return resolve(selection, stream, to(), partition.value);
    },
  });
  if (!moves) return;
  /** @param {number} sign */
  const total = (sign) => moves.reduce((sum, { now, next }) => sum + Math.max(0, sign * (next - now)), 0);
  const backwards = total(-1) > 0;
  const largest = [...moves].sort((a, b) => Math.abs(b.next - b.now) - Math.abs(a.next - a.now)).slice(0, 6);
  await act({
    title: 'Result of the dry run',
    action: 'Reset offsets',
    name,
    body: [
      h(
        'p',
        `Nothing has changed yet. In ${plural(moves.length, 'partition')}, the group would skip ` +
          `${plural(total(1), 'offset')} and process ${plural(total(-1), 'offset')} again.`,
      ),
      table(
        [
          { title: 'Partition', cell: (move) => move.partition },
          { title: 'Now', class: 'num', cell: (move) => count(move.now) },
          { title: 'After the reset', class: 'num', cell: (move) => count(move.next) },
        ],
        largest,
        { label: 'Largest changes' },
      ),
      moves.length > largest.length && h('p.muted.small', 'The table has the largest changes.'),
    ],
    command: () => command(backwards, false),
    async run(once) {
      const offsets = moves.map((move) => ({ stream, partition: move.partition, next: move.next }));
      await once('PUT', path`/v1/keyspaces/${keyspace}/groups/${name}/offsets`, { json: { offsets, backwards } });
      return `Reset the offsets of ${plural(moves.length, 'partition')}.`;
    },
    after,
  });
}

/** Shows a group's lag, or its queue if the group is shared. @param {Selection} selection @param {HTMLElement} root */
export function showGroup(selection, root) {
  const { keyspace, name } = selection;
  const replaced = new AbortController();
  const signal = AbortSignal.any([selection.signal, replaced.signal]);
  /** @type {[number, number][]} */
  let points = [];
  const pages = pager(() => refresh());
  const refresh = live(signal, root.appendChild(h('div.stack')), 2000, async () => {
    const group = await read(path`/v1/keyspaces/${keyspace}/groups/${name}`, { limit: ROWS }, signal, true);
    // The lag of a shared group includes the finished jobs above an unfinished job.
    if (group.shared && !signal.aborted) {
      replaced.abort();
      root.replaceChildren();
      showQueue(selection, root);
      return null;
    }
    /** @type {{streams?: any[], partitions: any[]}} */
    const { streams = [], partitions } = group;
    points = [...points.slice(1 - POINTS), [Date.now(), lagOf(group)]];
    const { rows, bar } = pages.slice(streams, ROWS);
    /** @param {any} at */
    const age = (at) => (at.lag ? duration(at.lag_ms) : '–');
    /** @param {any} at @param {object} more */
    const link = (at, more = {}) =>
      h('a', { href: href('streams', { keyspace, stream: at.stream, ...more }) }, at.stream);
    return [
      localNotice(),
      unavailableNotice(group.unavailable),
      card(
        name,
        h(
          'div.stack',
          h(
            'div.stats',
            stat('Lag', count(lagOf(group)), 'offsets not committed'),
            stat(
              'Oldest waiting record',
              age({ lag: lagOf(group), lag_ms: Math.max(...streams.map((at) => at.lag_ms)) }),
            ),
            stat('Protocol', group.kind, group.kind === 'native' ? undefined : plural(group.members, 'Kafka member')),
          ),
          plot([{ label: 'Lag', points }], { format: compact, label: 'Lag since the group was selected' }),
        ),
      ),
      card('Streams', [
        table(
          [
            { title: 'Stream', cell: (at) => link(at) },
            { title: 'Partitions', class: 'num', cell: (at) => count(at.partitions) },
            { title: 'Lag', class: 'num', cell: (at) => count(at.lag) },
            { title: 'Oldest', class: 'num', cell: age },
            {
              title: '',
              class: 'num',
              cell: (at) => button('Reset offsets', () => reset(selection, at.stream, refresh)),
            },
          ],
          rows,
          { label: 'Streams', key: (at) => at.stream, empty: empty('The group has no offsets') },
        ),
        bar,
      ]),
      partitions.length > 0 &&
        card(
          'Partitions with the greatest lag',
          table(
            [
              { title: 'Stream', cell: (at) => link(at, { partition: at.partition }) },
              { title: 'Partition', class: 'num', cell: (at) => at.partition },
              { title: 'Committed', class: 'num', cell: (at) => count(at.committed) },
              { title: 'Lag', class: 'num', cell: (at) => count(at.lag) },
              { title: 'Attempts', class: 'num', cell: (at) => at.attempts },
              { title: 'Member', cell: (at) => at.owner ?? '–' },
              { title: 'Last commit', cell: (at) => ago(at.committed_at_ms) },
            ],
            partitions,
            { label: 'Partitions', key: (at) => `${at.stream}/${at.partition}` },
          ),
        ),
    ];
  });
}
