#!/usr/bin/env python3
"""Tests a Redis API with the Python client `redis`: connections, types, pipelines, transactions, expiry, scans,
queues, scripts, errors.

with_python.py URL

Prints a JSON object with the errors of each part. A part ends at its first error.
"""

import json
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

import redis

EXPIRY_MS = 400


def check(what, held):
    assert held, what


def strings(client):
    check("ping", client.ping())
    check("set and get", client.set("py:a", "1") and client.get("py:a") == "1")
    check("set if absent", client.set("py:a", "2", nx=True) is None and client.set("py:new", "2", nx=True))
    check("set and the value before", client.set("py:a", "3", get=True) == "1")
    check(
        "counters", client.incr("py:n", 5) == 5 and client.decr("py:n") == 4 and client.incrbyfloat("py:f", 0.1) == 0.1
    )
    check("a type per key", client.type("py:a") == "string" and client.type("py:none") == "none")


def collections(client):
    check(
        "a hash", client.hset("py:h", mapping={"a": 1, "b": 2}) == 2 and client.hgetall("py:h") == {"a": "1", "b": "2"}
    )
    check("a set", client.sadd("py:s", "a", "b", "a") == 2 and client.smembers("py:s") == {"a", "b"})
    check("a sorted set", client.zadd("py:z", {"a": 1.5, "b": 1}) == 2)
    check(
        "its order",
        client.zrange("py:z", 0, -1, withscores=True) in ([("b", 1.0), ("a", 1.5)], [["b", 1.0], ["a", 1.5]]),
    )
    try:
        client.incr("py:h")
        check("a hash is no number", False)
    except redis.ResponseError as error:
        check("a hash is no number", "WRONGTYPE" in str(error))


def channels(client):
    with client.pubsub() as listener:
        listener.subscribe("py:news")
        listener.psubscribe("py:n*")
        answers = [listener.get_message(timeout=5) for _ in range(2)]
        check("listening", [answer["type"] for answer in answers] == ["subscribe", "psubscribe"])
        check(
            "a message reaches both who name the channel and who name a pattern",
            client.publish("py:news", "hello") == 2,
        )
        messages = [listener.get_message(timeout=5) for _ in range(2)]
        check("as they asked for it", [message["type"] for message in messages] == ["message", "pmessage"])
        check("whole", {message["data"] for message in messages} == {"hello"})


def pipelines(client):
    with client.pipeline(transaction=False) as pipe:
        for number in range(300):
            pipe.set(f"py:many:{number}", number)
        check("300 commands at once", all(pipe.execute()))
    check(
        "a scan finds each once",
        sorted(client.scan_iter("py:many:*", count=17)) == sorted(f"py:many:{n}" for n in range(300)),
    )

    with client.pipeline() as pipe:
        # This is how Celery stores a result.
        check(
            "stored and published",
            pipe.setex("py:result", 100, "done").publish("py:result", "done").execute() == [True, 0],
        )


def several_keys(client: redis.Redis) -> None:
    check("many", client.mset({"py:x": 1, "py:y": 2}) and client.mget("py:x", "py:none", "py:y") == ["1", None, "2"])
    many = {f"py:more:{number}": str(number) for number in range(1200)}
    check("1200 keys in one command", client.mset(many) and client.mget(*many) == list(many.values()))
    check("and gone with one", client.delete(*many) == 1200)


def transfers(client: redis.Redis) -> None:
    def add():
        own = redis.Redis.from_url(sys.argv[1], decode_responses=True)
        for _ in range(20):
            own.transaction(lambda pipe: transfer(pipe), "py:one", "py:two")
        own.close()

    def transfer(pipe):
        one, other = int(pipe.get("py:one")), int(pipe.get("py:two"))
        pipe.multi()
        pipe.set("py:one", one - 1)
        pipe.set("py:two", other + 1)

    client.mset({"py:one": 100, "py:two": 0})
    with ThreadPoolExecutor(4) as threads:
        for added in [threads.submit(add) for _ in range(4)]:
            added.result()
    check("80 transfers by 4 clients, under WATCH", client.mget("py:one", "py:two") == ["20", "80"])


def expiry(client):
    began = time.monotonic()
    client.set("py:short", "x", px=EXPIRY_MS)
    client.set("py:long", "x", ex=1000)
    check(
        "a time to live",
        998 <= client.ttl("py:long") <= 1000 and client.ttl("py:a") == -1 and client.ttl("py:none") == -2,
    )
    while client.exists("py:short") and time.monotonic() - began < 10:
        time.sleep(0.01)
    took_ms = (time.monotonic() - began) * 1000
    check(f"{EXPIRY_MS} ms to live were {took_ms:.0f}", EXPIRY_MS <= took_ms < 10_000)
    check("persist", client.persist("py:long") and client.ttl("py:long") == -1)


def queues(client: redis.Redis) -> None:
    check("a list", client.rpush("py:jobs", "a", "b") == 2 and list(client.blpop("py:jobs")) == ["py:jobs", "a"])
    check("a blocking pop times out", client.brpop("py:none", 0.05) is None)
    entry = client.xadd("py:events", {"kind": "paid"})
    check("a stream", client.xrange("py:events") == [(entry, {"kind": "paid"})])
    for kind, keys in {"list": ["py:jobs"], "stream": ["py:events"], "hash": ["py:h"]}.items():
        check(f"a scan for the type {kind}", list(client.scan_iter(count=100, _type=kind)) == keys)


def scripts(client: redis.Redis) -> None:
    client.script_flush()
    add = client.register_script("return redis.call('INCRBY', KEYS[1], ARGV[1])")
    with client.pipeline() as pipe:
        add(["py:sum"], [2], pipe)
        check("a script in a transaction, and alone", pipe.execute() == [2] and add(["py:sum"], [3]) == 5)
    with client.lock("py:lock", timeout=100):
        check("a lock excludes others", not client.lock("py:lock").acquire(blocking=False))
        check("its expiry is counted", client.info("keyspace")["db0"]["expires"] == 2)
    check("and is released", not client.exists("py:lock"))


def others(client):
    check("info", client.info()["loading"] == 0 and client.info("keyspace")["db0"]["keys"] > 300)
    check("the client's name", client.client_setname("trial") and client.client_getname() == "trial")
    check("no eviction", client.info()["maxmemory_policy"] == "noeviction" and client.info()["used_memory"] > 0)
    check("the list of clients", "trial" in [each["name"] for each in client.client_list()])
    told = client.info()
    check(
        "info counts",
        told["arch_bits"] == 64 and told["connected_clients"] >= 1 and told["total_commands_processed"] > 100,
    )
    try:
        client.set("py:large", b"x" * 9_000_000)
        check("a value that is too large is refused", False)
    except redis.ResponseError as error:
        check("a value that is too large is refused with the limit", "the limits are" in str(error))
    check("and the connection lives on", client.ping())


def wait(client: redis.Redis) -> None:
    check("wait", client.wait(0, 100) >= 0)


def main():
    parts = strings, collections, channels, pipelines, several_keys, transfers, expiry, queues, scripts, others, wait
    errors = {part.__name__: "" for part in parts}
    for protocol in (2, 3):
        client = redis.Redis.from_url(sys.argv[1], decode_responses=True, protocol=protocol)
        client.flushdb()
        for part in parts:
            try:
                part(client)
            except Exception:
                errors[part.__name__] += f"with RESP{protocol}: {traceback.format_exc()}"
        client.close()
    print(json.dumps(errors))


if __name__ == "__main__":
    main()
