// A run's steps on one axis of time. A solid bar is work with its retries, and a dotted bar is a wait.
import { dialog } from '../../lib/dialog.js';
import { h, s } from '../../lib/dom.js';
import { count, duration, time } from '../../lib/format.js';
import { empty, facts, table } from '../../lib/ui.js';
import { errorLines, printable, valueView } from '../../lib/value.js';
import { errorLine, hasEnded, runLink, stateBadge, TONES } from './status.js';

/** @typedef {import('./status.js').Step} Step */

const WAITS = ['sleep', 'wait', 'gather'];

/** @param {Step} step */
const hasAttempts = (step) => step.kind !== 'child' && !WAITS.includes(step.kind);

/** @param {string} keyspace @param {Step} step */
const inspect = (keyspace, step) =>
  dialog({
    title: `Step ${printable(step.name, Infinity)}`,
    wide: true,
    body: [
      facts([
        ['Kind', step.kind],
        ['State', stateBadge(step)],
        hasAttempts(step) && ['Attempts', count(step.attempts)],
        ['Began', time(step.started_ms)],
        ['Ended', time(step.ended_ms)],
        step.child && ['Child', runLink(keyspace, step.child)],
        step.error !== null && ['Last error', h('div.mono.wrap', errorLines(step.error))],
      ]),
      step.value !== null && valueView(step.value),
    ],
  });

/**
 * @param {string} keyspace @param {import('./status.js').Run} run @param {Step[]} steps In the order of their numbers.
 * @param {ReturnType<typeof import('../../lib/ui.js').pager>} pages
 */
export function timeline(keyspace, run, steps, pages) {
  // The clocks of the browser and the nodes can differ, so the axis covers every recorded time.
  const times = steps.flatMap((step) => [step.started_ms, step.ended_ms ?? step.started_ms]);
  const from = Math.min(run.created_ms ?? Infinity, ...times);
  const to = Math.max(run.ended_ms ?? Date.now(), ...times);
  /** @param {number} ms */
  const place = (ms) => `${(((ms - from) / Math.max(to - from, 1)) * 100).toFixed(2)}%`;

  /** @param {Step} step */
  const bar = ({ kind, state, started_ms: began, ended_ms: ended }) =>
    s(
      'svg',
      { role: 'img', 'aria-label': `Begins ${duration(began - from)} after the start` },
      s('line.axis', { x1: 0, x2: '100%', y1: 6, y2: 6 }),
      s('line.span', {
        class: `${TONES[state] ?? ''} ${WAITS.includes(kind) ? 'idle' : ''}`,
        ...{ x1: place(began), x2: place(ended ?? to), y1: 6, y2: 6 },
      }),
    );
  /** @param {Step} step */
  const took = ({ started_ms: began, ended_ms: ended }) => {
    if (ended !== null) return duration(Math.max(ended - began, 0));
    return hasEnded(run) ? '–' : `${duration(to - began)} so far`;
  };
  const axis = h('span.row', h('span.grow', time(from)), `${duration(to - from)} later`);
  const { rows, bar: turns } = pages.slice(steps);
  /** @type {import('../../lib/ui.js').Column<Step>[]} */
  const columns = [
    { title: 'Step', class: 'wrap', cell: (step) => printable(step.name, 60) },
    { title: 'Kind', cell: (step) => (step.child ? runLink(keyspace, step.child, 'child') : step.kind) },
    { title: 'State', cell: stateBadge },
    { title: axis, class: 'run-bar', cell: bar },
    { title: 'Time', class: 'num', cell: took },
    { title: 'Attempts', class: 'num', cell: (step) => (hasAttempts(step) ? count(step.attempts) : '–') },
    { title: 'Last error', class: 'mono wrap', cell: (step) => errorLine(step.error ?? '–') },
  ];
  return [
    table(columns, rows, {
      label: 'Steps',
      key: (step) => step.name,
      onselect: (step) => inspect(keyspace, step),
      empty: empty('No recorded steps', run.state === 'queued' && 'The run waits for a worker.'),
    }),
    turns,
    run.state === 'running' && h('p.muted.small', 'The running step appears when its first attempt has ended.'),
  ];
}
