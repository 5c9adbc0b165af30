#!/usr/bin/env python3
"""Measures what idle shards cost a cluster of three nodes: at rest, and for the requests to another keyspace.

idle_shards.py QUORATE [--shards 0,100,1000] [--rounds 3] [--seconds 1] [-- OPTIONS OF keyspace create]

Only one cluster runs at a time, because an idle cluster needs CPU time too. Each figure is the median of the rounds.
Rates are relative to those with the first number of shards. Ends only processes that it started.
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "verify", "process"))

import in_turn
from rounds import alternate

from cluster import cpu_seconds
from etcd_servers import Quorate

SHARDS_PER_KEYSPACE = 16
# Workloads of the etcd API, each with its number of clients.
LOADS = [("range", 1), ("put", 1), ("put", 256)]


def measure(options: argparse.Namespace, shards: int) -> list[float]:
    """Returns the cluster's share of one processor at rest in percent, and the operations per second of each load."""
    print(f"measuring with {shards} idle shards", file=sys.stderr)
    with (
        tempfile.TemporaryDirectory(prefix="quorate-idle-shards-") as folder,
        Quorate(options.binary, folder).start() as cluster,
    ):
        for first in range(0, shards, SHARDS_PER_KEYSPACE):
            count = min(SHARDS_PER_KEYSPACE, shards - first)
            cluster.cli("keyspace", "create", f"idle-{first}", "--shards", str(count), *options.contract)
        # The clients use all nodes in turn, so that the figures of one client do not depend on the leader's place.
        rates = [
            statistics.mean(rate(options, cluster, workload, clients, node) for node in range(cluster.nodes))
            for workload, clients in LOADS
        ]
        # Two periods without requests: the first lets the load's checkpoints end, and the second is measured.
        time.sleep(options.seconds)
        before = cpu_seconds(cluster.pids.values())
        time.sleep(options.seconds)
        return [100 * (cpu_seconds(cluster.pids.values()) - before) / options.seconds, *rates]


def rate(options: argparse.Namespace, cluster: Quorate, workload: str, clients: int, node: int) -> float:
    """Returns the operations per second of clients that use one node."""
    command = ["bench", "--json", "--target", "etcd", "--endpoints", cluster.endpoints()[node], "--workload", workload]
    load = ["--clients", clients, "--seconds", options.seconds, "--warm-up", 0, "--keys", 1_000]
    [result] = json.loads(in_turn.output(options.binary, *command, *load))["results"]
    if result["errors"]:
        print(f"  failed requests of {workload} at node {node}: {result['errors']}", file=sys.stderr)
    return float(result["per_second"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--shards", default="0,100,1000", help="numbers of idle shards to compare")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=1, help="of each measurement")
    parser.add_argument("contract", nargs="*", help="for the idle keyspaces, such as: -- --replication paxos")
    options = parser.parse_intermixed_args()
    counts = [int(count) for count in options.shards.split(",")]
    runs = alternate(counts, options.rounds, lambda count: measure(options, count))
    loads = [f"`{workload}`, {clients} client{'s' * (clients > 1)}" for workload, clients in LOADS]
    print(f"| idle shards | % of a processor at rest | {' | '.join(loads)} |")
    print("|" + "---:|" * (2 + len(LOADS)))
    medians = {count: list(map(statistics.median, zip(*rows, strict=True))) for count, rows in runs.items()}
    for count, (at_rest, *rates) in medians.items():
        ratios = [f"{rate / base:.2f}" for rate, base in zip(rates, medians[counts[0]][1:], strict=True)]
        print(f"| {count:,} | {at_rest:.0f} | {' | '.join(ratios)} |")


if __name__ == "__main__":
    main()
