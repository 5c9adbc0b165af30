// ioredis' cluster client and BullMQ, with one address. The node at that address is killed while jobs run.
// Arguments: the URL, the node's process ID, a hash tag that the node leads, and the number of jobs.
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as pause } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import { Cluster } from "ioredis";

const { hostname: host, port, username, password } = new URL(process.argv[2]);
const [pid, tag, count] = process.argv.slice(3).map(Number);
const connect = (options) =>
  new Cluster([{ host, port: Number(port) }], { redisOptions: { username, password }, ...options }).on("error", () => {});

const redis = connect();
const keys = Array.from({ length: 40 }, (_, number) => `io:${number}`);
await Promise.all(keys.map((key) => redis.set(key, key)));
const listed = await Promise.all(redis.nodes("master").map((node) => node.keys("io:*")));
assert.deepEqual(listed.flat().sort(), [...keys].sort());
assert.deepEqual((await redis.multi().incr("{io}a").incrby("{io}b", 2).exec()).flat(), [null, 1, null, 2]);

const subscriber = connect({ shardedSubscribers: true });
await once(subscriber, "ready");
await subscriber.ssubscribe("news");
const message = once(subscriber, "smessage");
assert.equal(await redis.spublish("news", "hello"), 1);
const [channel, text] = await message;
assert.deepEqual([channel, text], ["news", "hello"]);
subscriber.disconnect();

const options = { connection: redis, prefix: `{${tag}}` };
const queue = new Queue("jobs", options).on("error", () => {});
const done = new Set();
const work = async (job) => {
  if (!done.has(job.data) && done.add(job.data).size === Math.floor(count / 3)) process.kill(pid, "SIGKILL");
};
// A job whose reply is lost with the node returns as a stalled job.
const timing = { lockDuration: 5000, stalledInterval: 2000, maxStalledCount: 5 };
new Worker("jobs", work, { ...options, ...timing, concurrency: 4 }).on("error", () => {});
for (let number = 1; number <= count; number++) await queue.add("job", number, { jobId: `job-${number}` });
while ((await queue.getCompletedCount()) < count) await pause(100);
assert.equal(done.size, count);
assert.deepEqual(await Promise.all(keys.map((key) => redis.get(key))), keys);
process.exit(0);
