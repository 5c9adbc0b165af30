#!/usr/bin/env python3
"""Prints a node's CPU time for an HTTP read with a stored token, and with the cached token of an issuer.

usage: token_cost.py BINARY

The credentials take turns in short rounds, so the ratios also hold on a busy machine.
"""

import argparse
import statistics
import sys
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1] / "verify/process/access"))

from issuers import trusting

# isort: split
import harness
from api_clients import Client, key_path

ROUNDS, READS = 40, 100


def cpu_us(pid: int) -> float:
    return sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1000


def measure(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with trusting(options, folder, "RS256") as (cluster, issuer):
        stored, issued = cluster.add_user("ann", roles=["shop"]).token, issuer.token(padding="x" * 320)
        variants = {
            "stored": {"Authorization": f"Bearer {stored}"},
            "stored, in an equally long request": {"Authorization": f"Bearer {stored}", "X": issued[len(stored) :]},
            f"issued, {len(issued)} bytes": {"Authorization": f"Bearer {issued}"},
        }
        cluster.put(0, "shop/a", b"1")
        client, times = Client(cluster.http_address()), {name: list[float]() for name in variants}
        for _ in range(ROUNDS):
            for name in dice.sample(list(variants), len(variants)):
                before = cpu_us(cluster.pids[0])
                for _ in range(READS):
                    assert client.request("GET", key_path("shop/a"), headers=variants[name])[0] == 200
                times[name].append((cpu_us(cluster.pids[0]) - before) / READS)
    return "; ".join(f"{name}: {statistics.median(each):.1f} µs" for name, each in times.items())


if __name__ == "__main__":
    harness.main("token_cost", __doc__, measure)
