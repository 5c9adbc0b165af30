#!/usr/bin/env python3
"""Measures Quorate as a queue of jobs, beside NATS JetStream and BullMQ.

Prints a Markdown table for each load, which benches/jobs/README.md explains. Only one system runs at a time, and each
measurement begins with empty servers. Ends only processes that it started, by pid.
"""

import argparse
import asyncio
import os
import resource
import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[1:1] = [str(ROOT / folder) for folder in ("benches", "verify/process", "verify/process/redis_clients")]

from meter import Cost, Meter, NewMeter, spread
from rounds import alternate

import fairness
import harness
import systems
from systems import Filled, Load

System = Callable[[Load, str], AbstractAsyncContextManager[Filled]]
# The systems whose workers finish a job in a transaction.
WRITERS = ("quorate", "quorate-singly", "quorate-50-partitions")
WORKERS, CROWD, RETRIES, BACKLOG = 50, 1000, 1_000_000, 1_000_000


def systems_of(binary: str) -> dict[str, System]:
    return {
        "quorate": partial(systems.quorate, binary),
        "quorate-singly": partial(systems.quorate, binary, workers="singly"),
        "quorate-minimal": partial(systems.quorate, binary, workers="minimal"),
        "quorate-50-partitions": partial(systems.quorate, binary, partitions=50),
        "nats": systems.jetstream,
        "nats-singly": partial(systems.jetstream, workers="singly"),
        "nats-minimal": partial(systems.jetstream, workers="minimal"),
        "bullmq": systems.bullmq,
    }


def loads_of(jobs: int, workers: int = WORKERS, crowd: int = CROWD, retries: int = RETRIES) -> dict[str, Load]:
    return {
        "quick": Load(jobs, workers),
        "hung": Load(jobs // 10, workers, job_s=0.05, hangs=True),
        "crowd": Load(jobs, crowd, job_s=0.05),
        "retries": Load(jobs, workers, retries=retries),
        "write": Load(jobs, workers, increments="own key"),
        "write-4-shards": Load(jobs, workers, increments="own key", shards=4),
        "counter-4-shards": Load(jobs, workers, increments="one counter", shards=4),
    }


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, help="path of quorate")
    names, loads = list(systems_of("")), [*loads_of(0), *fairness.LOADS]
    parser.add_argument("--systems", nargs="+", choices=names, default=names)
    parser.add_argument("--loads", nargs="+", choices=loads, default=loads)
    parser.add_argument("--rounds", type=int, default=3, help="[%(default)s]")
    parser.add_argument(
        "--jobs", type=int, default=10_000, help="a tenth in hung, noisy-key and slow-key [%(default)s]"
    )
    parser.add_argument("--workers", type=int, default=WORKERS, help="[%(default)s]")
    parser.add_argument("--crowd", type=int, default=CROWD, help="workers of the load crowd [%(default)s]")
    parser.add_argument("--retries", type=int, default=RETRIES, help="in the load retries [%(default)s]")
    parser.add_argument("--backlog", type=int, default=BACKLOG, help="jobs of noisy-key and many-keys [%(default)s]")
    parser.add_argument("--folder", help="on the disk to measure [the temporary folder]")
    given = parser.parse_args()
    if min(given.jobs, given.backlog) < 20 or min(given.workers, given.crowd) < 2 or given.rounds < 1:
        parser.error("a run needs at least 20 jobs, two workers and one round")
    return given


async def measure(system: System, load: Load, parent: str | None, new_meter: NewMeter = Meter) -> Cost:
    """Measures the servers until all counted jobs are done."""
    with tempfile.TemporaryDirectory(prefix="quorate-jobs-", dir=parent) as folder:
        async with system(load, folder) as queue:
            with new_meter(queue.pids) as meter:
                await queue.work()
    return meter.cost(load.jobs - load.hangs)


def compare(name: str, comparison: fairness.Comparison, rounds: int) -> None:
    results = alternate((False, True), rounds, lambda is_second: asyncio.run(comparison.measure(is_second)))
    print(f"\n| {name} | {' | '.join(comparison.forms)} | ratio of the medians |\n|---|---:|---:|---:|")
    for figure in results[False][0]:
        first, second = ([figures[figure] for figures in form] for form in results.values())
        ratio = statistics.median(second) / statistics.median(first)
        print(f"| {figure} | {spread(first, 1)} | {spread(second, 1)} | {ratio:.2f} |", flush=True)


def main() -> None:
    given = arguments()
    # Each worker of a crowd has its own connection.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    known, loads = systems_of(given.binary), loads_of(given.jobs, given.workers, given.crowd, given.retries)
    setup = fairness.Setup(given.binary, given.folder, given.jobs // 10, given.backlog, given.workers)
    for name in given.loads:
        if name in fairness.LOADS:
            for comparison in fairness.LOADS[name](setup):
                compare(name, comparison, given.rounds)
            continue
        load = loads[name]
        able = [system for system in given.systems if system in WRITERS or not load.increments]
        results = alternate(able, given.rounds, lambda system: asyncio.run(measure(known[system], load, given.folder)))
        jobs = load.jobs - load.hangs
        print(f"\n| {name}: {jobs:,} jobs, {load.handlers:,} workers | seconds | jobs/s | servers' CPU µs for a job |")
        print("|---|---:|---:|---:|")
        for system, rounds in results.items():
            rates = [cost.per_second for cost in rounds]
            cells = spread([jobs / rate for rate in rates], 2), spread(rates, 0), spread([c.cpu_us for c in rounds], 0)
            print(f"| `{system}` | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    try:
        main()
    except harness.NotRun as reason:
        sys.exit(harness.not_run_line("jobs", reason))
