#!/usr/bin/env python3
"""Lets the old side of a promotion or a recovery keep running, hang, or start again on empty disks.

usage: disaster_recovery/two_sides.py BINARY [--old BINARY] [--only PART...]
"""

import argparse
import contextlib
import functools
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.lost_disks import apply_plan, destroy, make_plan, wait_output
from disaster_recovery.region_cluster import EAST, WEST, RegionCluster
from harness.api_clients import Client, key_path
from harness.cluster import FLOOR_VERSION, WAIT_S, Cluster, Timeout, wait_until
from harness.relays import Relays
from membership.topology_cluster import with_spares

ACCEPT = "--accept-data-loss"
ALARM = "the cluster is split into two sides"
EXIT_SPLIT, EXIT_REMOVED = 8, 78
STANDBY = WEST[0]
# A survivor looks for the old side once a second.
NOTICED_S = 30


@contextlib.contextmanager
def with_standby(binary: str, folder: str, standby: Sequence[int] = (STANDBY,)) -> Iterator[RegionCluster]:
    with RegionCluster(binary, folder, lambda _one, _other: 0) as cluster:
        cluster.add_standby(standby, EAST)
        cluster.wait_placed()
        cluster.wait_copied(EAST[0])
        yield cluster


def promote(cluster: Cluster, *flags: str) -> subprocess.CompletedProcess[str]:
    return cluster.run("recover", "run", "--data-dir", cluster.data_dir(STANDBY), "--lost=0,1,2", ACCEPT, *flags)


def write(cluster: Cluster, value: str, at: Sequence[int]) -> None:
    cluster.wait_ready(at).cli("put", "owner", value, "--timeout-ms=60000", at=at)


def split_regions(cluster: RegionCluster) -> None:
    """Promotes the standby node while the old side runs. Only the links between the peers are cut."""
    cluster.links.split(EAST)
    ran = promote(cluster, "--even-if-connected")
    assert ran.returncode == 0, ran
    write(cluster, "east", EAST)
    write(cluster, "west", [STANDBY])


def check_alarm(cluster: Cluster, at: Sequence[int], cause: str, nodes: Sequence[int]) -> None:
    text, document = cluster.run("status", at=at), cluster.run("status", "--json", at=at)
    assert text.returncode == document.returncode == EXIT_SPLIT and f"ALARM: {ALARM}" in text.stdout, text
    assert text.stdout.count("no: the cluster is split") == len(at) and "is served" not in text.stdout, text
    shown = json.loads(document.stdout)
    # A node that briefly suspects its peers accepts no writes at that moment, and is not named.
    assert shown["split"]["cause"] == cause and set() < set(shown["split"]["nodes"]) <= set(nodes), shown["split"]
    assert shown["health"]["state"] != "ok" and not any(node["healthy"] for node in shown["nodes"]), shown


def wait_split(cluster: Cluster, node: int, nodes: Sequence[int]) -> Any:
    """Waits until the console's data at a node names exactly these nodes as the old side."""

    def view() -> Any:
        found = cluster.ask_json(node, "/v1/cluster")
        return found and found.get("split", {}).get("nodes", []) == list(nodes) and found

    try:
        return wait_until("the alarm", view, NOTICED_S)
    except Timeout:
        raise AssertionError(f"the alarm does not name the old side {list(nodes)}") from None


