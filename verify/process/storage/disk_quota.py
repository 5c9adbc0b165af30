#!/usr/bin/env python3
"""Tests that a disk quota shortens the history, stops new keys and records, and ends when data is removed."""

import argparse
import contextlib
import itertools
import random
import sys
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import WAIT_S, Cluster, wait_until

QUOTA_BYTES, VALUE_BYTES = 2_000_000, 100_000
TEAM = "/v1/keyspaces/team"


def is_accepted(cluster: Cluster, method: str, path: str, value: bytes = b"small") -> bool:
    response = cluster.http(cluster.root, method, TEAM + path, value, node=cluster.entry_node)
    if response.status >= 300:
        problem = response.json()
        assert (problem["code"], problem["applied"]) == ("QUOTA_EXCEEDED", "not_applied"), problem
    return response.status < 300


def fill(cluster: Cluster, method: str, path: str, dice: random.Random) -> None:
    """Exactly as many values are accepted as reach the quota."""
    numbers = itertools.count()

    def write() -> bool:
        return is_accepted(cluster, method, path.format(next(numbers)), dice.randbytes(VALUE_BYTES))

    assert all(write() for _ in range(QUOTA_BYTES // VALUE_BYTES - 1))
    # A value that is replaced during a checkpoint counts twice until the next one.
    wait_until("the last value is accepted", write, WAIT_S)
    assert not any(write() for _ in range(5))


def check_full(cluster: Cluster) -> None:
    assert "of its disk quota in shard 0, and rejects new data" in cluster.cli("status")
    assert b"database space exceeded" in cluster.etcd(cluster.root, "kv/put", {"key": "YQ=="}).body
    assert b"NOSPACE" in cluster.etcd(cluster.root, "maintenance/alarm", {}).body
    with contextlib.closing(cluster.redis(cluster.root)) as redis:
        assert "OOM" in str(redis.one("SET", "a", "1"))
    assert not is_accepted(cluster, "POST", "/streams/log/records")
    cluster.cli("put", "neighbour", "1")


def wait_free(cluster: Cluster) -> None:
    wait_until("the quota's warning ends", lambda: "disk quota" not in cluster.cli("status"), WAIT_S)
    assert is_accepted(cluster, "PUT", "/keys/small")


def run(options: argparse.Namespace, scratch: str, dice: random.Random) -> str:
    with Cluster(options.binary, scratch, etcd_keyspace="team", databases=["team"]) as cluster:
        cluster.cli("keyspace", "alter", "team", f"--disk-quota-bytes={QUOTA_BYTES}")
        cluster.cli("stream", "create", "log", "--keyspace=team")
        fill(cluster, "PUT", "/keys/{}", dice)
        check_full(cluster)
        for item in cluster.admin("GET", f"{TEAM}/keys")["items"]:
            cluster.admin("DELETE", f"{TEAM}/keys/{item['key']}")
        wait_free(cluster)
        for _ in range(3 * QUOTA_BYTES // VALUE_BYTES):
            assert is_accepted(cluster, "PUT", "/keys/same", dice.randbytes(VALUE_BYTES)), "old versions give way"
        cluster.admin("DELETE", f"{TEAM}/keys/same")

        fill(cluster, "POST", "/streams/log/records", dice)
        cluster.stop()
        cluster.start().wait_ready()
        check_full(cluster)
        cluster.cli("stream", "read", "log", "--group=readers", "--json", "--keyspace=team")
        cluster.admin("DELETE", f"{TEAM}/streams/log")
        wait_free(cluster)
    return "keys and records each reach the quota, their removal frees it, and old versions give way"


if __name__ == "__main__":
    harness.main("disk_quota", __doc__, run)
