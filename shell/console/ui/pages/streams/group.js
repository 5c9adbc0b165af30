// One consumer group: its lag over time, in each stream and in each partition.
import { path } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { ago, compact, count, duration, plural } from '../../lib/format.js';
import { plot } from '../../lib/plot.js';
import { href } from '../../lib/router.js';
import { button, card, empty, live, pager, stat, table } from '../../lib/ui.js';
import { deleteButton, reset } from './group-actions.js';
import { showQueue } from './queue.js';
import { localNotice, read, unavailableNotice } from './reads.js';

/** @typedef {import('./stream.js').Selection} Selection */

const [ROWS, POINTS] = [16, 300];

/** @param {{streams?: {lag: number}[]}} group */
export const lagOf = (group) => (group.streams ?? []).reduce((sum, { lag }) => sum + lag, 0);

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
        deleteButton(selection),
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
          partitions.length < ROWS ? 'Partitions' : `The ${ROWS} partitions with the greatest lag`,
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
