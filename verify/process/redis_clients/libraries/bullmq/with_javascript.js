// BullMQ: a worker if the argument is `worker`, and otherwise the producer's checks.

import assert from "node:assert/strict";
import { on } from "node:events";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";

const JOBS = 300;
const WAIT_MS = 90_000;

const options = { connection: { url: process.env.REDIS_URL } };
const onNode = (node) => ({ connection: { url: process.env.REDIS_URLS.split(" ")[node] } });

const processors = {
  square: (job) => job.data.number ** 2,
  report: () => ({ node: process.env.NODE_NUMBER, time: Date.now() }),
  total: async (job) => Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value),
  async fail(job) {
    await job.log(`attempt ${job.attemptsMade}`);
    await job.updateProgress(job.attemptsMade);
    if (job.attemptsMade < job.data.times) throw new Error("planned");
    return job.attemptsMade;
  },
};
const processJob = async (job) => processors[job.name](job);

/** Runs checks on a queue, and then removes the queue with its jobs. */
async function withQueue(name, check) {
  const queue = new Queue(name, options);
  const events = new QueueEvents(name, { ...options, lastEventId: "0" });
  for (const emitter of [queue, events]) emitter.setMaxListeners(0);
  await check(queue, async (job) => (await job).waitUntilFinished(events, WAIT_MS), events);
  await queue.obliterate({ force: true });
  assert.deepEqual(await queue.getJobs(), []);
  await Promise.all([queue.close(), events.close()]);
}

async function checkJobs(queue, result, events) {
  const numbers = [...Array(JOBS).keys()];
  const squares = numbers.map((number) => ({ name: "square", data: { number } }));
  const jobs = await queue.addBulk(squares);
  assert.deepEqual(await Promise.all(jobs.map(result)), numbers.map((number) => number ** 2));
  assert.deepEqual((await queue.getCompleted()).map((job) => job.attemptsStarted), Array(JOBS).fill(1));
  assert.equal((await queue.clean(0, 100, "completed")).length, 100);

  const sent = Date.now();
  assert.ok((await result(queue.add("report", {}, { delay: 1000 }))).time >= sent + 1000);

  const retries = { attempts: 3, backoff: { type: "exponential", delay: 100 } };
  const retried = await queue.add("fail", { times: 2 }, retries);
  assert.equal(await result(retried), 2);
  assert.deepEqual((await queue.getJobLogs(retried.id)).logs, ["attempt 0", "attempt 1", "attempt 2"]);
  await assert.rejects(result(queue.add("fail", { times: 3 }, retries)), /planned/);

  const flows = new FlowProducer(options);
  const children = squares.slice(0, 5).map((job) => ({ ...job, queueName: queue.name }));
  assert.equal(await result((await flows.add({ name: "total", queueName: queue.name, children })).job), 30);
  await flows.close();

  const completions = on(events, "completed");
  await queue.upsertJobScheduler("tick", { every: 200, limit: 3 }, { name: "report" });
  let ticks = 0;
  for await (const [{ jobId }] of completions) {
    if (jobId.startsWith("repeat:") && ++ticks === 3) break;
  }
}

async function checkOrder(queue, result) {
  await queue.pause();
  const add = (priority) => queue.add("report", {}, { priority, deduplication: { id: `p${priority}` } });
  const jobs = await Promise.all([3, 1, 2, 1].map(add));
  const order = [];
  const limiter = { max: 1, duration: 300 };
  const worker = new Worker(queue.name, async (job) => order.push(job.priority), { ...onNode(1), limiter });
  const resumed = Date.now();
  await queue.resume();
  await Promise.all(jobs.map(result));
  assert.deepEqual(order, [1, 2, 3]);
  assert.ok(Date.now() >= resumed + 2 * limiter.duration);
  await worker.close();
}

/** A worker takes a job and leaves. A worker on another node gets the job after its lock has expired. */
async function checkStalled(queue, result) {
  const job = await queue.add("square", { number: 7 });
  const leaving = new Worker(queue.name, null, { ...onNode(1), lockDuration: 300 });
  assert.equal((await leaving.getNextJob("token")).id, job.id);
  await leaving.close();
  const worker = new Worker(queue.name, processJob, { ...onNode(2), stalledInterval: 300 });
  assert.equal(await result(job), 49);
  await worker.close();
}

if (process.argv[2] === "worker") {
  for (const name of ["jobs", `node${process.env.NODE_NUMBER}`]) {
    new Worker(name, processJob, { ...options, concurrency: 5 }).on("error", console.error);
  }
} else {
  let version;
  for (const node of ["1", "2"]) {
    await withQueue(`node${node}`, async (queue, result) => {
      assert.equal((await result(queue.add("report", {}))).node, node);
      version = await queue.getVersion();
    });
  }
  await withQueue("jobs", checkJobs);
  await withQueue("ordered", checkOrder);
  await withQueue("stalled", checkStalled);
  console.log(`${version}: results, delays, retries, flows, schedulers, priorities, rate limits, stalled jobs`);
}
