// A keyspace's reshard: its preview and start, its progress, its cancellation, and its outcome.
import { act, cli, noEffect } from '../../lib/action.js';
import { get, isAbort, path, request } from '../../lib/api.js';
import { h, render } from '../../lib/dom.js';
import { problemView, withCode } from '../../lib/explain.js';
import { bytes, count, duration, nodeList, parseCount, plural, sentence, time } from '../../lib/format.js';
import { badge, button, card, facts, field, keyspacePicker, live, meter, notice, select } from '../../lib/ui.js';

/**
 * @typedef {{id: number, keyspace: string, from_shards: number, shards: number, hash: string, phase: string,
 *   attempt: number, started_ms: number, ended_ms: number?, pause_ms: number?, keys: number, changes: string[],
 *   message: string, error: {next_step: string}?, progress: {pass: number, comparing: boolean, rows: number,
 *   rows_left: number, expected_pause_ms: number?, write_delay_ms: number}}} Job
 */

/** @type {Record<string, import('../../lib/ui.js').Tone>} */
const TONES = { copying: 'info', preparing: 'info', paused: 'warn', done: 'ok', failed: 'bad' };
/** Time limit of a preview and of a start, which ask every node. */
const ASK_MS = 15_000;
/** The kinds of data that a reshard can leave behind. */
const DROPPABLE = ['idempotency-keys', 'leases', 'streams', 'provisional-writes', 'reservations'];

const lines = (/** @type {string[]} */ texts) => texts.map((text) => h('p', withCode(sentence(text))));

/** @param {any} plan */
function planView(plan) {
  const spare = plan.spare_bytes === null ? '' : `, of ${bytes(plan.spare_bytes)} to spare`;
  const silent = `Without a response, the clients and the disk space of ${nodeList(plan.silent_nodes)} are unknown.`;
  return [
    plan.obstacles.length > 0 && notice('bad', 'Obstacles', lines(plan.obstacles)),
    plan.silent_nodes.length > 0 && notice('warn', null, silent),
    facts([
      ['New shards', `${count(plan.shards)}, with the hash ${plan.hash}`],
      ['To copy', `${plural(plan.keys, 'key')} and ${bytes(plan.bytes)}`],
      ['Into each shard', `up to ${plural(plan.idempotency_keys, 'idempotency key')}`],
      ['Time', `roughly ${duration(plan.estimated_seconds * 1000)} while the keyspace serves, and a short pause`],
      ['Disk', `about ${bytes(plan.disk_bytes)} more on each node${spare}`],
    ]),
    notice('info', 'Afterwards', lines(plan.effects)),
  ];
}

/**
 * Shows the preview while the user chooses, and starts the reshard.
 * @param {string} name @param {() => unknown} after
 */
function begin(name, after) {
  const url = path`/v1/keyspaces/${name}/reshard`;
  const shards = h('input', { inputmode: 'numeric', required: true });
  const pauseMax = h('input', { inputmode: 'numeric' });
  const hash = select([['', 'slots after one shard, otherwise unchanged'], 'slots', 'xxh3'], '');
  const [force, withoutStandby, ...drops] = [0, 1, ...DROPPABLE].map(() => h('input', { type: 'checkbox' }));
  const dropped = () => DROPPABLE.filter((_, at) => drops[at].checked);
  const preview = h('div.stack', { 'aria-live': 'polite' });
  const headers = { 'Quorate-Timeout-Ms': String(ASK_MS) };
  let turn = 0;

  /** @param {HTMLInputElement} input @param {string} what */
  const numberIn = (input, what) => {
    const digits = parseCount(input.value);
    if (digits === null) throw new Error(`${what} must be a whole number.`);
    return Number(digits);
  };
  const wanted = () => ({
    shards: numberIn(shards, 'The number of shards'),
    hash: hash.value || undefined,
    drop: dropped(),
    force: force.checked,
    without_standby: withoutStandby.checked,
    pause_max_ms: pauseMax.value ? numberIn(pauseMax, 'The longest pause') : undefined,
  });
  const oninput = async () => {
    const mine = ++turn;
    render(preview, shards.value && h('p.loading', 'Asking the nodes…'));
    if (!shards.value) return;
    try {
      const { data } = await request('POST', `${url}/plan`, { json: wanted(), headers });
      if (mine === turn) render(preview, planView(data));
    } catch (error) {
      if (mine === turn && !isAbort(error)) render(preview, problemView(error));
    }
  };
  const more = h(
    'div.stack',
    field('Hash', hash),
    field('Longest pause in milliseconds', pauseMax, 'The reshard fails instead of a longer pause.'),
    h('label.check', force, 'Continue although clients would break, or space seems short'),
    h('label.check', withoutStandby, 'Do not wait for the standby nodes, so that a promotion may lose the keyspace'),
    DROPPABLE.map((kind, at) => h('label.check', drops[at], `Lose the ${kind.replace('-', ' ')}`)),
  );
  const command = () => {
    const [digits, pause] = [shards, pauseMax].map((input) => parseCount(input.value));
    const choices = { shards: digits ?? 'N', hash: hash.value, drop: dropped().join(','), force: force.checked };
    const waits = { 'without-standby': withoutStandby.checked, 'pause-max': pause && `${pause}ms`, detach: true };
    return cli('keyspace reshard', { ...choices, ...waits }, name);
  };
  return act({
    title: `Reshard ${name}`,
    action: 'Begin',
    name,
    body: h('div.stack', { oninput }, field('Shards', shards), h('details', h('summary', 'More'), more), preview),
    command,
    run: async () => {
      // A repetition finds the running reshard, so the request needs no idempotency key.
      const { data } = await request('POST', `${url}/start`, { json: wanted(), headers });
      return `The cluster reshards ${name} into ${plural(data.shards, 'shard')}`;
    },
    after,
  });
}

