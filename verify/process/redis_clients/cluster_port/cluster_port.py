#!/usr/bin/env python3
"""The port for clients of Redis Cluster: redirections, tools and libraries, failovers, access control, and the ports of
`quorate dev`.
"""

import argparse
import binascii
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[1:1] = [str(HERE.parents[1] / folder) for folder in ("", "access", "redis_clients")]

import harness
from clients import RUN_SECONDS, benchmark  # type: ignore[attr-defined]  # mypy finds the module of Kafka's tests.
from fixture import with_users
from harness import programs
from harness.cluster import APIS, Cluster, wait_until
from harness.dev_process import DevProcess
from harness.ports import OFFSETS, REDIS_CLUSTER, reserve
from harness.resp import Connection
from redis_server import find, url_of

SHARDS = 6


def connect(cluster: Cluster, node: int) -> Connection:
    return cluster.redis(cluster.root, node, at_cluster_port=True)


def leaders(cluster: Cluster, node: int) -> list[int]:
    return list(json.loads(cluster.ask(node, "GET", "/v1/keyspaces/jobs/leaders")[2])["leaders"])


def settled_leaders(cluster: Cluster) -> list[int]:
    """Waits until all nodes know the same leaders and masters."""

    def agreed() -> list[int] | None:
        maps = [connect(cluster, node).one("CLUSTER", "SLOTS") for node in range(cluster.nodes)]
        known = leaders(cluster, 0)
        is_agreed = all(maps[node] == maps[0] and leaders(cluster, node) == known for node in range(1, cluster.nodes))
        return known if is_agreed and None not in known else None

    if cluster.shape.is_balanced:
        cluster.wait_placed()
    return list(wait_until("agreement on the leaders", agreed, every=0.2))


@contextlib.contextmanager
def running(binary: str, folder: str, shards: int) -> Iterator[Cluster]:
    with Cluster(binary, folder, apis=(*APIS, REDIS_CLUSTER), databases=["jobs"]) as cluster:
        cluster.create_keyspace("jobs", {"shards": shards, "hash": "slots"} if shards > 1 else {})
        settled_leaders(cluster)
        yield cluster


