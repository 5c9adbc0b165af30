// The dialogs of flow control: change limits, pause and resume, and cancel a key's backlog.
import { act, cli, noEffect } from '../../lib/action.js';
import { path, request } from '../../lib/api.js';
import { h, render } from '../../lib/dom.js';
import { plural } from '../../lib/format.js';
import { plainText, toPercent } from '../../lib/key.js';
import { button, facts } from '../../lib/ui.js';
import { fromBase64, printable } from '../../lib/value.js';
import { limitsForm } from './limits.js';
import { read } from './reads.js';

/** @typedef {import('./limits.js').KeyLimits & {key_base64: string}} Override */
/**
 * The queue that a view shows, with its newest counts. `after` refreshes the view.
 * @typedef {{selection: import('./stream.js').Selection, queue: import('./jobs.js').Queue,
 *   after: () => unknown}} Target
 */

const VERBS = {
  pause: {
    action: 'Pause',
    state: 'is paused',
    effect: 'No job starts until you resume. Running jobs continue, and new jobs are still accepted.',
  },
  resume: { action: 'Resume', state: 'is no longer paused', effect: 'The jobs may start again, within the limits.' },
};

/** @param {Target} target @param {string} route */
export const urlOf = ({ selection: { keyspace, name } }, route) =>
  `${path`/v1/keyspaces/${keyspace}/groups/${name}`}/${route}`;

/** A whole key, since keys often differ only in their ends. @param {string?} key In base64, as all keys here. */
export const keyView = (key) =>
  key ? printable(fromBase64(key), Infinity) : h('span.muted', key === null ? 'jobs without a key' : 'the empty key');

/** @param {Target} target @param {string} [key] */
const subject = ({ queue }, key) =>
  key === undefined ? `queue ${queue.stream}` : `key “${printable(fromBase64(key), 60)}”`;

/**
 * @param {Target} target @param {string} verb @param {string} [key]
 * @param {import('../../lib/action.js').Options} [options]
 */
function command({ selection: { keyspace, name }, queue }, verb, key, options) {
  const bytes = fromBase64(key ?? '');
  const text = plainText(bytes);
  const named = key === undefined ? {} : { key: [text ?? toPercent(bytes)], percent: text === null };
  return cli(`jobs ${verb}`, { ...named, ...options, keyspace }, name, queue.stream);
}

/**
 * @param {import('../../lib/once.js').Sender} once @param {Target} target @param {string | undefined} key
 * @param {object} changes
 */
const setFlow = (once, target, key, changes) =>
  once('PUT', urlOf(target, 'flow'), { json: { stream: target.queue.stream, key_base64: key, ...changes } });

/** @param {Target} target @param {string} [after] @returns {Promise<{overrides: Override[], next: string?}>} */
export const readOverrides = (target, after) =>
  read(urlOf(target, 'flow'), { stream: target.queue.stream, after }, target.selection.signal);

/**
 * The list of keys does not tell a key's own limits from the inherited limits.
 * @param {Target} target @param {string} key @param {string} [after] @returns {Promise<Partial<Override>>}
 */
async function overrideOf(target, key, after) {
  const { overrides, next } = await readOverrides(target, after);
  return overrides.find((one) => one.key_base64 === key) ?? (next === null ? {} : overrideOf(target, key, next));
}

/** @param {Target} target @param {string} [key] Without a key, the dialog changes the whole queue. */
export async function changeLimits(target, key) {
  const { flow } = target.queue;
  const form = key === undefined ? limitsForm(flow) : limitsForm(await overrideOf(target, key), flow);
  const blank = key === undefined ? 'sets no limit' : 'inherits the queue’s limit';
  return act({
    title: `Limits of the ${subject(target, key)}`,
    action: 'Save',
    body: [h('p', `An empty field ${blank}. A lower limit stops no running job.`), form.element],
    command: () => command(target, 'limit', key, form.flags()),
    async run(once) {
      await setFlow(once, target, key, form.read());
      return `Saved the limits of the ${subject(target, key)}.`;
    },
    after: target.after,
  });
}

/** @param {Target} target @param {keyof typeof VERBS} verb @param {string} [key] Without a key, the whole queue. */
export function changePause(target, verb, key) {
  const { action, state, effect } = VERBS[verb];
  const isReset = verb === 'resume' && key !== undefined;
  return act({
    title: `${action} the ${subject(target, key)}`,
    action,
    body: h('p', effect, isReset && ' The key’s snooze ends, and its breaker closes.'),
    command: () => command(target, verb, key),
    async run(once) {
      await setFlow(once, target, key, { paused: verb === 'pause' });
      // The response does not say whether anything has changed, so the message names only the new state.
      return `The ${subject(target, key)} ${state}.`;
    },
    after: target.after,
  });
}

/** @param {Target} target @param {string} key */
function cancelBacklog(target, key) {
  const { stream } = target.queue;
  const bytes = fromBase64(key);
  const progress = h('div.muted', { role: 'status' });
  let cancelled = 0;
  const summary = () => `Cancelled ${plural(cancelled, 'job')} of the ${subject(target, key)}`;
  return act({
    title: `Cancel the backlog of a key in ${stream}`,
    action: 'Cancel the backlog',
    name: (plainText(bytes) ?? toPercent(bytes)) || stream,
    body: [
      h(
        'p',
        'The group never delivers the key’s waiting, retrying, dying and dead jobs, including those that the list ',
        'lacks. Running jobs continue, and are retried if they fail.',
      ),
      facts([['Key', h('span.mono.wrap', keyView(key))]]),
      progress,
    ],
    command: () => command(target, 'cancel', key),
    async run() {
      /** @type {{ stream: string, key_base64: string, after?: string }} */
      const json = { stream, key_base64: key };
      for (;;) {
        const { data } = await request('POST', urlOf(target, 'keys/cancel'), { json });
        cancelled += data.cancelled;
        if (!data.next)
          return cancelled ? `${summary()}.` : noEffect(`the ${subject(target, key)} has no job to cancel`);
        json.after = data.next;
        render(progress, `${summary()} so far.`);
      }
    },
    after: target.after,
  });
}

/**
 * The buttons of a key.
 * @param {Target} target @param {string} key @param {boolean} isPaused
 * @param {boolean} [isStopped] Whether the key has a snooze or an open breaker, which a resumption ends too.
 */
export const keyActions = (target, key, isPaused, isStopped) =>
  h(
    'div.row.end.key-actions',
    (isPaused || isStopped) && button('Resume', () => changePause(target, 'resume', key)),
    !isPaused && button('Pause', () => changePause(target, 'pause', key)),
    button('Limits', () => changeLimits(target, key)),
    button('Cancel jobs', () => cancelBacklog(target, key), { kind: 'danger' }),
  );
