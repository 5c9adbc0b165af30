#!/usr/bin/env python3
"""Measures a reshard under load on three nodes: its time, its pause, and the latency of writes.

Each latency is given from the write's start, and from the time at which it was due. The second includes the wait behind
the earlier writes of its connection, so a stall counts for all writes that it delays.

Beside `--keys` keys, the keyspace has a tenth as many idempotency keys, records and members of Redis' collections, a
hundredth as many jobs, and a thousandth as many leases. No write may fail. The test asserts no time.
"""

import argparse
import contextlib
import http.client
import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import NamedTuple

from backup_cluster import BackupSite, repeating

# isort: split
import harness
from disaster_recovery.returning_clients import HOUR_MS, Site
from http_api.jobs import Queue
from parts import equal

VALUE_BYTES = 256
PATH = "/v1/keyspaces/default"
# Items of one request during the filling; a batch of HTTP has at most 128.
BATCH = 125
MEMBERS_PER_COLLECTION = 1000
# Keys of one MSET, and requests in flight, during the filling.
KEYS_PER_MSET = 1000
FILLERS = 4
# Each writer has one connection, and sends at a fixed rate.
WRITERS = 4
# Longest wait for the removal of the old shards' files, and the interval of the looks at them.
REMOVAL_S_MAX = 600
LOOK_EVERY_S = 0.05
META_GROUP = "1"


class Write(NamedTuple):
    """A write's writer, and the times at which it was due, sent and acknowledged."""

    writer: int
    due: float
    sent: float
    done: float


def batches(count: int, size: int = BATCH) -> Iterator[range]:
    return (range(first, min(first + size, count)) for first in range(0, count, size))


def key(number: int) -> str:
    return f"key/{number:012}"


