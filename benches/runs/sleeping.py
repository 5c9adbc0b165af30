#!/usr/bin/env python3
"""Measures three nodes beside many runs that sleep for a month: their memory, their idle CPU time, and some requests.

Prints a Markdown table, which benches/runs/README.md explains. Ends only processes that it started, by pid.
"""

import argparse
import asyncio
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[1:1] = [str(ROOT / "benches"), str(ROOT / "verify/process")]

from meter import Meter
from quorate import AsyncClient, AsyncKeyspace, AsyncRun, NewRun

from harness.cluster import Cluster
from harness.shapes import SMALL

MONTH_S = 30 * 86_400
BATCH = 1_000
"""The runs of one start, and the runs that the worker has at once."""
BACKLOG_MAX = 20_000
"""The starts pause while so many runs are not asleep yet, so that the memory is that of sleeping runs."""
STALL_S = 120
REPETITIONS = 21

type Column = dict[str, str]


def memory_mib(pid: int, field: str) -> int:
    (line,) = (line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith(field))
    return int(line.split()[1]) // 1024


async def timed(request: Callable[[], Awaitable[object]]) -> str:
    """Returns the median and the longest time, in milliseconds."""
    times = []
    for _ in range(REPETITIONS):
        began = time.perf_counter()
        await request()
        times.append((time.perf_counter() - began) * 1000)
    return f"{statistics.median(times):.1f} ({max(times):.1f})"


async def put_to_sleep(keyspace: AsyncKeyspace, first: int, runs: int) -> None:
    """Starts the runs from the number `first` on, and returns once all `runs` sleep."""
    function, asleep, moved_at = keyspace.function("sleeper"), first, time.monotonic()
    while asleep < runs:
        while first < min(runs, asleep + BACKLOG_MAX):
            batch = range(first, min(first + BATCH, runs))
            await function.start_many([NewRun(str(number)) for number in batch])
            first = batch.stop
        await asyncio.sleep(0.2)
        (counts,) = (each for each in await keyspace.functions() if each.name == "sleeper")
        assert not counts.failed, f"{counts.failed} runs have failed"
        if counts.waiting > asleep:
            asleep, moved_at = counts.waiting, time.monotonic()
        assert time.monotonic() - moved_at < STALL_S, f"no further run falls asleep: {counts}"
        if sys.stderr.isatty():
            print(f"\r{asleep:,} of {runs:,} runs sleep", end="\n" if asleep == runs else "", file=sys.stderr)


async def measure(keyspace: AsyncKeyspace, pids: Collection[int], idle_s: float) -> Column:
    sleeper, fresh = keyspace.function("sleeper"), keyspace.function("fresh")

    async def first_page() -> None:
        assert (await anext(sleeper.list(state="waiting"))).state == "waiting"

    async def status() -> None:
        assert (await sleeper.status("0")).state == "waiting"

    async def fresh_run() -> None:
        assert await fresh.result((await fresh.start()).id) == "done"

    with Meter(pids) as idle:
        await asyncio.sleep(idle_s)
    return {
        "idle CPU of all nodes, % of a core": f"{idle.cost(idle.seconds).cpu_us / 10_000:.1f}",
        "largest node's memory, MiB": f"{max(memory_mib(pid, 'VmRSS') for pid in pids):,}",
        "its peak, MiB": f"{max(memory_mib(pid, 'VmHWM') for pid in pids):,}",
        "counts, ms": await timed(keyspace.functions),
        "first page of the list, ms": await timed(first_page),
        "status, ms": await timed(status),
        "a fresh run of one step, ms": await timed(fresh_run),
    }


async def columns_of(cluster: Cluster, given: argparse.Namespace) -> dict[int, Column]:
    async with AsyncClient(cluster.endpoints(), deadline_s=STALL_S) as client, asyncio.TaskGroup() as tasks:
        keyspace = client.keyspace()

        @keyspace.function("sleeper")
        async def sleeper(run: AsyncRun, _: object) -> None:
            await run.sleep("month", MONTH_S)

        @keyspace.function("fresh")
        async def fresh(run: AsyncRun, _: object) -> str:
            async def step(_: object) -> str:
                return "done"

            return await run.step("only", step)

        workers = [sleeper.worker(), fresh.worker()]
        for worker in workers:
            tasks.create_task(worker.run(concurrency=BATCH, signals=False))
        columns, asleep = {}, 0
        for runs in (1, given.runs):
            began = time.monotonic()
            await put_to_sleep(keyspace, asleep, runs)
            rate, asleep = f"{(runs - asleep) / (time.monotonic() - began):,.0f}" if asleep else "", runs
            figures = await measure(keyspace, list(cluster.pids.values()), given.idle_s)
            columns[runs] = {"runs put to sleep, per s": rate, **figures}
        for worker in workers:
            worker.stop()
    return columns


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, help="path of quorate")
    parser.add_argument("--runs", type=int, default=1_000_000, help="[%(default)s]")
    parser.add_argument("--idle-s", type=float, default=30, help="the sweeper has a round every 10 s [%(default)s]")
    parser.add_argument("--folder", help="on the disk to measure [the temporary folder]")
    given = parser.parse_args()
    if given.runs < 2 or given.idle_s <= 0:
        parser.error("a measurement needs two runs, and some idle time")
    with (
        tempfile.TemporaryDirectory(prefix="quorate-sleeping-", dir=given.folder) as folder,
        Cluster(given.binary, folder, shape=SMALL, apis=[]) as cluster,
    ):
        columns = asyncio.run(columns_of(cluster, given))
    print(f"| sleeping runs | {' | '.join(f'{runs:,}' for runs in columns)} |\n|---|---:|---:|")
    for row in columns[1]:
        print(f"| {row} | {' | '.join(column[row] for column in columns.values())} |")


if __name__ == "__main__":
    main()
