#!/usr/bin/env python3
"""Tests that three nodes without settings act as one Redis: its databases, its subscribers, and its outages.

usage: defaults.py BINARY [--only PART...]
"""

import re
import signal
import sys
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1] / "access"))

from fixture import with_users  # Extends the search path for the other modules.

# isort: split
import harness
from harness.api_clients import key_path
from harness.cluster import Cluster, wait_until
from harness.configuration import timing
from permissions import grant
from queues import NODES, equal, fails, transact


def created(nodes: Cluster) -> list[str]:
    names = (keyspace["name"] for keyspace in nodes.admin("GET", "/v1/keyspaces")["keyspaces"])
    return sorted(name for name in names if name.startswith("redis-"))


def databases(nodes: Cluster) -> str:
    client, other = nodes.redis(nodes.root, 0), nodes.redis(nodes.root, 1)
    equal(client.all(["SET", "job", 0], ["SELECT", 1], ["GET", "job"], ["FLUSHDB"]), ["OK", "OK", None, "OK"])
    equal(created(nodes), [])
    pool = [nodes.redis(nodes.root, number % 3) for number in range(30)]
    for connection in pool:
        connection.send(["SELECT", 1], ["INCR", "job"])
    equal({(connection.read(), connection.read()) for connection in pool}, {("OK", count + 1) for count in range(30)})
    equal(client.one("SELECT", 15), "OK")
    client.send(["BLPOP", "jobs", 0])
    wait_until("the keyspace of a blocked client", lambda: created(nodes) == ["redis-1", "redis-15"])
    equal(other.all(["SELECT", 15], ["RPUSH", "jobs", "a"]), ["OK", 1])
    equal(client.read(), [b"jobs", b"a"])

    for refused in [["SELECT", 16]], [["SELECT", "x"]], [["MULTI"], ["SELECT", 16], ["EXEC"]]:
        client.all(["SELECT", 0], *refused)
        for reply in client.all(["FLUSHDB"], ["FLUSHALL"], ["DEL", "job"], ["EVAL", "return 1", 0], ["SCAN", 0]):
            fails(reply, "SELECT was refused")
        equal(client.all(["PING"], ["SELECT", 0], ["GET", "job"]), ["PONG", "OK", b"0"])
    assert nodes.root
    late_login = nodes.redis(None).all(["SELECT", 1], ["AUTH", nodes.root.token], ["FLUSHDB"])
    fails(late_login[-1], "SELECT was refused")

    nodes.admin("PUT", "/v1/keyspaces/redis-2", {})
    nodes.admin("PUT", key_path("own", "redis-2"), b"kept")
    for reply in other.all(["SELECT", 2], ["GET", "own"], ["SET", "own", 1], ["FLUSHDB"])[1:]:
        fails(reply, "not created as a Redis database")
    equal(client.all(["FLUSHALL"], ["INFO", "keyspace"]), ["OK", b"# Keyspace\r\n"])
    nodes.admin("PATCH", "/v1/keyspaces/redis-2", {"redis_database": True})
    equal(client.all(["SELECT", 2], ["GET", "own"]), ["OK", b"kept"])
    wait_until("the keys in a plain INFO", lambda: b"db2:keys=1,expires=0,avg_ttl=0" in client.one("INFO"))

    grants = [grant("read", "redis-3", "keys"), grant("read", "redis-4", "keys"), grant("write", "redis-4", "keys")]
    ann = nodes.redis(nodes.add_user("ann", [dict(pairs) for pairs in grants]))
    equal(ann.all(["SELECT", 3], ["GET", "a"]), ["OK", None])
    for reply in ann.all(["SET", "a", 1], ["WATCH", "a"], ["XREAD", "BLOCK", 1, "STREAMS", "a", 0]):
        fails(reply, "NOPERM")
    equal(ann.all(["SELECT", 4], ["MULTI"], ["INCR", "a"], ["EXEC"])[-1], [1])
    equal(created(nodes), ["redis-1", "redis-15", "redis-2", "redis-4"])
    bob = nodes.redis(nodes.add_user("bob", [dict(grant(action, "default", "keys")) for action in ("read", "write")]))
    equal(bob.all(["SET", "a", 1], ["FLUSHALL"], ["GET", "a"]), ["OK", "OK", None])
    equal(ann.one("GET", "a"), b"1")
    return "only permitted writers create a database, and no command reaches another keyspace"


