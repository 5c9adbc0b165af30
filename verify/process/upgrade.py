#!/usr/bin/env python3
"""Upgrades a cluster under load one node at a time, returns to the old release, upgrades again, and finalizes the
upgrade.

usage: upgrade.py BINARY --old BINARY [--seed N]

`--old` is the binary of an earlier release, such as the first (commit b7708da). Clients write all the time, and every
acknowledged write must exist at the end. Before the upgrade is finalized, streams are refused and each node can return
to the old release. The upgrade cannot be finalized while a node runs that release. Afterwards streams must work, and
the old release must refuse to start and give the reason.
"""

import base64
import collections
import http.client
import itertools
import json
import os
import random
import re
import signal
import subprocess
import threading
import time

import harness
from servers import Client, Servers, key_path, wait_until

NODES = 3
NEWEST = 6
KEYSPACE = "/v1/keyspaces/default"
# Message of the old release when it stops. The first release takes the text from the row with the cluster's version,
# unless a checkpoint has raised the format of the state file.
REFUSAL = re.compile(f"cluster was upgraded.* cluster version {NEWEST}|state.redb has format 2")


class Writer(threading.Thread):
    """Writes its own keys, each once, at any node, and records the acknowledged ones."""

    def __init__(self, servers: Servers, seed: int) -> None:
        super().__init__(daemon=True)
        self.clients = [Client(servers.http_address(node), timeout=6) for node in range(NODES)]
        self.dice, self.stopping = random.Random(seed), False
        self.acknowledged: list[str] = []
        self.failures: collections.Counter[str] = collections.Counter()

    def run(self) -> None:
        for number in itertools.count():
            if self.stopping:
                return
            key = f"key-{number}"
            try:
                status, _, _ = self.dice.choice(self.clients).request("PUT", key_path(key), key.encode())
            except OSError as error:
                self.failures[type(error).__name__] += 1
                time.sleep(0.05)
                continue
            if status == 201:
                self.acknowledged.append(key)
            else:
                self.failures[str(status)] += 1
            time.sleep(0.005)


def restart(servers: Servers, node: int, binary: str) -> None:
    """Restarts a node like an operator: stops it with SIGTERM, and continues when it is ready again."""
    servers.signal(node, signal.SIGTERM)
    assert servers.processes[node].wait(30) == 0, servers.last_words(node)
    servers.binary = binary
    servers.start(node).wait_ready()


def upgrade_of(servers: Servers, node: int) -> dict:
    """Returns the upgrade status of a node. The first release has none."""
    return servers.ask_json(node, "/v1/upgrade") or {}


def all_know(servers: Servers, version: int) -> bool:
    views = [upgrade_of(servers, node) for node in range(NODES)]
    return all(member["newest_version"] == version for view in views for member in view["members"])


def finalize(servers: Servers, node: int) -> tuple[int, dict]:
    status, _, body = servers.ask(node, "POST", "/v1/upgrade/finalize")
    return status, json.loads(body)


def refuses_streams(servers: Servers, node: int) -> None:
    """Checks that a node with the new release sends and logs nothing that the old release cannot decode."""
    for method, path, body in [
        ("PUT", "streams/events", None),
        ("GET", "streams", None),
        ("POST", "streams/events/records", "early"),
        ("GET", "streams/events/records?read=eventual", None),
        ("POST", "groups/readers/poll", json.dumps({"stream": "events", "member": "ann"})),
        ("POST", "txn", json.dumps({"then": [{"append": {"stream": "events", "value": "early"}}]})),
    ]:
        said = json.loads(servers.ask(node, method, f"{KEYSPACE}/{path}", body)[2])
        assert (said.get("code"), said.get("applied")) == ("UNSUPPORTED_VERSION", "not_applied"), (path, said)


def renews_concurrent_leases(servers: Servers, node: int) -> None:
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


