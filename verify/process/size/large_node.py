#!/usr/bin/env python3
"""Fills a node with keys in random order, and then runs each large job beside a client that writes.

The jobs are a join, a backup, the console, the deletion of half the keys, a defragmentation and a restore. No job may
cause an election, exceed the limit of memory, or make a write fail. Ten million keys need 25 GiB of disk space.
The join and the backup begin with a cold page cache.
"""

import argparse
import contextlib
import hashlib
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any, Self

sys.path[1:1] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("", "access", "console")]

from playwright.sync_api import expect

import harness
from browser import open_console
from bulk import MIB, memory_mib
from servers import Client, key_path, wait_until
from topology_cluster import ChangingCluster

DEFAULT = "/v1/keyspaces/default"
NODE_MIB_MAX = 768
JOB_S = 3600
CLIENTS, KEYS_PER_REQUEST = 4, 100
SAMPLES = 1000


class GrowingCluster(ChangingCluster):
    """Node 0 is the only founder."""

    def configure(self, node: int, members: tuple[int, ...]) -> None:
        super().configure(node, members[:1] if node == 0 else ())

    def __enter__(self) -> Self:
        try:
            self.start(0).wait_ready([0])
            # With `join`, a node that has founded its cluster opens the port for peers.
            self.kill(0)
            path = Path(self.folder, "node-0.toml")
            path.write_text(f'join = ["{self.peer_address(0)}"]\n{path.read_text()}')
            self.start(0).wait_ready([0])
        except BaseException:
            self.stop()
            raise
        return self

    def call(self, method: str, path: str, body: object = None, node: int = 0) -> Any:
        status, _, answer = self.ask(node, method, path, body and json.dumps(body), timeout=JOB_S)
        assert status in (200, 201), f"{method} {path}: {status} {answer[:500]!r}"
        return json.loads(answer)

    def run_job(self, *arguments: str) -> None:
        command = [self.binary, *arguments, "--endpoints", self.endpoints(self.running())]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=JOB_S)
        assert ran.returncode == 0, f"{arguments}: {ran.stderr}"

    def add_voter(self) -> None:
        self.invite(1)
        self.start(1)
        # A second node votes only on request, which is refused until it has caught up.
        wait_until("the promotion", lambda: self.run("node", "promote", "1", at=[0]).returncode == 0, JOB_S, 1)
        self.wait_voters([0, 1], JOB_S)

    def group(self) -> Any:
        return next(group for group in self.call("GET", "/v1/status")["groups"] if group["keyspace"] == "default")


def key(number: int) -> str:
    return "u/" + hashlib.blake2s(number.to_bytes(8), digest_size=16).hexdigest()


def value(name: str) -> str:
    return name * 6


def put(cluster: GrowingCluster, numbers: range) -> None:
    puts = [{"put": {"key": name, "value": value(name)}} for name in map(key, numbers)]
    cluster.call("POST", f"{DEFAULT}/txn", {"then": puts})


def put_once(cluster: GrowingCluster, numbers: range) -> list[Any]:
    """Puts each key with an idempotency key of its own. Returns the receipts."""
    requests = [
        {"method": "PUT", "path": f"{DEFAULT}/keys/{name}", "headers": {"Idempotency-Key": name}, "text": value(name)}
        for name in map(key, numbers)
    ]
    answers = cluster.call("POST", "/v1/batch", {"requests": requests})["answers"]
    failed = [answer for answer in answers if answer["status"] != 201]
    assert not failed, failed[0]
    return [answer["receipt"] for answer in answers]


def fill(cluster: GrowingCluster, numbers: range, write: Callable[[GrowingCluster, range], object]) -> None:
    def client(place: int) -> None:
        for first in range(place * KEYS_PER_REQUEST, len(numbers), CLIENTS * KEYS_PER_REQUEST):
            write(cluster, numbers[first : first + KEYS_PER_REQUEST])

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(client, range(CLIENTS)))


@contextlib.contextmanager
def job(cluster: GrowingCluster, name: str) -> Iterator[None]:
    """Writes to another keyspace during the block, and checks the term and the memory afterwards."""
    has_ended = threading.Event()

    def probe() -> float:
        client, slowest = Client(cluster.http_address(0)), 0.0
        while not has_ended.wait(0.05):
            sent = time.monotonic()
            status, _, said = client.request("PUT", key_path("probe", "beside"), b"value")
            assert status in (200, 201), f"a write fails during {name}: {said!r}"
            slowest = max(slowest, time.monotonic() - sent)
        return slowest

    for node in cluster.running():
        # This resets the node's peak to its present memory.
        Path(f"/proc/{cluster.processes[node].pid}/clear_refs").write_text("5")
    term, began = cluster.group()["term"], time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        slowest = pool.submit(probe)
        try:
            yield
        finally:
            has_ended.set()
    peak = max(memory_mib(cluster.processes[node].pid, "VmHWM") for node in cluster.running())
    print(f"  {name}: {time.monotonic() - began:.0f} s, {peak} MiB, slowest write {slowest.result():.2f} s", flush=True)
    assert cluster.group()["term"] == term, f"{name} caused an election"
    assert peak <= NODE_MIB_MAX, f"{name} needs too much memory"


