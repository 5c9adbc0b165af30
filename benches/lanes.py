#!/usr/bin/env python3
"""Measures the lanes of one node: puts to a keyspace of eight shards, with different numbers of lanes in turn.

lanes.py QUORATE [--lanes 1,2,4] [--rounds 3] [--seconds 3]

The times are the node's own metrics. They are elapsed times, so they grow when the threads outnumber the processors.
The puts come from `wrk`. Ends only processes that it started.
"""

import argparse
import contextlib
import os
import re
import statistics
import sys
import tempfile
from collections.abc import Iterator

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "verify", "process"))

from drivers import WRK_SCRIPT, cpu_us, wrk
from rounds import alternate

from harness.cluster import Cluster
from harness.shapes import Shape

SHARDS, CLIENTS = 8, 256


def metrics(node: Cluster) -> dict[str, float]:
    pattern, text = r"^quorate_((?:lane|round|checkpoint_seconds_sum)\S*) (\S+)$", node.ask(0, "GET", "/metrics")[2]
    return {name: float(value) for name, value in re.findall(pattern, text.decode(), re.MULTILINE)}


def measure(node: Cluster, seconds: int) -> tuple[list[float | None], list[float]]:
    """Returns the figures of one row, and the number of entries of each lane."""
    before, cpu_us_before = metrics(node), cpu_us(node)
    puts = wrk("PUT", WRK_SCRIPT, node, CLIENTS, seconds)
    grown = {name: value - before.get(name, 0) for name, value in metrics(node).items()}
    entries = [grown[name] for name in sorted(grown) if name.startswith("lane_entries")]
    busy = sum(value for name, value in grown.items() if name.startswith("lane_busy"))
    figures = [
        puts / seconds,
        (cpu_us(node) - cpu_us_before) / puts,
        grown["round_seconds_total"] / puts * 1e6,
        busy / sum(entries) * 1e6 if entries else None,
        grown["checkpoint_seconds_sum"] / puts * 1e6,
    ]
    return figures, entries


@contextlib.contextmanager
def started(binary: str, lanes: int) -> Iterator[Cluster]:
    with (
        tempfile.TemporaryDirectory(prefix="quorate-lanes-") as folder,
        Cluster(binary, folder, 1, shape=Shape("lanes", lanes=lanes), apis=(), has_peers=False) as node,
    ):
        node.cli("keyspace", "reshard", "default", "--shards", str(SHARDS))
        yield node


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--lanes", default="1,2,4", help="numbers of lanes to compare")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3, help="of each measurement")
    options = parser.parse_args()
    counts = [int(count) for count in options.lanes.split(",")]
    with contextlib.ExitStack() as stack:
        nodes = {count: stack.enter_context(started(options.binary, count)) for count in counts}
        runs = alternate(counts, options.rounds, lambda count: measure(nodes[count], options.seconds))
    print("| lanes | puts/s | CPU µs | µs in rounds | µs on a lane | µs in checkpoints | entries by lane |")
    print("|---:|---:|---:|---:|---:|---:|---|")
    for count, measured in runs.items():
        columns = [[value for value in column if value] for column in zip(*(row for row, _ in measured), strict=True)]
        rate, *times = (statistics.median(column) if column else None for column in columns)
        entries = [sum(lane) for lane in zip(*(lanes for _, lanes in measured), strict=True)]
        shares = ", ".join(f"{100 * lane / sum(entries):.0f} %" for lane in entries)
        cells = [str(count), f"{rate:,.0f}", *(f"{time:.1f}" if time else "" for time in times), shares]
        print(f"| {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
