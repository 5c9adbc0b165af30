#!/usr/bin/env python3
"""Tests blocking commands, scripts and expiry of the Redis API on three nodes, also while nodes stop.

usage: queues.py BINARY [--only PART...]
"""

import re
import signal
import sys
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1] / "access"))

from fixture import with_users  # Extends the search path for the other modules.

# isort: split
import harness
from harness.api_clients import key_path
from harness.cluster import Cluster, wait_until
from harness.configuration import timing
from harness.resp import Connection, Error

NODES = range(3)
# The default election timeout, which the scripts exceed. Requests outlast an election on a busy machine.
TIMING = timing(election_min_ms=400, no_quorum_after_ms=15_000)
REQUESTS_MAX = 32
RUNAWAYS = [
    "while true do end",
    "while true do pcall(function() while true do end end) end",
    "while true do redis.call('INCR', 'effect') end",
    "local text = 'x' while true do text = text .. text end",
    "local text = ('\\0'):rep(2^11) for _ = 1, 12 do text = text .. text end while text <= text do end",
    "local text = ('x'):rep(2e5) while true do local longer = text .. 'x' .. #text end",
    "return string.find(string.rep('a', 300), string.rep('a*', 20) .. 'b')",
]


def equal(found: object, expected: object) -> None:
    assert found == expected, f"{found!r}, not {expected!r}"


def transact(client: Connection, commands: str) -> Any:
    """Returns the reply to EXEC after these commands, which semicolons separate."""
    return client.all(["MULTI"], *(command.split() for command in commands.split(";")), ["EXEC"])[-1]


def fails(reply: object, text: str) -> None:
    assert isinstance(reply, Error) and text in reply, f"{reply!r} is no error with {text!r}"


def one(nodes: Cluster, node: int, *command: object) -> object:
    connection = nodes.redis(None, node)
    try:
        return connection.one(*command)
    finally:
        connection.close()


def count_blocked(nodes: Cluster, node: int) -> int:
    return int(re.findall(r"blocked_clients:(\d+)", str(one(nodes, node, "INFO", "clients")))[0])


def block(nodes: Cluster, node: int, *command: object) -> Connection:
    """Returns a connection whose command is blocked."""
    before, connection = count_blocked(nodes, node), nodes.redis(None, node)
    connection.send(command)
    wait_until("a blocked client", lambda: count_blocked(nodes, node) > before, every=0.002)
    return connection


def wait_for_waiters(nodes: Cluster, leader: int, count: int) -> None:
    def has_all() -> bool:
        metrics = nodes.http(None, "GET", "/metrics", node=leader).body.decode()
        return sum(map(int, re.findall(r"^quorate_redis_waiters\S* (\d+)", metrics, re.M))) == count

    wait_until(f"{count} waiters at the leader", has_all)


def followers_of(nodes: Cluster) -> list[int]:
    leader = nodes.wait_leader()
    return [node for node in NODES if node != leader]


def order(nodes: Cluster) -> str:
    workers = [block(nodes, number % 3, "BLPOP", "jobs", 0) for number in range(4 * REQUESTS_MAX)]
    workers.pop(1).close()
    wait_for_waiters(nodes, nodes.wait_leader(), len(workers))
    for number, worker in enumerate(workers):
        equal(one(nodes, number % 2, "RPUSH", "jobs", number), 1)
        equal(worker.read(), [b"jobs", b"%d" % number])
    equal([count_blocked(nodes, node) for node in NODES], [0, 0, 0])
    return f"{len(workers)} workers were served in order, with a limit of {REQUESTS_MAX} requests on each node"


def endings(nodes: Cluster) -> str:
    node, other = followers_of(nodes)
    client, began = nodes.redis(None, node), time.monotonic()
    equal(client.all(["BLPOP", "jobs", 0.3], ["PING"]), [None, "PONG"])
    assert time.monotonic() - began >= 0.3, "the timeout was early"
    equal(client.all(["MULTI"], ["BLPOP", "jobs", 0], ["EXEC"])[-1], [None])
    for way in "TIMEOUT", "ERROR":
        client.send(["CLIENT", "ID"], ["BZPOPMIN", "jobs", 0])
        equal(one(nodes, node, "CLIENT", "UNBLOCK", client.read(), way), 1)
        equal(str(client.read()).split()[0], "None" if way == "TIMEOUT" else "UNBLOCKED")

    # The end of this connection is behind a further command, which must not run either.
    gone = block(nodes, node, "BLPOP", "jobs", 0)
    gone.send(["LPOP", "jobs"])
    gone.close()
    wait_until("the end of the wait", lambda: count_blocked(nodes, node) == 0)
    worker = block(nodes, node, "BLPOP", "jobs", 0)
    nodes.signal(node, signal.SIGTERM)
    equal(worker.file.read(), b"")
    equal(nodes.redis(None, other).all(["RPUSH", "jobs", "a"], ["BLPOP", "jobs", 5]), [1, [b"jobs", b"a"]])
    return "a timeout, CLIENT UNBLOCK, a closed connection and a shutdown each end a wait, and consume nothing"