def restore_changes_nothing(servers: Servers, version: int) -> None:
    """Version 1 allows no restore, so `--replace` must not delete anything. The check of all writes follows later."""
    if version > 1:
        return
    file, endpoint = os.path.join(servers.folder, "pending.qbk"), "http://{}:{}".format(*servers.http_address(0))
    for arguments, code in [(["backup", file], 0), (["restore", file, "--replace"], 1)]:
        ran = subprocess.run([servers.binary, *arguments, "--endpoints", endpoint], capture_output=True, text=True)
        assert ran.returncode == code, ran
    assert "nothing was changed" in ran.stderr and "quorate upgrade finalize" in ran.stderr, ran


def start_stream(servers: Servers, node: int) -> None:
    for method, path, body in [("PUT", "streams/events", None), ("POST", "streams/events/records", "first")]:
        status, _, said = servers.ask(node, method, f"{KEYSPACE}/{path}", body)
        assert status < 300, said


def refuses_to_start(servers: Servers, node: int, old: str) -> None:
    """Checks that the old release stops by itself, whether it finds the version in the log or in a checkpoint."""
    servers.kill(node)
    servers.binary = old
    servers.start(node)
    try:
        code = servers.processes[node].wait(30)
    except subprocess.TimeoutExpired:
        raise AssertionError("the old release keeps running in a cluster that was finalized") from None
    assert code != 0 and REFUSAL.search(servers.last_words(node)), (code, servers.last_words(node))


def upgrade(options, scratch: str, dice: random.Random) -> str:
    if not options.old:
        raise harness.NotRun("--old names no binary of an earlier release")
    old, new = os.path.abspath(options.old), options.binary
    with Servers(old, scratch).start().wait_ready() as servers:
        before = max(upgrade_of(servers, node).get("cluster_version", 1) for node in range(NODES))
        writer = Writer(servers, dice.randrange(1 << 32))
        writer.start()
        order = dice.sample(range(NODES), NODES)
        for node in order:
            restart(servers, node, new)
            refuses_streams(servers, node)
            renews_concurrent_leases(servers, node)
        wait_until("all nodes know the new release of all", lambda: all_know(servers, NEWEST))
        assert {upgrade_of(servers, node)["cluster_version"] for node in range(NODES)} == {before}
        restore_changes_nothing(servers, before)

        back, asked = order[0], order[1]
        restart(servers, back, old)
        wait_until(
            "the others know of the old release",
            lambda: upgrade_of(servers, asked)["members"][back]["newest_version"] == before,
        )
        status, said = finalize(servers, asked)
        assert status == 409 and f"node {back}" in said["detail"], said
        for node in order[1:]:
            restart(servers, node, old)
        for node in order:
            restart(servers, node, new)
        wait_until("all nodes know the new release of all", lambda: all_know(servers, NEWEST))

        status, said = finalize(servers, back)
        assert status == 200 and said["cluster_version"] == NEWEST, said
        wait_until(
            "every node goes by it",
            lambda: {upgrade_of(servers, node)["cluster_version"] for node in range(NODES)} == {NEWEST},
        )
        refuses_to_start(servers, back, old)
        servers.binary = new
        servers.start(back).wait_ready()
        # A node can be ready before it has applied the entry with the version again.
        wait_until("the node has caught up", lambda: upgrade_of(servers, back)["cluster_version"] == NEWEST)
        # Not earlier: the old release may apply the entry of a stream before the version, and stop with another error.
        start_stream(servers, back)

        writer.stopping = True
        writer.join(20)
        reader = Client(servers.http_address(back))
        for key in writer.acknowledged:
            status, _, value = reader.request("GET", key_path(key))
            assert (status, value) == (200, key.encode()), (key, status, value)
        for node in range(NODES):
            page = servers.ask_json(node, f"{KEYSPACE}/streams/events/records", timeout=10)
            assert [base64.b64decode(record["value_base64"]) for record in page["records"]] == [b"first"], page
        servers.wait_same_hash()
        assert len(writer.acknowledged) > 20, (
            f"hardly anything was written: {len(writer.acknowledged)}, {writer.failures}"
        )
        return (
            f"{len(writer.acknowledged)} writes over 10 restarts are all there; "
            f"version {before} refuses streams, and its release refuses to start at version {NEWEST}"
        )


if __name__ == "__main__":
    harness.main(
        "upgrade", __doc__, upgrade, lambda parser: parser.add_argument("--old", help="a binary of an earlier release")
    )
