// The dialogs that reset a consumer group's offsets, and that delete a group.
import { act, cli } from '../../lib/action.js';
import { get, path } from '../../lib/api.js';
import { bodyOf, getAll } from '../../lib/batch.js';
import { dialog } from '../../lib/dialog.js';
import { h } from '../../lib/dom.js';
import { count, parseCount, plural } from '../../lib/format.js';
import { button, field, select, table } from '../../lib/ui.js';

/** @typedef {import('./stream.js').Selection} Selection */
/** @typedef {{partition: number, start: number, now: number, next: number}} Move `start` is the first kept offset. */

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
    if (next < start) throw new Error(`Offset ${next} was removed. Partition ${partition} starts at offset ${start}.`);
    if (next > end) throw new Error(`Offset ${next} is beyond the end of partition ${partition}, which is ${end}.`);
    return { partition, start, next, now: committed.get(partition) ?? start };
  });
}

/** @param {Selection} selection @param {string} stream @param {() => unknown} after */
export async function reset(selection, stream, after) {
  const { keyspace, name } = selection;
  const offset = h('input', { inputmode: 'numeric', autocomplete: 'off' });
  const moment = h('input', { type: 'datetime-local', step: 1 });
  const partition = h('input', { type: 'number', min: 0, placeholder: 'all' });
  const [extra, line] = [h('div'), h('div')];
  let kind = 'earliest';
  const to = () =>
    ({ offset: parseCount(offset.value) ?? '', time: moment.value && `time:${Date.parse(moment.value)}` })[kind] ??
    kind;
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
      if (!to()) throw new Error(kind === 'time' ? 'Enter the time.' : 'Enter the offset as a whole number.');
      return resolve(selection, stream, to(), partition.value);
    },
  });
  if (!moves) return;
  /** Removed records are neither skipped nor processed again. @param {number} sign */
  const total = (sign) =>
    moves.reduce((sum, { start, now, next }) => sum + Math.max(0, sign * (next - Math.max(start, now))), 0);
  const removed = moves.reduce((sum, { start, now }) => sum + Math.max(0, start - now), 0);
  const backwards = moves.some(({ now, next }) => next < now);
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
        removed > 0 && ` The stream no longer has ${plural(removed, 'offset')} that the group had not processed.`,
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
      const moved = moves.filter(({ now, next }) => now !== next).length;
      return moved ? `Reset the offsets of ${plural(moved, 'partition')}.` : 'The group continues at the same offsets.';
    },
    after,
  });
}

/** @param {Selection} selection */
export const deleteButton = ({ page, keyspace, name }) =>
  button(
    'Delete the group',
    () =>
      act({
        title: `Delete ${name}`,
        action: 'Delete',
        name,
        body: h(
          'p',
          'The group loses its offsets and the states of its jobs. The records stay, and can be delivered again.',
        ),
        command: () => cli('stream delete-group', { keyspace }, name),
        async run(once) {
          await once('DELETE', path`/v1/keyspaces/${keyspace}/groups/${name}`);
          return `Deleted ${name}.`;
        },
        after() {
          page.set({ group: null, stream: null, tab: 'groups' });
          page.reopen();
        },
      }),
    { kind: 'danger' },
  );
