// Adds and completes empty BullMQ jobs: with_javascript.js SECONDS CONCURRENCY PRODUCER_PORT WORKER_PORT.
// Prints the number of completed jobs, and the seconds that they took.

import { Queue, Worker } from "bullmq";

const [seconds, concurrency, producerPort, workerPort] = process.argv.slice(2).map(Number);
const connection = (port) => ({ host: "127.0.0.1", port });

function fail(error) {
  console.error(error);
  process.exit(1);
}

const queue = new Queue("bench", { connection: connection(producerPort) }).on("error", fail);
const worker = new Worker("bench", async () => {}, { connection: connection(workerPort), concurrency });
worker.on("error", fail).on("failed", (_job, error) => fail(error));
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

const started = performance.now();
const elapsed = () => (performance.now() - started) / 1000;
let added = 0;
let completed = 0;

function add() {
  added += 1;
  queue.add("job", { payload: "x".repeat(64) }, { removeOnComplete: true }).catch(fail);
}

// Each completed job is replaced, so the queue has a constant length.
worker.on("completed", () => {
  completed += 1;
  if (elapsed() < seconds) {
    add();
  } else if (completed === added) {
    process.stdout.write(`${completed} ${elapsed()}\n`, () => process.exit(0));
  }
});
while (added < 2 * concurrency) add();
