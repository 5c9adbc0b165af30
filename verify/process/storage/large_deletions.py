#!/usr/bin/env python3
"""Tests that the advice of each refusal leads from a full disk back to a node that accepts puts.

usage: storage/large_deletions.py BINARY [--seed N]

One node is filled with rows, once with short keys, and once with keys so long that their deletion takes more space than
the disk has. The client deletes ranges that are as large as the node accepts, and compacts when it is told to. Needs
root, for `mount`.
"""

import base64
import json
import os
import sys
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import Cluster, wait_until
from storage.disk_space import Disks, put

# The lengths of keys and values, and the number of rows in a transaction.
SHAPES = [(12, 1_000, 1_000), (3_000, 1, 300)]
DISK_MIB = 400
# Most keys of a range on a full disk.
RANGE_KEYS_MAX = 100_000
# Such a range takes up to two seconds of processor time, so a busy machine can miss the default deadline.
PATIENT = {"Quorate-Timeout-Ms": "60000"}


def post(servers: Cluster, path: str, document: dict) -> dict:
    """Returns the result, or the refusal for lack of space. A node answers 429 while its memtable is full."""

    def admitted() -> dict | None:
        status, _, body = servers.ask(0, "POST", f"/v1/keyspaces/default/{path}", json.dumps(document), PATIENT, 65)
        assert status in (200, 429, 507), (status, body[:300])
        return None if status == 429 else json.loads(body)

    return wait_until(f"the request {path} is admitted", admitted, 60)


def fill(servers: Cluster, dice: Random, key_bytes: int, value_bytes: int, rows: int) -> int:
    """Writes until the node rejects puts. Returns the number of keys, each of which begins with its number."""

    def row(number: int) -> dict:
        key = f"{number:08}{dice.randbytes(key_bytes).hex()}"[:key_bytes]
        return {"put": {"key": key, "value_base64": base64.b64encode(dice.randbytes(value_bytes)).decode()}}

    keys = 0
    while "code" not in post(servers, "txn", {"then": [row(keys + number) for number in range(rows)]}):
        keys += rows
        assert keys * (key_bytes + value_bytes) < 2 * DISK_MIB << 20, "the disk is never full"
    return keys


def way_out(servers: Cluster, keys: int) -> str:
    deleted, length, refusals, revision = 0, min(keys, RANGE_KEYS_MAX), 0, 0

    def deletes_all() -> bool:
        nonlocal deleted, length, refusals, revision
        keys_from, keys_to = f"{deleted:08}", f"{deleted + length:08}"
        result = post(servers, "txn", {"then": [{"delete": {"key": keys_from, "range_end": keys_to}}]})
        if "code" not in result:
            deleted, revision = deleted + length, result["revision"]
        elif "delete fewer keys" in result["next_step"]:
            refusals, length = refusals + 1, max(length // 2, 1_000)
            if revision:
                post(servers, "compact", {"revision": revision})
                revision = 0
        return deleted >= keys

    wait_until("all keys are deleted", deletes_all, 180)
    wait_until("the history is compacted", lambda: "code" not in post(servers, "compact", {"revision": revision}), 60)
    wait_until("puts are accepted again", lambda: put(servers, 0, "again", b"x")[0] in (200, 201), 60)
    return f"{keys} keys were deleted after {refusals} refusals"


def large_deletions(options, scratch: str, dice: Random) -> str:
    results = []
    for number, shape in enumerate(SHAPES):
        folder = os.path.join(scratch, str(number))
        disks = Disks([os.path.join(folder, "data/node-0")])
        try:
            disks.resize(DISK_MIB)
            with Cluster(options.binary, folder, 1, apis=()) as servers:
                servers.wait_leader()
                results.append(way_out(servers, fill(servers, dice, *shape)))
        finally:
            disks.unmount()
    return "; ".join(results)


if __name__ == "__main__":
    harness.main("large_deletions", __doc__.splitlines()[0], large_deletions)
