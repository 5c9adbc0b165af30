#!/usr/bin/env python3
"""Revisions and fencing tokens where the etcd API and the HTTP API meet, and the APIs' flags of `quorate dev`.

usage: http_api/across_apis.py BINARY [--only tokens shards dev]
"""

import argparse
import base64
import json
import random
import sys
from pathlib import Path
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import b64, exchange
from harness.cluster import Cluster
from harness.dev_process import DevProcess


def tokens(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with Cluster(options.binary, f"{scratch}/data", nodes=1) as cluster:

        def etcd(path: str, **body: object) -> Any:
            return cluster.etcd(cluster.root, path, body).json()

        def acquire(lease: str) -> Any:
            body, headers = json.dumps({"lease": lease, "keep_place": True}), {"Quorate-Timeout-Ms": "1000"}
            return json.loads(cluster.ask(0, "POST", "/v1/keyspaces/default/locks/till", body, headers)[2])

        def accepted(*tokens: str) -> list[str]:
            runs = {token: cluster.run("put", "k", "v", f"--fence=till:{token}") for token in tokens}
            assert all(run.returncode == 0 or "FENCED" in run.stderr for run in runs.values()), runs
            return [token for token, run in runs.items() if run.returncode == 0]

        for lease in (1, 2):
            etcd("lease/grant", ID=lease, TTL=600)
        key = etcd("lock/lock", name=base64.b64encode(b"till").decode(), lease=1)["key"]
        first = etcd("kv/range", key=key)["kvs"][0]["create_revision"]
        assert acquire("2")["code"] == "DEADLINE_EXCEEDED"
        assert accepted(first, f"etcd-{first}") == [f"etcd-{first}"]
        etcd("lock/unlock", key=key)
        second = acquire("2")["token"]
        assert second == int(first) + 1, (first, second)
        assert accepted(first, f"etcd-{first}", str(second)) == [str(second)]
    return "the successor's token is greater, and only the holder writes"


def shards(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with Cluster(options.binary, f"{scratch}/data", nodes=1) as cluster:

        def put() -> Any:
            return cluster.etcd(cluster.root, "kv/put", {"key": b64("k")}).json()

        def status() -> str:
            run = cluster.run("status")
            return run.stdout + run.stderr

        before, name = int(put()["header"]["revision"]), cluster.etcd_keyspace
        cause = f"the etcd API refuses calls on keys, since keyspace {name} has several shards"
        cluster.cli("keyspace", "reshard", name, "--shards", "3")
        assert "nothing was applied" in put()["message"] and cause in status()
        assert exchange(cluster.etcd_address(0), "GET", "/health", None, {}).status == 200
        cluster.cli("keyspace", "reshard", name, "--shards", "1")
        assert int(put()["header"]["revision"]) > before and cause not in status()
    return "the status names the shards, and the etcd API serves again after a reshard to one shard"


def dev(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    with DevProcess(options.binary, scratch, "--redis-database=1=shop", "--kafka=keyspace=shop", nodes=1) as cluster:
        for line in (
            "keyspace create shop",
            "stream create news --keyspace shop",
            "stream put news headline --keyspace shop",
        ):
            cluster.cli(*line.split())
        assert cluster.redis(None).all(["SET", "k", "zero"], ["SELECT", 1], ["SET", "k", "one"]) == ["OK"] * 3
        assert [cluster.cli("get", "k", "--keyspace", name).strip() for name in ("default", "shop")] == ["zero", "one"]
        assert b"headline" in cluster.kafka(None).fetch("news")
    return "--redis-database and --kafka choose the APIs' keyspaces"


if __name__ == "__main__":
    harness.main_of_parts("across_apis", __doc__, {"tokens": tokens, "shards": shards, "dev": dev})