/** @param {string} name @param {string} kind @param {number} number @param {() => unknown} after */
function cancelRow(name, kind, number, after) {
  const confirm = () =>
    act({
      title: `Cancel the ${kind} of ${name}`,
      action: `Cancel the ${kind}`,
      body: h('p', 'The nodes remove the new shards, and the old shards serve with all their data.'),
      command: () => cli('keyspace reshard', { cancel: true }, name),
      run: async () => {
        const { data } = await request('DELETE', path`/v1/keyspaces/${name}/reshard`, { query: { reshard: number } });
        return data.cancelled ? `The ${kind} is cancelled` : noEffect(`the ${kind} had already ended`);
      },
      after,
    });
  return h('div.row', button(`Cancel the ${kind}`, confirm, { icon: 'cross' }));
}

/** @param {Job} job */
function jobView({ phase, progress, ended_ms, ...job }) {
  const isRunning = ended_ms === null;
  const work = `${progress.comparing ? 'Comparison after pass' : 'Pass'} ${progress.pass}`;
  const done = progress.rows ? 1 - progress.rows_left / progress.rows : 0;
  return [
    h('div.row', badge(phase, TONES[phase]), h('span.grow', withCode(sentence(job.message)))),
    job.error && h('p', withCode(sentence(job.error.next_step))),
    phase === 'copying' && progress.rows > 0 && h('div', `${work}: ${Math.floor(done * 100)} %`, meter(done, work)),
    facts([
      ['Shards', `from ${job.from_shards} to ${job.shards}, with the hash ${job.hash}`],
      ['Started', time(job.started_ms)],
      !isRunning && ['Ended', `${time(ended_ms)}, after ${duration(Math.max(ended_ms - job.started_ms, 0))}`],
      isRunning && progress.expected_pause_ms !== null && ['Expected pause', duration(progress.expected_pause_ms)],
      job.pause_ms !== null && ['Pause', duration(job.pause_ms)],
      phase === 'done' && ['Keys', count(job.keys)],
      job.attempt > 1 && ['Attempt', job.attempt],
    ]),
    job.changes.length > 0 && notice('info', null, lines(job.changes)),
  ];
}

/** The card of the keyspace in the URL. @param {import('../../lib/router.js').Page} page @param {number} refreshMs */
export async function reshardCard(page, refreshMs) {
  const { name, picker } = await keyspacePicker(page, ({ contract }) => contract.replication === 'raft');
  const el = h('div.stack');
  /** @type {() => unknown} */
  const refresh = live(page.signal, el, refreshMs, async () => {
    /** @type {{job: Job?, running: {number: number, shards: number, is_restore: boolean}?}} */
    const { job, running } = await get(path`/v1/keyspaces/${name}/reshard`);
    if (job?.ended_ms === null) return [jobView(job), cancelRow(name, 'reshard', job.id, refresh)];
    if (running) {
      const kind = running.is_restore ? 'restore' : 'reshard';
      const text = `A command fills ${plural(running.shards, 'new shard')} of ${name} for a ${kind}.`;
      return [h('p', text), cancelRow(name, kind, running.number, refresh)];
    }
    const { contract } = await get(path`/v1/keyspaces/${name}`);
    const state = h('span.grow', `Keyspace ${name} has ${plural(contract.shards, 'shard')}.`);
    const start = button('Reshard', () => begin(name, refresh), { icon: 'grid' });
    return [h('div.row', state, start), job && [h('h3', 'Last reshard'), jobView(job)]];
  });
  return card('Reshard', el, picker);
}
