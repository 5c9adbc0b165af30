#!/usr/bin/env python3
"""Starts nodes on emptied disks, on old copies of their disks and with other members, and repairs them with `quorate
node replace`.

usage: storage/disks.py BINARY [--seed N]

A write is acknowledged while one node is down. Then the data directory of another node is emptied, and these two
nodes start without the third. They must not elect a leader, since neither has the write. After the third node has
returned, the write must be readable, and after the repair also without the third node.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import key_path
from harness.cluster import Cluster, wait_until

KEYSPACES = {
    "default": None,
    "register": {"replication": "paxos"},
    "notes": {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"},
}
# The time is longer than two elections, and than the time after which requests without a leader are rejected.
ELECTIONS_S = 4


def put(servers, node, key, value, keyspace="default"):
    """Returns whether the write was acknowledged."""
    headers = {"Quorate-Timeout-Ms": "2000"}
    return servers.ask(node, "PUT", key_path(key, keyspace), value, headers)[0] in (200, 201)


def read(servers, node, key, keyspace="default"):
    """Returns the value; None without a response."""
    status, _, body = servers.ask(node, "GET", key_path(key, keyspace), headers={"Quorate-Timeout-Ms": "2000"})
    return body if status == 200 else None


def replace(servers, node, at):
    """Runs the command. Returns (exit code, output)."""
    endpoint = "http://{}:{}".format(*servers.http_address(at))
    ran = subprocess.run(
        [servers.binary, "node", "replace", str(node), "--new-disk", "--wait", "--endpoints", endpoint],
        capture_output=True,
        text=True,
        timeout=120,
        stdin=subprocess.DEVNULL,
    )
    return ran.returncode, ran.stdout + ran.stderr


def refusal(servers, node, words):
    """Waits until the node reports at /readyz that the others reject it, and the reason."""

    def said():
        try:
            status, _, body = servers.ask(node, "GET", "/readyz", timeout=2)
        except OSError:
            return None
        reasons = " ".join(json.loads(body)["reasons"])
        return reasons if status == 503 and words in reasons else None

    reasons = wait_until(f"node {node} says {words!r}", said, 20)
    assert f"quorate node replace {node} --new-disk" in reasons, reasons
    return reasons


def empty(servers, node):
    """Empties the node's data directory, as if its disk were not mounted."""
    directory = str(servers.data_dir(node))
    shutil.rmtree(directory)
    os.mkdir(directory)


def repaired(servers, node, at, expected):
    """Replaces the disk. Then the node must serve and vote: the writes are readable without any single other node."""
    code, said = replace(servers, node, at)
    assert code == 0, said
    servers.wait_ready([node])
    servers.wait_same_hash()
    for other in {0, 1, 2} - {node}:
        servers.kill(other)
        rest = sorted({0, 1, 2} - {other})
        servers.wait_leader(rest)
        for (keyspace, key), value in expected.items():
            wait_until(
                f"{key} in {keyspace} without node {other}", lambda: read(servers, node, key, keyspace) == value, 30
            )
        servers.start(other).wait_ready()


def commands_skip_the_rejected_node(servers, rejected):
    """A backup and the status of upgrades come from another node, even if the rejected node is the first endpoint."""
    order = sorted(range(3), key=lambda node: node != rejected)
    endpoints = ",".join("http://{}:{}".format(*servers.http_address(node)) for node in order)
    backup = ["backup", os.path.join(servers.folder, "rejected.qbk")]
    for arguments, words in [(backup, f"{len(KEYSPACES)} keyspaces"), (["upgrade", "status"], "no upgrade is pending")]:
        command = [servers.binary, *arguments, "--endpoints", endpoints]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=50)
        assert ran.returncode == 0 and words in ran.stdout + ran.stderr, ran


