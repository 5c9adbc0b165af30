#!/usr/bin/env python3
"""Measures a reshard under load on three nodes: its time, its pause, and the latency of writes.

Beside `--keys` keys, the keyspace has a tenth as many idempotency keys, records and members of Redis' collections, a
hundredth as many jobs, and a thousandth as many leases. No write may fail. The test asserts no time.
"""

import argparse
import contextlib
import http.client
import json
import time
from collections.abc import Callable, Iterator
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
# Each writer has one connection, and sends at a fixed rate.
WRITERS = 4
QUIET_S = 10


class Write(NamedTuple):
    """The times at which a write was due, and at which it was acknowledged."""

    due: float
    done: float


def batches(count: int) -> Iterator[range]:
    return (range(first, min(first + BATCH, count)) for first in range(0, count, BATCH))


def key(number: int) -> str:
    return f"key/{number:012}"


def fill(site: BackupSite, keys: int, dice: Random) -> None:
    api = Site(site.cluster, site.node, "default")

    def send_all(requests: list[object]) -> None:
        answers = site.cluster.admin("POST", "/v1/batch", {"requests": requests})["answers"]
        equal([answer for answer in answers if answer["status"] >= 300], [])

    with contextlib.closing(site.cluster.redis(site.cluster.root, site.node)) as redis:
        for numbers in batches(keys):
            equal(redis.one("MSET", *(part for it in numbers for part in (key(it), dice.randbytes(VALUE_BYTES)))), "OK")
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
    for numbers in batches(keys // 10):
        put = {"method": "PUT", "text": "x" * VALUE_BYTES}
        send_all([{**put, "path": f"{PATH}/keys/{key(it)}", "headers": {"Idempotency-Key": key(it)}} for it in numbers])


def writer(site: BackupSite, options: argparse.Namespace, dice: Random, writes: list[Write]) -> Callable[[], None]:
    """A write's latency counts from the time at which it was due, so a stall counts for all writes that it delays."""
    connection, due = http.client.HTTPConnection(*site.cluster.http_address(site.node)), time.monotonic()

    def write() -> None:
        nonlocal due
        due += WRITERS / options.rate
        time.sleep(max(0, due - time.monotonic()))
        headers = {"Idempotency-Key": f"~auto:{dice.getrandbits(128):x}"}
        connection.request("PUT", f"{PATH}/keys/{key(dice.randrange(options.keys))}", b"y" * VALUE_BYTES, headers)
        response = connection.getresponse()
        equal((response.status, "code" in json.loads(response.read())), (200, False))
        writes.append(Write(due, time.monotonic()))

    return write


def p99_ms(writes: list[Write], began: float, ended: float) -> float:
    latencies = sorted(write.done - write.due for write in writes if began <= write.due and write.done < ended)
    return 1000 * latencies[len(latencies) * 99 // 100]


def measure(options: argparse.Namespace, folder: str, dice: Random) -> str:
    lines: list[str] = []
    writes: list[Write] = []
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        fill(site, options.keys, dice)
        with repeating(*(writer(site, options, Random(dice.random()), writes) for _ in range(WRITERS))):
            for shards in options.shards:
                # The first half lets the nodes finish their work after the filling, or after the last reshard.
                time.sleep(2 * QUIET_S)
                estimate = site.cli.json(f"keyspace reshard default --shards {shards} --dry-run")["estimated_seconds"]
                began = time.monotonic()
                report = site.cli.json(f"keyspace reshard default --shards {shards}")
                ended = time.monotonic()
                equal(report["changes"], [])
                longest = max(write.done - write.due for write in writes if write.due >= began)
                lines.append(
                    f"{shards} shards in {report['seconds']:.0f} s (estimate {estimate} s), pause"
                    f" {report['pause_seconds']:.2f} s, longest write {longest:.2f} s, p99 of writes"
                    f" {p99_ms(writes, began - QUIET_S, began):.1f} ms before and"
                    f" {p99_ms(writes, began, ended - report['pause_seconds']):.1f} ms during the copy"
                )
                print(f"  {lines[-1]}", flush=True)
    return f"{options.keys} keys, {options.rate} writes per second: {'; '.join(lines)}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keys", type=int, default=100_000, help="number of keys [100000]")
    parser.add_argument("--rate", type=int, default=400, help="writes per second [400]")
    parser.add_argument("--shards", type=int, nargs="+", default=[4], help="shards after each reshard [4]")


if __name__ == "__main__":
    harness.main("reshard_pause", __doc__, measure, add_arguments)
