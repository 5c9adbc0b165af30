#!/usr/bin/env python3
"""Writes the data directories and backups in shell/server/tests/server/released, with the released binaries.

usage: upgrades/write_released_data.py FOLDER NAME...

FOLDER has the binaries, as `.ci/run releases` leaves them in target/releases. A NAME such as 0.4.0 is a node of that
release. It writes all kinds of state twice, with a checkpoint in between, and is then killed. 0.5.0-to-0.7.0 is such a
node whose later release is killed while it migrates the store. Run this only once for each name.
"""

import contextlib
import json
import re
import shutil
import sys
import tempfile
import time
from compression import zstd
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

from harness import shapes
from harness.cluster import Cluster, wait_until
from harness.ports import REDIS

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / "shell/server/tests/server/released"
RELEASES = {
    name: (commit, int(version))
    for name, commit, version in re.findall(
        r'name: "(.*)", commit: "(.*)", version: (\d+)', (ROOT / "core/types/src/versions.rs").read_text()
    )
}
# The tests start a node with the same ID and the same segments.
SETTINGS = f'cluster = "00112233445566778899aabbccddeeff"\n[limits]\nsegment_bytes = {8 << 20}\n'
# A migration's steps follow the size of the memtable.
SMALL_STEPS = "overlay_bytes = 131072"
# Files that a migration writes before the kill.
COPIES = 6
LEVEL = 12
YEAR_S = 365 * 24 * 3600
CENTURY_S = 100 * YEAR_S
# The longest time for which a keyspace keeps its history and its idempotency keys.
MONTH_S = 30 * 24 * 3600
# A delayed record is due after the kill, and before any test.
DELAY_S = 30
# Transactions that fill a sorted file and a value file. Files below 256 KiB are embedded in the state file.
BULK, BULK_SIZES = 30, [10_000, *[3000] * 4]
LEADERLESS = {"replication": "leaderless", "read": "eventual"}
CONTRACTS: dict[str, dict[str, object]] = {
    "sharded": {"shards": 2},
    "paxos": {"replication": "paxos"},
    "leaderless": LEADERLESS,
    "counters": {**LEADERLESS, "values": "counter"},
    "maps": {**LEADERLESS, "values": "map"},
    "board": {"values": "sorted_set"},
}


class Writer:
    """Writes one round of the state that reads.toml expects."""

    def __init__(self, node: Cluster, version: int, name: str) -> None:
        self.node, self.version, self.name = node, version, name
        self.notes: dict[str, str] = {}

    def ask(self, method: str, path: str, body: object = None, **headers: str) -> Any:
        response = self.node.http(None, method, f"/v1/keyspaces/{path}", body, headers)
        assert response.status < 300, f"{method} {path}: {response}"
        return response.json()

    def put(self, key: str, value: str, **headers: str) -> Any:
        return self.ask("PUT", f"default/keys/{self.name}/{key}", value.encode(), **headers)

    def keys(self) -> None:
        def put_all(word: str) -> None:
            puts = [{"put": {"key": f"{self.name}/key-{n}", "value": f"{word} {n}"}} for n in range(100)]
            self.ask("POST", "default/txn", {"then": puts})

        put_all("first")
        self.put("long", "old." * 2000)
        self.notes["revision"] = str(self.put("deleted", "once")["revision"])
        put_all("second")
        # The formats of the store keep values above 64 bytes, or above 4 KiB, apart from their rows.
        self.put("medium", "medium." * 30)
        self.put("long", "long." * 2000)
        self.ask("DELETE", f"default/keys/{self.name}/deleted")
        self.put("paid", "1", **{"Idempotency-Key": self.name})
        if self.version >= 10:
            self.put(f"expiring?ttl_ms={CENTURY_S * 1000}", "later")
        self.notes["lease"] = lease = self.ask("POST", "default/leases", {"ttl_ms": YEAR_S * 1000})["id"]
        self.put(f"leased?lease={lease}", "up")
        self.notes["fence"] = self.ask("POST", f"default/locks/{self.name}", {"lease": lease})["fence"]

    def keyspaces(self) -> None:
        name = self.name
        for number in range(8):
            self.ask("PUT", f"sharded/keys/{name}-{number}", b"%d" % number)
        self.ask("PUT", f"paxos/keys/{name}", b"agreed")
        self.ask("PUT", f"leaderless/keys/{name}", b"merged")
        for keyspace, operations in {
            "counters": [{"increment": {"by": 2}}, {"increment": {"by": 3}}],
            "maps": [{"put": {"field": f"field-{n}", "value": f"value-{n}"}} for n in range(30)],
            "board": [{"score": {"member": "ann", "score": 7.5}}],
        }.items():
            self.ask("POST", f"{keyspace}/values/{name}", {"operations": operations})
        if self.version >= 3:
            self.ask("PUT", "degrading", {"on_partition": "degrade"})
            self.ask("PUT", f"degrading/keys/{name}", b"certain")

    def redis(self) -> None:
        fields = [word for n in range(500) for word in (f"field-{n}", f"value-{n}")]
        with contextlib.closing(self.node.redis(None)) as client:
            assert client.one("HSET", f"{self.name}:hash", *fields) == 500
            assert client.one("SET", f"{self.name}:expiring", "later", "EX", CENTURY_S) == "OK"
            if self.version >= 8:
                assert client.one("RPUSH", f"{self.name}:list", "a", "b") == 2
                assert client.one("XADD", f"{self.name}:stream", "1-1", "field", "value") == b"1-1"

    def streams(self) -> None:
        name, stream = self.name, f"default/streams/{self.name}"
        self.ask("PUT", stream, {"retention_s": None})
        for value in b"first.", b"second", b"third.":
            self.ask("POST", f"{stream}/records", value)
        self.ask("PUT", f"{stream}-later", {"retention_s": None})
        self.ask("POST", f"{stream}-later/records?deliver_at_ms={int(time.time() + DELAY_S) * 1000}", b"delay!")
        offsets = [{"stream": name, "partition": 0, "next": 2}]
        self.ask("PUT", f"default/groups/{name}-readers/offsets", {"offsets": offsets})
        if self.version >= 9:
            self.ask("PUT", f"sharded/streams/{name}", {"retention_s": None, "partitions": 2})
            for partition in range(2):
                self.ask("POST", f"sharded/streams/{name}/records?partition={partition}", b"spread")
        if self.version >= 12:
            work = f"default/groups/{name}-workers/work"
            jobs = self.ask("POST", work, {"streams": [name], "max": 2})["jobs"]
            held = [{field: job[field] for field in ("stream", "partition", "offset", "token")} for job in jobs]
            self.ask("POST", work, {"results": [held[0] | {"action": "ack"}, held[1] | {"action": "fail"}]})
            self.ask("PUT", f"{stream}/schedules/leap", {"record": {"value": "leap"}, "cron": "30 6 29 feb *"})
            self.ask("POST", f"{stream}/schedules/leap/pause")

    def users(self) -> None:
        self.node.grant(f"{self.name}-role", [{"action": "read", "keyspace": "default", "prefix": f"{self.name}/"}])
        self.notes["token"] = self.node.add_user(self.name, roles=[f"{self.name}-role"]).token

    def write(self) -> None:
        self.keys()
        self.keyspaces()
        self.redis()
        if self.version >= 4:
            self.streams()
        if self.version >= 7:
            self.users()
        self.ask("PUT", f"default/keys/notes/{self.name}", json.dumps(self.notes).encode())

    def delete_keyspace(self) -> None:
        """Without a later checkpoint, the removal of its rows is left to the next release."""
        self.ask("DELETE", f"gone-{self.name}")


