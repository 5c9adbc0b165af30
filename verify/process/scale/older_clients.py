#!/usr/bin/env python3
"""Runs the command line of a release against balanced keyspaces, a Redis database, a spread stream and a data node."""

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from cluster import WAIT_S, Cluster
from topology_cluster import FOUNDERS, with_spares

DATA_NODE = 3
KEYSPACES = {
    "orders": "--shards 4 --placement balanced",
    "slots": "--shards 2 --hash slots",
    "redis-1": "--redis-database true",
}
KEYS = [f"key-{number}" for number in range(8)]


class OlderCommandLine:
    def __init__(self, binary: str, cluster: Cluster) -> None:
        self._binary, self._endpoints = binary, ",".join(cluster.endpoints(cluster.running()))
        self.release = self.cli("--version").split()[1]

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        environment = {**os.environ, "QUORATE_ENDPOINTS": self._endpoints}
        command = [self._binary, *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_S)

    def cli(self, *arguments: str) -> str:
        ran = self.run(*arguments)
        assert ran.returncode == 0, (arguments, ran.stderr)
        return ran.stdout


def contract(cluster: Cluster, name: str) -> Any:
    return json.loads(cluster.cli("keyspace", "show", name, "--json"))["contract"]


def fill(cluster: Cluster, old: OlderCommandLine) -> None:
    for name, flags in KEYSPACES.items():
        cluster.cli("keyspace", "create", name, *flags.split())
        for key in KEYS:
            old.cli("put", key, "value", "--keyspace", name)
    cluster.cli("stream", "create", "events", "--partitions", "4", "--keyspace", "orders")
    for number, key in enumerate(KEYS):
        cluster.cli("stream", "put", "events", key, "--partition", str(number % 4), "--keyspace", "orders")
    cluster.wait_placed()
    assert contract(cluster, "orders")["placement"] == "balanced"


def check_reads(old: OlderCommandLine) -> None:
    old.cli("status")
    for name in KEYSPACES:
        assert name in old.cli("keyspace", "list")
        assert name in old.cli("keyspace", "show", name)
        old.cli("lease", "list", "--keyspace", name)
    plan = json.loads(old.cli("plan", "--lose", f"0,{DATA_NODE}", "--json"))
    assert "orders" in plan["not_planned"], plan


def check_changes(cluster: Cluster, old: OlderCommandLine) -> None:
    expected = {name: contract(cluster, name) | {"history_ttl_s": 77} for name in KEYSPACES}
    file = Path(cluster.folder, "contracts.toml")
    file.write_text("[keyspaces.slots]\nshards = 2\nhistory_ttl_s = 77\n[keyspaces.redis-1]\nhistory_ttl_s = 77\n")
    old.cli("apply", str(file))
    changed = json.loads(old.cli("keyspace", "show", "orders", "--json"))["contract"] | {"history_ttl_s": 77}
    status, _, body = cluster.ask(0, "PUT", "/v1/keyspaces/orders", json.dumps(changed), {"If-Match": "*"})
    assert status == 200, body
    found = {name: contract(cluster, name) for name in KEYSPACES}
    assert found == expected, found


def check_copy(cluster: Cluster, name: str, copy: str) -> None:
    assert contract(cluster, copy) == contract(cluster, name), copy
    assert cluster.cli("list", "--keyspace", copy).split() == KEYS, copy


def check_backup(cluster: Cluster, old: OlderCommandLine) -> None:
    file = os.path.join(cluster.folder, "backup")
    old.cli("backup", file)
    old.cli("backup", "--check", file)
    old.cli("restore", file, "--keyspace", "redis-1", "--as", "redis-2")
    check_copy(cluster, "redis-1", "redis-2")
    for name in ("orders", "slots"):
        restore = ["restore", file, "--keyspace", name, "--as", f"{name}-copy"]
        refused = old.run(*restore)
        assert refused.returncode != 0 and "this client does not know" in refused.stderr, refused
        cluster.cli(*restore, "--replace")
        check_copy(cluster, name, f"{name}-copy")
    # Backups of 0.2.0 have no streams, and say so.
    if old.release != "0.2.0":
        records = cluster.cli("stream", "read", "events", "--keyspace", "orders-copy")
        assert all(key in records for key in KEYS), records


def test(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder) as cluster:
        cluster.invite(DATA_NODE, "--data")
        cluster.start(DATA_NODE)
        cluster.wait_voters(FOUNDERS, data_nodes=[DATA_NODE])
        old = OlderCommandLine(options.old, cluster)
        fill(cluster, old)
        check_reads(old)
        check_changes(cluster, old)
        # Release 0.1.0 has no backups.
        if old.release != "0.1.0":
            check_backup(cluster, old)
    return f"the command line of {old.release} works, and no contract loses a field"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", required=True, help="the binary of an earlier release")


if __name__ == "__main__":
    harness.main("older_clients", __doc__, test, add_arguments)
