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
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.region_cluster import EAST, WEST, RegionCluster
from harness.held_reshards import HOLD, KEYSPACE, OpenTransaction, in_pause, is_paused, job
from harness.request_gate import RequestGate

# A reshard and a restore give up after 10 s. The nodes would cancel the restore only after a minute.
GIVE_UP_S = 45
RESHARD = ("keyspace", "reshard", "default")
LOST = WEST[:2]
HOPELESS = ("the standby side cannot store the new shards", "node 3 cannot be reached", "--without-standby")


def obstacles(cluster: RegionCluster, *flags: str) -> list[str]:
    planned = cluster.cli(*RESHARD, "--shards=2", "--dry-run", "--json", *flags, at=EAST)
    return list(json.loads(planned)["obstacles"])


def check_refuses(cluster: RegionCluster, ended: subprocess.CompletedProcess[str], *command: str | Path) -> None:
    """The wait for a dead standby side has ended, and the command refuses to begin another."""
    assert ended.returncode == 5 and all(text in ended.stderr for text in (*HOPELESS, "serves its old shards")), ended
    cluster.cli("put", "key", "new", at=EAST)
    refused = cluster.run(*command, at=EAST)
    assert refused.returncode == 5 and all(text in refused.stderr for text in HOPELESS), refused
    assert "paus" not in refused.stdout + refused.stderr and not is_paused(cluster), refused


def check_reshard(cluster: RegionCluster, is_in_pause: bool) -> None:
    """The nodes end a reshard by themselves once most of the standby side has died."""
    cluster.wait_copied(EAST[0])
    transaction, reshard = OpenTransaction(cluster), (*RESHARD, "--shards=2", "--force")
    cluster.cli(*reshard, "--detach", at=EAST)
    with in_pause(cluster, transaction, LOST) if is_in_pause else contextlib.nullcontext():
        for node in LOST:
            cluster.kill(node)
    check_refuses(cluster, cluster.run(*RESHARD, "--wait", at=EAST, timeout=GIVE_UP_S), *reshard)
    assert (job(cluster)["pause_ms"] is not None) == is_in_pause, job(cluster)


def check_restore(cluster: RegionCluster, *command: str | Path) -> None:
    """The command cancels its restore if most of the standby side dies before the switch."""
    cluster.wait_copied(EAST[0])
    gate = RequestGate(map(cluster.http_address, EAST + WEST), "/reshard/switch")
    environment = os.environ | cluster.client_environment(EAST) | {"QUORATE_ENDPOINTS": gate.endpoints[EAST[0]]}
    with subprocess.Popen([cluster.binary, *command], env=environment, stderr=subprocess.PIPE, text=True) as running:
        try:
            gate.wait_held()
            assert is_paused(cluster)
            for node in LOST:
                cluster.kill(node)
            gate.open()
            said = running.communicate(timeout=GIVE_UP_S)[1]
        finally:
            running.kill()
    check_refuses(cluster, subprocess.CompletedProcess(command, running.returncode, "", said), *command)


def test(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    backup = Path(folder, "default.qbk")
    with RegionCluster(options.binary, folder, lambda _one, _other: 0) as cluster:
        cluster.add_standby(WEST, EAST)
        cluster.wait_placed()
        cluster.cli("put", "key", "saved")
        cluster.cli("backup", backup, "--keyspace=default")
        assert not obstacles(cluster)

        check_reshard(cluster, is_in_pause=False)
        cluster.start(*LOST)
        check_reshard(cluster, is_in_pause=True)
        (obstacle,) = obstacles(cluster)
        assert all(text in obstacle for text in HOPELESS), obstacle
        assert not obstacles(cluster, "--without-standby")
        cluster.cli(*RESHARD, "--shards=2", "--without-standby", at=EAST)

        # A restore into other shards refuses a keyspace with a stream that the backup lacks.
        cluster.admin("DELETE", f"{KEYSPACE}/streams/{HOLD}")
        cluster.start(*LOST)
        check_restore(cluster, "restore", backup, "--keyspace=default", "--replace")
        assert cluster.cli("get", "key", at=EAST).strip() == "new"
    return "a reshard and a restore refused without the standby side, and ended their pauses when it died"


if __name__ == "__main__":
    harness.main("standby_waits", __doc__, test)