def fill(site: BackupSite, keys: int, dice: Random) -> None:
    api = Site(site.cluster, site.node, "default")

    def send_all(requests: list[object]) -> None:
        answers = site.cluster.admin("POST", "/v1/batch", {"requests": requests})["answers"]
        equal([answer for answer in answers if answer["status"] >= 300], [])

    def set_keys(share: list[range], own_dice: Random) -> None:
        with contextlib.closing(site.cluster.redis(site.cluster.root, site.node)) as redis:
            for numbers in share:
                pairs = (part for it in numbers for part in (key(it), own_dice.randbytes(VALUE_BYTES)))
                equal(redis.one("MSET", *pairs), "OK")

    def put_once(numbers: range) -> None:
        put = {"method": "PUT", "text": "x" * VALUE_BYTES}
        send_all([{**put, "path": f"{PATH}/keys/{key(it)}", "headers": {"Idempotency-Key": key(it)}} for it in numbers])

    with ThreadPoolExecutor(FILLERS) as pool:
        msets = list(batches(keys, KEYS_PER_MSET))
        shares = [msets[first::FILLERS] for first in range(FILLERS)]
        list(pool.map(set_keys, shares, [Random(dice.random()) for _ in shares]))
        list(pool.map(put_once, batches(keys // 10)))
    with contextlib.closing(site.cluster.redis(site.cluster.root, site.node)) as redis:
        for numbers in batches(keys // 10):
            members = (part for it in numbers for part in (it, f"member {it}"))
            equal(redis.one("ZADD", f"set/{numbers[0] // MEMBERS_PER_COLLECTION}", *members), len(numbers))
    api.must("PUT", "streams/events", {"partitions": 8})
    queue = Queue(api, "jobs", partitions=8)
    for stream, count in ("events", keys // 10), ("jobs", keys // 100):
        for numbers in batches(count):
            records = [{"value": dice.randbytes(VALUE_BYTES // 2).hex()} for _ in numbers]
            api.must("POST", f"streams/{stream}/records/batch", {"records": records})
    assert queue.take(lease_ms=HOUR_MS // 2)
    for numbers in batches(keys // 1000):
        send_all([{"method": "POST", "path": f"{PATH}/locks/lock-{it}", "json": {"ttl_ms": HOUR_MS}} for it in numbers])


def writer(site: BackupSite, options: argparse.Namespace, dice: Random, writes: list[Write]) -> Callable[[], None]:
    connection, due = http.client.HTTPConnection(*site.cluster.http_address(site.node)), time.monotonic()

    def write() -> None:
        nonlocal due
        due += WRITERS / options.rate
        time.sleep(max(0, due - time.monotonic()))
        headers = {"Idempotency-Key": f"~auto:{dice.getrandbits(128):x}"}
        sent = time.monotonic()
        connection.request("PUT", f"{PATH}/keys/{key(dice.randrange(options.keys))}", b"y" * VALUE_BYTES, headers)
        response = connection.getresponse()
        equal((response.status, "code" in json.loads(response.read())), (200, False))
        writes.append(Write(threading.get_ident(), due, sent, time.monotonic()))

    return write


def latencies(writes: list[Write], began: float, ended: float) -> str:
    """Describes the writes that were sent in a span of time."""
    within = [write for write in writes if began <= write.sent < ended]
    if not within:
        return "no writes"

    def percentiles(since: Callable[[Write], float]) -> str:
        times = sorted(1000 * (write.done - since(write)) for write in within)
        return f"p50 {times[len(times) // 2]:.1f}, p99 {times[len(times) * 99 // 100]:.1f}, max {times[-1]:.0f} ms"

    from_start, from_due = percentiles(lambda write: write.sent), percentiles(lambda write: write.due)
    return f"{len(within)} writes, from their start {from_start}, from their due time {from_due}"


def shard_files(site: BackupSite) -> list[Path]:
    """The nodes' files of rows, values and streams. Each name has its group between two hyphens."""
    folders = [site.cluster.data_dir(node) for node in site.cluster.running()]
    return [file for folder in folders for pattern in ("run-*", "seg-*") for file in folder.glob(pattern)]


def groups_on_disk(site: BackupSite) -> set[str]:
    """The groups that have files, except `meta`."""
    return {file.name.split("-")[1] for file in shard_files(site)} - {META_GROUP}


def reshard(site: BackupSite, shards: int, quiet_s: float, writes: list[Write]) -> str:
    # The first half lets the nodes finish their work after the filling, or after the last reshard.
    time.sleep(2 * quiet_s)
    old_groups, began = groups_on_disk(site), time.monotonic()
    report = site.cli.json(f"keyspace reshard default --shards {shards}")
    ended = time.monotonic()
    while old_groups & groups_on_disk(site):
        assert time.monotonic() < ended + REMOVAL_S_MAX, "the old shards' files are still there"
        time.sleep(LOOK_EVERY_S)
    removed = time.monotonic()
    # A writer's later write shows that its writes of the last span have ended, however slow they were.
    while len({write.writer for write in writes if write.sent >= removed}) < WRITERS:
        assert time.monotonic() < removed + REMOVAL_S_MAX, "a writer has stopped"
        time.sleep(LOOK_EVERY_S)
    paused = ended - report["pause_seconds"]
    summary = f"{shards} shards in {ended - began:.1f} s, pause {report['pause_seconds']:.2f} s"
    print(f"  {summary}, old files removed after {removed - ended:.1f} s")
    spans = {"before": (began - quiet_s, began), "copy": (began, paused), "pause, removal": (paused, removed)}
    for name, span in spans.items():
        print(f"    {name}: {latencies(writes, *span)}", flush=True)
    # The pace depends on the times, so it is a part of the result.
    for change in report["changes"]:
        print(f"    {change}")
        assert "too fast for the passes" in change, change
    return summary


def measure(options: argparse.Namespace, folder: str, dice: Random) -> str:
    writes: list[Write] = []
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        began = time.monotonic()
        fill(site, options.keys, dice)
        print(f"  filled in {time.monotonic() - began:.0f} s", flush=True)
        with repeating(*(writer(site, options, Random(dice.random()), writes) for _ in range(WRITERS))):
            lines = [reshard(site, shards, options.quiet, writes) for shards in options.shards]
    return f"{options.keys} keys, {options.rate} writes per second: {'; '.join(lines)}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keys", type=int, default=100_000, help="number of keys [100000]")
    parser.add_argument("--rate", type=int, default=400, help="writes per second [400]")
    parser.add_argument("--shards", type=int, nargs="+", default=[4], help="shards after each reshard [4]")
    parser.add_argument("--quiet", type=float, default=10, help="seconds of the usual latency's measurement [10]")


if __name__ == "__main__":
    harness.main("reshard_pause", __doc__, measure, add_arguments)
