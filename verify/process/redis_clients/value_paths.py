#!/usr/bin/env python3
"""Sends a value of the largest size along each path in the reference's table, at a follower. One more byte is refused
before any effect, or is named.
"""

import base64
import json
import re
import subprocess
import sys
import urllib.request
from argparse import Namespace
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import programs
from harness.api_clients import b64, kafka_fields, key_path
from harness.cluster import Cluster, wait_until
from harness.ports import ETCD, KAFKA, REDIS
from harness.resp import Connection, Error

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/redis.md"
MIB = 2**20
CREATE_TOPICS = 19
NOTICE = b"(quorate: value omitted: Redis string, bytes: %d)"
ANNOUNCE = "redis.call('SET', KEYS[1], ARGV[1]); return redis.call('PUBLISH', KEYS[1], ARGV[1])"


@dataclass
class Row:
    """A row of the table, with a connection to a follower of an empty database."""

    cluster: Cluster
    follower: int
    client: Connection
    limit: int
    dice: Random

    def value(self, more: int = 0) -> bytes:
        return self.dice.randbytes(self.limit + more)

    def etcd(self, method: str, **body: object) -> Any:
        return self.cluster.etcd(None, method, body, self.follower).json()

    def http(self, method: str, path: str, body: object = None) -> Any:
        return self.cluster.http(None, method, path, body, {"Quorate-Timeout-Ms": "20000"}, self.follower)


def equal(found: object, expected: object) -> None:
    assert found == expected, f"{repr(found)[:300]} instead of {repr(expected)[:300]}"


def arguments(path: Row) -> None:
    client, value = path.client, path.value()
    for write in ["SET", "string"], ["RPUSH", "list"], ["HSET", "hash", "field"]:
        assert str(path.limit) in client.one(*write, value + b"x"), write
        assert not isinstance(client.one(*write, value), Error), write
    equal(client.one("XADD", "stream", "1-1", "f", value[:-9]), b"1-1")
    equal(client.one("RESTORE", "copy", 0, client.one("DUMP", "string")), "OK")
    equal(client.one("CONFIG", "GET", "proto-max-bulk-len")[1], b"%d" % path.limit)
    reads = [["MGET", "string", "copy"], ["LINDEX", "list", 0], ["HGET", "hash", "field"]]
    for node in range(path.cluster.nodes):
        with closing(Connection(path.cluster.port(node, REDIS), 120)) as reader:
            equal(reader.all(*reads, *reads), [[value, value], value, value] * 2)
            equal(reader.all(["MULTI"], *reads[1:], ["EXEC"])[-1], [value, value])
            equal(reader.one("XRANGE", "stream", "-", "+"), [[b"1-1", [b"f", value[:-9]]]])


def members(path: Row) -> None:
    client, one, other = path.client, path.value(), path.value()
    for write in ["SADD", "set", None], ["ZADD", "sorted", 1, None], ["HSET", "hash", None, 1]:
        too_long, *fitting = ([name if word is None else word for word in write] for name in (one + b"x", one, other))
        assert str(path.limit) in client.one(*too_long) and not client.one("EXISTS", write[1]), write
        equal(client.all(*fitting), [1, 1])
    for node in range(path.cluster.nodes):
        with closing(Connection(path.cluster.port(node, REDIS), 120)) as reader:
            reads = reader.all(["SMEMBERS", "set"], ["ZRANGE", "sorted", 0, -1], ["HKEYS", "hash"])
            equal(reads, [sorted([one, other])] * 3)
    equal(client.all(["ZINCRBY", "sorted", 1, one], ["ZPOPMAX", "sorted"]), [b"2", [one, b"2"]])


def messages(path: Row) -> None:
    client, value = path.client, path.value()
    subscribers = [Connection(path.cluster.port(node, REDIS), 120) for node in range(path.cluster.nodes)]
    for subscriber in subscribers:
        subscriber.one("SUBSCRIBE", "job")
    forms: list[Callable[[bytes], Any]] = [
        lambda message: client.one("PUBLISH", "job", message),
        lambda message: client.one("EVAL", ANNOUNCE, 1, "job", message),
        lambda message: client.all(["MULTI"], ["SET", "job", 1], ["PUBLISH", "job", message], ["EXEC"])[-1],
        lambda message: client.one("EVAL", ANNOUNCE.replace("ARGV[1])", "1)", 1), 1, "job", message),
    ]
    for send in forms:
        assert isinstance(send(value + b"x"), Error) and not client.one("EXISTS", "job")
        assert send(value) in (len(subscribers), ["OK", len(subscribers)])
        for subscriber in subscribers:
            equal(subscriber.read(), [b"message", b"job", value])
        client.one("DEL", "job")
    for subscriber in subscribers:
        subscriber.close()


