#!/usr/bin/env python3
"""A backup holds everything, a bad backup changes nothing, and a rewind undoes a mistake.

The test needs the Python client, confluent-kafka, etcd, etcdctl and rclone.
"""

import argparse
import os

import backup_cluster  # noqa: F401 (extends the search path for the other modules)

# isort: split
import cluster_state
import consumers
import destinations
import harness
import redis_keys
import repositories
import resharding
import restores
import rewinds

# These parts are about clusters without users, five voters, or the nodes of earlier releases.
SMALL_ONLY = ("lost-access", "own-schemes", "missed-spends", "reshard-releases")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--releases", type=os.path.abspath, nargs="+", metavar="BINARY", help="all releases")
    parser.add_argument("--pause-s", type=int, default=70, help="the pause of a backup's reader [70]")


if __name__ == "__main__":
    parts = consumers.PARTS | repositories.PARTS | cluster_state.PARTS | rewinds.PARTS | redis_keys.PARTS
    parts |= destinations.PARTS | restores.PARTS | resharding.PARTS
    harness.main_of_parts("backups", __doc__, parts, add_arguments, SMALL_ONLY)
