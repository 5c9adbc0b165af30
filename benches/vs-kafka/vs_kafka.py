#!/usr/bin/env python3
"""Measures the Kafka API of three nodes beside three brokers of Apache Kafka, and optionally another broker.

Prints Markdown tables with the medians of all rounds; README.md explains them. Needs the packages in
verify/process/kafka_clients/requirements.txt, Java and Maven. Ends only processes that it started.
"""

import argparse
import collections
import contextlib
import math
import os
import platform
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial

PROCESS = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "verify", "process")
sys.path[1:1] = [PROCESS, os.path.join(PROCESS, "kafka_clients")]

import confluent_kafka

import library
import loads
import neighbours
import systems
from loads import SHAPES, Figures
from systems import System

PREPARED = dict(zip(("prepared-large", "prepared-small", "prepared-single"), SHAPES, strict=True))
SHARDS = {"quorate": 1, "quorate-6-shards": 6}
KAFKAS = ("kafka-sync", "kafka")
# The relative difference up to which two rounds agree.
AGREEMENT = 0.1

Load = Callable[[System], dict[str, Figures]]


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


def repeated_loads(seconds: float) -> dict[str, Load]:
    def flood(name: str, system: System) -> dict[str, Figures]:
        return {name: loads.throughput(system, SHAPES[name], seconds)}

    return {
        **{size: partial(library.batches, size, seconds=seconds) for size in library.BATCHES},
        **{load: partial(flood, name) for load, name in PREPARED.items()},
        **{f"share-{size}": partial(library.shares, size, seconds=seconds) for size in library.BATCHES},
        "transactions": partial(library.transactions, seconds=seconds),
        "latency": lambda system: {"end to end": loads.end_to_end(system, seconds)},
        "idle": lambda system: {f"{loads.IDLE_PARTITIONS:,} idle partitions": loads.idle(system, seconds)},
    }


def warm_up(load: Load, system: System, seconds_min: float, rounds_max: int) -> bool:
    """Repeats a load until two rounds agree in the first figure of each row. Returns whether they did.

    Rounds of the first `seconds_min` do not count: they can agree before a JVM has compiled anything.
    """

    def one_round() -> list[float]:
        figures = [next(iter(row.values())) for row in load(system).values()]
        print("warming up:", *(cell([figure]) for figure in figures), file=sys.stderr)
        return figures

    previous: list[float] = []
    earliest = time.monotonic() + seconds_min
    while time.monotonic() < earliest:
        previous = one_round()
    for _ in range(rounds_max):
        figures = one_round()
        if previous and all(map(partial(math.isclose, rel_tol=AGREEMENT), figures, previous, strict=True)):
            return True
        previous = figures
    return False


@contextlib.contextmanager
def running(options: argparse.Namespace, scratch: str) -> Iterator[dict[str, System]]:
    with contextlib.ExitStack() as stack:
        started = stack.enter_context(systems.apache_kafka(scratch)) if {*KAFKAS} & {*options.systems} else {}
        for name in SHARDS.keys() & options.systems:
            started[name] = stack.enter_context(systems.quorate(options.binary, scratch, shards=SHARDS[name]))
        chosen = {name: started[name] for name in options.systems}
        if options.broker:
            chosen[options.broker_name] = System(options.broker, options.broker_pids, options.broker_replicas)
        yield chosen


def compare(options: argparse.Namespace, scratch: str, started: dict[str, System], tables: dict[str, Table]) -> None:
    # Both kinds of Kafka's topics are on the same brokers.
    kafkas = [name for name in KAFKAS if name in started]
    clusters = {name: system for name, system in started.items() if name not in kafkas[1:]}
    for title, load in repeated_loads(options.seconds).items():
        if title not in options.loads:
            continue
        for name, system in clusters.items():
            if name in SHARDS:
                load(system)
            elif not warm_up(load, system, options.warm_seconds, options.warm_ups):
                print(f"{name} was not warm for the load `{title}`; raise --warm-ups.")
        for number in range(options.rounds):
            for name in reversed(started) if number % 2 else started:
                for row, figures in load(started[name]).items():
                    tables[title].add(row, name, figures)
            if shape := PREPARED.get(title):
                tables[title].add(shape, "three plain files", loads.disk(scratch, SHAPES[shape], options.seconds))
    for name, system in clusters.items():
        if system.pids:
            tables["memory"].add("during these loads", name, {"peak MiB": system.peak_mib()})
        if "failover" in options.loads and name in options.systems:
            tables["failover"].add("a leader is killed", name, loads.failover(system))


def measure_neighbours(options: argparse.Namespace, scratch: str, table: Table) -> None:
    seconds = options.seconds
    for load, stream in [("none", None), *SHAPES.items()] * options.rounds:
        with systems.quorate(options.binary, scratch, options.share) as nodes:
            found = neighbours.beside(nodes, stream, seconds) if stream else neighbours.alone(nodes, seconds)
        for request, figures in found.items():
            table.add(request, load, figures)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4, help="length of each measurement")
    parser.add_argument("--warm-seconds", type=float, default=60, help="least time that warms Kafka for each load")
    parser.add_argument("--warm-ups", type=int, default=20, help="most further rounds that warm Kafka")
    parser.add_argument("--systems", nargs="+", choices=[*SHARDS, *KAFKAS], default=[*SHARDS, *KAFKAS])
    titles = [*repeated_loads(0), "failover", "neighbours"]
    parser.add_argument("--loads", nargs="+", choices=titles, default=titles)
    parser.add_argument("--share", type=int, help="limits.stream_share_percent for the load `neighbours`")
    parser.add_argument("--folder", type=os.path.abspath, help="where the data lives [default: a temporary folder]")
    parser.add_argument("--broker", type=systems.loopback, metavar="HOST:PORT", help="a running broker on loopback")
    parser.add_argument("--broker-name", default="other broker", help="its name in the tables")
    parser.add_argument("--broker-pids", type=int, nargs="+", default=[], help="its processes, for their CPU time")
    parser.add_argument("--broker-replicas", type=int, default=3, help="replication factor of its topics")
    return parser.parse_args()


def main() -> None:
    options = arguments()
    tables: dict[str, Table] = collections.defaultdict(lambda: Table("load", "system"))
    tables["neighbours"] = Table("request", "stream at full speed")
    try:
        with tempfile.TemporaryDirectory(prefix="quorate-vs-kafka-", dir=options.folder) as scratch:
            if options.loads != ["neighbours"]:
                with running(options, scratch) as started:
                    compare(options, scratch, started, tables)
            if "neighbours" in options.loads:
                measure_neighbours(options, scratch, tables["neighbours"])
    finally:
        print(
            f"librdkafka {confluent_kafka.libversion()[0]}, Linux {platform.release()}, "
            f"{options.rounds} x {options.seconds} s for each figure. "
            f"All brokers and clients share {os.cpu_count()} processors."
        )
        print("".join(table.markdown() for table in tables.values()), end="")


if __name__ == "__main__":
    main()