def parts(path: Row) -> None:
    client, piece = path.client, path.dice.randbytes(7 * MIB)
    equal(client.one("SETRANGE", "bits", path.limit - len(piece), piece), path.limit)
    equal(client.one("GETRANGE", "bits", -len(piece), -1), piece)
    equal(client.all(["SETBIT", "bits", 0, 1], ["BITCOUNT", "bits"]), [0, int.from_bytes(piece).bit_count() + 1])
    for command in ["SETBIT", "bits", 8 * path.limit, 1], ["APPEND", "bits", "x"], ["GET", "bits"]:
        assert isinstance(client.one(*command), Error), command
    client.one("SETRANGE", "longer", len(piece), "x")
    reads = ["GET", "longer"], ["GETEX", "longer", "EX", 900], ["GETDEL", "longer"], ["GETRANGE", "bits", 0, len(piece)]
    for node in range(path.cluster.nodes):
        with closing(Connection(path.cluster.port(node, REDIS), 120)) as reader:
            for refusal in reader.all(*reads):
                assert isinstance(refusal, Error) and "in parts with GETRANGE" in refusal, repr(refusal)[:300]
    equal(client.one("TTL", "longer"), -1)


def reads_of_one_key(path: Row) -> None:
    value = path.value()
    path.client.all(["SET", "string", value], ["RPUSH", "list", "a"])
    equal(path.http("GET", key_path("string")).body, value)
    equal(path.http("HEAD", key_path("string")).headers["content-length"], str(path.limit))
    found = path.etcd("kv/range", key=b64("string"))["kvs"][0]
    equal(found["value"], b64(value))
    equal(path.etcd("kv/range", key=b64("string"), revision=found["mod_revision"])["kvs"], [found])
    get = [path.cluster.binary, "get", "string", "--endpoints", path.cluster.endpoint(path.follower)]
    equal(subprocess.run(get, check=True, capture_output=True).stdout[: path.limit], value)

    path.client.one("APPEND", "string", "x")
    for key in "string", "list":
        equal(path.http("GET", key_path(key)).json()["code"], "INVALID_ARGUMENT")
        assert "Redis" in path.etcd("kv/range", key=b64(key))["message"]
    assert "not kept" in path.etcd("kv/range", key=b64("string"), revision=found["mod_revision"])["message"]


def snapshots(path: Row) -> None:
    value, file = path.value(), Path(path.cluster.folder, "snapshot.db")
    path.client.all(["SET", "string", value, "EX", 900], ["SETRANGE", "longer", path.limit, "x"])
    ran = path.cluster.run(
        "export", "--etcd-snapshot", file, "--etcd-endpoints", path.cluster.etcd_endpoints()[path.follower]
    )
    said = ran.stdout + ran.stderr
    assert ran.returncode == 1 and "longer" in said and "string" not in said, said
    assert value in file.read_bytes() and NOTICE % (path.limit + 1) in file.read_bytes()


def other_calls(path: Row) -> None:
    value, key = path.value(), b64("string")
    equal(path.http("PUT", key_path("string"), value + b"x").status, 413)
    equal(path.http("PUT", key_path("string"), value).status, 201)
    create = json.dumps({"create_request": {"key": key}}).encode()
    with urllib.request.urlopen(f"http://{path.cluster.address(path.follower, ETCD)}/v3/watch", create, 60) as watch:
        assert json.loads(watch.readline())["result"]["created"]
        versions = {}
        changed, notice = value[:9] + b"changed" + value[16:], NOTICE % (path.limit + 1)
        for command, shown in (["SETRANGE", "string", 9, "changed"], changed), (["APPEND", "string", "x"], notice):
            path.client.one(*command)
            [event] = json.loads(watch.readline())["result"]["events"]
            versions[event["kv"]["mod_revision"]] = b64(shown)
            equal(event["kv"]["value"], b64(shown))
            equal(path.etcd("kv/range", key=key, range_end=b64("t"))["kvs"], [event["kv"]])
            [item] = path.http("GET", "/v1/keyspaces/default/keys?values=true").json()["items"]
            equal(base64.b64decode(item["value_base64"]), shown)
            read = {"then": [{"get": {"key": "string"}}]}
            assert b64(shown).encode() in path.http("POST", "/v1/keyspaces/default/txn", read).body
    for revision, shown in versions.items():
        equal(path.etcd("kv/range", key=key, range_end=b64("t"), revision=revision)["kvs"][0]["value"], shown)
    equal(path.http("PUT", key_path("string"), notice).status, 400)
    assert "notice" in path.etcd("kv/put", key=key, value=b64(notice))["message"]
    equal(path.client.one("STRLEN", "string"), path.limit + 1)


