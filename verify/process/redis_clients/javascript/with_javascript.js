// Tests a Redis API with the JavaScript client `ioredis`: its start, strings, pipelines, transactions, scans, errors.
//
//     node with_javascript.js URL
//
// Prints a JSON object with the error of each check, which is empty after a pass.
import assert from "node:assert/strict";
import Redis from "ioredis";

const redis = new Redis(process.argv[2], { connectionName: "trial" });
const errors = {};

async function check(what, wanted, got) {
  try {
    assert.deepEqual(await got, wanted);
    errors[what] = "";
  } catch (error) {
    errors[what] = String(error);
  }
}

await check("flush", "OK", redis.flushdb());
await check("set and get", "1", redis.set("js:a", "1").then(() => redis.get("js:a")));
await check("set with options", null, redis.set("js:a", "2", "EX", 100, "NX"));
await check("a buffer", Buffer.from([0, 255, 13, 10]), redis.set("js:b", Buffer.from([0, 255, 13, 10])).then(() => redis.getBuffer("js:b")));
const counted = await Promise.all(Array.from({ length: 200 }, () => redis.incr("js:count")));
await check("200 at once, in order", Array.from({ length: 200 }, (_, at) => at + 1), counted);
await check("a pipeline", [[null, "OK"], [null, "x"], [null, 1]], redis.pipeline().set("js:p", "x").get("js:p").del("js:p").exec());
await check("a hash", { one: "1", two: "2" }, redis.hset("js:h", { one: 1, two: 2 }).then(() => redis.hgetall("js:h")));
await check("a sorted set", ["b", "2", "c", "3"], redis.zadd("js:z", 1, "a", 2, "b", 3, "c").then(() => redis.zrange("js:z", 1, -1, "WITHSCORES")));
await check("a transaction", [[null, "OK"], [null, 6]], redis.multi().set("js:n", 5).incr("js:n").exec());

const other = redis.duplicate();
await redis.watch("js:n");
await other.set("js:n", "changed");
await check("a transaction whose key changed", null, redis.multi().set("js:n", "mine").exec());
await check("nothing of it happened", "changed", redis.get("js:n"));

const numbered = (prefix) => Array.from({ length: 60 }, (_, at) => `${prefix}:${at}`);
const many = numbered("js:many");
await check("several keys", many, redis.mset(Object.fromEntries(many.map((key) => [key, key]))).then(() => redis.mget(many)));
await Promise.all(numbered("js:scan").map((key) => redis.set(key, 1)));
const found = new Set();
for await (const keys of redis.scanStream({ match: "js:scan:*", count: 7 })) keys.forEach((key) => found.add(key));
await check("a scan", 60, found.size);
await check("a script", 1, redis.eval("return 1", 0));
await check("a refusal with its reason", true, redis.call("LCS", "a", "b").catch((error) => /LCS is not supported/.test(error.message)));
await check("quit", "OK", other.quit());
await redis.quit();
console.log(JSON.stringify(errors));