def promotion(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_standby(options.binary, folder) as cluster:
        cluster.links.split(EAST)
        wait_output(cluster, "status", f"standby node {STANDBY} is silent")
        assert cluster.run("status").returncode == 0, "a partition is taken for a split"
        split_regions(cluster)
        assert ALARM in wait_split(cluster, STANDBY, EAST)["warnings"][0]["message"]
        assert b"\nquorate_split 1" in cluster.ask(STANDBY, "GET", "/metrics")[2]
        for at in ([*EAST, STANDBY], [STANDBY]):
            check_alarm(cluster, at, "removed", EAST)
        cluster.links.heal()
        assert [cluster.wait_exit(node) for node in EAST] == [EXIT_REMOVED] * len(EAST)
        wait_split(cluster, STANDBY, [])
        assert b"\nquorate_split 0" in cluster.ask(STANDBY, "GET", "/metrics")[2]
        cluster.cli("status")
    return "the status, its exit code, the console's data and the metric have the alarm until the old side stops"


def old_release(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A recovery from a voter, whose removed nodes run the old release."""
    if not options.old:
        raise harness.NotRun("--old names no binary")
    relays = Relays()
    with with_spares(options.old, folder, relays=relays) as cluster:
        cluster.wait_version(FLOOR_VERSION)
        cluster.cli("put", "key", "value", "--ack", "all")
        relays.split([0])
        cluster.kill(0)
        cluster.binary = os.path.abspath(options.binary)
        # A new node of release 0.7.0 begins with an old store.
        cluster.cli("upgrade", "convert", "--data-dir", cluster.data_dir(0))
        make_plan(cluster, [0], "--lost", "1,2")
        apply_plan(cluster, 0)
        write(cluster.start(0), "new", [0])
        write(cluster, "old", [1, 2])
        wait_split(cluster, 0, [1, 2])
        check_alarm(cluster, [0, 1, 2], "removed", [1, 2])
    return "removed nodes of the old release are found too"


def secured(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    relays = Relays()
    with with_spares(options.binary, folder, relays=relays, users="enforced") as cluster:
        cluster.cli("put", "key", "value", "--ack", "all")
        relays.split([0])
        cluster.cli("recover", "run", "--data-dir", cluster.data_dir(0), "--lost=1,2", ACCEPT, "--even-if-connected")
        write(cluster, "new", [0])
        write(cluster, "old", [1, 2])
        wait_output(cluster, "status", f"a process responds at {cluster.endpoint(1)}")
        check_alarm(cluster, [0, 1, 2], "removed", [1, 2])
    return "a survivor without a credential warns, and the operator's status has the alarm"


def founded_twice(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    relays, founders, later = Relays(), [0, 1], [2, 3, 4]
    with with_spares(options.binary, folder, founders=founders, nodes=5, relays=relays) as cluster:
        for node in later:
            cluster.invite(node, "--timeout-ms=60000")
        cluster.start(*later).wait_voters(range(5))
        relays.split(founders)
        destroy(cluster, *founders)
        write(cluster.start(*founders), "second", founders)
        write(cluster, "first", later)
        check_alarm(cluster, range(5), "founded_twice", founders)
    return "a second founding is an alarm"


def frozen(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_standby(options.binary, folder) as cluster, ThreadPoolExecutor(len(EAST)) as pool:
        clients = [Client(cluster.http_address(node), WAIT_S) for node in EAST]
        for client in clients:
            assert client.request("PUT", key_path("owner"), b"east")[0] < 300
        for node in EAST:
            cluster.signal(node, signal.SIGSTOP)

        def is_acknowledged(client: Client) -> bool:
            with contextlib.closing(client), contextlib.suppress(OSError):
                return client.request("PUT", key_path("owner"), b"late", {"Quorate-Timeout-Ms": "60000"})[0] < 300
            return False

        # These writes wait in the sockets.
        late = [pool.submit(is_acknowledged, client) for client in clients]
        refused = promote(cluster)
        assert refused.returncode != 0 and "--even-if-connected" in refused.stderr, refused
        ran = promote(cluster, "--even-if-connected")
        assert ran.returncode == 0, ran
        write(cluster, "west", [STANDBY])
        for node in EAST:
            cluster.signal(node, signal.SIGCONT)
        assert not any(write.result() for write in late), "the old side acknowledges a write after the promotion"
        assert [cluster.wait_exit(node) for node in EAST] == [EXIT_REMOVED] * len(EAST)
        assert cluster.cli("get", "owner").strip() == "west"
    return "a frozen side is given up; it wakes, acknowledges no waiting write, and exits"


def emptied(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The founders' configuration does not name the promoted node."""
    with with_standby(options.binary, folder) as cluster:
        destroy(cluster, *EAST)
        assert cluster.recover(STANDBY, EAST, ACCEPT).returncode == 0
        write(cluster, "west", [STANDBY])
        cluster.start(0)
        wait_output(cluster, "status", f"node {STANDBY} knows of no valid invitation")
        # Only node 0 can tell the other founders.
        cluster.kill(STANDBY)
        cluster.start(1, 2)
        for node in (1, 2):
            wait_output(cluster, "status", "node 0 reports that the cluster exists", at=node)
        assert cluster.run("put", "owner", "east", at=EAST).returncode != 0

        destroy(cluster, *EAST)
        cluster.start(*EAST).wait_ready(EAST).start(STANDBY)
        assert [cluster.wait_exit(node) for node in EAST] == [EXIT_REMOVED] * len(EAST)
    return "emptied founders found no cluster once a survivor has reached one, and a survivor stops a second cluster"


def start_first_election(cluster: Cluster, node: int) -> None:
    command = [cluster.binary, "server", "--config", str(cluster.config_path(node)), "--first-election"]
    with open(cluster.log_path(node), "w", encoding="utf-8") as log:
        cluster.processes[node] = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)


def first_election(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with contextlib.closing(Cluster(options.binary, folder)) as cluster:
        first, second, late = dice.sample(range(3), 3)
        for node in (first, second):
            start_first_election(cluster, node)
        write(cluster, "first", [first, second])
        start_first_election(cluster, late)
        cluster.wait_ready().cli("put", "key", "value", "--ack", "all")
        destroy(cluster, first, second)
        for node in (first, second):
            start_first_election(cluster, node)
        for node in (first, second):
            wait_output(cluster, "status", "knows this node by another disk", at=node)
            assert "this node votes when" in cluster.log(node), cluster.log(node)
            assert "participates in elections" not in cluster.log(node), cluster.log(node)
    return "--first-election excuses an absent founder, but not a founder that answers for the cluster"


def disks(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_standby(options.binary, folder) as cluster:
        destroy(cluster, *EAST)
        ran = cluster.recover(STANDBY, EAST, ACCEPT)
        assert "a write is now acknowledged by 1 disk, and is lost with that disk" in ran.stdout, ran
        write(cluster, "west", [STANDBY])
        for node in WEST[1:]:
            shown = cluster.run("status").stdout
            assert shown.count("a write is acknowledged by 1 disk: ") == 1 and "add 2 nodes" in shown, shown
            cluster.invite(node, "--timeout-ms=60000")
            cluster.start(node)
            wait_until(f"node {node} responds", functools.partial(cluster.status, node), WAIT_S)
        cluster.wait_voters(WEST)
        wait_until("the side is whole", lambda: "since the recovery" not in cluster.run("status").stdout, WAIT_S)
    return "the promotion and the status count the disks of a write until three voters are back"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", help="the binary of the last release")


if __name__ == "__main__":
    PARTS = (promotion, old_release, secured, founded_twice, frozen, emptied, first_election, disks)
    harness.main_of_parts("two_sides", __doc__, {part.__name__: part for part in PARTS}, arguments)
