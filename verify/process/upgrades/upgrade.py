#!/usr/bin/env python3
"""Upgrades clusters of earlier releases under load, in each way that the manual describes.

usage: upgrades/upgrade.py BINARY --releases BINARY... [--only PART...] [--seed N]

`--releases` are the binaries of all releases, oldest first. Clients write to a keyspace of each kind of replication all
the time. Every acknowledged write must exist at the end, and the reads and writes of one key must be linearizable.
Records are appended between restarts, and a Redis hash and keys with expiries change.
"""

import argparse
import base64
import collections
import contextlib
import http.client
import itertools
import json
import os
import random
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import Client, key_path
from harness.cluster import Cluster, wait_until
from harness.history import History, Register
from harness.ports import REDIS
from harness.recorded_load import LoadClient, RecordedLoad
from upgrades.upgrade_redis import RedisKeys

NODES = 3
KEYSPACE = "/v1/keyspaces/default"
# The contracts of the keyspaces beside `default`.
CONTRACTS = {"paxos": {"replication": "paxos"}, "leaderless": {"replication": "leaderless", "read": "eventual"}}
# The first cluster version with streams.
STREAMS_VERSION = 4
# Number of writes that each keyspace must acknowledge after each restart.
WRITES_PER_STEP = 10


def write_keys(servers: Cluster, dice: random.Random) -> LoadClient:
    """Writes new keys at any node. The detail is the keyspace with the key, or the cause of a failure."""
    clients = [Client(servers.http_address(node), timeout=6) for node in range(NODES)]
    for number in itertools.count():
        keyspace, key = dice.choice(["default", *CONTRACTS]), f"key-{number}"
        try:
            status, _, _ = dice.choice(clients).request("PUT", key_path(key, keyspace), key.encode())
        except OSError as error:
            yield "failed", type(error).__name__
        else:
            yield ("written", (keyspace, key)) if status in (200, 201) else ("failed", str(status))


def wait_for_writes(load: RecordedLoad) -> None:
    """Waits until every keyspace has acknowledged further writes."""
    began = time.monotonic()

    def written() -> bool:
        counts = collections.Counter(keyspace for keyspace, _ in load.details("written", since=began))
        return all(counts[keyspace] >= WRITES_PER_STEP for keyspace in ("default", *CONTRACTS))

    wait_until("writes to every keyspace", written, 60)


def create_keyspaces(servers: Cluster) -> None:
    for name, contract in CONTRACTS.items():
        status, _, said = servers.ask(0, "PUT", f"/v1/keyspaces/{name}", json.dumps(contract))
        assert status == 201, said


def restart(servers: Cluster, node: int, binary: str) -> None:
    """Restarts a node like an operator: stops it with SIGTERM, and continues when it is ready again."""
    servers.signal(node, signal.SIGTERM)
    assert servers.processes[node].wait(30) == 0, servers.last_words(node)
    servers.binary = binary
    servers.start(node).wait_ready()


def upgrade_of(servers: Cluster, node: int) -> dict:
    """Returns the upgrade status of a node. The first release has none."""
    return servers.ask_json(node, "/v1/upgrade") or {}


def cluster_versions(servers: Cluster) -> set[int]:
    return {upgrade_of(servers, node).get("cluster_version", 1) for node in range(NODES)}


def all_know(servers: Cluster, version: int) -> bool:
    views = [upgrade_of(servers, node) for node in range(NODES)]
    return all(member["newest_version"] == version for view in views for member in view["members"])


def finalize(servers: Cluster, node: int) -> tuple[int, dict]:
    status, _, body = servers.ask(node, "POST", "/v1/upgrade/finalize")
    return status, json.loads(body)


def renews_concurrent_leases(servers: Cluster, node: int) -> None:
    """Checks keep-alives that reach a node together. They share a request, of which an old leader renews one lease."""
    ttls = {}
    for ttl_ms in range(600_000, 600_016):
        status, _, body = servers.ask(node, "POST", f"{KEYSPACE}/leases", json.dumps({"ttl_ms": ttl_ms}))
        assert status == 201, body
        ttls[json.loads(body)["id"]] = ttl_ms
    connections = {lease: http.client.HTTPConnection(*servers.http_address(node), timeout=10) for lease in ttls}
    servers.signal(node, signal.SIGSTOP)
    for lease, connection in connections.items():
        connection.request("POST", f"{KEYSPACE}/leases/{lease}/keepalive")
    servers.signal(node, signal.SIGCONT)
    for lease, connection in connections.items():
        said = json.load(connection.getresponse())
        assert (said.get("id"), said.get("remaining_ms")) == (lease, ttls[lease]), said
        connection.close()


