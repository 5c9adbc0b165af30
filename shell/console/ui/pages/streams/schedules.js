// A stream's schedules, page by page, with the dialogs that store, show, pause, resume, run and delete one.
import { act, cli } from '../../lib/action.js';
import { path } from '../../lib/api.js';
import { dialog } from '../../lib/dialog.js';
import { h } from '../../lib/dom.js';
import { time } from '../../lib/format.js';
import { milliseconds } from '../../lib/typed.js';
import { badge, button, card, field, live, table } from '../../lib/ui.js';
import { printable } from '../../lib/value.js';
import { recordForm } from './append.js';
import { dueText, effectView, searchable, unreplaced } from './delayed.js';
import { contentView, text } from './records.js';
import { streamUrl } from './stream-actions.js';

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

/** @param {Schedule} schedule */
const times = ({ every_ms: ms, cron, zone }) =>
  ms === null ? [h('code', printable(cron ?? '')), ` in ${zone}`] : `every ${milliseconds.text(ms)}`;

/** @param {Selection} selection @param {() => unknown} after */
export function putSchedule(selection, after) {
  const [name, when] = [h('input', { required: true }), h('input.mono', { required: true })];
  const [zone, form] = [h('input', { placeholder: 'UTC' }), recordForm()];
  const isCron = () => /^@|\s/.test(when.value.trim());
  return act({
    title: `New schedule of ${selection.name}`,
    action: 'Save',
    body: [
      field('Name', name, 'The schedule replaces a schedule of this name.'),
      h(
        'div.form',
        field('Times', when, 'An interval such as 15m, or a cron expression such as 0 9 * * mon.'),
        field('Time zone', zone, 'For a cron expression, such as Europe/Berlin.'),
      ),
      form.element,
    ],
    command() {
      const flags = { [isCron() ? 'cron' : 'every-ms']: when.value.trim(), zone: zone.value.trim(), ...form.flags() };
      return cli(
        'schedule put',
        { ...flags, keyspace: selection.keyspace },
        selection.name,
        name.value,
        form.value.value,
      );
    },
    async run(once) {
      const timing = isCron() ? { cron: when.value.trim() } : { every_ms: milliseconds.read(when.value) };
      const json = { ...timing, zone: zone.value.trim() || undefined, record: form.read() };
      const { data } = await once('PUT', streamUrl(selection) + path`/schedules/${name.value}`, { json });
      const next = data.next_ms.length ? `It is next due at ${time(data.next_ms[0])}.` : 'It stays paused.';
      return `${data.found ? 'Replaced' : 'Created'} schedule ${printable(name.value)}. ${next}`;
    },
    after,
  });
}

/** @param {Selection} selection @param {Schedule} schedule */
const inspect = ({ keyspace, name }, schedule) =>
  dialog({
    title: `Schedule ${printable(schedule.name)}`,
    wide: true,
    body: h(
      'div.stack',
      contentView(schedule, [
        ['Times', times(schedule)],
        ['Next', schedule.paused ? badge('Paused') : schedule.next_ms.map((ms) => h('div', dueText(ms)))],
        ['Last', time(schedule.last_ms)],
        ['Partition', schedule.partition],
      ]),
      cli('schedule show', { keyspace }, name, schedule.name),
    ),
  });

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
  const list = searchable(selection, 'schedules', 'Name of a schedule', () => refresh());
  const after = () => Promise.all([refresh(), changed()]);
  const body = h('div');
  root.append(card('Schedules', body, list.search));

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

  const refresh = live(selection.signal, body, 3000, async () => {
    const { items, none, bar } = await list.load('schedules');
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
        /** @type {Schedule[]} */ (items),
        {
          label: 'Schedules',
          key: (schedule) => schedule.name,
          onselect: (schedule) => inspect(selection, schedule),
          empty: none,
        },
      ),
      bar,
    ];
  });
}
