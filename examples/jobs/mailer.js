// An ordinary BullMQ application. It knows only the address of a Redis server.
//
//   node mailer.js work URL QUEUE CONCURRENCY       sends mails, and prints the name of each
//   node mailer.js produce URL QUEUE CONCURRENCY    queues mails, and prints the name of each that was acknowledged

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const [role, url, name, count] = process.argv.slice(2);
const concurrency = Number(count);
const connection = { url, retryStrategy: () => 100 };
const report = (error) => console.error(error.message);

async function send(job) {
  await sleep(20);
  console.log(job.id);
}

async function produce(queue) {
  for (;;) {
    // With its own ID, a job is added once even if the client sends it again after a reconnection.
    const options = { jobId: `mail-${randomUUID()}`, delay: 1000, removeOnComplete: true };
    await queue.add("welcome", { to: "ann@example.org" }, options).then((job) => console.log(job.id), report);
    await sleep(20);
  }
}

if (role === "work") {
  // A job whose worker lost its connection returns to the queue after about 3 s, instead of the default minute.
  const recovery = { lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 100, runRetryDelay: 100 };
  new Worker(name, send, { connection, concurrency, ...recovery }).on("error", report);
} else {
  const queue = new Queue(name, { connection }).on("error", report);
  await Promise.all(Array.from({ length: concurrency }, () => produce(queue)));
}
