#!/usr/bin/env python3
"""Tests the HTTP and etcd APIs on Redis strings that exceed a row, at a follower.

usage: long_strings.py BINARY [--only PART...]
"""

import base64
import subprocess
import sys
import threading
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import programs
from harness.api_clients import b64, key_path
from harness.cluster import Cluster
from harness.ports import REDIS
from harness.resp import Connection
from value_paths import NOTICE, Row, equal

BYTES = 3_000_000
KEYSPACE = "/v1/keyspaces/default"
LIST_NOTICE = b"(quorate: value omitted: Redis list, elements: 1)"


@contextmanager
def follower(options: Namespace, folder: str, dice: Random) -> Iterator[Row]:
    with Cluster(options.binary, folder) as cluster:
        node = (cluster.wait_leader() + 1) % cluster.nodes
        with closing(Connection(cluster.port(node, REDIS), 120)) as client:
            yield Row(cluster, node, client, BYTES, dice)
        cluster.wait_same_hash()


def compares(options: Namespace, folder: str, dice: Random) -> str:
    with follower(options, folder, dice) as path:
        equal(path.client.one("SET", "long", b"m" * BYTES), "OK")
        cases = [("less", "n", True), ("greater", "mn", False), ("greater", "m" * 2**20, True), ("equal", "m", False)]
        writes = [{"put": {"key": f"done-{number}", "value": "1"}} for number in range(4)]
        marks = {name: [{"put": {"key": "{long}:branch", "value": name}}] for name in ("then", "else")}

        def succeeds(compares: list[Any], then: list[Any]) -> bool:
            response = path.http("POST", f"{KEYSPACE}/txn", {"compares": compares, "then": then})
            assert response.status == 200, response.body
            return bool(response.json()["succeeded"])

        for relation, given, holds in cases:
            of_etcd = {"key": b64("long"), "target": "VALUE", "result": relation.upper(), "value": b64(given)}
            answer = path.etcd("kv/txn", compare=[of_etcd])
            equal(("header" in answer, answer.get("succeeded", False)), (True, holds))
        for shards in 1, 2:
            if shards > 1:
                path.cluster.cli("keyspace", "reshard", "default", "--shards", str(shards), timeout=300)
            for relation, given, holds in cases:
                compares = [{"key": "long", "target": "value", "result": relation, "value": given}]
                equal([succeeds(compares, then) for then in ([], writes)], [holds] * 2)
                # A shard evaluates a nested compare for its vote, and again after the decision.
                nested = {"txn": {"compares": compares, **marks}}
                for write in writes:
                    assert succeeds([], [nested, write])
                    equal(path.client.one("GETDEL", "{long}:branch"), b"then" if holds else b"else")
    return "reads, writes and nested transactions compare a long string's bytes, also across shards"


def lists(options: Namespace, folder: str, dice: Random) -> str:
    with follower(options, folder, dice) as path:
        path.client.all(["RPUSH", "x-list", "a"], ["SET", "x-long", path.value()], ["SET", "x-short", "s" * 18])
        revision = path.http("GET", f"{KEYSPACE}/keys").json()["receipt"]["revision"]

        def check(items: list[Any]) -> None:
            lengths = {item["key"]: item["value_bytes"] for item in items}
            equal(lengths, {"x-list": len(LIST_NOTICE), "x-long": BYTES, "x-short": 18})

        for keys_only in False, True:
            for more in [], [{"put": {"key": "other", "value": "1"}}]:
                body = {"then": [{"range": {"prefix": "x-", "keys_only": keys_only}}, *more]}
                check(path.http("POST", f"{KEYSPACE}/txn", body).json()["responses"][0]["range"]["items"])
        for query in "", "values=true", "descending=true", f"revision={revision}":
            check(path.http("GET", f"{KEYSPACE}/keys?prefix=x-&{query}").json()["items"])

        # A long response begins with its length, which a pass without values measures.
        path.client.all(*(["SET", f"filler-{number}", dice.randbytes(2**20)] for number in range(16)))
        programs.need("etcdctl")
        get = ["etcdctl", "--endpoints", path.cluster.etcd_endpoints()[path.follower], "--command-timeout=60s", "get"]
        printed = subprocess.check_output([*get, "", "--prefix", "--print-value-only"])
        assert printed.endswith(b"\n".join([LIST_NOTICE, NOTICE % BYTES, b"s" * 18, b""])), printed[-200:]
    return "lists have the length of a long string, and a long range of etcd has its notice"


def changing(options: Namespace, folder: str, dice: Random) -> str:
    """Each version of the string begins with its number."""
    with follower(options, folder, dice) as path, ThreadPoolExecutor(1) as pool:
        equal(path.client.one("SET", "long", b"%09d" % 1 + b"m" * BYTES), "OK")
        stop, versions = threading.Event(), []

        def write() -> None:
            version = 1
            while not stop.is_set():
                path.client.one("SETRANGE", "long", 0, b"%09d" % (version := version + 1))

        writer = pool.submit(write)
        try:
            while len(set(versions)) < 40 and not writer.done():
                response = path.http("GET", key_path("long"))
                assert response.status == 200, response.body
                answer = path.etcd("kv/range", key=b64("long"))
                assert "kvs" in answer, answer
                [found] = answer["kvs"]
                assert int(found["mod_revision"]) <= int(answer["header"]["revision"])
                read = (response.body, response.headers["quorate-version"]), (found["value"], found["version"])
                for value, version in read:
                    value = value if isinstance(value, bytes) else base64.b64decode(value)
                    equal((int(value[:9]), len(value)), (int(version), 9 + BYTES))
                    versions.append(int(version))
        finally:
            stop.set()
        writer.result()
        equal(versions, sorted(versions))
    return "each read of a changing string has one version's bytes and metadata"


if __name__ == "__main__":
    parts = {part.__name__: part for part in (compares, lists, changing)}
    harness.main_of_parts("redis_long_strings", __doc__, parts, small_only=list(parts))
