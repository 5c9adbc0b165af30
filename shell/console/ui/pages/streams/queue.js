// One shared group: the counts of its jobs in each stream, and the jobs or the keys of the selected stream.
import { path } from '../../lib/api.js';
import { h, slot } from '../../lib/dom.js';
import { capital, compact, count, duration, plural } from '../../lib/format.js';
import { plot } from '../../lib/plot.js';
import {
  badge,
  button,
  card,
  empty,
  live,
  manualLink,
  notice,
  pager,
  reveal,
  stat,
  table,
  tabs,
} from '../../lib/ui.js';
import { flowView } from './flow.js';
import { deleteButton } from './group-actions.js';
import { jobsView, STATES } from './jobs.js';
import { localNotice, read, unavailableNotice } from './reads.js';
import { blockedNotice, blockedSummary } from './reasons.js';

/** @typedef {import('./jobs.js').Queue} Queue */
/** @typedef {import('./jobs.js').State} State */

const [ROWS, POINTS] = [16, 300];
const VIEWS = { jobs: 'Jobs', keys: 'Keys and limits' };

/** @param {Queue[]} queues @param {State | 'removed'} field */
const total = (queues, field) => queues.reduce((sum, queue) => sum + queue[field], 0);

/** @param {Queue[]} queues */
const unfinished = (queues) => STATES.reduce((sum, state) => sum + (state === 'dead' ? 0 : total(queues, state)), 0);

/** The group's line in the list of groups. @param {Queue[]} queues */
export function queueSummary(queues) {
  const [jobs, dead] = [unfinished(queues), total(queues, 'dead')];
  return `${compact(jobs)} ${jobs === 1 ? 'job' : 'jobs'}${dead ? `, ${compact(dead)} dead` : ''}`;
}

/** The server reports 0 if there is no such job. @param {Queue[]} queues @param {'oldest_age_ms' | 'wait_ms'} field */
const longest = (queues, field) => duration(Math.max(0, ...queues.map((queue) => queue[field])) || null);

/** @param {number} removed */
const removedNotice = (removed) =>
  removed > 0 &&
  notice(
    'warn',
    `Retention has removed ${plural(removed, 'unfinished job')}`,
    h(
      'p',
      'Retention keeps each job of the groups in the stream’s ',
      h('code', 'groups'),
      ' until it is finished, unless a trim removes it. See ',
      manualLink('docs/concepts/streams.md#queues', 'queues'),
      '.',
    ),
  );

/** @param {string[]} streams */
const fullNotice = (streams) =>
  streams.length > 0 &&
  notice(
    'warn',
    `Full queues refuse new jobs: ${streams.join(', ')}`,
    h('p', 'Finish or cancel jobs, or raise the stream’s ', h('code', 'retention_bytes'), '.'),
  );

/** @param {import('./stream.js').Selection} selection @param {HTMLElement} root */
export function showQueue(selection, root) {
  const { page, signal, keyspace, name } = selection;
  /** @type {{ms: number, waiting: number, retrying: number}[]} */
  let samples = [];
  const pages = pager(() => refresh());
  /** @type {{id: string, root: HTMLElement, replaced: AbortController, update: (queue: Queue) => void} | undefined} */
  let shown;

  /** @param {import('../../lib/router.js').Params} params */
  async function choose(params) {
    page.set(params);
    await refresh();
    if (shown) reveal(shown.root);
  }

  /** The chosen view of one stream. Its requests end when another view replaces it. @param {Queue} queue */
  function detail(queue) {
    const view = page.params.get('view') === 'keys' ? 'keys' : 'jobs';
    const id = `${view} ${queue.stream}`;
    if (shown?.id !== id) {
      shown?.replaced.abort();
      const [root, replaced] = [slot('div.stack'), new AbortController()];
      const own = { ...selection, signal: AbortSignal.any([signal, replaced.signal]) };
      shown = { id, root, replaced, update: (view === 'keys' ? flowView : jobsView)(own, root, queue, refresh) };
    }
    shown.update(queue);
    const open = (/** @type {string} */ chosen) => choose({ stream: queue.stream, view: chosen });
    // The reasons are below the queue's limits, so `reveal` would leave them outside the window.
    const why = button('Show why', () => open('keys').then(() => shown?.root.scrollIntoView()));
    return [
      tabs(Object.entries(VIEWS), view, open),
      view === 'jobs' && blockedNotice(queue.flow, h('p', why)),
      shown.root,
    ];
  }

  const refresh = live(signal, root.appendChild(h('div.stack')), 2000, async () => {
    /** @type {{queues: Queue[], unavailable: any[]}} */
    const { queues, unavailable } = await read(path`/v1/keyspaces/${keyspace}/groups/${name}/queues`, {}, signal, true);
    const [waiting, retrying] = [total(queues, 'waiting'), total(queues, 'retrying')];
    const [dying, removed] = [total(queues, 'dying'), total(queues, 'removed')];
    samples = [...samples.slice(1 - POINTS), { ms: Date.now(), waiting, retrying }];
    const selected = queues.find(({ stream }) => stream === page.params.get('stream')) ?? queues.at(0);
    const { rows, bar } = pages.slice(queues, ROWS);
    /** @param {State | 'removed'} field */
    const counted = (field) => ({
      title: capital(field),
      class: 'num',
      cell: (/** @type {Queue} */ queue) => count(queue[field]),
    });
    return [
      localNotice(),
      unavailableNotice(unavailable),
      removedNotice(removed),
      fullNotice(queues.filter((queue) => queue.full).map((queue) => queue.stream)),
      card(
        name,
        h(
          'div.stack',
          h(
            'div.stats',
            stat('Waiting', count(waiting)),
            stat('Running', count(total(queues, 'running'))),
            stat('Retrying', count(retrying)),
            stat('Dead', count(total(queues, 'dead')), dying > 0 && `and ${count(dying)} dying`),
            stat('Oldest job', longest(queues, 'oldest_age_ms'), 'since its append'),
            stat('Longest wait', longest(queues, 'wait_ms'), 'for a worker'),
          ),
          plot(
            [
              { label: 'Waiting', points: samples.map((sample) => [sample.ms, sample.waiting]) },
              { label: 'Retrying', points: samples.map((sample) => [sample.ms, sample.retrying]) },
            ],
            { format: compact, label: 'Jobs since the group was selected' },
          ),
        ),
        badge('Shared group'),
        deleteButton(selection),
      ),
      card('Streams', [
        table(
          [
            { title: 'Stream', cell: (queue) => queue.stream },
            ...STATES.map(counted),
            ...(removed ? [counted('removed')] : []),
            { title: 'Oldest', class: 'num', cell: (queue) => longest([queue], 'oldest_age_ms') },
            { title: 'Wait', class: 'num', cell: (queue) => longest([queue], 'wait_ms') },
            { title: 'Blocked', cell: (queue) => blockedSummary(queue.flow) },
          ],
          rows,
          {
            label: 'Queues',
            key: (queue) => queue.stream,
            selected: selected?.stream,
            onselect: (queue) => choose({ stream: queue.stream }),
            empty: empty('No streams to show', 'A stream appears when a worker first requests its jobs.'),
          },
        ),
        bar,
      ]),
      selected && detail(selected),
    ];
  });
}
