// The table's worker in TypeScript. `columns.py` describes its arguments and behaviours.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import { type Job, txn } from '../src/index.js';
import { clientFromEnv } from '../src/node.js';

const LOOK_MS = 50;
const [stream = '', leaseMs, graceMs, gate = ''] = process.argv.slice(2);

async function handle(job: Job): Promise<void> {
  const { text, attempt, signal } = job;
  writeSync(1, `begun ${text} ${attempt}\n`);
  if (text === 'raises') throw new Error('a bad job');
  while (text === 'blocks' && !existsSync(gate)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, LOOK_MS);
  while (['waits', 'finishes'].includes(text) && !existsSync(gate)) await setTimeout(LOOK_MS, undefined, { signal });
  if (text === 'finishes') await job.finish({ then: [txn.increment(stream)] });
  if (text === 'child') {
    const [code, ending] = await once(spawn('sh', ['-c', process.env.CHILD ?? ''], { stdio: 'inherit' }), 'exit');
    // The errors of `execFile` have the same property.
    if (code !== 0) throw Object.assign(new Error('the child has failed'), { signal: ending });
  }
}

const worker = clientFromEnv().keyspace().group('workers').worker(stream);
await worker.run(handle, { leaseMs: Number(leaseMs), graceMs: Number(graceMs) });