def failover(nodes: Cluster) -> str:
    leader, followers = nodes.wait_leader(), followers_of(nodes)
    client, began = nodes.redis(None, followers[0]), time.monotonic()
    equal(client.all(["SET", "lock", 1, "EX", 10], ["SET", "session", 1, "EX", 1000]), ["OK", "OK"])
    acknowledged, ends_ms = time.monotonic(), client.one("PEXPIRETIME", "session")
    sha = one(nodes, leader, "SCRIPT", "LOAD", "return redis.call('RPUSH', 'jobs', ARGV[1])")
    workers = [block(nodes, followers[number % 2], "BLPOP", "jobs", 0) for number in range(6)]
    wait_until("half of the time to live", lambda: client.one("PTTL", "lock") < 5000)
    nodes.kill(leader)
    wait_for_waiters(nodes, nodes.wait_leader(followers), len(workers))
    for number, worker in enumerate(workers):
        equal(client.one("EVALSHA", sha, 0, number), 1)
        equal(worker.read(), [b"jobs", b"%d" % number])
    equal(client.one("PEXPIRETIME", "session"), ends_ms)
    while (asked := time.monotonic()) and client.one("GET", "lock") is not None:
        assert asked < acknowledged + 12, "the failover has extended the time to live"
    lived_s = time.monotonic() - began
    assert lived_s >= 10, f"the key expired after {lived_s:.3f} s"
    return f"workers keep their order, a loaded script stays, and a key of 10 s lived {lived_s:.2f} s"


def runaways(nodes: Cluster) -> str:
    def terms() -> list[int]:
        return [group["term"] for node in NODES for group in nodes.ask_json(node, "/v1/status")["groups"]]

    subscriber = nodes.redis(None)
    subscriber.one("SUBSCRIBE", "news")
    before, clients = terms(), [nodes.redis(None, node) for node in NODES for _ in range(3)]
    for script in RUNAWAYS:
        for client in clients:
            client.send(["EVAL", f"redis.call('SET', 'effect', 1) redis.call('PUBLISH', 'news', 'early') {script}", 0])
        for client in clients:
            fails(client.read(), "no effect")
    equal(one(nodes, 1, "EVAL", "redis.call('PUBLISH', 'news', 'last') return redis.call('EXISTS', 'effect')", 0), 0)
    equal(subscriber.read(), [b"message", b"news", b"last"])
    equal(terms(), before)
    return f"{len(RUNAWAYS) * len(clients)} scripts were stopped, without an effect or an election"


def script_cache(nodes: Cluster) -> str:
    sha = one(nodes, 0, "SCRIPT", "LOAD", "return 7")
    equal([one(nodes, node, "EVALSHA", sha, 0) for node in NODES], [7, 7, 7])
    fails(one(nodes, 0, "SCRIPT", "LOAD", "return ("), "compiling")
    nodes.stop()
    path = Path(nodes.folder, "node-2.toml")
    path.write_text(path.read_text().replace("[redis]", "[redis]\nscripts = false"))
    nodes.start().wait_ready()
    for command in ["EVAL", "return 1", 0], ["EVALSHA_RO", sha, 0], ["SCRIPT", "LOAD", "return 1"]:
        fails(one(nodes, 2, *command), "scripts = false")
    equal(nodes.redis(None, 1).all(["MULTI"], ["EVALSHA", sha, 0], ["EXEC"])[-1], [7])
    equal(one(nodes, 0, "SCRIPT", "EXISTS", sha, "0" * 40, "short"), [1, 0, 0])
    equal(one(nodes, 0, "SCRIPT", "FLUSH"), "OK")
    fails(one(nodes, 0, "EVALSHA", sha, 0), "NOSCRIPT")
    return "a loaded script reaches all nodes, and survives their restart"


