// One run: its status, values and timeline.
import { get } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { count, plural, time } from '../../lib/format.js';
import { button, card, facts, live, notice, pager } from '../../lib/ui.js';
import { errorLines, printable, valueView } from '../../lib/value.js';
import { cancelRun, deleteRun, resumeRun, signalRun, wakeRun } from './actions.js';
import { functionUrl, hasEnded, runBadges, runLink, waitText } from './status.js';
import { timeline } from './timeline.js';

/** @typedef {import('./status.js').Address} Address */
/** @typedef {import('./status.js').Run} Run */
/** @typedef {import('./status.js').Step} Step */

/** Pages of steps that are read without a click. A run's steps can have 64 MiB. */
const PAGES_AT_FIRST = 5;
/** A further attempt of a step changes only that step, so the later pages of an unfinished run are renewed. */
const LATER_PAGES_MS = 5000;

/** @param {string} keyspace @param {Run} run */
function statusView(keyspace, run) {
  const { children, children_ended: ended, children_failed: failed } = run;
  return facts([
    ['State', runBadges(run)],
    run.waits_for !== null && ['Waits for', waitText(run)],
    run.error !== null && ['Error', h('div.mono.wrap', errorLines(run.error))],
    run.failed_step !== null && ['Failed step', printable(run.failed_step, Infinity)],
    run.progress !== null && ['Progress', h('span.mono.wrap', printable(run.progress, Infinity))],
    run.key !== null && ['Key', printable(run.key, Infinity)],
    run.parent && ['Parent', runLink(keyspace, run.parent)],
    children && ['Children', `${count(ended)} of ${count(children)} ended, ${count(failed)} failed or cancelled`],
    run.version !== null && ['Version of the code', run.version],
    run.created_ms !== null && ['Started', time(run.created_ms)],
    run.ended_ms !== null && ['Ended', time(run.ended_ms)],
  ]);
}

/** @param {Address} address @param {Run} run @param {Step[]} steps @param {() => unknown} after */
function actions(address, run, steps, after) {
  const awaited = steps.find((step) => step.name === run.waits_for && step.kind === 'wait')?.name ?? '';
  const [isOver, hasFailed] = [hasEnded(run), run.state === 'failed'];
  return [
    (!isOver || hasFailed) && button('Send a signal', () => signalRun(address, awaited, after)),
    hasFailed && button('Resume', () => resumeRun(address, after)),
    !isOver && button('Wake', () => wakeRun(address, after)),
    !isOver && button('Cancel the run', () => cancelRun(address, after), { kind: 'danger' }),
    isOver && button('Delete', () => deleteRun(address), { kind: 'danger' }),
  ];
}

/** @param {import('../../lib/router.js').Page} page @param {Address} address */
export function showRun(page, address) {
  const { keyspace, id } = address;
  const url = `${functionUrl(keyspace, address.function)}/run`;
  const body = h('div.stack');
  const rows = pager(() => refresh());
  let pagesMax = PAGES_AT_FIRST;
  let known = { status: '', steps: /** @type {Step[]} */ ([]), isComplete: true, readMs: 0 };
  page.root.append(body);

  /** Reads the later pages if the first page or the status has changed, or if they are old. @param {any} first */
  async function readSteps({ run, steps, next }) {
    const status = JSON.stringify([run, steps, pagesMax]);
    if (status === known.status && (hasEnded(run) || Date.now() - known.readMs < LATER_PAGES_MS)) return known;
    for (let pages = 1; next !== null && pages < pagesMax; pages += 1) {
      const more = await get(url, { id, after: next });
      [steps, next] = [[...steps, ...more.steps], more.next];
    }
    steps.sort((/** @type {Step} */ a, /** @type {Step} */ b) => a.number - b.number);
    return { status, steps, isComplete: next === null, readMs: Date.now() };
  }

  function readAll() {
    pagesMax = Infinity;
    return refresh();
  }

  const refresh = live(page.signal, body, 1000, async () => {
    const first = await get(url, { id });
    known = await readSteps(first);
    const [{ run, input, result }, { steps, isComplete }] = [first, known];
    const omitted = `The timeline has ${count(steps.length)} of ${plural(run.steps, 'step')}, the first by name.`;
    return [
      card(`Run ${printable(id, Infinity)}`, statusView(keyspace, run), actions(address, run, steps, refresh)),
      card('Timeline', [
        !isComplete && notice('info', omitted, h('p', button('Read all steps', readAll))),
        timeline(keyspace, run, steps, rows),
      ]),
      h('div.cols', card('Input', valueView(input)), result !== null && card('Result', valueView(result))),
    ];
  });
}
