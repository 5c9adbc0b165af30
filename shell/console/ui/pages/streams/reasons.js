// The reasons why a key or a whole queue starts no job, in plain words.
import { duration, plural, sentence } from '../../lib/format.js';
import { badge, notice } from '../../lib/ui.js';
import { limitText } from './limits.js';

/** @typedef {import('../../lib/dom.js').Child} Child */
/** @typedef {import('./limits.js').Flow} Flow */
/** @typedef {import('./job-keys.js').KeyState} KeyState */

/** The titles of the reasons that come from flow control. A further worker does not help such a key. */
const BLOCKS = {
  pause: 'Paused',
  snooze: 'Snoozed',
  breaker: 'Breaker open',
  order: 'Behind an earlier job',
  concurrency: 'At the limit of running jobs',
  rate: 'At the rate limit',
  open_jobs: 'Too many open jobs',
};
/** @type {Record<string, string>} */
export const REASONS = { worker: 'Ready', ...BLOCKS, backoff: 'In a backoff', no_job: 'No job to start' };

/** @param {Flow} flow */
const blockedKeys = ({ keys }) => Object.keys(BLOCKS).reduce((sum, reason) => sum + (keys[reason] ?? 0), 0);

/** A queue's cell in the list of streams. @param {Flow} flow */
export function blockedSummary(flow) {
  if (flow.blocked) return badge(REASONS[flow.blocked] ?? flow.blocked, 'warn');
  const total = blockedKeys(flow);
  return total ? plural(total, 'key') : '–';
}

/** Says what stops a blocked queue. @param {Flow} flow @param {Child} [more] */
export const queueNotice = (flow, more) =>
  flow.blocked && notice('warn', sentence(`no job starts, since ${queueReason(flow)}`), more);

/** Says that the queue or some of its keys are blocked. @param {Flow} flow @param {Child} more */
export function blockedNotice(flow, more) {
  const total = blockedKeys(flow);
  const title = `The jobs of ${plural(total, 'key')} are blocked, so further workers do not help them.`;
  return queueNotice(flow, more) || (total > 0 && notice('warn', title, more));
}

/** The clause that says what stops all keys of a blocked queue. @param {Flow} flow */
function queueReason({ blocked, concurrency, rate }) {
  if (blocked === 'pause') return 'the queue is paused';
  if (blocked === 'rate') return `the queue has used up its rate of ${limitText(rate)}`;
  return `the queue is at its limit of ${plural(concurrency ?? 0, 'running job')}`;
}

/** @param {KeyState} state @param {Flow} flow */
export function keyReason({ reason, due_in_ms, failures, limits, running, dying, dead }, flow) {
  const due = due_in_ms ? `in ${duration(due_in_ms)}` : 'now';
  switch (reason) {
    case 'worker':
      return flow.blocked ? `It is ready, but ${queueReason(flow)}.` : 'It is ready, and waits for a worker.';
    case 'pause':
      return 'It is paused until you resume it.';
    case 'snooze':
      return `A worker has snoozed it. The snooze ends ${due}.`;
    case 'breaker': {
      const probe = due_in_ms === null ? 'No job starts while another runs' : `One job may try again ${due}`;
      return `Its breaker is open after ${plural(failures, 'failure')} in a row. ${probe}.`;
    }
    case 'order':
      if (dead || dying)
        return 'Its jobs run in order, and an earlier job is dead or dying. Run that job again, or cancel it.';
      return `Its jobs run in order, and an earlier job ${running ? 'is running' : `may retry ${due}`}.`;
    case 'concurrency':
      return `It is at its limit of ${plural(limits.key_concurrency ?? running, 'running job')}.`;
    case 'rate':
      return `It has used up its rate of ${limitText(limits.key_rate)}. The next job may start ${due}.`;
    case 'open_jobs':
      return 'The partition has too many running, retrying and dead jobs, so the key must first finish its own.';
    case 'backoff':
      return `Its jobs wait for their own backoffs or snoozes. The first may start ${due}.`;
    case 'no_job':
      return 'It has no job to start.';
    default:
      return reason;
  }
}