def create_stream(servers: Cluster, node: int) -> None:
    status, _, said = servers.ask(node, "PUT", f"{KEYSPACE}/streams/events")
    assert status < 300, said


def append(servers: Cluster, node: int, records: list[bytes]) -> None:
    """Appends a new record to the stream and to `records`."""
    records.append(b"record %d" % len(records))
    status, _, said = servers.ask(node, "POST", f"{KEYSPACE}/streams/events/records", records[-1])
    assert status < 300, said


def refuses_to_start(servers: Cluster, node: int, old: str, newest: int) -> None:
    """Checks that the old release stops by itself, whether it finds the version in the log or in a checkpoint."""
    servers.kill(node)
    servers.binary = old
    servers.start(node)
    try:
        code = servers.processes[node].wait(30)
    except subprocess.TimeoutExpired:
        raise AssertionError("the old release keeps running in a cluster that was finalized") from None
    # The old release names the cluster's version, unless it first reads a newer entry or record.
    refusal = (
        rf"cluster was upgraded.* cluster version {newest}|kind of record is not one|kind \d+ is not a command"
        r"|command has unknown fields|a form that this build does not know"
    )
    assert code != 0 and re.search(refusal, servers.last_words(node)), (code, servers.last_words(node))


def finalize_waits_for(servers: Cluster, old_node: int, node: int, before: int) -> None:
    """Checks that `node` refuses to finalize the upgrade while `old_node` runs the old release."""
    wait_until(
        "the others know of the old release",
        lambda: upgrade_of(servers, node)["members"][old_node]["newest_version"] == before,
    )
    status, said = finalize(servers, node)
    assert status == 409 and f"node {old_node}" in said["detail"], said


def finalize_excludes(servers: Cluster, node: int, old: str, newest: int) -> None:
    """Finalizes the upgrade, and checks that the old release then refuses to start on `node`."""
    status, said = finalize(servers, node)
    assert status == 200 and said["cluster_version"] == newest, said
    wait_until("every node has the new version", lambda: cluster_versions(servers) == {newest})
    new = servers.binary
    refuses_to_start(servers, node, old, newest)
    servers.binary = new
    servers.start(node).wait_ready()
    # A node can be ready before it has applied the entry with the version again.
    wait_until("the node has caught up", lambda: upgrade_of(servers, node)["cluster_version"] == newest)


def check_data(servers: Cluster, written: list[tuple[str, str]], records: list[bytes]) -> None:
    """Checks that every node returns all acknowledged keys and records, and that the replicas are equal."""
    for node in range(NODES):
        reader = Client(servers.http_address(node))
        for keyspace, key in written:
            path = key_path(key, keyspace)
            # A leaderless replica receives the writes that it missed in the background.
            if keyspace == "leaderless":
                wait_until(f"{key} reaches node {node}", lambda: reader.request("GET", path)[0] == 200)
            status, _, value = reader.request("GET", path)
            assert (status, value) == (200, key.encode()), (node, keyspace, key, status, value)
        page = servers.ask_json(node, f"{KEYSPACE}/streams/events/records", timeout=10)
        assert [base64.b64decode(record["value_base64"]) for record in page["records"]] == records, page
    servers.wait_same_hash()


def use_register(register: Register, dice: random.Random) -> LoadClient:
    while True:
        yield register.operate("register", writes=dice.random() < 0.5)


class LoadedCluster:
    """A cluster of an earlier release, with its clients."""

    def __init__(self, servers: Cluster, load: RecordedLoad) -> None:
        self.servers, self.load, self.redis = servers, load, RedisKeys(servers)
        self.records: list[bytes] = []

    def switch(self, node: int, binary: str) -> None:
        restart(self.servers, node, binary)
        wait_for_writes(self.load)
        self.redis.step(node)
        self.redis.runs_programs()
        append(self.servers, node, self.records)
        renews_concurrent_leases(self.servers, node)

    def newest_version(self) -> int:
        """Waits until all nodes know that all run the new release."""
        newest: int = upgrade_of(self.servers, 0)["members"][0]["newest_version"]
        wait_until("all nodes know the new release of all", lambda: all_know(self.servers, newest))
        return newest