def shards(nodes: Cluster) -> str:
    nodes.admin("PUT", "/v1/keyspaces/other", {"shards": 4})
    client, keys = nodes.redis(None), [f"key{number:02}" for number in range(40)]
    equal(client.one("SELECT", 1), "OK")
    equal(client.all(*(["RPUSH", key, key] for key in keys), *(["EXPIRE", key, 100] for key in keys)), [1] * 80)
    equal(client.one("SCAN", 0, "COUNT", 100, "TYPE", "list"), [b"0", [key.encode() for key in keys]])
    assert b"db1:keys=40,expires=40" in client.one("INFO", "keyspace")
    moved, refused = client.all(["LMOVE", "key00", "{key00}:done", "LEFT", "LEFT"], ["DEL", *keys])
    equal(moved, b"key00")
    fails(refused, "shard")
    equal(client.one("EVAL", "return redis.call('KEYS', KEYS[1])", 1, "{key00}*"), [b"{key00}:done"])
    fails(transact(client, "DEL key01; FLUSHDB"), "several shards")
    equal([transact(client, command) for command in ("DBSIZE", "FLUSHDB", "RANDOMKEY")], [[40], ["OK"], [None]])
    lease = nodes.admin("POST", "/v1/keyspaces/other/leases", {"ttl_ms": 100_000})["id"]
    for count, key in enumerate(keys, 1):
        nodes.admin("PUT", f"{key_path(key, 'other')}?lease={lease}", b"leased")
        equal(client.one("INCR", key + ":plain"), 1)
        assert b"db1:keys=%d,expires=%d," % (2 * count, count) in client.one("INFO", "keyspace")
    return "a pipeline spans shards, and a command does not"


def heads(nodes: Cluster) -> str:
    client = nodes.redis(None)
    equal(client.all(["HSET", "large", "a", "x" * 2**20, "b", "x" * 2**20], ["RPUSH", "jobs", "a"]), [2, 1])
    head = b"\xffqredis\x01ph" + (2).to_bytes(8, "little")
    nodes.admin("PUT", key_path("copy"), head)
    equal([nodes.http(None, "GET", key_path(key)).status for key in ("large", "jobs")], [400, 400])
    equal([nodes.http(None, "GET", key_path("copy")).body, client.one("GET", "copy")], [head, head])
    equal(client.one("SCAN", 0, "TYPE", "hash"), [b"0", [b"large"]])
    equal(client.all(["FLUSHDB"], ["HLEN", "large"], ["LLEN", "jobs"]), ["OK", 0, 0])
    return "a copy of a head is a string"


