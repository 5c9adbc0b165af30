// A throw-away node for the tests of an application, and helpers for its jobs and durable functions.

import { spawn } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { stripVTControlCharacters } from 'node:util';
import { Client, type Contract } from './client.js';
import { type FunctionWorker, SERVE } from './durable.js';
import { randomHex } from './encoding.js';
import { invalid, notApplied } from './errors.js';
import type { Group } from './group.js';
import type { Job } from './job.js';
import type { Keyspace } from './keyspace.js';
import { decodeProblem } from './request.js';
import { QUEUE_PREFIX, WAIT_MS_MAX } from './runs.js';
import { sleep } from './scope.js';
import { SOURCE, type Source } from './work.js';
import type { Handler, Worker, WorkerOptions } from './worker.js';

const START_MS_MAX = 30_000;
const RATE_WAIT_MS_MAX = 30_000;
const LOOK_MS = 20;
/** A backoff that outlasts a test on any machine. */
const ENDLESS_BACKOFF_MS = 24 * 3_600_000;
const LOG_CHARACTERS_MAX = 4000;

type Prepared = [Worker, Handler, WorkerOptions?] | FunctionWorker;
type Work = Prepared | { worker(): FunctionWorker };

export interface TestServer {
  readonly endpoint: string;
  readonly client: Client;
  /** Runs a test in a new keyspace, and then deletes the keyspace. */
  withKeyspace<T>(test: (keyspace: Keyspace) => T | Promise<T>, contract?: Contract): Promise<T>;
  /**
   * Runs each worker with its handler until none has a ready job, also if handlers append jobs for each other. Returns
   * the errors of the jobs, but throws a handler's failed assertion. A failed job waits for `skipWaits`, whatever its
   * backoff. A durable function, or its worker, needs no handler. The call waits for the jobs that a rate holds back,
   * and fails with `DEADLINE_EXCEEDED` after 30 s of that.
   */
  runUntilIdle(...works: Work[]): Promise<unknown[]>;
  /**
   * Makes all delayed records jobs, and ends each backoff and snooze. Returns the number of these jobs, which are then
   * ready. Schedules keep their times: `runSchedule` appends their records. The call also closes the keys' breakers, but
   * their pauses and limits stay. It ends the sleeps and timeouts of runs too, and counts them.
   */
  skipWaits(keyspace: Keyspace): Promise<number>;
  /** Brings the end of each sleep, timeout and backoff of all runs nearer. Returns the number of these waits. */
  advanceTime(keyspace: Keyspace, ms: number): Promise<number>;
  /** Stops the node, and removes its data. */
  close(): Promise<void>;
}

/** Starts a node on a free port. The node also stops if this process dies. */
export async function startServer(binary = process.env.QUORATE_BINARY || 'quorate'): Promise<TestServer> {
  const directory = await mkdtemp(join(tmpdir(), 'quorate-'));
  const flags = ['--http', '127.0.0.1:0', '--ready-json', '--exit-on-stdin-close', '--log', 'warn'];
  // The node must not export its spans to the collector of the program's environment.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('OTEL_')));
  const node = spawn(binary, ['server', '--data-dir', directory, '--cluster-id', randomHex(16), ...flags], { env });
  let log = '';
  const record = (text: unknown) => {
    log = `${log}${text}`.slice(-LOG_CHARACTERS_MAX);
  };
  node.on('error', record).stderr.on('data', record);
  const exited = new Promise<undefined>((resolve) => node.on('close', () => resolve(undefined)));
  const stop = async () => {
    node.kill('SIGKILL');
    await exited;
    await rm(directory, { recursive: true, force: true });
  };

  const timer = setTimeout(() => node.kill('SIGKILL'), START_MS_MAX);
  const firstLine = new Promise<string>((resolve) => createInterface(node.stdout).once('line', resolve));
  const endpoint = (await Promise.race([firstLine, exited]))?.match(/"http":"(.+?)"/)?.[1];
  clearTimeout(timer);
  if (!endpoint) {
    await stop();
    throw notApplied(
      'UNAVAILABLE',
      `${binary} did not start: ${log}`,
      'put quorate on the PATH, or set QUORATE_BINARY',
    );
  }

  // Tests often share a busy machine.
  const client = new Client(endpoint, { timeoutMs: START_MS_MAX });
  let count = 0;
  return {
    endpoint,
    client,
    async withKeyspace(test, contract) {
      const keyspace = await client.createKeyspace(`test-${++count}`, contract);
      try {
        return await test(keyspace);
      } finally {
        await client.deleteKeyspace(keyspace.name);
      }
    },
    async runUntilIdle(...given) {
      const works = given.map((work) => ('worker' in work ? work.worker() : work));
      const workers = works.map((work) => (Array.isArray(work) ? work[0] : work));
      const sources = workers.map((worker) => worker[SOURCE]);
      const isOwn = workers.every((worker) => worker.endpoints.every((each) => each === endpoint));
      if (isOwn) return runUntilIdle(works, () => heldByRate(client, sources));
      throw invalid("the worker's client is not for this test server", "create the worker from the test's keyspace");
    },
    async skipWaits({ name }) {
      // The given client could be that of a production cluster.
      const [keyspace, streams] = [client.keyspace(name), await streamNames(endpoint, name)];
      const moved = await advanceTime(keyspace, streams, WAIT_MS_MAX);
      return moved + (await skipDelays(keyspace, streams)) + (await skipBackoffs(keyspace));
    },
    async advanceTime({ name }, ms) {
      return advanceTime(client.keyspace(name), await streamNames(endpoint, name), ms);
    },
    close() {
      client.close();
      return stop();
    },
  };
}