@contextlib.contextmanager
def loaded(old: str, options: argparse.Namespace, folder: str, dice: random.Random) -> Iterator[LoadedCluster]:
    """The block must end with a cluster of the new release, whose data and history are then checked."""
    with Cluster(old, folder, apis=[REDIS]) as servers:
        create_keyspaces(servers)
        if max(cluster_versions(servers)) >= STREAMS_VERSION:
            create_stream(servers, 0)
        history = History(os.path.join(folder, "history.jsonl"))
        registers = [Register(history, node, Client(servers.http_address(node))) for node in range(NODES)]
        with (
            RecordedLoad(*(use_register(one, random.Random(dice.random())) for one in registers), pause_s=0.02),
            RecordedLoad(write_keys(servers, random.Random(dice.random())), pause_s=0.005) as load,
        ):
            wait_for_writes(load)
            cluster = LoadedCluster(servers, load)
            yield cluster
            create_stream(servers, 0)
            append(servers, 0, cluster.records)
            cluster.redis.after_finalization(0)
        check_data(servers, load.details("written"), cluster.records)
    history.judge_with([options.binary, "check"])


def finalize_everywhere(cluster: LoadedCluster) -> None:
    newest = cluster.newest_version()
    cluster.redis.before_finalization(0)
    status, said = finalize(cluster.servers, 0)
    assert status == 200, said
    wait_until("every node has the new version", lambda: cluster_versions(cluster.servers) == {newest})


def summary(cluster: LoadedCluster) -> str:
    written, failures = cluster.load.details("written"), collections.Counter(cluster.load.details("failed"))
    return f"all nodes have the {len(written)} acknowledged keys; failed writes: {dict(failures)}"


def rolling(options: argparse.Namespace, folder: str, dice: random.Random) -> str:
    """Upgrades the last release one node at a time, returns to it, and upgrades again. It then refuses to start."""
    old, new, order = options.releases[-1], options.binary, dice.sample(range(NODES), NODES)
    with loaded(old, options, folder, dice) as cluster:
        servers = cluster.servers
        (before,) = cluster_versions(servers)
        for node in order:
            cluster.switch(node, new)
        newest = cluster.newest_version()
        assert cluster_versions(servers) == {before}
        cluster.switch(order[0], old)
        finalize_waits_for(servers, order[0], order[1], before)
        for node in order[1:]:
            cluster.switch(node, old)
        for node in order:
            cluster.switch(node, new)
        assert cluster.newest_version() == newest
        cluster.redis.before_finalization(order[0])
        finalize_excludes(servers, order[0], old, newest)
    return summary(cluster)


def hold_keeps_the_way_back(servers: Cluster, older: str, new: str) -> None:
    """The new release refuses node 0 while the pending upgrade is held. That node then runs the older release."""
    assert servers.ask(0, "PUT", "/v1/upgrade/hold")[0] == 200
    wait_until("node 0 knows of the hold", lambda: upgrade_of(servers, 0).get("held"))
    servers.kill(0)
    servers.binary = new
    servers.exits_with(0, "the upgrade is held")
    servers.binary = older
    servers.start(0).wait_ready()
    assert servers.ask(1, "DELETE", "/v1/upgrade/hold")[0] == 200


def unfinalized(options: argparse.Namespace, folder: str, dice: random.Random) -> str:
    """The last release has taken over from its predecessor, and nobody has finalized that upgrade."""
    older, old = options.releases[-2:]
    with loaded(older, options, folder, dice) as cluster:
        before = cluster_versions(cluster.servers)
        for node in dice.sample(range(NODES), NODES):
            cluster.switch(node, old)
        assert cluster_versions(cluster.servers) == before
        hold_keeps_the_way_back(cluster.servers, older, options.binary)
        cluster.switch(0, old)
        # The last release reads the converted store.
        for binary in (options.binary, old):
            cluster.switch(1, binary)
        for node in dice.sample(range(NODES), NODES):
            cluster.switch(node, options.binary)
        finalize_everywhere(cluster)
    return summary(cluster)


def stopped(options: argparse.Namespace, folder: str, dice: random.Random) -> str:
    """A new node beside an older release refuses unchanged. It starts once all nodes have stopped."""
    for number, old in enumerate(options.releases[:-1]):
        with loaded(old, options, os.path.join(folder, str(number)), dice) as cluster:
            servers = cluster.servers
            servers.kill(0)
            servers.binary = options.binary
            servers.exits_with(0, "0.7.0")
            servers.binary = old
            servers.start(0).wait_ready()
            wait_for_writes(cluster.load)
            servers.stop()
            servers.binary = options.binary
            servers.start().wait_ready()
            wait_for_writes(cluster.load)
            finalize_everywhere(cluster)
    return f"the clusters of {len(options.releases) - 1} releases keep their acknowledged writes"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--releases", required=True, type=os.path.abspath, nargs="+", help="all releases, oldest first")


if __name__ == "__main__":
    harness.main_of_parts(
        "upgrade", __doc__, {part.__name__: part for part in (rolling, unfinalized, stopped)}, arguments
    )