def fill(node: Cluster, version: int) -> None:
    saved, logged = Writer(node, version, "saved"), Writer(node, version, "logged")
    for name, contract in {**CONTRACTS, "gone-saved": {}, "gone-logged": {}}.items():
        saved.ask("PUT", name, contract)
    saved.ask("PATCH", "default", {"idempotency_ttl_s": MONTH_S} | ({"history_ttl_s": MONTH_S} if version > 1 else {}))
    saved.write()
    for number in range(BULK):
        puts = [{"put": {"key": f"bulk/{number}-{n}", "value": "x" * size}} for n, size in enumerate(BULK_SIZES)]
        saved.ask("POST", "default/txn", {"then": puts})
    for writer in saved, logged:
        writer.ask("PUT", f"gone-{writer.name}/keys/key", b"gone")
    saved.delete_keyspace()
    # A verification begins with a checkpoint.
    assert saved.ask("GET", "default/hash?verify=true")["verified"]["matches"]
    logged.write()
    logged.delete_keyspace()


def interrupt_migration(node: Cluster, files: str) -> None:
    earlier = set(node.data_dir().iterdir())

    def copies() -> set[Path]:
        return set(node.data_dir().glob(files)) - earlier

    with open(node.config_path(0), "a", encoding="utf-8") as settings:
        print(SMALL_STEPS, file=settings)
    node.start(0).wait_ready()
    node.admin("POST", "/v1/upgrade/finalize")
    # The first checkpoint begins the migration.
    with ThreadPoolExecutor(1) as pool:
        pool.submit(node.ask_json, 0, "/v1/keyspaces/default/hash?verify=true")
        wait_until("some steps of the migration", lambda: len(copies()) >= COPIES, every=0.0005)
        node.kill(0)
    copied_bytes = sum(file.stat().st_size for file in copies())
    assert copied_bytes < BULK * BULK_SIZES[0], "the migration may have ended before the kill; run this again"


def write(binaries: Path, name: str, scratch: str) -> None:
    (commit, version), *later = (RELEASES[release] for release in name.split("-to-"))
    binary = str(binaries / f"quorate-{commit}")
    with Cluster(binary, scratch, 1, shape=shapes.SMALL, apis=[REDIS], settings=SETTINGS, has_peers=False) as node:
        fill(node, version)
        if version > 1 and not later:
            node.cli("backup", f"{scratch}/backup.qbk")
            (TARGET / f"{name}.qbk.zst").write_bytes(zstd.compress(Path(scratch, "backup.qbk").read_bytes(), LEVEL))
        node.kill(0)
        for commit, _ in later:
            node.binary = str(binaries / f"quorate-{commit}")
            # From cluster version 11 on, the rows are in files already, and the migration copies the values.
            interrupt_migration(node, "run-*.values" if version >= 11 else "run-*.rows")
        shutil.rmtree(TARGET / name, ignore_errors=True)
        (TARGET / name).mkdir()
        # The reserve is 4 MiB of noise, which a node writes again.
        for file in (file for file in node.data_dir().iterdir() if file.name != "RESERVE"):
            (TARGET / name / f"{file.name}.zst").write_bytes(zstd.compress(file.read_bytes(), LEVEL))


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    for wanted in sys.argv[2:]:
        with tempfile.TemporaryDirectory(prefix="quorate-released-") as folder:
            write(Path(sys.argv[1]).resolve(), wanted, folder)
