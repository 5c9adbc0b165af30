// The jobs of one stream in one state, page by page.
import { cli } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { dialog } from '../../lib/dialog.js';
import { h, render, slot } from '../../lib/dom.js';
import { ago, capital, compact, count, duration } from '../../lib/format.js';
import { href } from '../../lib/router.js';
import { button, card, empty, live, pager, table, tabs } from '../../lib/ui.js';
import { errorLines, printable } from '../../lib/value.js';
import { cancelAll, cancelJob, jobName, returnAll, returnJob, runJob } from './job-actions.js';
import { read } from './reads.js';
import { recordView, text } from './records.js';

/** @typedef {'waiting' | 'running' | 'retrying' | 'dying' | 'dead'} State */
/**
 * @typedef {Record<State, number> & {stream: string, dead_letter: string?, removed: number, oldest_age_ms: number,
 *   wait_ms: number, full?: boolean, flow: import('./limits.js').Flow}} Queue
 */
/**
 * @typedef {{stream: string, partition: number, offset: number, timestamp_ms: number, key_base64: string?,
 *   value_base64: string?, attempts: number, last_error: string?, member: string?, due_in_ms: number?}} Job
 */
/** @typedef {import('./stream.js').Selection} Selection */

/** @type {State[]} */
export const STATES = ['waiting', 'running', 'retrying', 'dying', 'dead'];

/** @type {Record<State, string>} */
const MEANINGS = {
  waiting: 'They start when a worker is free, unless their key or the queue is blocked.',
  running: 'Leased to a worker.',
  retrying: 'Waiting for the end of a backoff or a snooze.',
  dying: "Out of attempts. A worker's next request appends their dead letters.",
  dead: 'Rejected or out of attempts. They stay until they are returned or cancelled.',
};

/** @type {import('../../lib/ui.js').Column<Job>} */
const KEY_COLUMN = { title: 'Key', class: 'mono wrap', cell: (job) => text(job.key_base64) };

/** The facts of a job that its state adds to the record. @param {State} state */
function stateColumns(state) {
  /** @type {(import('../../lib/ui.js').Column<Job> | false)[]} */
  const columns = [
    { title: 'Attempts', class: 'num', cell: (job) => count(job.attempts) },
    state === 'running' && { title: 'Worker', class: 'wrap', cell: (job) => printable(job.member || '–', 60) },
    state === 'running' && { title: 'Lease ends', cell: due },
    state === 'retrying' && { title: 'Next attempt', cell: due },
  ];
  return columns.filter((column) => column !== false);
}

/** @param {Job} job */
const due = (job) => (job.due_in_ms ? `in ${duration(job.due_in_ms)}` : 'now');

/** @param {Selection} selection @param {State} state @param {Job} job */
const inspect = ({ keyspace }, state, job) =>
  dialog({
    title: `Job ${jobName(job)} of ${job.stream}`,
    wide: true,
    body: recordView(keyspace, job.stream, job, [
      ['State', state],
      ...stateColumns(state).map(({ title, cell }) => [title, cell(job)]),
      job.last_error !== null && ['Last error', h('div.mono.wrap', errorLines(job.last_error))],
    ]),
  });

/**
 * Returns a function that takes the stream's newest counts.
 * @param {Selection} selection @param {HTMLElement} root @param {Queue} queue
 * @param {() => unknown} changed Called after the user has changed a job.
 */
export function jobsView(selection, root, queue, changed) {
  const { page, signal, keyspace, name } = selection;
  let state = STATES.find((one) => one === page.params.get('state')) ?? STATES.find((one) => queue[one]) ?? 'waiting';
  const pages = pager(() => refresh());
  // The list needs more permissions than the counts, so its problem replaces only the list.
  const body = slot('div');
  const after = () => Promise.all([refresh(), changed()]);

  function frame() {
    const { stream, dead_letter: letters } = queue;
    /** @param {string} one */
    const link = (one) => h('a', { href: href('streams', { keyspace, stream: one }) }, one);
    const choices = STATES.map((one) => [one, `${capital(one)} ${compact(queue[one])}`]);
    const hasLetters = state === 'dead' && letters !== null;
    render(
      root,
      card(
        ['Jobs of ', link(stream)],
        [
          h(
            'div.row',
            h('span.grow.muted', MEANINGS[state], hasLetters && [' ', link(letters), ' has their dead letters.']),
            state === 'dead' && [
              button('Return all', () => returnAll(selection, stream, queue.dead, after), { disabled: !queue.dead }),
              button('Cancel all', () => cancelAll(selection, stream, queue.dead, after), {
                disabled: !queue.dead,
                kind: 'danger',
              }),
            ],
          ),
          body,
        ],
        tabs(choices, state, (id) => {
          state = /** @type {State} */ (id);
          page.set({ stream, state });
          restart();
        }),
      ),
    );
  }

  function restart() {
    pages.reset();
    render(body, h('p.loading', 'Loading…'));
    frame();
    refresh();
  }

  /** @param {State} shown @param {Job} job */
  const actions = (shown, job) =>
    h(
      'div.row.end.actions',
      (shown === 'retrying' || shown === 'dying') && button('Run now', () => runJob(selection, shown, job, after)),
      shown === 'dead' && button('Return', () => returnJob(selection, job, after)),
      button('Cancel', () => cancelJob(selection, job, after), { kind: 'danger' }),
    );

  const refresh = live(signal, body, 2000, async () => {
    const [{ stream }, shown] = [queue, state];
    const url = path`/v1/keyspaces/${keyspace}/groups/${name}/jobs`;
    /** @type {{jobs: Job[], next: string?}} */
    const { jobs, next } = await read(url, { stream, state: shown, after: pages.cursor }, signal);
    // The user has chosen another list meanwhile, whose request follows.
    if (shown !== state) return h('p.loading', 'Loading…');
    return [
      table(
        [
          { title: 'Job', cell: jobName },
          { title: 'Time', cell: (job) => (job.timestamp_ms < 0 ? '–' : ago(job.timestamp_ms)) },
          ...(jobs.some((job) => job.key_base64 !== null) ? [KEY_COLUMN] : []),
          { title: 'Value', class: 'mono wrap', cell: (job) => text(job.value_base64) },
          ...stateColumns(shown),
          {
            title: 'Last error',
            class: 'mono wrap',
            cell: (job) => printable(job.last_error?.replace(/\s+/g, ' ') || '–', 80),
          },
          { title: '', class: 'num', cell: (job) => actions(shown, job) },
        ],
        jobs,
        {
          label: 'Jobs',
          key: (job) => `${job.stream} ${jobName(job)}`,
          onselect: (job) => inspect(selection, shown, job),
          empty: empty(
            `No ${shown} jobs${next || pages.cursor ? ' on this page' : ''}`,
            null,
            cli('jobs list', { state: shown, keyspace }, name, stream),
          ),
        },
      ),
      pages.view(next),
    ];
  });

  return (/** @type {Queue} */ newest) => {
    queue = newest;
    frame();
  };
}