async function runUntilIdle(works: Prepared[], findHeld: () => Promise<string | undefined>): Promise<unknown[]> {
  const errors: unknown[] = [];
  let deadline = Infinity;
  // A rate may free a job just after a round, so the last round follows the check of the rates.
  for (let isLast = false; ;) {
    let hasWorked = false;
    for (const work of works) {
      const options = Array.isArray(work) ? work[2] : undefined;
      const onError = (error: unknown, job?: Job) => {
        if (job) errors.push(error);
        options?.onError?.(error, job);
      };
      const backoff = () => ENDLESS_BACKOFF_MS;
      const observed = { ...options, onError, backoff, signals: false, untilIdle: true };
      if (Array.isArray(work)) {
        const [worker, handler] = work;
        await worker.run((job) => {
          hasWorked = true;
          return handler(job);
        }, observed);
      } else if ((await work[SERVE](observed)) > 0) {
        hasWorked = true;
      }
      for (const error of errors) if (isAssertion(error)) throw error;
    }
    if (isLast && !hasWorked) return errors;
    const held: string | undefined = hasWorked ? undefined : await findHeld();
    isLast = !hasWorked && held === undefined;
    if (held === undefined) continue;
    deadline = Math.min(deadline, performance.now() + RATE_WAIT_MS_MAX);
    if (performance.now() >= deadline) {
      const detail = `a rate still holds back jobs of ${held} after ${RATE_WAIT_MS_MAX} ms`;
      throw notApplied('DEADLINE_EXCEEDED', detail, 'raise or unset rate and keyRate in the test');
    }
    await sleep(LOOK_MS);
  }
}

/** Returns a stream of the workers in which jobs wait for a rate. */
async function heldByRate(client: Client, sources: Source[]): Promise<string | undefined> {
  for (const { keyspace, group, streams } of sources) {
    for (const { stream, waiting, flow } of (await client.keyspace(keyspace).group(group).queues()).queues) {
      if (!flow || !streams.includes(stream) || (flow.blocked && flow.blocked !== 'rate')) continue;
      // An empty bucket blocks the queue even if no job is ready. A due retry shows only in its key.
      const isReady = flow.keys.worker || (waiting > 0 && (flow.unlabelled > 0 || !flow.fair));
      if (flow.keys.rate || (flow.blocked && isReady)) return stream;
    }
  }
  return undefined;
}

/** Knows the errors of `node:assert`, Chai, Vitest, Jest and Deno. Bun's `expect` marks only the message. */
function isAssertion(error: unknown): boolean {
  const { name, matcherResult, message } = Object(error);
  const isOfExpect = typeof message === 'string' && stripVTControlCharacters(message).startsWith('expect(');
  return name === 'AssertionError' || matcherResult !== undefined || isOfExpect;
}

async function streamNames(endpoint: string, name: string, after = ''): Promise<string[]> {
  const response = await fetch(`${endpoint}/v1/keyspaces/${name}/streams${after && `?after=${after}`}`);
  if (!response.ok) throw decodeProblem(response, await response.text());
  const { streams, next } = (await response.json()) as { streams: { name: string }[]; next: string | null };
  return [...streams.map((stream) => stream.name), ...(next ? await streamNames(endpoint, name, next) : [])];
}

async function advanceTime(keyspace: Keyspace, streams: string[], ms: number): Promise<number> {
  let count = 0;
  for (const queue of streams.filter(isQueue))
    count += await keyspace.function(queue.slice(QUEUE_PREFIX.length)).advanceTime(ms);
  return count;
}

/** The waits in a function's queue belong to runs, which `advanceTime` counts. */
function isQueue(stream: string): boolean {
  return stream.startsWith(QUEUE_PREFIX);
}

async function skipDelays(keyspace: Keyspace, streams: string[]): Promise<number> {
  const signal = AbortSignal.timeout(START_MS_MAX);
  let count = 0;
  for (const stream of streams.map((name) => keyspace.stream(name))) {
    for (const { id } of await Array.fromAsync(stream.delayed())) {
      if ((await stream.moveDelayed(id, { delayMs: 0 })).found && !isQueue(stream.name)) count++;
      // The leader appends a named record in a step of its own.
      while (await stream.getDelayed(id, { signal })) await sleep(LOOK_MS);
    }
  }
  return count;
}

async function wakeKeys(group: Group, stream: string): Promise<void> {
  const pages = [await group.keys(stream)];
  for (const { next } of pages) if (next) pages.push(await group.keys(stream, { after: next }));
  for (const { key, reason } of pages.flatMap(({ keys }) => keys)) {
    if (reason === 'snooze' || reason === 'breaker') await group.resume(stream, { key });
  }
}

async function skipBackoffs(keyspace: Keyspace): Promise<number> {
  let count = 0;
  for await (const { name, shared } of keyspace.groups()) {
    const group = keyspace.group(name);
    for (const { stream, flow } of shared ? (await group.queues()).queues : []) {
      if (flow?.keys.snooze || flow?.keys.breaker) await wakeKeys(group, stream);
      const pages = [await group.jobs(stream, 'retrying')];
      for (const { next } of pages) if (next) pages.push(await group.jobs(stream, 'retrying', { after: next }));
      for (const job of pages.flatMap(({ jobs }) => jobs)) {
        await group.runJob(job);
        if (!isQueue(stream)) count++;
      }
    }
  }
  return count;
}
