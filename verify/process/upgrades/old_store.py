#!/usr/bin/env python3
"""Fills a node of an earlier release, and starts this release on it. The node is killed 30 times in the conversion.

The rows must match the state hash that the earlier release began, and keys keep their present and earlier values.
With `--full-disk`, another program has taken the disk's space instead. That needs root, for `mount`.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import Client, key_path
from harness.cluster import Cluster, wait_until
from storage.disk_space import Disks

KEYS_PER_REQUEST = 100
KILLS_PER_START = 5
# A small memtable gives a small store the structure of a large one.
OVERLAY_BYTES_PER_KEY, OVERLAY_BYTES_MAX = 40, 32 << 20


def value(number: int, version: int) -> str:
    """Formats 1 to 3 store values above 64 bytes apart, and later formats those above 4 KiB."""
    return f"{number}/{version}".ljust(5_000 if number % 20 == 0 else 200 if number % 10 == 0 else 40, ".")


def fill(servers: Cluster, keys: int, version: int) -> None:
    def is_applied(body: str) -> bool:
        """A node rejects writes with 429 while its memtable is full."""
        status, _, said = client.request("POST", "/v1/keyspaces/default/txn", body)
        assert status in (200, 429), said
        return status == 200

    with contextlib.closing(Client(servers.http_address(), 60)) as client:
        for first in range(0, keys, KEYS_PER_REQUEST):
            # Scattered keys enter the levels of format 3.
            numbers = range(first // KEYS_PER_REQUEST, keys, keys // KEYS_PER_REQUEST)
            body = json.dumps({"then": [{"put": {"key": f"key-{at}", "value": value(at, version)}} for at in numbers]})
            wait_until("the keys are written", lambda: is_applied(body), 120)


def verify(servers: Cluster, keys: int, revision: int, dice: Random) -> None:
    """Checks the hash of all rows, and both values of some keys. `revision` has the first values."""
    answer = servers.ask_json(0, "/v1/keyspaces/default/hash?verify=true", timeout=300)
    assert answer["verified"]["matches"], answer
    for number in [0, *dice.sample(range(keys), 300)]:
        for query, version in [("", 2 if number < keys // 2 else 1), (f"?revision={revision}", 1)]:
            assert servers.ask(0, "GET", key_path(f"key-{number}") + query)[2] == value(number, version).encode()


def start_until(servers: Cluster, words: str) -> None:
    """Starts the node, and waits for a line of its log."""
    before = servers.log(0).count(words)
    servers.start(0)
    wait_until(f"the log has {words!r}", lambda: servers.log(0).count(words) > before, 900, 0.005)


def old_release_starts(servers: Cluster, old: str) -> None:
    new, servers.binary = servers.binary, old
    servers.start(0).wait_ready(seconds=300)
    assert servers.ask(0, "GET", key_path("key-0"))[2] == value(0, 2).encode()
    servers.stop()
    servers.binary = new


def convert_without_room(servers: Cluster, disks: Disks, old: str) -> str:
    """The node must refuse, and name a space that suffices."""
    filler = disks.fill(0)
    os.truncate(filler, os.path.getsize(filler) - (20 << 20))
    assert servers.start(0).processes[0].wait(120) != 0
    found = re.search(r"needs (\d+) MiB of free space, and the disk has (\d+) MiB", servers.last_words(0))
    assert found, servers.last_words(0)
    os.remove(filler)
    old_release_starts(servers, old)
    filler = disks.fill(0)
    # The start has taken a part of the 20 MiB.
    os.truncate(filler, os.path.getsize(filler) - ((int(found[1]) + 20 - int(found[2]) + 2) << 20))
    start_until(servers, "the store is converted")
    os.remove(filler)
    return f"the conversion has asked for {found[1]} MiB"


def convert_with_kills(servers: Cluster, options: argparse.Namespace, check: Callable[[], None], dice: Random) -> str:
    start_until(servers, "converting the store of")
    servers.signal(0, signal.SIGTERM)
    assert servers.wait_exit(0) == 0 and "the store is converted" not in servers.log(0), servers.last_words(0)
    start_until(servers, "percent")
    assert servers.ask(0, "GET", "/healthz")[0] == 200
    servers.kill(0)
    old_release_starts(servers, os.path.abspath(options.old))
    original = shutil.copytree(servers.data_dir(), Path(servers.folder, "original"))
    start_until(servers, "converting the store of")
    began = time.monotonic()
    wait_until("the conversion ends", lambda: "the store is converted" in servers.log(0), 900, 0.005)
    took_s = time.monotonic() - began
    peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{servers.pids[0]}/status").read_text())
    for _ in range(options.kills // KILLS_PER_START):
        check()
        servers.stop()
        shutil.rmtree(servers.data_dir())
        shutil.copytree(original, servers.data_dir())
        # The last kill may come after the commit.
        for part in sorted(dice.uniform(0, 1.1) for _ in range(KILLS_PER_START)):
            servers.start(0)
            time.sleep(part * took_s)
            servers.kill(0)
        servers.start(0)
    return f"converted in {took_s:.1f} s with {int(peak[0]) >> 10} MiB of memory; {options.kills} kills"


def old_store(options: argparse.Namespace, scratch: str, dice: Random) -> str:
    def check() -> None:
        verify(servers.wait_ready(seconds=900), keys, revision, dice)

    keys, old = options.keys, os.path.abspath(options.old)
    settings = f"limits.overlay_bytes = {min(keys * OVERLAY_BYTES_PER_KEY, OVERLAY_BYTES_MAX)}"
    with contextlib.ExitStack() as stack:
        disks = Disks([os.path.join(scratch, "data/node-0")] if options.full_disk else [])
        stack.callback(disks.unmount)
        servers = stack.enter_context(Cluster(old, scratch, nodes=1, apis=(), settings=settings))
        fill(servers, keys, 1)
        revision = json.loads(servers.ask(0, "PUT", key_path("mark"), b"x")[2])["revision"]
        fill(servers, keys // 2, 2)
        servers.stop()
        servers.binary = options.binary
        if options.full_disk:
            result = convert_without_room(servers, disks, old)
        else:
            result = convert_with_kills(servers, options, check, dice)
        check()
        return f"{keys} keys: {result}"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", required=True, help="the binary of an earlier release")
    parser.add_argument("--keys", type=int, default=100_000, help="a multiple of 200; half are replaced [100000]")
    parser.add_argument("--full-disk", action="store_true", help="fill the disk before the conversion")
    parser.add_argument("--kills", type=int, default=30, help="number of kills in conversions [30]")


if __name__ == "__main__":
    harness.main("old_store", __doc__, old_store, arguments)
