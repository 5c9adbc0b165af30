#!/usr/bin/env python3
"""Measures the Kafka API of three nodes beside librdkafka's mock, plain files, and optionally another broker.

Prints Markdown tables with the medians of all rounds; README.md explains them. Needs the packages in
verify/process/kafka_clients/requirements.txt. Ends only processes that it started.
"""

import argparse
import collections
import contextlib
import os
import platform
import statistics
import sys
import tempfile
from collections.abc import Callable

PROCESS = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "verify", "process")
sys.path[1:1] = [PROCESS, os.path.join(PROCESS, "kafka_clients")]

import confluent_kafka

import loads
import neighbours
import systems
from loads import SHAPES, Figures

LOADS = ("throughput", "idle", "latency", "neighbours")


class Table:
    """Rows with two labels, and the figures of each round."""

    def __init__(self, *labels: str) -> None:
        self._labels = labels
        self._rows: dict[tuple[str, str], list[Figures]] = collections.defaultdict(list)

    def add(self, first: str, second: str, figures: Figures) -> None:
        self._rows[first, second].append(figures)
        print(f"{first}, {second}:", {column: cell([value]) for column, value in figures.items()}, file=sys.stderr)

    def markdown(self) -> str:
        if not self._rows:
            return ""
        columns = list(dict.fromkeys(column for rounds in self._rows.values() for column in rounds[0]))
        lines = [[*self._labels, *columns], ["---"] * len(self._labels) + ["---:"] * len(columns)]
        for labels, rounds in sorted(self._rows.items(), key=lambda row: row[0][0]):
            lines.append([*labels, *(cell([one[column] for one in rounds if column in one]) for column in columns)])
        return "\n" + "".join(f"| {' | '.join(line)} |\n" for line in lines)


def cell(values: list[float]) -> str:
    if not values:
        return ""
    median = statistics.median(values)
    return f"{median:,.0f}" if median >= 100 else f"{median:.3g}"


def one_round(options: argparse.Namespace, scratch: str, number: int, tables: dict[str, Table]) -> None:
    starts: dict[str, Callable[[], contextlib.AbstractContextManager[systems.System]]] = {
        "Quorate": lambda: systems.quorate(options.binary, scratch),
        "mock, in memory": systems.mock,
    }
    if options.broker:
        other = options.broker, options.broker_pids, options.broker_replicas
        starts[options.broker_name] = lambda: contextlib.nullcontext(systems.System(*other))
    seconds = options.seconds
    for name in reversed(starts) if number % 2 else starts:
        with starts[name]() as system:
            if "idle" in tables and system.pids:
                tables["idle"].add(f"{loads.IDLE_PARTITIONS:,} idle partitions", name, loads.idle(system, seconds))
            if "latency" in tables:
                load = f"end to end, {loads.RECORDS_PER_S:,} records/s"
                tables["latency"].add(load, name, loads.end_to_end(system, seconds))
        for load, shape in SHAPES.items() if "throughput" in tables else ():
            with starts[name]() as system:
                tables["throughput"].add(load, name, loads.throughput(system, shape, seconds))
    for load, shape in SHAPES.items() if "throughput" in tables else ():
        tables["throughput"].add(load, "three plain files", loads.disk(scratch, shape, seconds))
    for load, stream in {"none": None, **SHAPES}.items() if "neighbours" in tables else ():
        with systems.quorate(options.binary, scratch, options.share) as nodes:
            found = neighbours.beside(nodes, stream, seconds) if stream else neighbours.alone(nodes, seconds)
        for request, figures in found.items():
            tables["neighbours"].add(request, load, figures)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15, help="length of each measurement")
    parser.add_argument("--quick", action="store_true", help="one round of 6 s: about three minutes in all")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS)
    parser.add_argument("--share", type=int, help="limits.stream_share_percent for the load `neighbours`")
    parser.add_argument("--folder", help="folder on the file system to measure [default: a temporary one]")
    parser.add_argument("--broker", type=systems.loopback, metavar="HOST:PORT", help="a running broker on loopback")
    parser.add_argument("--broker-name", default="other broker", help="its name in the tables")
    parser.add_argument("--broker-pids", type=int, nargs="+", default=[], help="its processes, for their CPU time")
    parser.add_argument("--broker-replicas", type=int, default=3, help="replication factor of its topics")
    options = parser.parse_args()
    if options.quick:
        options.rounds, options.seconds = 1, 6
    return options


def main() -> None:
    options = arguments()
    tables = {
        load: Table("request", "stream at full speed") if load == "neighbours" else Table("load", "system")
        for load in options.loads
    }
    try:
        with tempfile.TemporaryDirectory(prefix="quorate-vs-kafka-", dir=options.folder) as scratch:
            for number in range(options.rounds):
                one_round(options, os.path.abspath(scratch), number, tables)
    finally:
        print(
            f"librdkafka {confluent_kafka.libversion()[0]}, {os.cpu_count()} processors, Linux {platform.release()}, "
            f"{options.rounds} x {options.seconds} s for each figure."
        )
        print("".join(table.markdown() for table in tables.values()), end="")


if __name__ == "__main__":
    main()
