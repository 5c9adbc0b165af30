#!/usr/bin/env python3
"""Fills one node of an earlier release, and measures the conversion of its store.

conversion.py QUORATE OLD [--keys 1000000] [--keep DIR]

The keys have 34 bytes and a random order, and the values have 200 bytes. `quorate upgrade convert` then runs on a
copy of the directory, none of which is in the operating system's cache. Ends only processes that it started.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "verify" / "process"))

from harness.api_clients import Client
from harness.cluster import Cluster, cpu_seconds, wait_until

PUTS_PER_TXN, NAME_BYTES, VALUE_BYTES = 100, 32, 200
MIB = 1 << 20


def transaction() -> str:
    names, values = (os.urandom(PUTS_PER_TXN * size // 2).hex(" ", size // 2) for size in (NAME_BYTES, VALUE_BYTES))
    pairs = zip(names.split(), values.split(), strict=True)
    return '{"then":[' + ",".join(f'{{"put":{{"key":"u/{name}","value":"{value}"}}}}' for name, value in pairs) + "]}"


def fill(old: str, folder: str, keys: int, filled: Path) -> None:
    def is_applied() -> bool:
        """A node rejects writes with 429 while its memtable is full."""
        status, _, said = client.request("POST", "/v1/keyspaces/default/txn", body)
        assert status in (200, 429), said
        return status == 200

    with Cluster(old, folder, nodes=1, apis=()) as node, contextlib.closing(Client(node.http_address(), 120)) as client:
        for _ in range(keys // PUTS_PER_TXN):
            body = transaction()
            wait_until("the keys are written", is_applied, 600)
        print(f"the earlier release has written {keys:,} keys in {cpu_seconds(node.pids.values()):.0f} CPU s")
    shutil.move(node.data_dir(), filled)


def store_mib(directory: Path) -> float:
    files = [directory / "state.redb", *directory.glob("run-*")]
    return sum(file.stat().st_blocks for file in files) * 512 / MIB


def convert(binary: str, filled: Path, directory: Path, keys: int) -> None:
    shutil.copytree(filled, directory)
    for path in directory.iterdir():
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    before, began = store_mib(filled), time.monotonic()
    command = [binary, "upgrade", "convert", "--data-dir", str(directory)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        _, status, used = os.wait4(process.pid, 0)
        assert status == 0 and process.stdout and "is converted" in process.stdout.read()
    seconds, cpu = time.monotonic() - began, used.ru_utime + used.ru_stime
    print("| keys | s | CPU s | peak memory, MiB | old store, MiB | new store, MiB |")
    print("|---:" * 6 + "|")
    sizes = " | ".join(f"{mib:,.0f}" for mib in (used.ru_maxrss / 1024, before, store_mib(directory)))
    print(f"| {keys:,} | {seconds:.1f} | {cpu:.1f} | {sizes} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="quorate", type=os.path.abspath)
    parser.add_argument("old", type=os.path.abspath, help="the binary of release 0.6.0 or older")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--keep", type=Path, help="keeps the filled directory here, or reuses it")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        filled = options.keep or Path(folder, "filled")
        if not filled.exists():
            fill(options.old, folder, options.keys, filled)
        convert(options.binary, filled, Path(folder, "copy"), options.keys)


if __name__ == "__main__":
    main()