def records(path: Row) -> None:
    programs.need("kcat")
    settings = [("max.message.bytes", str(2 * path.limit))]
    with closing(path.cluster.kafka(None, path.follower)) as broker:
        created = broker.ask(CREATE_TOPICS, 0, kafka_fields([("large", 1, b"\xff\xff", [], settings)], 30_000))
    assert created.endswith(b"\0\0"), created
    kcat = ["kcat", "-b", path.cluster.address(path.follower, KAFKA), "-t", "large", "-p", "0"]
    file, value = Path(path.cluster.folder, "record"), path.value()
    file.write_bytes(value)
    subprocess.run([*kcat, "-P", "-X", f"message.max.bytes={2 * path.limit}", file], check=True, timeout=120)
    equal(subprocess.run([*kcat, "-C", "-c1", "-f%s"], check=True, capture_output=True, timeout=120).stdout, value)


def copies(path: Row) -> None:
    """The deadlines of fields go the same ways."""
    client, piece, backup = path.client, path.dice.randbytes(MIB), Path(path.cluster.folder, "backup")
    client.one("SETRANGE", "bits", path.limit - MIB, piece)
    client.all(["SET", "patched", piece], ["SETRANGE", "patched", 0, "x"])
    for name, filler in ("short", b""), ("long", 2 * piece):
        client.all(["HSET", name, "kept", filler], ["HSETEX", name, "EX", 900, "FIELDS", 1, "timed", 1])
    reads = [["STRLEN", "bits"], ["GETRANGE", "bits", -MIB, -1], ["GET", "patched"], ["HGETALL", "long"]]
    expected = client.all(*reads), path.http("GET", key_path("short")).body
    for steps in (
        [["backup", backup], ["delete", "short"], ["restore", backup, "--replace"]],
        [["keyspace", "reshard", "default", "--shards", "2"]],
    ):
        for step in steps:
            path.cluster.cli(*map(str, step), timeout=300)
        equal((client.all(*reads), path.http("GET", key_path("short")).body), expected)
        for name in "short", "long":
            kept_s, timed_s = client.one("HTTL", name, "FIELDS", 2, "kept", "timed")
            assert kept_s == -1 and 300 < timed_s <= 900, (kept_s, timed_s)
    client.one("HPEXPIRE", "short", 1, "FIELDS", 1, "timed")
    wait_until("the leader deletes the field", lambda: b"timed" not in path.http("GET", key_path("short")).body)


# The first words of each row.
CHECKS: dict[str, Callable[[Row], None]] = {
    "a string, element": arguments,
    "a member": members,
    "a published message": messages,
    "a string that": parts,
    "a read of one key": reads_of_one_key,
    "a snapshot": snapshots,
    "all other calls": other_calls,
    "a record": records,
    "a backup": copies,
}


def run(options: Namespace, folder: str, dice: Random) -> str:
    section = PAGE.read_text().split("## Large values")[1].split("\n## ")[0]
    rows = re.findall(r"^\| (.*?) \| ([\d.]+) MiB", section, re.MULTILINE)
    assert len(rows) == len(CHECKS) == section.count("\n|") - 2, rows
    with Cluster(options.binary, folder) as cluster:
        for (name, mib), (start, check) in zip(rows, CHECKS.items(), strict=True):
            assert name.startswith(start), name
            follower = (cluster.wait_leader() + 1) % cluster.nodes
            with closing(Connection(cluster.port(follower, REDIS), 120)) as client:
                equal(client.one("FLUSHDB"), "OK")
                check(Row(cluster, follower, client, int(float(mib) * MIB), dice))
        cluster.wait_same_hash()
    return f"{len(rows)} paths carry their largest values"


if __name__ == "__main__":
    harness.main("redis_value_paths", __doc__, run)
