// BullMQ's calls that handle many jobs at once. usage: large.js CHECK JOBS

import assert from "node:assert/strict";
import { FlowProducer, Queue, Worker } from "bullmq";
import Redis from "ioredis";

const BATCH = 1000;

const urls = process.env.REDIS_URLS.split(" ");
const onNode = (node) => ({ connection: { url: urls[node] } });
const queue = new Queue("large", onNode(0));
const store = new Redis(urls[0]);

const jobs = (length, more) => Array.from({ length }, (_, to) => ({ name: "mail", data: { to }, ...more }));
const storedJobs = async () => (await store.keys("bull:large:[0-9]*")).length;

async function add(count, opts = {}) {
  for (let left = count; left > 0; left -= BATCH) await queue.addBulk(jobs(Math.min(left, BATCH), { opts }));
  assert.equal(await queue.getWaitingCount(), count);
}

/** Runs a worker on each other node until they have completed this number of jobs, each in one run. */
async function work(count) {
  const runs = [];
  const run = async (job) => runs.push(job.id);
  const workers = [1, 2].map((node) => new Worker(queue.name, run, { ...onNode(node), concurrency: 50 }));
  let completed = 0;
  await new Promise((resolve, reject) => {
    for (const worker of workers) {
      worker.on("completed", () => ++completed === count && resolve());
      worker.on("failed", (_, error) => reject(error)).on("error", reject);
    }
  });
  await Promise.all(workers.map((worker) => worker.close()));
  assert.deepEqual([runs.length, new Set(runs).size], [count, count]);
  assert.equal(await queue.getJobCountByTypes("waiting", "active", "failed"), 0);
}

const checks = {
  async backlog(count) {
    await add(count);
    await work(count);
    assert.equal(await queue.getCompletedCount(), count);
  },
  /** The first job with `removeOnComplete` removes all old jobs in the script that completes it. */
  async trim(count) {
    await checks.backlog(count);
    await add(20, { removeOnComplete: 10 });
    await work(20);
    assert.equal(await storedJobs(), 10);
  },
  async drain(count) {
    await add(count);
    await queue.drain();
    assert.deepEqual([await queue.getWaitingCount(), await storedJobs()], [0, 0]);
  },
  async obliterate(count) {
    await add(count);
    await queue.obliterate();
    assert.deepEqual(await store.keys("bull:large:*"), []);
  },
  async flow(count) {
    const flows = new FlowProducer(onNode(0));
    const inQueue = { queueName: queue.name };
    const { job } = await flows.add({ name: "report", ...inQueue, children: jobs(count, inQueue) });
    assert.equal(await queue.getWaitingCount(), count);
    await work(count + 1);
    assert.equal(Object.keys(await job.getChildrenValues()).length, count);
    await flows.close();
  },
};

await checks[process.argv[2]](Number(process.argv[3]));
await Promise.all([queue.close(), store.quit()]);
