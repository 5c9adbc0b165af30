// The dialogs that mend a queue: run a job now, cancel it, and return or cancel dead jobs.
import { act, cli, noEffect } from '../../lib/action.js';
import { get, path, request } from '../../lib/api.js';
import { h, render } from '../../lib/dom.js';
import { plural } from '../../lib/format.js';
import { facts } from '../../lib/ui.js';
import { text } from './records.js';

/** @typedef {import('./jobs.js').Job} Job */
/** @typedef {import('./jobs.js').State} State */
/** @typedef {import('./stream.js').Selection} Selection */
/** @typedef {'run' | 'cancel' | 'return'} Verb */

/** @param {Job} job */
export const jobName = (job) => `${job.partition}:${job.offset}`;

/** @param {Selection} selection @param {Verb} verb @param {import('../../lib/api.js').Options} options */
const send = async ({ keyspace, name }, verb, options, sender = request) =>
  (await sender('POST', path`/v1/keyspaces/${keyspace}/groups/${name}/jobs/${verb}`, options)).data;

/**
 * The list moves while the user reads it, so each dialog repeats the job's value.
 * @param {Selection} selection @param {Verb} verb @param {Job} job
 * @param {{title: string, action: string, name?: string, effect: string, done: string, unchanged: string}} words
 * @param {() => unknown} after
 */
function change(selection, verb, job, { effect, done, unchanged, ...words }, after) {
  const { stream, partition, offset } = job;
  return act({
    ...words,
    body: [h('p', effect), facts([['Value', h('span.mono.wrap', text(job.value_base64))]])],
    command: () => cli(`jobs ${verb}`, { partition, offset, keyspace: selection.keyspace }, selection.name, stream),
    async run(once) {
      const { changed, returned } = await send(selection, verb, { json: { stream, partition, offset } }, once);
      if (!changed && !returned) throw new Error(`Nothing has changed: ${unchanged}.`);
      return done;
    },
    after,
  });
}

/** @param {Selection} selection @param {State} state @param {Job} job @param {() => unknown} after */
export function runJob(selection, state, job, after) {
  const words = {
    title: `Run job ${jobName(job)} of ${job.stream}`,
    action: 'Run now',
    effect: `The job ${state === 'dying' ? 'gets another attempt' : 'stops waiting'}. The next free worker takes it.`,
    done: `Job ${jobName(job)} is ready.`,
    unchanged: `the job is no longer ${state}`,
  };
  return change(selection, 'run', job, words, after);
}

/** @param {Selection} selection @param {Job} job @param {() => unknown} after */
export function cancelJob(selection, job, after) {
  const words = {
    title: `Cancel job ${jobName(job)} of ${job.stream}`,
    action: 'Cancel the job',
    name: jobName(job),
    effect: 'The group never delivers the job again. A worker that has the job is fenced, but may still cause effects.',
    done: `Cancelled job ${jobName(job)}.`,
    unchanged: 'the job is already finished',
  };
  return change(selection, 'cancel', job, words, after);
}

/** @param {Selection} selection @param {Job} job @param {() => unknown} after */
export function returnJob(selection, job, after) {
  const words = {
    title: `Return job ${jobName(job)} of ${job.stream}`,
    action: 'Return',
    effect: 'The job runs again in this group, with new attempts.',
    done: `Returned job ${jobName(job)}.`,
    unchanged: 'the job was already returned or cancelled',
  };
  return change(selection, 'return', job, words, after);
}

/**
 * @param {Selection} selection @param {string} stream @param {number} dead The count of its dead jobs.
 * @param {() => unknown} after
 */
export function returnAll(selection, stream, dead, after) {
  const progress = h('div.muted', { role: 'status' });
  let returned = 0;
  const summary = () => `Returned ${plural(returned, 'job')}`;
  return act({
    title: `Return the dead jobs of ${stream}`,
    action: 'Return all',
    name: stream,
    body: [h('p', `${plural(dead, 'dead job')} will run again in this group, with new attempts.`), progress],
    command: () => cli('jobs return', { all: true, keyspace: selection.keyspace }, selection.name, stream),
    async run() {
      // Returned jobs can die again meanwhile, so the confirmed count bounds the returns.
      while (returned < dead) {
        const response = await send(selection, 'return', { json: { stream } });
        returned += response.returned;
        if (!response.more) break;
        render(progress, `${summary()} so far.`);
      }
      return returned ? `${summary()}.` : noEffect('the stream has no dead job');
    },
    after,
  });
}

/**
 * @param {Selection} selection @param {string} stream @param {number} dead The count of its dead jobs.
 * @param {() => unknown} after
 */
export function cancelAll(selection, stream, dead, after) {
  const { keyspace, name } = selection;
  const progress = h('div.muted', { role: 'status' });
  let cancelled = 0;
  const summary = () => `Cancelled ${plural(cancelled, 'dead job')}`;
  return act({
    title: `Cancel the dead jobs of ${stream}`,
    action: 'Cancel all',
    name: stream,
    body: [h('p', `${plural(dead, 'dead job')} will never run again in this group. Their records stay.`), progress],
    command: () => cli('jobs cancel', { 'all-dead': true, keyspace }, name, stream),
    async run() {
      const url = path`/v1/keyspaces/${keyspace}/groups/${name}/jobs`;
      let cursor;
      // Further jobs can die meanwhile, so the confirmed count bounds the cancellations.
      do {
        /** @type {{jobs: Job[], next: string?}} */
        const { jobs, next } = await get(url, { stream, state: 'dead', after: cursor, read: 'strong' });
        for (const { partition, offset } of jobs.slice(0, dead - cancelled)) {
          if ((await send(selection, 'cancel', { json: { stream, partition, offset } })).changed) cancelled += 1;
          render(progress, `${summary()} so far.`);
        }
        cursor = next;
      } while (cursor && cancelled < dead);
      return cancelled ? `${summary()}.` : noEffect('the stream has no dead job');
    },
    after,
  });
}