def tag_in(connection: Connection, shard: int, shards: int) -> int:
    return next(tag for tag in range(999) if connection.one("CLUSTER", "KEYSLOT", tag) * shards // 16384 == shard)


def scan(connection: Connection, start: bytes = b"0") -> list[bytes]:
    cursor, keys = connection.one("SCAN", start, "COUNT", 70)
    while cursor != b"0":
        cursor, more = connection.one("SCAN", cursor, "COUNT", 70)
        keys += more
    return list(keys)


def check_redirections(cluster: Cluster, nodes: list[Connection], plain: Connection) -> None:
    tags = [tag_in(nodes[0], shard, SHARDS) for shard in range(SHARDS)]
    for shard, tag in enumerate(tags):
        leader = settled_leaders(cluster)[shard]
        moved = f"MOVED {nodes[0].one('CLUSTER', 'KEYSLOT', tag)} 127.0.0.1:{cluster.port(leader, REDIS_CLUSTER)}"
        assert [node.one("INCR", tag) for node in nodes] == [
            1 if node == leader else moved for node in range(cluster.nodes)
        ]
        _, queued, ended = nodes[leader - 1].all(["MULTI"], ["INCR", tag], ["EXEC"])
        assert queued == moved and ended.startswith("EXECABORT")
        *_, queued, ended = nodes[leader].all(["MULTI"], ["INCR", tag], ["INCR", tags[shard - 1]], ["EXEC"])
        assert queued.startswith("CROSSSLOT") and ended.startswith("EXECABORT")
        assert plain.one("GET", tag) == b"1", "a refused command has no effect"
        slot = "return redis.call('CLUSTER', 'KEYSLOT', KEYS[1])"
        served = ["EVAL", slot, 1, tag], ["CLUSTER", "KEYSLOT", tag], ["SELECT", 0], ["RANDOMKEY"], ["WAIT", 1, 0]
        in_script, direct, selected, drawn, replicas = nodes[leader].all(["MULTI"], *served, ["EXEC"])[-1]
        assert (in_script, selected, plain.one("EXISTS", drawn)) == (direct, "OK", 1) and replicas >= 1
        # The leader's entry names the hash, with which all replicas choose the lease's shard.
        grant = json.dumps({"ttl_ms": 600_000, "beside": str(tag)})
        lease = json.loads(cluster.ask(0, "POST", "/v1/keyspaces/jobs/leases", grant)[2])["id"]
        assert cluster.ask(1, "PUT", f"/v1/keyspaces/jobs/keys/{tag}?lease={lease}", "1")[0] == 200
    assert nodes[0].one("MGET", *tags).startswith("CROSSSLOT")
    assert nodes[0].all(["SELECT", 1], ["SELECT", 0]) == ["ERR SELECT is not allowed in cluster mode", "OK"]
    assert plain.one("CLUSTER", "SLOTS") == "ERR This instance has cluster support disabled"


def check_channels(cluster: Cluster, nodes: list[Connection]) -> None:
    subscriber = connect(cluster, 0)
    assert subscriber.all(["PSUBSCRIBE", "*"], ["SSUBSCRIBE", "c"])[1] == [b"ssubscribe", b"c", 1]
    assert [node.one("PUBSUB", "SHARDNUMSUB", "c")[1] for node in nodes] == [1] + [0] * (cluster.nodes - 1)
    assert nodes[1].all(["SPUBLISH", "c", "s"], ["PUBLISH", "c", "p"]) == [1, 1]
    assert [subscriber.read(), subscriber.read()] == [[b"smessage", b"c", b"s"], [b"pmessage", b"*", b"c", b"p"]]
    assert subscriber.one("SUNSUBSCRIBE") == [b"sunsubscribe", b"c", 0]


def check_all_keys(cluster: Cluster, nodes: list[Connection], plain: Connection) -> None:
    assert plain.all(["DBSIZE"], ["FLUSHDB"], ["KEYS", "*"]) == [SHARDS, "OK", []]
    tags = [tag_in(nodes[0], shard, SHARDS) for shard in range(SHARDS)]
    by_shard = [[b"{%d}%d" % (tag, number) for number in range(1100 if tag == tags[1] else 30)] for tag in tags]
    plain.all(*(["MSET", *(word for key in keys for word in (key, key))] for keys in by_shard))
    keys = sorted(key for keys in by_shard for key in keys)
    assert plain.one("DBSIZE") == sum(node.one("DBSIZE") for node in nodes) == len(keys)
    assert scan(plain) == sorted(key for node in nodes for key in node.one("KEYS", "*")) == keys
    patterns = [b"{%d}*" % tag for tag in tags]
    assert plain.one("KEYS", patterns[1]) == sorted(by_shard[1])
    listers = [sum(bool(node.one("KEYS", pattern)) for node in nodes) for pattern in patterns]
    assert 1 <= min(listers) < cluster.nodes, "only present and former leaders list a tag"
    for jedis in (connect(cluster, node) for node in range(cluster.nodes)):
        assert jedis.one("CLIENT", "SETINFO", "LIB-NAME", "jedis") == "OK"
        assert [jedis.one("KEYS", pattern) for pattern in patterns] == list(map(sorted, by_shard))
        assert jedis.one("SCAN", 0, "MATCH", patterns[0], "COUNT", 1000) == [b"0", sorted(by_shard[0])]
    assert plain.one("RANDOMKEY") in keys

    backup = os.path.join(cluster.folder, "jobs.qbk")
    cluster.cli("backup", backup, "--keyspace", "jobs")
    cluster.cli("restore", backup, "--keyspace", "jobs", "--as", "copy")
    for key, *_ in by_shard:
        assert cluster.cli("get", "--keyspace", "copy", key.decode()).strip() == key.decode()

    # The shards move to nodes that the client has already scanned.
    last = settled_leaders(cluster)[0]
    found = {key for node in range(cluster.nodes) if node != last for key in scan(nodes[node])}
    os.kill(cluster.pids[last], signal.SIGSTOP)
    try:
        wait_until("new leaders", lambda: not {last, None} & set(leaders(cluster, (last + 1) % cluster.nodes)))
    finally:
        os.kill(cluster.pids[last], signal.SIGCONT)
    settled_leaders(cluster)
    assert found < found | set(scan(nodes[last])) == set(keys)
    assert nodes[last].one("KEYS", patterns[0]) == sorted(by_shard[0]), "a former leader lists its tags"
    for node in range(cluster.nodes):
        assert plain.all(*(["SET", key, key] for key, *_ in by_shard)) == ["OK"] * SHARDS
        assert nodes[node].one("FLUSHALL") == "OK"
        assert plain.one("DBSIZE") == 0, "each master empties all shards"
    for first, _, (_, port, *_) in nodes[0].one("CLUSTER", "SLOTS"):
        key = next(key for key in map(b"%d".__mod__, range(10**6)) if binascii.crc_hqx(key, 0) % 16384 == first)
        master = connect(cluster, port - cluster.port(0, REDIS_CLUSTER))
        assert master.one("INCR", key) == 1, "a master serves each of its slots, also without a shard"


def protocol(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    with running(options.binary, folder, SHARDS) as cluster:
        nodes = [connect(cluster, node) for node in range(cluster.nodes)]
        plain = cluster.redis(cluster.root, cluster.entry_node)
        check_redirections(cluster, nodes, plain)
        check_channels(cluster, nodes)
        check_all_keys(cluster, nodes, plain)
        cluster.cli("keyspace", "delete", "jobs", "--yes")
        cluster.cli("keyspace", "create", "jobs", "--shards", "2")
        assert plain.all(*(["SET", key, 1] for key in range(9)), ["DBSIZE"], ["FLUSHDB"], ["DBSIZE"])[9:] == [
            9,
            "OK",
            0,
        ]
        assert plain.one("EVAL", "return 1", 2, "test1", "test2").startswith("CROSSSLOT"), "Redisson detects shards"
        assert all("hash = slots" in reply for reply in nodes[0].all(["GET", "a"], ["CLUSTER", "SLOTS"]))
    return "redirections, sharded channels, and commands on all keys"


def pipelines(options: argparse.Namespace, folder: str, dice: random.Random) -> str:
    shards, count = 20, 300
    apis, settings = (*APIS, REDIS_CLUSTER), "[redis]\ncluster_parallel = true"
    with Cluster(options.binary, folder, 1, apis=apis, databases=["jobs"], settings=settings) as cluster:
        cluster.create_keyspace("jobs", {"shards": shards, "hash": "slots"})
        settled_leaders(cluster)
        client, plain = connect(cluster, 0), cluster.redis(cluster.root, 0)
        tags = [tag_in(client, shard, shards) for shard in range(shards)]

        def versions() -> set[int]:
            return {item["version"] for item in cluster.admin("GET", "/v1/keyspaces/jobs/keys")["items"]}

        in_each = [["INCR", tag] for tag in tags]
        assert client.all(*in_each) == [1] * shards
        session = json.loads(client.one("QUORATE", "RECEIPT"))["session"]
        assert session.count(":") == shards, f"the session lacks a shard's write: {session}"
        assert plain.all(*in_each * 3)[-1] == 4
        assert versions() == {4}, "the plain port ends an entry at each change of shard"
        assert client.all(*in_each * 50) == [5 + at // shards for at in range(50 * shards)]
        assert max(versions()) < 10, "a shard's commands share entries"

        before = max(versions())
        assert client.all(*[["GETSET", tag, 54] for tag in tags] * 32) == [b"54"] * 32 * shards
        assert max(versions()) >= before + 10, "at most 64 values wait in memory"
        # One shard gets more commands than fit into one of its programs.
        assert client.all(*[in_each[0]] * 200, in_each[1]) == [*range(55, 255), 55]

        script = "return redis.call('APPEND', KEYS[1], 's')"
        commands: list[list[object]] = []
        for number in range(count):
            tag = dice.choice([tags[0], dice.choice(tags)])
            key, other = f"{{{tag}}}a", f"{{{tag}}}b"
            forms: list[list[object]] = [["APPEND", key, number], ["EVAL", script, 1, other], ["RENAME", key, other]]
            forms += [["MGET", key, other], ["LPOP", other], ["SET", key, number]]
            commands.append(dice.choice(forms) if number % 100 else ["ECHO", number])
        replies = client.all(*commands)
        assert plain.one("FLUSHDB") == "OK"
        assert replies == [plain.one(*command) for command in commands]

        assert plain.one("FLUSHDB") == "OK"
        cluster.config_path(0).write_text(cluster.config_path(0).read_text().replace("cluster_parallel = true", ""))
        cluster.crash(0)
        settled_leaders(cluster.wait_ready())
        assert connect(cluster, 0).all(*in_each * 3)[-1] == 3
        assert versions() == {3}, "without the setting, the cluster port keeps the order of all commands"
    return f"{count} commands over {shards} shards reply as in order, and share entries"


def check_probes(cluster: Cluster, plain: Connection) -> None:
    tags = [tag_in(connect(cluster, 0), shard, SHARDS) for shard in range(SHARDS)]
    refused = plain.all(["EVAL", "return 1", 2, *tags[:2]], ["MGET", *tags], ["WATCH", *tags])
    refused += plain.all(["MULTI"], *(["INCR", tag] for tag in tags), ["EXEC"])[-1:]
    assert all(reply.startswith("CROSSSLOT INVALID_ARGUMENT not carried out") for reply in refused), refused
    assert connect(cluster, 0).one("WAIT", 0, 0) >= 1
    grants = [{"action": action, "keyspace": "jobs", "prefix": "{"} for action in ("read", "write")]
    login = cluster.add_user("ann", grants) if cluster.root else None
    for tag in tags:
        writer = cluster.redis(login, cluster.entry_node)
        assert writer.all(["SET", f"{{{tag}}}", 1], ["WAIT", 2, 0], ["DEL", f"{{{tag}}}"]) == ["OK", 2, 1]


def failover(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    def epoch(node: Connection) -> int:
        return int(node.one("CLUSTER", "INFO").split(b"cluster_my_epoch:")[1].split()[0])

    with running(options.binary, folder, SHARDS) as cluster:
        plain, keys = cluster.redis(cluster.root, cluster.entry_node), {b"%d" % key for key in range(60)}
        check_probes(cluster, plain)
        plain.all(*(["SET", key, 1] for key in keys))
        wait_until("a shard at each node", lambda: len(set(settled_leaders(cluster))) == cluster.nodes, 60, every=0.5)
        victim = settled_leaders(cluster)[-1]
        nodes = {node: connect(cluster, node) for node in range(cluster.nodes) if node != victim}
        began = {number: (epoch(node), node.one("SCAN", 0, "COUNT", 1)) for number, node in nodes.items()}
        cluster.kill(victim)
        line = b":%d@0 master,fail - 0 0 0 disconnected\n" % cluster.port(victim, REDIS_CLUSTER)
        wait_until("new leaders", lambda: all(not {victim, None} & set(leaders(cluster, node)) for node in nodes))
        assert all(line in node.one("CLUSTER", "NODES") for node in nodes.values()), "the dead node keeps a slot"
        heir = leaders(cluster, min(nodes))[-1]
        assert epoch(nodes[heir]) > began[heir][0]
        for number, (_, (cursor, found)) in began.items():
            keys -= {*found, *scan(nodes[number], cursor)}
        assert not keys, f"the scans miss {keys}"
        tag = tag_in(nodes[heir], SHARDS - 1, SHARDS)
        assert cluster.redis(cluster.root, heir).all(["SET", tag, 1], ["WAIT", 2, 200]) == ["OK", 1]
    return "clients' probes; a dead node stays listed, WAIT does not count it, and open scans cover its shards"


def check_tools(url: str) -> None:
    script = "".join(f"INCRBY cli:{number} {number}\n" for number in range(20))
    command = [find("redis-cli"), "-c", "--no-auth-warning", "-u", url]
    printed = subprocess.check_output(command, input=script, text=True, timeout=RUN_SECONDS).splitlines()
    assert [line for line in printed if "Redirected" not in line] == list(map(str, range(20))), printed
    assert len(benchmark(url, "--cluster", "-t", "set,get,incr,lpush", "-n", "300", "-c", "6")) == 4


def clients(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    python = programs.python(str(HERE / "with_python.py"), "redis==8.2.1")
    javascript = programs.javascript(str(HERE / "javascript"), f"{folder}/javascript")
    counts = sorted({options.shape.shards, SHARDS})
    for shards in counts:
        with running(options.binary, f"{folder}/{shards}", shards) as cluster:
            check_tools(url_of(cluster, (leaders(cluster, 0)[0] + 1) % cluster.nodes, REDIS_CLUSTER))
            victim = settled_leaders(cluster)[0]
            url = url_of(cluster, victim, REDIS_CLUSTER)
            arguments = url, cluster.pids[victim], tag_in(connect(cluster, victim), 0, shards), options.jobs
            with subprocess.Popen(
                [*python, url, str(cluster.nodes)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
            ) as redis_py:
                assert redis_py.stdout and redis_py.stdout.readline() == b"ready\n"
                subprocess.run([*javascript, *map(str, arguments)], check=True, timeout=RUN_SECONDS)
                assert not cluster.is_ready(victim)
                redis_py.communicate(b"\n", RUN_SECONDS)
            assert redis_py.returncode == 0
    return f"tools, redis-py, ioredis, and {options.jobs} jobs of BullMQ through a failover, on {counts} shards"


def access(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    with with_users(options.binary, folder, apis=(*APIS, REDIS_CLUSTER)) as cluster:
        grants = [{"action": action, "keyspace": "default", "prefix": "shop/"} for action in ("read", "write")]
        login = cluster.add_user("ann", grants, limits={"connections": 1, "requests_per_s": 10})
        node = cluster.wait_leader(shard=cluster.shape.shard_of("shop/a"))
        ann = cluster.redis(login, node, at_cluster_port=True)
        assert "connections" in cluster.redis(None, node).one("AUTH", "ann", login.token), "both ports share the limit"
        # The user's only connection cannot follow a redirection, so both keys have one slot.
        assert (denial := ann.one("GET", "vault{shop/a}")).startswith("NOPERM"), denial
        began = time.monotonic()
        assert ann.all(*[["INCR", "shop/a"]] * 40)[-1] == 40
        assert time.monotonic() - began > 2, "the user's rate is limited"
        assert cluster.redis(cluster.root, at_cluster_port=True).one("FLUSHDB") == "OK"

        def audited() -> set[tuple[str, str]]:
            events = [each["event"] for each in cluster.admin("GET", "/v1/audit")["records"]]
            return {(event["user"], event["action"]) for event in events if event["api"] == "redis"}

        wait_until("the audit records", lambda: {("ann", "use"), ("admin", "delete all keys")} <= audited(), every=0.2)
    return "permissions, limits and the audit log apply"


def reshard(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    keys = {b"user:%d" % number for number in range(600)}
    with running(options.binary, folder, 2) as cluster:
        nodes = [connect(cluster, node) for node in range(cluster.nodes)]
        cluster.redis(cluster.root, 0).all(*(["SET", key, 1] for key in keys))
        # One scan has begun at every master. Another has ended at all but one, and will ask that one afterwards.
        begun = [node.one("SCAN", 0, "COUNT", 20) for node in nodes]
        last = settled_leaders(cluster)[0]
        in_turn = {key for number, node in enumerate(nodes) if number != last for key in scan(node)}
        cluster.cli("keyspace", "reshard", "jobs", "--shards", str(SHARDS))
        settled_leaders(cluster)
        at_once = {key for _, found in begun for key in found}
        for node, (cursor, _) in zip(nodes, begun, strict=True):
            at_once.update(scan(node, cursor) if cursor != b"0" else [])
        assert at_once == keys, f"the open cursors miss {len(keys - at_once)} keys"
        assert in_turn < in_turn | set(scan(nodes[last])) == keys
    return "scans that began before a reshard return every key"


def neighbours(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    base = reserve(offset + at for offset in OFFSETS for at in (0, 50))
    low, high = (
        DevProcess(options.binary, f"{folder}/{at}", "--no-restart", nodes=1, base=base + at) for at in (0, 50)
    )
    shared = low.port(0, REDIS_CLUSTER)
    with low:
        client = Connection(shared)
        assert b"cluster" in client.one("HELLO")
        with high:
            assert b"standalone" in Connection(shared).one("HELLO") and low.is_ready(0)
            low.stop()
            low.start()
            assert f"warning: port {shared} is in use" in "".join(low.stderr)
    return "clusters whose base ports are 50 apart start in either order"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--jobs", type=int, default=600, help="number of BullMQ's jobs")


if __name__ == "__main__":
    parts = {"protocol": protocol, "failover": failover, "clients": clients, "access": access, "neighbours": neighbours}
    harness.main_of_parts(
        "cluster_port",
        __doc__,
        {**parts, "pipelines": pipelines, "reshard": reshard},
        add_arguments,
        small_only=["pipelines", "neighbours"],
    )
