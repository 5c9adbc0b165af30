#!/usr/bin/env python3
"""Checks that no reshard or restore keeps a keyspace paused for a standby side that is gone.

usage: disaster_recovery/standby_waits.py BINARY
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.region_cluster import CHANGE_S, EAST, WEST, RegionCluster
from harness.cluster import wait_until
from harness.request_gate import RequestGate

# The command gives up after 10 s. The nodes would cancel its reshard only after a minute.
GIVE_UP_S = 45
HOPELESS = ("the standby side cannot store the new shards", "node 3 cannot be reached", "--without-standby")


def is_paused(cluster: RegionCluster) -> bool:
    return b"reshard" in cluster.put(0, "key", b"new", 1_000)[2]


def obstacles(cluster: RegionCluster, *flags: str) -> list[str]:
    planned = cluster.cli("keyspace", "reshard", "default", "--shards=2", "--dry-run", "--json", *flags, at=EAST)
    return list(json.loads(planned)["obstacles"])


@contextlib.contextmanager
def losing_standby_side(cluster: RegionCluster, phase: str, *command: str | Path) -> Iterator[subprocess.Popen[str]]:
    """Kills most of the standby side when a command requests a phase. The end of the block kills the command."""
    cluster.wait_copied(EAST[0])
    gate = RequestGate(map(cluster.http_address, EAST + WEST), f"/reshard/{phase}")
    environment = os.environ | cluster.client_environment(EAST) | {"QUORATE_ENDPOINTS": gate.endpoints[EAST[0]]}
    with subprocess.Popen([cluster.binary, *command], env=environment, stderr=subprocess.PIPE, text=True) as running:
        try:
            gate.wait_held()
            assert is_paused(cluster) == (phase == "switch")
            for node in WEST[:2]:
                cluster.kill(node)
            if phase == "prepare":
                # The standby side lacks the pass that sends this write.
                cluster.cli("put", "key", "unsent", at=EAST)
                wait_until("the obstacle", lambda: obstacles(cluster), CHANGE_S)
            gate.open()
            yield running
        finally:
            running.kill()


def check_gives_up(cluster: RegionCluster, phase: str, *command: str | Path) -> None:
    """The command cancels its reshard once the standby side dies, and then refuses to begin another."""
    with losing_standby_side(cluster, phase, *command) as running:
        said = running.communicate(timeout=GIVE_UP_S)[1]
    assert running.returncode == 5 and all(text in said for text in (*HOPELESS, "serves its old shards")), said
    cluster.cli("put", "key", "new", at=EAST)
    refused = cluster.run(*command, at=EAST)
    assert refused.returncode == 5 and all(text in refused.stderr for text in HOPELESS), refused
    assert "paus" not in refused.stdout + refused.stderr and not is_paused(cluster), refused


def test(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    backup = Path(folder, "default.qbk")
    with RegionCluster(options.binary, folder, lambda _one, _other: 0) as cluster:
        cluster.add_standby(WEST, EAST)
        cluster.wait_placed()
        cluster.cli("put", "key", "saved")
        cluster.cli("backup", backup, "--keyspace=default")
        assert not obstacles(cluster)

        reshard = ("keyspace", "reshard", "default", "--shards=2")
        check_gives_up(cluster, "prepare", *reshard)
        cluster.start(*WEST[:2])
        check_gives_up(cluster, "switch", *reshard, "--force")
        (obstacle,) = obstacles(cluster)
        assert all(text in obstacle for text in HOPELESS), obstacle
        assert not obstacles(cluster, "--without-standby")
        cluster.cli(*reshard, "--without-standby", at=EAST)

        cluster.start(*WEST[:2])
        check_gives_up(cluster, "switch", "restore", backup, "--keyspace=default", "--replace")
        assert cluster.cli("get", "key", at=EAST).strip() == "new"

        cluster.start(*WEST[:2])
        with losing_standby_side(cluster, "switch", "keyspace", "reshard", "default", "--shards=3"):
            pass
        assert is_paused(cluster)
        wait_until("the nodes end the pause of a killed command", lambda: not is_paused(cluster), 90)
    return "a reshard and a restore refused without the standby side, and ended their pauses when it died"


if __name__ == "__main__":
    harness.main("standby_waits", __doc__, test)