def flushes_in_programs(nodes: Cluster) -> str:
    client, script = nodes.redis(nodes.root), "redis.call('INCR', 'a') return redis.pcall(ARGV[1])"
    equal(client.all(["SET", "a", 0], ["SELECT", 1], ["SET", "a", 1]), ["OK"] * 3)
    fails(transact(client, "INCR a; SELECT 0; INCR a"), "EXECABORT")
    fails(transact(client, "HELLO 3; INCR a"), "EXECABORT")
    fails(client.one("EVAL", script, 0, "FLUSHALL"), "several databases")
    nodes.cli("keyspace", "protect", "redis-1")
    before, refusal, after = client.all(["INCR", "b"], ["EVAL", script, 0, "FLUSHDB"], ["INCR", "b"])
    equal((before, after), (1, 2))
    for reply in refusal, transact(client, "INCR a; FLUSHDB"), transact(client, "SELECT 0; INCR a; FLUSHALL"):
        fails(reply, "is protected")
    equal(client.all(["GET", "a"], ["SELECT", 0], ["GET", "a"]), [b"1", "OK", b"0"])
    bob = nodes.redis(nodes.add_user("bob", [dict(grant(action, "default", "keys")) for action in ("read", "write")]))
    fails(transact(bob, "SELECT 1; GET a"), "EXECABORT")
    equal(bob.all(["EVAL", script, 0, "FLUSHDB"], ["DBSIZE"]), ["OK", 0])
    events = [record["event"] for record in nodes.admin("GET", "/v1/audit")["records"]]
    assert ("bob", "delete all keys") in {(event["user"], event["action"]) for event in events}
    return "a flush in a script or transaction obeys protections, and is audited"


