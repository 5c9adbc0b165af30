// A thread that renews the leases of jobs while a handler blocks the event loop. The process has one such thread.
//
// A late renewal is harmless, since a node refuses it once the attempt has a result.

import type { Worker } from 'node:worker_threads';
import { segment, writeJson } from './encoding.js';
import { notApplied } from './errors.js';
import { builtIn } from './host.js';
import type { JobToken, Member } from './work.js';

/** The thread's program is a text, so that no bundler or coverage tool can move or rewrite it. */
const PROGRAM = `
const { parentPort } = process.getBuiltinModule('node:worker_threads');
const SWEEP_MS = 50;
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
    const open = [...order.results.keys()].filter((at) => Atomics.load(order.ended, at) === 0);
    if (open.length === 0 || now >= order.endsAt) watched.delete(order);
    else if (now >= order.dueAt) void renew(order, open);
  }
  timer = watched.size > 0 ? setTimeout(sweep, SWEEP_MS) : undefined;
}

async function renew(order, open) {
  const [sentAt, body] = [performance.now(), order.head + open.map((at) => order.results[at]) + ']}'];
  order.dueAt = Infinity;
  try {
    const { results } = JSON.parse(await post(order, body, AbortSignal.timeout(order.attemptMs)));
    for (const [place, at] of open.entries()) if (results[place] !== 'applied') Atomics.store(order.ended, at, 1);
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
    // The program's flags could load its hooks into the thread.
    thread = threads ? new threads.Worker(PROGRAM, { eval: true, execArgv: [] }).on('error', fail) : null;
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
  const { channel, group, name, leaseMs, attemptMs = leaseMs } = member;
  const { authorization, portable } = channel.transport.credentials.current;
  if (!thread || !portable || jobs.length === 0) return () => {};
  const ended = new Int8Array(new SharedArrayBuffer(jobs.length));
  thread.postMessage({
    urls: channel.transport.nodes.endpoints.map(
      (endpoint) => `${endpoint}${channel.path}/groups/${segment(group)}/work`,
    ),
    headers: authorization ? { authorization } : {},
    tls: portable.tls,
    head: `{"member":${JSON.stringify(name)},"lease_ms":${leaseMs},"results":[`,
    results: jobs.map(({ stream, partition, offset, token }) =>
      writeJson({ stream, partition, offset, token, action: 'renew' }),
    ),
    ...{ ended, leaseMs, limitMs, attemptMs: Math.ceil(attemptMs) },
  });
  return (at) => void Atomics.store(ended, at, 1);
}