def emptied_disk(servers):
    """Nodes 0 and 1 acknowledge `paid`, then node 1 loses its disk."""
    expected = {}
    servers.kill(2)
    servers.wait_leader([0, 1])
    for keyspace in KEYSPACES:
        assert wait_until(f"a write to {keyspace}", lambda: put(servers, 0, "paid", b"yes", keyspace), 20)
        expected[keyspace, "paid"] = b"yes"
    servers.kill(0)
    servers.kill(1)
    empty(servers, 1)
    servers.start(1, 2)
    refusal(servers, 1, "this data directory was emptied")
    until = time.monotonic() + ELECTIONS_S
    while time.monotonic() < until:
        assert not put(servers, 2, "other", b"x"), "two nodes acknowledged a write without the one that has all others"
    code, said = replace(servers, 1, 2)
    assert code != 0 and "NO_QUORUM" in said, (code, said)
    servers.start(0).wait_ready([0, 2])
    # The leaderless write is only on node 0 at first, and must reach node 2 before node 0 is killed again.
    for node in (0, 2):
        for (keyspace, key), value in expected.items():
            assert wait_until(f"{key} in {keyspace}", lambda: read(servers, node, key, keyspace), 20) == value
    commands_skip_the_rejected_node(servers, 1)
    repaired(servers, 1, 0, expected)
    return expected


def old_copy(servers, expected):
    """Node 2 starts on a copy of its data directory that lacks later starts."""
    directory = str(servers.data_dir(2))
    servers.kill(2)
    shutil.copytree(directory, directory + "-copy")
    for _ in range(2):
        servers.start(2).wait_ready()
        assert put(servers, 2, "later", b"1")
        servers.kill(2)
    shutil.rmtree(directory)
    os.rename(directory + "-copy", directory)
    for _ in range(3):
        # The number of starts does not help: the node's disk lacks the starts that the other nodes know of.
        servers.start(2)
        refusal(servers, 2, "old copy")
        assert not put(servers, 2, "stray", b"x", "notes"), "an old copy took a write"
        servers.kill(2)
    servers.start(2)
    wait_until("the command names the copy", lambda: "old copy" in replace(servers, 2, 0)[1], 20)
    servers.kill(2)
    empty(servers, 2)
    servers.start(2)
    refusal(servers, 2, "this data directory was emptied")
    repaired(servers, 2, 1, {**expected, ("default", "later"): b"1"})


def recent_image(binary, folder):
    """Node 2 starts on an image from its last run, which lacks an acknowledged write."""
    with Cluster(binary, folder, apis=()) as servers:
        directory = str(servers.data_dir(2))
        servers.signal(2, signal.SIGSTOP)
        shutil.copytree(directory, directory + "-image")
        servers.signal(2, signal.SIGCONT)
        servers.cli("put", "later", "1", "--ack", "all", "--timeout-ms", "30000")
        servers.wait_ready()
        servers.signal(2, signal.SIGTERM)
        assert servers.wait_exit(2) == 0
        shutil.rmtree(directory)
        os.rename(directory + "-image", directory)
        refusal(servers.start(2), 2, "old copy")


def other_members(servers):
    """A node with a changed list of members does not start, and reports the difference."""
    path = os.path.join(servers.folder, "node-0.toml")
    with open(path, encoding="utf-8") as file:
        right = file.read()
    servers.kill(0)
    tables = re.split(r"(?m)^(?=\[)", right)
    alone = [table for table in tables if not table.startswith("[[members]]") or "node = 0\n" in table]
    more = right.replace("[tls]", '[[members]]\nnode = 3\npeer = "127.0.0.1:1"\n[tls]')
    for changed, difference in [("".join(alone), "node 1, 2 is missing"), (more, "node 3 is too many")]:
        with open(path, "w", encoding="utf-8") as file:
            file.write(changed)
        servers.start(0)
        assert servers.processes[0].wait(20) != 0
        assert difference in servers.last_words(0), servers.last_words(0)
    with open(path, "w", encoding="utf-8") as file:
        file.write(right)
    servers.start(0).wait_ready()


def disks(options, scratch, _dice):
    """Tests the three mistakes on one cluster."""
    with Cluster(options.binary, scratch, apis=()) as servers:
        for keyspace, contract in KEYSPACES.items():
            if contract:
                status, _, body = servers.ask(0, "PUT", f"/v1/keyspaces/{keyspace}", json.dumps(contract))
                assert status in (200, 201), body
        other_members(servers)
        expected = emptied_disk(servers)
        old_copy(servers, expected)
    recent_image(options.binary, f"{scratch}/image")
    return "an emptied disk and an old copy neither voted nor served, and were repaired; changed members did not start"


if __name__ == "__main__":
    harness.main("disks", __doc__, disks)