def leaderless_wait(nodes: Cluster) -> str:
    contract = {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"}
    nodes.create_keyspace("redis-1", {**contract, "shards": 4, "redis_database": True})
    client = nodes.redis(nodes.root, 0)
    equal(client.all(["SELECT", 1], *(["SET", key, 1] for key in range(8)), ["WAIT", 2, 0]), ["OK"] * 9 + [2])
    nodes.signal(2, signal.SIGSTOP)
    for key in range(8):
        writer = nodes.redis(nodes.root, 0)
        equal(writer.all(["SELECT", 1], ["SET", key, 2], ["WAIT", 1, 0], ["WAIT", 2, 50]), ["OK", "OK", 1, 1])
    nodes.signal(2, signal.SIGCONT)
    return "WAIT counts the copies in each shard of a leaderless keyspace"


def subscribers(nodes: Cluster) -> str:
    clients, listeners = ([nodes.redis(nodes.root, node) for node in NODES] for _ in range(2))
    for count, listener in enumerate(listeners, 1):
        listener.one("SUBSCRIBE", "news")
        equal([client.one("PUBSUB", "NUMSUB", "news") for client in clients], [[b"news", count]] * 3)
    listeners[2].one("PSUBSCRIBE", "n*")
    script = ["EVAL", "return 10 * redis.call('PUBLISH', 'news', 1)", 0]
    for client in clients:
        equal(client.all(["PUBLISH", "news", 1], script, ["PUBSUB", "NUMPAT"]), [4, 40, 1])
        equal(client.all(["MULTI"], ["DEL", "a"], ["PUBLISH", "news", 1], ["EXEC"])[-1], [0, 4])

    # These names need several updates.
    names, many = [b"\xff%04d" % number for number in range(2000)], nodes.redis(nodes.root, 1)
    many.one("SUBSCRIBE", *names)
    nodes.kill(2)
    wait_until("the end of a dead node's subscribers", lambda: clients[0].one("PUBLISH", "news", 1) == 2)
    nodes.start(2).wait_ready()
    restarted = nodes.redis(nodes.root, 2)
    wait_until("all names", lambda: restarted.one("PUBSUB", "CHANNELS") == [b"news", *names], every=0.2)
    many.close()
    wait_until("the end of the names", lambda: restarted.one("PUBSUB", "CHANNELS") == [b"news"], every=0.2)
    return "each node counts all subscribers at once, also after a restart, and forgets those of a dead node"


def paxos_watch(nodes: Cluster) -> str:
    nodes.admin("PUT", "/v1/keyspaces/redis-1", {"replication": "paxos", "redis_database": True})
    client, reading = nodes.redis(nodes.root, 0), (["MULTI"], ["GET", "k"], ["EXEC"])
    equal(client.all(["SELECT", 1], ["WATCH", "k"], *reading)[-1], [None])
    equal(client.all(["WATCH", "k"], ["SET", "k", 1]), ["OK", "OK"])
    nodes.admin("DELETE", key_path("k", "redis-1"))
    equal(client.all(*reading)[-1], None)
    equal(client.all(["WATCH", "k"], *reading)[-1], [None])
    return "EXEC fails after a watched Paxos key was created and deleted"


def loading(reply: object, outcome: str) -> None:
    fails(reply, outcome)
    assert re.match(f"LOADING [A-Z_]+ {outcome}", str(reply)), reply


def unrepeated(reply: object, outcome: str) -> None:
    fails(reply, outcome)
    assert "LOADING" not in str(reply), f"a client would repeat the write: {reply}"


def outage(nodes: Cluster) -> str:
    leader = nodes.wait_leader()
    client, worker, popper, *writers = (nodes.redis(nodes.root, leader) for _ in range(7))
    worker.send(["BRPOP", "jobs", 0])
    wait_until("a blocked client", lambda: b"blocked_clients:1" in client.one("INFO", "clients"))
    equal(client.all(["SET", "old", 1], ["RPUSH", "work", 1]), ["OK", 1])
    for node in set(NODES) - {leader}:
        nodes.signal(node, signal.SIGSTOP)
    popper.send(["BRPOP", "work", 0])
    writes: list[list[str]] = [["SET", "a", "1"], ["DEL", "old"], ["HSET", "h", "f", "1"], ["INCR", "b"]]
    for writer, command in zip(writers, writes, strict=True):
        # The server's command makes the read a step of its own, which is refused.
        writer.send(command, ["CLIENT", "ID"], ["GET", "a"])
    for writer in popper, *writers:
        unrepeated(writer.read(), "OUTCOME UNKNOWN")
    for writer in writers:
        writer.read()
        unrepeated(writer.read(), "not carried out")
    loading(worker.read(), "not carried out")
    wait_until("a failed health check", lambda: client.one("PING") != "PONG")
    for command in ["PING"], ["INCR", "b"], ["GET", "a"]:
        loading(client.one(*command), "not carried out")
    assert b"loading:1" in client.one("INFO")
    for node in NODES:
        nodes.signal(node, signal.SIGCONT)
    wait_until("a healthy node", lambda: client.one("PING") == "PONG")
    return "errors have the code LOADING, unless a write may have been applied, and PING fails meanwhile"


def split_pipelines(nodes: Cluster) -> str:
    leader = nodes.wait_leader()
    client, writer, reader = (nodes.redis(nodes.root, leader) for _ in range(3))
    for node in set(NODES) - {leader}:
        nodes.signal(node, signal.SIGSTOP)
    writer.send(["INCR", "a"])
    reader.send(["STRLEN", "a"])

    def have_begun() -> bool:
        clients = client.one("CLIENT", "LIST")
        return b"cmd=incr" in clients and b"cmd=strlen" in clients

    wait_until("the first part of both pipelines", have_begun)
    writer.send(["INCR", "b"])
    reader.send(["PUBLISH", "news", 1])
    unrepeated(writer.read(), "OUTCOME UNKNOWN")
    unrepeated(writer.read(), "not carried out")
    loading(reader.read(), "not carried out")
    loading(reader.read(), "not carried out: an earlier command of the pipeline")
    loading(writer.one("INCR", "b"), "not carried out")
    for node in NODES:
        nodes.signal(node, signal.SIGCONT)
    return "a pipeline that arrives in parts has LOADING neither after nor before a write"


def idle_worker(nodes: Cluster) -> str:
    follower = min(set(NODES) - {nodes.wait_leader()})
    worker = nodes.redis(nodes.root, follower)
    equal(worker.one("BRPOP", "jobs", 0.01), None)
    for node in set(NODES) - {follower}:
        nodes.signal(node, signal.SIGSTOP)
    worker.send(["BRPOP", "jobs", 1], ["PUBLISH", "news", 1])
    loading(worker.read(), "not carried out")
    loading(worker.read(), "not carried out: an earlier command of the pipeline")
    for node in NODES:
        nodes.signal(node, signal.SIGCONT)
    return "a polling worker gets LOADING although its leader is lost, and the rest of its pipeline has no effect"


def on_nodes(check: Callable[[Cluster], str], enforced: bool) -> harness.Part:
    def part(options: Namespace, folder: str, _dice: Random) -> str:
        tables = timing(election_min_ms=1000, no_quorum_after_ms=5000)
        with with_users(options.binary, folder, len(NODES), enforced, (), tables) as nodes:
            return check(nodes)

    return part


if __name__ == "__main__":
    checks = databases, flushes_in_programs, leaderless_wait, subscribers, paxos_watch
    outages = outage, split_pipelines, idle_worker
    open_checks = *outages, leaderless_wait
    parts = {check.__name__: on_nodes(check, enforced=check not in open_checks) for check in checks + outages}
    harness.main_of_parts("redis_defaults", __doc__, parts)
