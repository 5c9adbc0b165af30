// A thread that renews the leases of jobs while a handler blocks the event loop. The process has one such thread.
//
// A late renewal is harmless, since a node refuses it once the attempt has a result. The thread also releases the jobs
// of a take whose response the event loop does not read, so that other workers get them.

import type { Worker } from 'node:worker_threads';
import { segment, writeJson } from './encoding.js';
import { notApplied } from './errors.js';
import { builtIn } from './host.js';
import type { JobToken, Member, Take } from './work.js';

/** The states of a job or a take in shared memory. They begin at 0. */
const [ENDED, GIVEN_UP] = [1, 2];

/** The thread's program is a text, so that no bundler or coverage tool can move or rewrite it. */
const PROGRAM = `
const { parentPort } = process.getBuiltinModule('node:worker_threads');
const SWEEP_MS = 100;
const watched = new Set();
let timer;

parentPort.on('message', (order) => {
  const now = performance.now();
  watched.add({ ...order, dueAt: now + order.leaseMs / 2, endsAt: now + order.limitMs });
  timer ??= setTimeout(sweep, SWEEP_MS);
});

function sweep() {
  const now = performance.now();
  for (const order of watched) {
    const open = [...order.ended.keys()].filter((at) => Atomics.load(order.ended, at) !== ${ENDED});
    if (open.length === 0 || now >= order.endsAt) watched.delete(order);
    else if (now >= order.dueAt) void attempt(order, order.take ? giveUp : renew, open);
  }
  timer = watched.size > 0 ? setTimeout(sweep, SWEEP_MS) : undefined;
}

async function renew(order, open) {
  const { results } = await work(order, '"results":[' + open.map((at) => order.results[at]) + ']');
  for (const [place, at] of open.entries()) if (results[place] !== 'applied') Atomics.store(order.ended, at, ${ENDED});
}

async function giveUp(order) {
  if (Atomics.compareExchange(order.ended, 0, 0, ${GIVEN_UP}) === ${ENDED}) return;
  const exactly = (_, value, { source }) => (typeof value === 'number' ? JSON.rawJSON(source) : value);
  const { jobs } = await work(order, order.take, exactly);
  const results = jobs.map(({ stream, partition, offset, token }) => ({ stream, partition, offset, token, action: 'release' }));
  if (jobs.length > 0 && !(await work(order, '"results":' + JSON.stringify(results))).results) throw new Error('refused');
  watched.delete(order);
}

async function work(order, fields, reviver) {
  return JSON.parse(await post(order, order.head + fields + '}', AbortSignal.timeout(order.attemptMs)), reviver);
}

async function attempt(order, step, open) {
  const sentAt = performance.now();
  order.dueAt = Infinity;
  try {
    await step(order, open);
    order.dueAt = sentAt + order.leaseMs / 3;
  } catch {
    order.urls.push(order.urls.shift());
    order.dueAt = sentAt + order.leaseMs / 30;
  }
}

async function post({ urls: [url], headers, tls }, body, signal) {
  if (!tls || !url.startsWith('https:')) {
    return (await fetch(url, { method: 'POST', headers, body, signal, redirect: 'manual' })).text();
  }
  const options = { method: 'POST', headers, signal, agent: false, ...tls };
  const response = await new Promise((resolve, reject) => {
    process.getBuiltinModule('node:https').request(url, options, resolve).on('error', reject).end(body);
  });
  return process.getBuiltinModule('node:stream/consumers').text(response);
}
`;

/** Null means that the runtime has no thread for this. */
let thread: Worker | null | undefined;

/** Starts the thread unless it runs. `report` hears of a runtime that has threads, but refuses this one. */
export function startStandby({ channel }: Member, report: (error: unknown) => void): void {
  if (thread !== undefined || !channel.transport.credentials.current.portable) return;
  const fail = (cause: unknown) => {
    thread = null;
    const detail = `no thread renews leases while the event loop is blocked: ${cause}`;
    report(notApplied('UNAVAILABLE', detail, 'allow worker threads, or choose a leaseMs above any blocking', cause));
  };
  try {
    const threads = builtIn('node:worker_threads');
    // The program's flags would run its preloads and hooks again in the thread.
    const options = threads && { eval: true, execArgv: [], env: { ...process.env, NODE_OPTIONS: '' } };
    thread = threads ? new threads.Worker(PROGRAM, options).on('error', fail) : null;
    thread?.unref();
  } catch (cause) {
    fail(cause);
  }
}

/**
 * Renews these jobs from half of their lease on, for at most `limitMs`. Returns a function that ends this for the job
 * at an index.
 */
export function standBy(member: Member, jobs: readonly JobToken[], limitMs: number): (at: number) => void {
  const results = jobs.map(({ stream, partition, offset, token }) =>
    writeJson({ stream, partition, offset, token, action: 'renew' }),
  );
  const ended = order(member, jobs.length, { results, limitMs });
  return (at) => void (ended && Atomics.store(ended, at, ENDED));
}

/**
 * Releases the jobs of this take after half of their lease. Returns a function that prevents this, or returns true if it
 * comes too late.
 */
export function standByTake(member: Member, { streams, id }: Take): () => boolean {
  const take = writeJson({ streams, max: 0, take_id: id, repeated: true }).slice(1, -1);
  const ended = order(member, 1, { take, limitMs: Infinity });
  return () => ended !== undefined && Atomics.exchange(ended, 0, ENDED) === GIVEN_UP;
}

/** Gives the thread an order with this number of states, and returns the states. */
function order(member: Member, count: number, fields: object): Int8Array | undefined {
  const { channel, group, name, leaseMs, attemptMs = leaseMs } = member;
  const { authorization, portable } = channel.transport.credentials.current;
  if (!thread || !portable || count === 0) return undefined;
  const ended = new Int8Array(new SharedArrayBuffer(count));
  thread.postMessage({
    urls: channel.transport.nodes.endpoints.map(
      (endpoint) => `${endpoint}${channel.path}/groups/${segment(group)}/work`,
    ),
    headers: authorization ? { authorization } : {},
    tls: portable.tls,
    head: `{"member":${JSON.stringify(name)},"lease_ms":${leaseMs},`,
    ...{ ended, leaseMs, attemptMs: Math.ceil(attemptMs), ...fields },
  });
  return ended;
}