def beyond_limits(nodes: Cluster) -> str:
    client = nodes.redis(None, followers_of(nodes)[0])
    equal(client.all(["SADD", "set", *range(20_000)], ["SET", "other", 1, "EX", 600]), [20_000, "OK"])
    union = ["SUNIONSTORE", "union", *["set"] * 160]
    equal(client.one(*union), 20_000)
    equal(client.all(["MULTI"], ["INCR", "runs"], union, ["EXEC"])[-1], [1, 20_000])
    # A changed key keeps its deadline, a copy gets the same remaining time, and a due key is missing.
    equal(client.all(["EXPIRE", "set", 600], ["EXPIRE", "runs", 600], ["SET", "due", 1, "PX", 1]), [1, 1, "OK"])
    ends_ms = client.one("PEXPIRETIME", "runs")
    changes = [["INCR", "runs"], ["COPY", "other", "copy"], ["PERSIST", "other"], ["TTL", "set"], union]
    runs, copied, persisted, left_s, members = client.all(["MULTI"], *changes, ["EXEC"])[-1]
    equal([runs, copied, persisted, 500 < left_s <= 600, members], [2, 1, 1, True, 20_000])
    equal(client.all(["PEXPIRETIME", "runs"], ["TTL", "other"], ["TTL", "union"]), [ends_ms, -1, -1])
    assert 500 < client.one("TTL", "copy") <= 600
    equal(client.all(["MULTI"], ["INCR", "due"], union, ["EXEC"])[-1], [1, 20_000])
    # A new expiry is a deadline, since a granted lease would pause in an outage.
    equal(
        client.all(["MULTI"], ["SET", "new", 1, "EX", 600], ["EXPIRE", "runs", 60], union, ["EXEC"])[-1][:2], ["OK", 1]
    )
    assert 500 < client.one("TTL", "new") <= 600 and client.one("TTL", "runs") <= 60
    equal(nodes.admin("GET", "/v1/keyspaces/default/leases")["leases"], [])
    # Only a program finds or records a key that lives briefly.
    for first in [["WATCH", "brief"], ["MULTI"]], [["MULTI"], ["SET", "brief", 1], ["DEL", "brief"]]:
        fails(client.all(*first, union, ["EXEC"])[-1], "the work exceeds the limit")
    # Only a program knows the deadlines of fields.
    equal(client.one("HSETEX", "session", "EX", 600, "FIELDS", 1, "user", "ann"), 1)
    fails(client.all(["MULTI"], ["HSET", "session", "seen", 1], union, ["EXEC"])[-1], "the work exceeds the limit")
    # Only a program can read a set beyond the size of a value, which no program of release 0.2.0 meets.
    equal(client.one("SADD", "set", "x" * 2**20, "y" * 2**20), 2)
    fails(client.one(*union), "the work exceeds the limit")

    # Behind this much input, the node would not notice the end of the connection.
    worker = block(nodes, 0, "BLPOP", "jobs", 0)
    worker.send(*[["ECHO", b"x" * 2**20]] * 64)
    wait_until("the node has read the input", lambda: unread_bytes(worker) < 2**15)
    equal(client.one("RPUSH", "jobs", "job"), 1)
    fails(worker.read(), "OVERLOADED")
    equal(client.one("LLEN", "jobs"), 1)
    return "large commands of release 0.2.0 run outside the leader, and a client that may be gone pops nothing"


def due_fields(options: Namespace, folder: str, _dice: Random) -> str:
    """A tick is so long that several deletions fit into it on any machine."""
    tick_s, names = 0.25, range(10_000)
    settings = "[timing]\ntick_ms = 250\nno_quorum_after_ms = 30000"
    with Cluster(options.binary, folder, 1, settings=settings) as node:
        client = node.redis(None)

        def revision() -> int:
            return int(node.http(None, "GET", "/v1/keyspaces/default/keys").json()["receipt"]["revision"])

        for start in names[::1000]:
            client.one("HSET", "hash", *(word for name in names[start : start + 1000] for word in (name, 1)))
        client.one("HSET", "hash", "kept", 1)
        expiries = (["HPEXPIRE", "hash", 1, "FIELDS", 1000, *names[start : start + 1000]] for start in names[::1000])
        client.all(["MULTI"], *expiries, ["EXEC"])
        began_s, first = time.monotonic(), revision()
        wait_until("the fields are due", lambda: client.one("HLEN", "hash") == 1)
        equal(client.all(["HGETALL", "hash"], ["HRANDFIELD", "hash"]), [[b"kept", b"1"], b"kept"])
        wait_until("the deletions", lambda: len(node.http(None, "GET", key_path("hash")).body) < 30, 120)
        entries, ticks = revision() - first, (time.monotonic() - began_s) / tick_s
    assert entries > 1.5 * ticks + 5, f"{entries} entries in {ticks:.0f} ticks"
    return f"{len(names)} due fields are deleted with {entries} entries in {ticks:.0f} ticks"


def unread_bytes(connection: Connection) -> int:
    """The bytes in the kernel's queues at both ends of a connection."""
    port = f":{connection.socket.getsockname()[1]:04X}"
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(int(queue, 16) for row in rows if port in row[1] + row[2] for queue in row[4].split(":"))


def on_nodes(check: Callable[[Cluster], str]) -> harness.Part:
    def part(options: Namespace, folder: str, _dice: Random) -> str:
        settings = f"{TIMING}\n[limits]\npending_requests_max = {REQUESTS_MAX}\nscript_cpu_ms = 500"
        # Database 1 is the keyspace `other`, which a part may create.
        with with_users(options.binary, folder, len(NODES), False, ("default", "other"), settings) as nodes:
            return check(nodes)

    return part


if __name__ == "__main__":
    checks = [order, endings, failover, runaways, script_cache, shards, heads, beyond_limits]
    parts = {check.__name__.replace("_", "-"): on_nodes(check) for check in checks}
    harness.main_of_parts("queues", __doc__, {**parts, "due-fields": due_fields}, small_only=["due-fields"])
