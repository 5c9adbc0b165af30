// A stream's schedules, page by page, with the dialogs that pause, resume, run and delete one.
import { act, cli } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { h } from '../../lib/dom.js';
import { count, time } from '../../lib/format.js';
import { badge, button, card, empty, live, pager, table } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';
import { dueText, effectView, PAGE_ROWS, unreplaced } from './delayed.js';
import { read } from './reads.js';
import { text } from './records.js';

/** @typedef {import('./stream.js').Selection} Selection */
/**
 * @typedef {import('./delayed.js').Content & {name: string, every_ms: number?, cron: string?, zone: string?,
 *   paused: boolean, next_ms: number[], last_ms: number?}} Schedule
 */

const VERBS = {
  pause: { action: 'Pause', done: 'Paused', effect: 'The due times get no record until the schedule is resumed.' },
  resume: { action: 'Resume', done: 'Resumed', effect: 'The schedule continues at its next due time.' },
  run: { action: 'Run now', done: 'Ran', effect: 'The record is appended now. The due times stay as they are.' },
  delete: { action: 'Delete', done: 'Deleted', effect: 'The schedule appends no further record.' },
};
const UNITS_MS = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000 };

/** An interval has its largest whole unit, since a rounded interval would mislead. @param {Schedule} schedule */
function times({ every_ms: ms, cron, zone }) {
  if (ms === null) return [h('code', printable(cron ?? '')), ` in ${zone}`];
  const [unit, size] = Object.entries(UNITS_MS).find(([, one]) => ms % one === 0) ?? ['ms', 1];
  return `every ${count(ms / size)} ${unit}`;
}

/**
 * @param {Selection} selection @param {keyof typeof VERBS} verb @param {Schedule} schedule @param {() => unknown} after
 */
function change({ keyspace, name: stream }, verb, schedule, after) {
  const [{ action, done, effect }, { name }] = [VERBS[verb], schedule];
  const url = path`/v1/keyspaces/${keyspace}/streams/${stream}/schedules/${name}`;
  return act({
    title: `Schedule ${printable(name)} of ${stream}`,
    action,
    name: verb === 'delete' ? name : undefined,
    body: effectView(effect, schedule),
    command: () => cli(`schedule ${verb}`, { keyspace }, stream, name),
    async run(once) {
      const [method, target] = verb === 'delete' ? ['DELETE', url] : ['POST', `${url}/${verb}`];
      const { data } = await once(method, target, { headers: unreplaced(schedule) });
      if (!data.found && !data.appended) throw new Error('Nothing has changed: the schedule was deleted.');
      return `${done} schedule ${printable(name)}.`;
    },
    after,
  });
}

/** @param {Selection} selection @param {HTMLElement} root @param {() => unknown} changed */
export function schedulesView(selection, root, changed) {
  const { signal, keyspace, name } = selection;
  const pages = pager(() => refresh());
  const after = () => Promise.all([refresh(), changed()]);
  const body = h('div');
  root.append(card('Schedules', body));

  /** @param {Schedule} schedule */
  function actions(schedule) {
    /** @type {(keyof typeof VERBS)[]} */
    const verbs = [schedule.paused ? 'resume' : 'pause', 'run', 'delete'];
    const buttons = verbs.map((verb) => {
      const kind = verb === 'delete' ? 'danger' : undefined;
      return button(VERBS[verb].action, () => change(selection, verb, schedule, after), { kind });
    });
    return h('div.row.end.actions', buttons);
  }

  /** @param {Schedule} schedule */
  const nextTime = ({ paused, next_ms: [ms] }) => (paused ? badge('Paused') : ms === undefined ? '–' : dueText(ms));

  const refresh = live(signal, body, 3000, async () => {
    const url = path`/v1/keyspaces/${keyspace}/streams/${name}/schedules`;
    /** @type {{schedules: Schedule[], next: string?}} */
    const { schedules, next } = await read(url, { after: pages.cursor, limit: PAGE_ROWS }, signal);
    return [
      table(
        [
          { title: 'Name', class: 'mono wrap', cell: (schedule) => printable(schedule.name, 60) },
          { title: 'Times', class: 'wrap', cell: times },
          { title: 'Next', cell: nextTime },
          { title: 'Last', cell: (schedule) => time(schedule.last_ms) },
          { title: 'Value', class: 'mono wrap', cell: (schedule) => text(schedule.value_base64) },
          { title: '', class: 'num', cell: actions },
        ],
        schedules,
        {
          label: 'Schedules',
          key: (schedule) => schedule.name,
          empty: empty(`No schedules${pages.cursor ? ' on this page' : ''}`),
        },
      ),
      pages.view(next),
    ];
  });
}
