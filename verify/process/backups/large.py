#!/usr/bin/env python3
"""Backs up and restores a large stream and many keys in bounded memory, rewinds the keys, and changes their shards.

Most clusters have one node. The test prints each speed as a ratio to that of `cp` and `sync` of the node's files, and
does not assert it. It needs the Python client, and five times `--gib` of disk space.
"""

import argparse
import contextlib
import hashlib
import os
import shutil
import time
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from backup_cluster import COMMAND_S, MIB, BackupSite, last_object

# isort: split
import harness
from harness import programs
from harness.cluster import wait_until
from parts import equal
from redis_keys import send
from rewinds import ALL, key, put_keys
from storage.bulk import memory_mib

RECORD_BYTES = MIB // 2
# The limits are independent of the data's size, and below its smallest size.
CLI_MIB_MAX = 256
NODE_GROWTH_MIB_MAX = 384
GIB_MIN = 0.5
# Keys that share all but the last three digits are deleted together.
KEYS_PER_DELETION = 1000
LISTS_PER_BATCH = 100


class Measurement(NamedTuple):
    seconds: float
    report: Any


def measure(site: BackupSite, line: str) -> Measurement:
    """Runs a command, and checks the peak memory of the command and of the node."""
    node, output, peaks = site.cluster.processes[0].pid, site.cli.folder / "output", [0]
    os.sync()
    # This resets the node's peak to its present memory.
    Path(f"/proc/{node}/clear_refs").write_text("5")
    before, began = memory_mib(node, "VmRSS"), time.monotonic()
    with output.open("w") as file, site.cli.started(f"{line} --json", file) as process:

        def has_ended() -> bool:
            # A process that is exiting has no memory to report.
            with contextlib.suppress(StopIteration, OSError):
                peaks.append(memory_mib(process.pid, "VmHWM"))
            return process.poll() is not None

        wait_until(line, has_ended, COMMAND_S)
        assert process.returncode == 0, f"{line}: {process.communicate()[1]}"
    seconds, peak = time.monotonic() - began, memory_mib(node, "VmHWM")
    print(f"  {line}: {seconds:.1f} s; command {max(peaks)} MiB, node from {before} to {peak} MiB", flush=True)
    assert max(peaks) <= CLI_MIB_MAX and peak - before <= NODE_GROWTH_MIB_MAX, f"{line} needs too much memory"
    return Measurement(seconds, last_object(output.read_text()))


def copy_seconds(source: Path, copy: Path) -> float:
    os.sync()
    began = time.monotonic()
    programs.prepare(["cp", "--recursive", "--reflink=never", str(source), str(copy)])
    programs.prepare(["sync", "--file-system", str(copy)])
    seconds = time.monotonic() - began
    shutil.rmtree(copy)
    return seconds


def backup(options: argparse.Namespace, folder: str, dice: Random) -> str:
    assert options.gib >= GIB_MIN, f"--gib must be at least {GIB_MIN}"
    records, digest = int(options.gib * 1024 * MIB) // RECORD_BYTES, hashlib.sha256()
    # From 4 GiB on, segments have their default size.
    segment_bytes = min(128 * MIB, records * RECORD_BYTES // 32)
    with BackupSite(options.binary, folder, "old") as old:
        stream = old.client().keyspace().stream("large")
        stream.create({"segment_bytes": segment_bytes})

        def append(count: int) -> None:
            for _ in range(count):
                stream.append(value := dice.randbytes(RECORD_BYTES))
                digest.update(value + b"\n")

        put_keys(old, options.keys)
        append(records)
        first = measure(old, "backup --to repository")
        append(records // 100)
        second = measure(old, "backup --to repository").report["repository"]["new_bytes"]
        keys = old.keys()
    whole = first.report["repository"]["bytes"]
    # Besides the keys and the new records, the second backup copies the segment that was open.
    allowed = whole - records * RECORD_BYTES + records // 100 * RECORD_BYTES + segment_bytes + MIB
    assert second <= allowed, f"the second backup stored {second} bytes, and may store {allowed}"
    copy_s = copy_seconds(old.cluster.data_dir(), Path(folder, "copy"))
    shutil.rmtree(old.cluster.folder)

    with BackupSite(options.binary, folder, "new") as new:
        restore = measure(new, "restore --from repository")
        assert new.keys() == keys, "the restored keys differ"
        with Path(folder, "values").open("w+b") as values:
            with new.cli.started("stream read large --values", values) as process:
                equal(process.wait(COMMAND_S), 0)
            values.seek(0)
            equal(hashlib.file_digest(values, "sha256").digest(), digest.digest())
    return (
        f"{options.gib} GiB and {options.keys} keys; cp and sync take {copy_s:.1f} s; backup at"
        f" {copy_s / first.seconds:.2f} and restore at {copy_s / restore.seconds:.2f} of that speed;"
        f" the second backup stores {second / MIB:.0f} of {whole / MIB:.0f} MiB"
    )


def rewind(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        revision, before = put_keys(site, options.keys), site.keys()
        for first in range(0, options.keys, KEYS_PER_DELETION):
            site.cluster.admin("POST", "/v1/keyspaces/default/txn", {"then": [{"delete": {"prefix": key(first)[:-3]}}]})
        seconds, report = measure(site, f"{ALL} --to-revision {revision} --yes")
        equal(report["rewound"], options.keys)
        assert site.keys() == before, "the rewound keys differ"
    return f"{options.keys} keys, {options.keys / seconds:.0f} per second"


def reshard(options: argparse.Namespace, folder: str, dice: Random) -> str:
    """A tenth of the keys are lists, which hold `--gib` together."""
    lists = [f"list/{number}" for number in range(options.keys // 10)]
    with BackupSite(options.binary, folder, "cluster", databases=("default", "wide", "narrow")) as site:
        put_keys(site, options.keys - len(lists))
        digest, item_bytes = hashlib.sha256(), int(options.gib * 1024 * MIB) // len(lists)
        batches = [lists[first : first + LISTS_PER_BATCH] for first in range(0, len(lists), LISTS_PER_BATCH)]
        for batch in batches:
            items = {name: dice.randbytes(item_bytes // 2).hex() for name in batch}
            send(site, *(f"RPUSH {name} {item}" for name, item in items.items()))
            digest.update("".join(items.values()).encode())
        keys = site.keys()
        for old, new, shards in ("default", "wide", 64), ("wide", "narrow", 3):
            site.cli.run(f"backup one.qbk --keyspace {old}")
            measure(site, f"restore one.qbk --keyspace {old} --as {new} --shards {shards}")
        assert site.keys("narrow") == keys, "the moved keys differ"
        moved = hashlib.sha256()
        for batch in batches:
            moved.update(b"".join(send(site, *(f"LINDEX {name} 0" for name in batch), database=2)))
        equal(moved.digest(), digest.digest())
    return f"{options.keys} keys with {options.gib} GiB move from 1 to 64 to 3 shards"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--gib", type=float, default=GIB_MIN, help=f"size of the stream [{GIB_MIN}]")
    parser.add_argument("--keys", type=int, default=50_000, help="number of keys [50000]")


if __name__ == "__main__":
    PARTS = {part.__name__: part for part in (backup, rewind, reshard)}
    harness.main_of_parts("large", __doc__, PARTS, add_arguments)