def check(cluster: GrowingCluster, options: argparse.Namespace, dice: Random, first_key: str = "") -> None:
    """Checks a sample of the keys, of which those below `first_key` are deleted, and the oldest idempotency keys."""
    for name in map(key, dice.sample(range(options.keys), SAMPLES)):
        status, _, body = cluster.ask(cluster.running()[-1], "GET", key_path(name))
        assert status == 404 if name < first_key else body.decode() == value(name), (name, status)
    assert all(receipt["deduplicated"] for receipt in put_once(cluster, range(KEYS_PER_REQUEST)))


def open_pages(cluster: GrowingCluster, options: argparse.Namespace) -> None:
    views: list[tuple[str, dict[str, str], str]] = [
        ("overview", {}, "default"),
        ("keyspaces", {}, f"{options.keys:,}"),
        ("keys", {}, "u/"),
    ]
    with open_console(options, cluster.endpoints([0])) as tab:
        for page, selection, text in [*views, ("keys", {"prefix": "u/"}, "000")]:
            tab.go(page, **selection)
            expect(tab.page.locator("main")).to_contain_text(text)
            expect(tab.page.locator("main [data-problem]")).to_have_count(0)


def disk(cluster: GrowingCluster) -> str:
    usage = cluster.call("GET", "/v1/status").get("disk_usage", {})
    taken = sum(path.stat().st_blocks * 512 for path in cluster.data_dir(0).rglob("state.redb"))
    return ", ".join(f"{name} {size // MIB} MiB" for name, size in {**usage, "on disk": taken}.items())


def evict(cluster: GrowingCluster) -> None:
    """Removes the state files from the operating system's cache."""
    for node in cluster.running():
        with next(cluster.data_dir(node).rglob("state.redb")).open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def large(options: argparse.Namespace, folder: str, dice: Random) -> str:
    backup = os.path.join(folder, "backup.qbk")
    with GrowingCluster(options.binary, os.path.join(folder, "old")) as cluster:
        cluster.cli("keyspace", "create", "beside")
        with job(cluster, "puts with idempotency keys"):
            fill(cluster, range(options.idempotency_keys), put_once)
        with job(cluster, "further puts"):
            fill(cluster, range(options.idempotency_keys, options.keys), put)
        print(f"  {disk(cluster)}", flush=True)
        evict(cluster)
        with job(cluster, "join"):
            cluster.add_voter()
        check(cluster, options, dice)
        evict(cluster)
        with job(cluster, "backup"):
            cluster.run_job("backup", "--keyspace", "default", backup)
        with job(cluster, "console"):
            open_pages(cluster, options)
        with job(cluster, "deletion of half the keys"):
            for first in range(0x800):
                cluster.call("POST", f"{DEFAULT}/txn", {"then": [{"delete": {"prefix": f"u/{first:03x}"}}]})
        assert abs(cluster.group()["keys"] / options.keys - 0.5) < 0.05
        with job(cluster, "compaction and defragmentation"):
            cluster.run_job("compact", "--revision", str(cluster.group()["revision"]))
            cluster.run_job("defragment")
        print(f"  {disk(cluster)}", flush=True)
        check(cluster, options, dice, "u/8")
    shutil.rmtree(cluster.folder)
    with GrowingCluster(options.binary, os.path.join(folder, "new")) as cluster:
        cluster.cli("keyspace", "create", "beside")
        cluster.add_voter()
        with job(cluster, "restore"):
            cluster.run_job("restore", backup)
        assert cluster.group()["keys"] == options.keys
        check(cluster, options, dice)
    return f"{options.keys} keys and {options.idempotency_keys} idempotency keys"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keys", type=int, default=1_000_000, help="number of keys [1000000]")
    parser.add_argument(
        "--idempotency-keys", type=int, default=500_000, help="how many of their puts have one [500000]"
    )
    parser.set_defaults(ui=None, screenshots=None)


if __name__ == "__main__":
    harness.main("large_node", __doc__, large, add_arguments)
