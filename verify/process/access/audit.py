#!/usr/bin/env python3
"""Tests that a buffered audit record is stored once, although its append has an unknown outcome.

usage: access/audit.py BINARY
"""

import argparse
import signal
from random import Random

from fixture import with_users

# isort: split
import harness
from harness.api_clients import key_path
from harness.cluster import WAIT_S, wait_until

SYSTEM = "quorate.system"


def outage(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The leader's log has the record when its followers stop. It commits that entry later, and repeats the append."""
    with with_users(options.binary, folder, nodes=3, settings="") as cluster:
        ann, leader = cluster.add_user("ann"), cluster.wait_leader(keyspace=SYSTEM)
        first, second = (node for node in range(3) if node != leader)

        def deny(key: str) -> None:
            assert cluster.http(ann, "GET", f"{key_path(key)}?read=eventual", node=leader).status == 403

        def records_of(key: str) -> int:
            return cluster.run("audit", "--json", at=[leader]).stdout.count(key)

        # The login has its own record, which must not be the one that waits.
        deny("before-the-outage")
        wait_until("the first record", lambda: records_of("before-the-outage"), WAIT_S)
        cluster.kill(first)
        cluster.signal(second, signal.SIGSTOP)
        deny("during-the-outage")
        wait_until("a failed append", lambda: "audit records wait in memory" in cluster.log(leader), WAIT_S)
        cluster.signal(second, signal.SIGCONT)
        cluster.wait_leader([leader, second], keyspace=SYSTEM)
        wait_until("the record", lambda: records_of("during-the-outage"), WAIT_S)
        # A node sends its batches in order, so this record follows every repetition.
        deny("after-the-outage")
        wait_until("the last record", lambda: records_of("after-the-outage"), WAIT_S)
        assert records_of("during-the-outage") == 1, "a denial has several records"
    return "a repeated append stores its records once"


if __name__ == "__main__":
    harness.main_of_parts("audit", __doc__, {"outage": outage})
