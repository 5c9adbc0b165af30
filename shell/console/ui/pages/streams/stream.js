// One stream: its contract, records, delayed records, schedules, dead letters and partitions.
import { h, slot } from '../../lib/dom.js';
import { bytes, count, duration, list, plural } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { button, card, facts, live, pager, reveal, table } from '../../lib/ui.js';
import { append } from './append.js';
import { delayedCounts, delayedSummary, delayedView } from './delayed.js';
import { localNotice, read, unavailableNotice } from './reads.js';
import { recordsView } from './records.js';
import { putSchedule, schedulesView } from './schedules.js';
import { alter, changeProtection, remove, streamUrl, trim } from './stream-actions.js';

/** @typedef {import('../../lib/router.js').Page} Page */
/** @typedef {{page: Page, signal: AbortSignal, keyspace: string, name: string}} Selection */

const PARTITIONS = 16;
/** @type {Record<string, string>} */
const DELIVERY = {
  at_most_once: 'At most once: a consumer that crashes loses its records.',
  at_least_once: 'At least once: the records of a consumer that crashes are delivered again.',
  exactly_once: 'Exactly once: a transaction commits the offset together with the effects.',
};

/** @param {any} contract */
function cleanup({ cleanup: rules, retention_s, retention_bytes, groups }) {
  const reasons = [
    rules.includes('delete') && retention_s && `after ${duration(retention_s * 1000)}`,
    rules.includes('delete') && retention_bytes && `beyond ${bytes(retention_bytes)} in a partition`,
    rules.includes('compact') && 'when a newer record has the same key',
    rules.includes('consumed') && `when committed by ${list(groups)}`,
  ].filter(Boolean);
  const waits = groups.length > 0 && rules.includes('delete') && !rules.includes('consumed');
  const rule = reasons.length ? `Records are removed ${reasons.join(', or ')}.` : 'Records are kept forever.';
  return waits ? `${rule} Retention waits until they are finished by ${list(groups)}.` : rule;
}

/** Links to each group's progress in the stream. @param {Selection} selection @param {string[]} groups */
const groupLinks = ({ keyspace, name: stream }, groups) =>
  groups.map((group, at) => [at > 0 && ', ', h('a', { href: href('streams', { keyspace, group, stream }) }, group)]);

/** @param {Selection} selection @param {HTMLElement} root */
export function showStream(selection, root) {
  const { page, signal, keyspace, name } = selection;
  const pages = pager(() => refresh());
  const [records, letters, delayed, schedules] = [slot('div'), slot('div'), slot('div'), slot('div')];
  /** @type {((partition: number) => void) | undefined} */
  let showPartition;
  const content = root.appendChild(h('div.stack'));
  const refresh = live(signal, content, 3000, async () => {
    const first = Number(pages.cursor ?? 0);
    const stream = await read(streamUrl(selection), { first, limit: PARTITIONS }, signal, true);
    const { contract, partitions, unavailable } = stream;
    const counts = await delayedCounts(selection, contract.partitions);
    const { dead_letter: dead } = contract;
    const named = page.params.get('partition');
    const start = named === null ? null : Math.min(Number(named) || 0, contract.partitions - 1);
    showPartition ??= recordsView(selection, records, 'Records', start, (partition) => page.set({ partition }));
    if (dead && !letters.firstChild) recordsView({ ...selection, name: dead }, letters, 'Dead letters', null);
    if (counts?.records && !delayed.firstChild) delayedView(selection, delayed, refresh);
    if (counts?.schedules && !schedules.firstChild) schedulesView(selection, schedules, refresh);
    const open = showPartition;
    /** @param {number} [partition] */
    const appended = (partition) => (partition === undefined ? refresh() : open(partition));
    return [
      localNotice(),
      unavailableNotice(unavailable),
      card(
        name,
        facts([
          ['Delivery', DELIVERY[contract.delivery] ?? contract.delivery],
          ['Retention', cleanup(contract)],
          contract.groups.length > 0 && ['Declared groups', groupLinks(selection, contract.groups)],
          contract.ack && ['Acknowledged by', contract.ack],
          counts && ['Delayed', delayedSummary(counts)],
          counts && ['Schedules', counts.schedules ? count(counts.schedules) : 'None'],
          dead && [
            'Failed records',
            [
              contract.attempts_max ? `Copied after ${plural(contract.attempts_max, 'attempt')} to ` : 'Copied to ',
              h('a', { href: href('streams', { keyspace, stream: dead }) }, dead),
            ],
          ],
        ]),
        h(
          'div.row',
          button('Append', () => append(selection, appended), { kind: 'primary', icon: 'plus' }),
          button('New schedule', () => putSchedule(selection, refresh)),
          button('Contract', () => alter(selection, stream, refresh)),
          button('Protection', () => changeProtection(selection)),
          button('Delete the stream', () => remove(selection, stream), { kind: 'danger' }),
        ),
      ),
      records,
      delayed.hasChildNodes() && delayed,
      schedules.hasChildNodes() && schedules,
      dead && letters,
      card(plural(contract.partitions, 'partition'), [
        table(
          [
            { title: 'Partition', cell: (at) => at.partition },
            { title: 'First offset', class: 'num', cell: (at) => count(at.start) },
            { title: 'Next offset', class: 'num', cell: (at) => count(at.high_watermark) },
            { title: 'In transactions', class: 'num', cell: (at) => count(at.high_watermark - at.stable) },
            { title: 'Size', class: 'num', cell: (at) => bytes(at.bytes) },
            {
              title: '',
              class: 'num',
              cell: (at) => at.start < at.stable && button('Trim', () => trim(selection, at, refresh)),
            },
          ],
          /** @type {any[]} */ (partitions),
          {
            label: 'Partitions',
            key: (at) => String(at.partition),
            onselect(at) {
              open(at.partition);
              reveal(records);
            },
          },
        ),
        pages.view(first + PARTITIONS < contract.partitions ? String(first + PARTITIONS) : null),
      ]),
    ];
  });
}
