// ioredis follows Sentinel to a new master, and learns the other sentinels from the first. applications.py describes the
// arguments.
import assert from "node:assert/strict";
import { once } from "node:events";
import { Redis } from "ioredis";

const [addresses, username, password] = process.argv.slice(3);
const [host, port] = addresses.split(",")[0].split(":");
const login = { username, password, sentinelUsername: username, sentinelPassword: password };
const redis = new Redis({ name: "mymaster", sentinels: [{ host, port: Number(port) }], ...login });
await redis.set("javascript", "before");
console.log("ready");
await once(process.stdin.resume(), "end");
assert.equal(await redis.getset("javascript", "after"), "before");
console.log("continues");
redis.disconnect();
