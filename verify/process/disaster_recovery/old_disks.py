#!/usr/bin/env python3
"""A promotion loses every kind of write. The old disks list these writes, and `quorate reapply` makes them once.

usage: disaster_recovery/old_disks.py BINARY [--only PART...] [--writes N]

Needs redis-py and the Python client.
"""

import argparse
import base64
import json
import os
import shlex
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

import redis
from quorate import Client

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.region_cluster import CHANGE_S, EAST, WEST, RegionCluster, wall_ms
from harness.api_clients import b64
from harness.cluster import wait_until

KILLED, STOPPED, BEHIND = EAST
HOUR_MS = 3_600_000
LEADERLESS = "--replication leaderless --read causal --ack leader --on-partition accept"
# The puts of one transaction, whose response must fit into the record of an idempotency key.
BATCH = 200
# A change before the last copy, a lost change, and the value after both, for each kind of typed values.
TYPED: dict[str, tuple[str, list[str], object]] = {
    "counter": ("incr k 7", ["incr k 4704"], 4711),
    "set": ("add k old red", ["remove k old", "add k green"], ["green", "red"]),
    "map": ("put-field k old x", ["remove-field k old", "incr k 3 --field visits"], None),
    "sorted_set": ("zadd k old 1", ["remove k old", "zadd k ann 2.5"], [{"member": "ann", "score": 2.5}]),
}
Line = dict[str, Any]


class Regions(RegionCluster):
    """Two regions without a distance."""

    def __init__(self, binary: str, folder: str) -> None:
        super().__init__(binary, folder, lambda _one, _other: 0)

    def do(self, *lines: str) -> str:
        """Runs commands, and returns the output of the last."""
        return [self.cli(*shlex.split(line), "--timeout-ms=60000") for line in lines][-1].strip()

    def put_all(self, values: Mapping[str, str]) -> None:
        puts = [{"put": {"key": key, "value": value}} for key, value in values.items()]
        for first in range(0, len(puts), BATCH):
            path = Path(self.folder, "puts.json")
            path.write_text(json.dumps({"then": puts[first : first + BATCH]}))
            self.do(f"txn {path} --idempotency-key puts-{first}")

    def lose_standby(self) -> None:
        self.add_standby(WEST, EAST)
        self.wait_copied(KILLED)
        for node in WEST:
            self.kill(node)

    def promote(self, *flags: str) -> None:
        """Promotes the standby side, once the primary side is down."""
        stopped = [node for node in WEST if node not in self.running()]
        self.start(*stopped)
        wait_until("a plan", lambda: "--accept-data-loss" in self.recover(WEST[0], EAST).stderr, CHANGE_S, 0.2)
        shutil.copytree(self.data_dir(WEST[0]), Path(self.folder, "copy"))
        ran = self.recover(WEST[0], EAST, "--accept-data-loss", *flags)
        assert ran.returncode == 0, ran
        self.wait_ready(WEST, CHANGE_S)

    def list_command(self, directory: Path) -> list[str]:
        return ["lost-writes", f"--data-dir={directory}", f"--plan={self.data_dir(WEST[0])}/RECOVERY-PLAN-1.json"]

    def save_list(self, directory: Path) -> Path:
        path = Path(self.folder, f"{directory.name}.jsonl")
        path.write_text(self.cli(*self.list_command(directory), "--json", timeout=CHANGE_S))
        return path

    def reapply(self, code: int, *arguments: str | Path) -> list[Line]:
        ran = self.run("reapply", *arguments, "--json", "--timeout-ms=60000", timeout=4 * CHANGE_S)
        assert ran.returncode == code, (ran.returncode, ran.stderr, ran.stdout[-2000:])
        return [json.loads(line) for line in ran.stdout.splitlines()]

    def values(self, keyspace: str, stream: str, partition: int = 0) -> list[str]:
        return self.do(f"stream read {stream} --keyspace {keyspace} --partition {partition} --values").split()

    def has(self, key: str, keyspace: str = "default") -> bool:
        code = self.run("get", key, f"--keyspace={keyspace}", "--timeout-ms=60000").returncode
        assert code in (0, 3), code
        return code == 0


def read(path: Path) -> list[Line]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def select(lines: list[Line], **fields: object) -> list[Line]:
    return [line for line in lines if all(line.get(name) == value for name, value in fields.items())]


def last(lines: list[Line], **fields: object) -> Line:
    found = select(lines, **fields)
    assert found, f"no line has {fields}: {lines}"
    return found[-1]


def write_kept(cluster: Regions) -> None:
    cluster.do("keyspace create votes --replication paxos", "keyspace create carts " + LEADERLESS)
    cluster.do("put ann yes --keyspace votes", "put ann milk --keyspace carts --ack all")
    for kind, (kept, _, _) in TYPED.items():
        cluster.do(f"keyspace create {kind} --values {kind}", f"value {kept} --keyspace {kind}")
    cluster.do("stream create clicks --keyspace counter", "stream create orders")
    cluster.do("stream create prices --cleanup compact")
    cluster.do("stream put orders kept", "stream reset billing orders --to earliest", "user add leaver")
    cluster.do(f"stream put orders kept-reminder --delay-ms {HOUR_MS}", "stream reset idle orders --to latest")
    cluster.do("stream reset retired orders --to latest")
    cluster.do(*(f"put {key} kept" for key in ("plain", "deleted", "overwritten", "removed", "untouched")))


def write_lost(cluster: Regions) -> str:
    """Returns the ID of a lost lease."""
    cluster.do("put plain first", "stream put orders first")
    for command in ("get plain --read eventual", "stream read orders --read eventual"):
        wait_until(command, lambda line=command: "first" in cluster.run(*line.split(), at=[BEHIND]).stdout)
    cluster.kill(BEHIND)
    cluster.do("put plain second", "delete deleted", "put overwritten lost", "put removed lost", "put new lost")
    cluster.do("stream put orders second --key ann --header trace=7", "stream put clicks one --keyspace counter")
    cluster.do(f"stream put orders reminder --delay-ms {HOUR_MS}", "stream reset billing orders --to latest")
    cluster.do("stream alter orders --retention-s 999", "stream create fresh", "stream put prices old --key tea")
    cluster.do("stream put fresh one", "keyspace create late", "put k v --keyspace late")
    cluster.do("user add joiner", "user remove leaver", "stream delete-group retired --yes")
    for kind, (_, lost, _) in TYPED.items():
        cluster.do(*(f"value {change} --keyspace {kind}" for change in lost))
    cluster.do("value add emptied a --keyspace set", "value remove emptied a --keyspace set")
    lease: str = json.loads(cluster.do(f"lease grant --ttl-ms {HOUR_MS} --json"))["id"]
    cluster.do(f"put session here --lease {lease}")
    with redis.Redis(*cluster.redis_address(KILLED)) as client:
        client.hset("profile", "name", "Ann")
        client.rpush("queue", "a", "b")
        client.rpush("queue", b"\xff")
        client.xadd("events", {"what": "login"}, id="1-1")
        client.set("token", "secret", px=HOUR_MS)
    return lease


def check_list(lines: list[Line], lease: str) -> None:
    assert not [line for line in lines if line.get("doubt") and line["kind"] != "setting"], lines
    assert [line["value"] for line in select(lines, key="plain")] == ["first", "second"]
    assert not select(lines, key="untouched") and not select(lines, value="kept")
    for kind, (_, _, value) in TYPED.items():
        value = value or [{"field": "visits", "kind": "counter", "value": 3}]
        assert last(lines, keyspace=kind, key="k")["decoded"] == {"kind": kind, "value": value}
    for key, kind, value in (
        ("profile", "redis_hash", [{"field": "name", "value": "Ann"}]),
        ("queue", "redis_list", ["a", "b", {"base64": "/w=="}]),
        ("events", "redis_stream", [{"id": "1-1", "fields": [{"field": "what", "value": "login"}]}]),
    ):
        assert last(lines, key=key)["decoded"] == {"kind": kind, "value": value}, last(lines, key=key)
    assert 0 < last(lines, key="token")["expires_ms"] - wall_ms() <= HOUR_MS
    assert last(lines, key="session")["lease"] == lease
    assert last(lines, subject="lease", lease=lease)["decoded"]["ttl_ms"] == HOUR_MS
    assert [line["value"] for line in select(lines, kind="delayed")] == ["reminder"]
    assert last(lines, subject="offset", group="billing", stream="orders")["decoded"]["next"] == 3
    assert last(lines, subject="stream", stream="orders")["decoded"]["contract"]["retention_s"] == 999
    for operation, fields in (
        ("set", {"subject": "stream", "stream": "fresh"}),
        ("set", {"subject": "keyspace", "keyspace": "late"}),
        ("set", {"subject": "user", "name": "joiner"}),
    ):
        assert last(lines, **fields)["operation"] == operation, fields
    notes = " ".join(line["note"] for line in select(lines, kind="note"))
    assert select(lines, name="leaver", operation="remove") or "users or roles have changed" in notes
    assert [last(lines, keyspace=name, key="ann")["value"] for name in ("votes", "carts")] == ["yes", "milk"]


def check_list_after_checkpoint(lines: list[Line]) -> None:
    """A stop writes a checkpoint, so that only the plan has the kept settings."""
    assert [line.get("doubt") for line in select(lines, key="plain")] == [None, None]
    assert last(lines, subject="offset", group="billing").get("doubt") is None
    assert last(lines, subject="offset", group="retired")["operation"] == "remove"
    assert not select(lines, group="idle")
    assert [(line["value"], line.get("doubt")) for line in select(lines, kind="delayed")] == [("reminder", None)]
    assert select(lines, subject="user", name="joiner") and not select(lines, subject="user", name="leaver")


def check_refusals(cluster: Regions, path: Path) -> None:
    *lines, counts = read(path)
    old_fields = ("kind", "keyspace", "shard", "operation", "revision", "key", "key_base64", "value", "value_base64")
    old_line = {name: last(lines, key="plain")[name] for name in old_fields}
    for content, code, phrase in (
        ([old_line, {"kind": "counts", "node": 0}], 1, "release 0.6.0"),
        ([{"kind": "counts", "node": 0}], 1, "release 0.6.0"),
        (lines, 1, "incomplete"),
        ([*lines, {"kind": "key"}, counts], 1, f"line {len(lines) + 1} "),
        ([*lines, counts | {"cluster": "0" * 32}], 2, "the lists are of cluster"),
        ([*lines, counts | {"recovery": 2 * counts["recovery"]}], 2, "have not had the recovery"),
    ):
        edited = Path(cluster.folder, "edited.jsonl")
        edited.write_text("".join(json.dumps(line) + "\n" for line in content))
        ran = cluster.run("reapply", edited, "--yes")
        assert ran.returncode == code and phrase in ran.stderr and "nothing was written" in ran.stderr, (phrase, ran)
    for option in ("--keyspace=misspelled", "--stream=misspelled", "--prefix=misspelled", "--receipts-in=votes"):
        assert not cluster.reapply(2, path, option, "--yes")


def check_reapplied(cluster: Regions, lists: dict[int, Path]) -> None:
    cluster.do("put overwritten newer", "delete removed")
    # The group billing has lost its offset, so its consumer may repeat any write of its keyspace.
    guarded = cluster.reapply(0, lists[KILLED])
    assert not select(guarded, keyspace="default", outcome="write"), guarded
    assert "lost job or offset" in last(guarded, key="new")["reason"], guarded
    assert select(cluster.reapply(0, lists[KILLED], "--prefix=new"), key="new", outcome="write")
    for path in lists.values():
        path.write_text("".join(f"{json.dumps(line)}\n" for line in read(path) if line.get("subject") != "offset"))

    planned = cluster.run("reapply", lists[KILLED], "--timeout-ms=60000")
    assert planned.returncode == 0 and "write  default  put new\n" in planned.stdout, planned
    assert "--yes" in planned.stderr and not cluster.has("new") and cluster.values("default", "orders") == ["kept"]

    # The disk that is behind comes first, so the next list meets the writes of this list.
    cluster.reapply(0, lists[BEHIND], "--keyspace=default", "--prefix=pla", "--stream=orders", "--yes")
    assert cluster.do("get plain") == "first" and cluster.values("default", "orders") == ["kept", "first"]
    plan, made = cluster.reapply(0, lists[KILLED]), cluster.reapply(4, lists[KILLED], "--yes")
    assert sorted(map(json.dumps, plan[:-1])) == sorted(map(json.dumps, made[:-1])), (plan, made)
    skipped = {(line.get("key") or line["stream"], line["outcome"]) for line in made[:-1] if line["reason"]}
    by_hand = {(name, "manual") for name in ("session", "queue", "events", "fresh", "prices", "k", "ann")}
    assert skipped == {("overwritten", "changed"), ("removed", "changed"), *by_hand}, [
        it for it in made if it.get("reason")
    ][::-1]
    assert [cluster.do(f"get {key}") for key in ("plain", "new", "overwritten")] == ["second", "lost", "newer"]
    assert not any(map(cluster.has, ("deleted", "removed", "session")))
    assert cluster.do("get ann --keyspace votes") == "yes" and select(made, kind="delayed", outcome="write")
    listed = read(lists[KILLED])
    for kind, key in (*((kind, "k") for kind in TYPED), ("set", "emptied")):
        shown = json.loads(cluster.do(f"value show {key} --keyspace {kind} --json"))
        assert shown["value"] == last(listed, keyspace=kind, key=key)["decoded"]["value"], shown
    with redis.Redis(*cluster.redis_address(WEST[0])) as client:
        assert client.hgetall("profile") == {b"name": b"Ann"} and 0 < client.pttl("token") <= HOUR_MS
        client.restore("queue", 0, base64.b64decode(last(listed, key="queue")["dump_base64"]))
        assert client.lrange("queue", 0, -1) == [b"a", b"b", b"\xff"]

    # A repetition brings back no key that a client has deleted since, and writes only what was impossible before.
    cluster.do("delete new", "delete ann --keyspace votes", "stream create fresh", "keyspace create late")
    again = cluster.reapply(4, *lists.values(), "--yes")
    assert not select(again, outcome="write"), again
    assert "--receipts-in default" in cluster.run("reapply", lists[KILLED], "--receipts-in=late").stderr
    # A new keyspace, a compacted stream, and a new stream with an old name are written only on request.
    assert "created or resharded" in last(again, keyspace="late")["reason"] and not cluster.has("k", "late")
    assert cluster.reapply(0, lists[KILLED], "--keyspace=late", "--yes")[-1]["write"] == 1
    assert "compacted" in last(again, stream="prices")["reason"] and not cluster.values("default", "prices")
    assert "another stream" in last(again, stream="fresh")["reason"] and not cluster.values("default", "fresh")
    cluster.reapply(0, lists[KILLED], "--stream=prices", "--stream=fresh", "--yes")
    assert cluster.values("default", "prices") == ["old"] and cluster.values("default", "fresh") == ["one"]
    assert last(cluster.reapply(0, lists[KILLED]), stream="prices")["outcome"] == "done"
    assert [line["outcome"] for line in select(again, kind="delayed")] == ["done"], again
    assert not cluster.has("new") and not cluster.has("ann", "votes")
    assert cluster.values("default", "orders") == ["kept", "first", "second"]
    assert cluster.values("counter", "clicks") == ["one"]
    record = json.loads(cluster.do("stream read orders --json").splitlines()[-1])
    assert record["timestamp_ms"] == last(listed, kind="record", value="second")["timestamp_ms"], record
    assert "trace" in json.dumps(record["headers"]) and record["key"] == "ann", record


def every_kind(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Regions(options.binary, folder) as cluster:
        write_kept(cluster)
        cluster.lose_standby()
        lease = write_lost(cluster)
        cluster.kill(KILLED)
        cluster.stop()
        cluster.promote("--accept-empty")
        lists = {node: cluster.save_list(cluster.data_dir(node)) for node in EAST}
        check_list(read(lists[KILLED]), lease)
        check_list_after_checkpoint(read(lists[STOPPED]))
        text = cluster.cli(*cluster.list_command(cluster.data_dir(KILLED)))
        for phrase in ("put k = counter 4711", 'set offset  group "billing"', 'set user "joiner"'):
            assert phrase in text, text
        check_refusals(cluster, lists[KILLED])
        check_reapplied(cluster, lists)
    return "the list has every kind of lost write, and the lists of three disks are applied once"


def survivors_copy(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """One standby node gets writes that no cut covers, so the promotion drops them."""
    keys = {f"order-{number}" for number in range(10)}
    with Regions(options.binary, folder) as cluster:
        cluster.do("stream create orders", *(f"stream reset {group} orders --to latest" for group in ("idle", "gone")))
        cluster.do("stream create ended")
        cluster.add_standby(WEST, EAST)
        cluster.wait_copied(KILLED)
        for node in WEST[1:]:
            cluster.kill(node)
        cluster.do("stream delete-group gone --yes", "stream put ended lost", "stream delete ended --yes")
        cluster.do(*(f"put {key} paid" for key in keys))
        wait_until(
            "the writes", lambda: cluster.run("list", "--read=eventual", at=WEST[:1]).stdout.count("order") == 10
        )
        # A node applies an entry before its own disk has it.
        cluster.stop()
        cluster.promote()
        dropped = {key for key in keys if not cluster.has(key)}
        path = cluster.save_list(Path(folder, "copy"))
        assert dropped and {line["key"] for line in select(read(path), kind="key")} == dropped, (dropped, read(path))
        # A standby node's checkpoint is not beyond the cut, so the list has exactly the changed settings.
        settings = select(read(path), kind="setting")
        changes = {(it["operation"], it.get("group") or it["stream"], it.get("doubt")) for it in settings}
        assert changes == {("remove", "gone", None), ("remove", "ended", None)}, settings
        assert any('"ended" was deleted' in line["note"] for line in select(read(path), kind="note")), read(path)
        cluster.reapply(0, path, "--yes")
        assert all(map(cluster.has, keys))
    return f"a survivor's earlier copy lists the {len(dropped)} writes that the cut has dropped"


def repeated_by_clients(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The promoted side gets some lost writes again, before the operator has the old disks."""
    with Regions(options.binary, folder) as cluster:
        cluster.do("stream create orders")
        cluster.add_standby(WEST, EAST)
        cluster.do("stream put orders reminder --delay-ms 8000")
        cluster.wait_copied(KILLED)
        for node in WEST:
            cluster.kill(node)
        wait_until("the reminder falls due", lambda: cluster.values("default", "orders"))
        cluster.do(*(f"stream put orders {value}" for value in ("retried", "same", "lost")))
        cluster.do("put job/1 open", "put job/2 open")
        cluster.stop()
        cluster.promote()
        path = cluster.save_list(cluster.data_dir(STOPPED))
        records = select(read(path), kind="record")
        assert [(it["value"], it.get("doubt")) for it in records] == [("retried", None), ("same", None), ("lost", None)]
        wait_until("the reminder falls due again", lambda: cluster.values("default", "orders"))
        same = {"records": [{"value": "same", "timestamp_ms": records[1]["timestamp_ms"]}]}
        cluster.admin("POST", "/v1/keyspaces/default/streams/orders/records/batch", same, WEST[0])
        cluster.do("stream put orders retried", "put job/1 open", "delete job/1")
        *lines, counts = cluster.reapply(4, path, "--yes")
        assert [line["outcome"] for line in select(lines, kind="record")] == ["doubtful", "done", "write"], lines
        assert cluster.values("default", "orders") == ["reminder", "same", "retried", "lost"]
        assert last(lines, key_base64=b64("job/1"))["outcome"] == "changed" and not counts["blind_spots"], counts
        assert not cluster.has("job/1") and cluster.has("job/2")
    return "records and keys that clients have written again are left out"


def repeated_by_runs(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A run repeats its lost step only after the operator has applied the lists."""

    def charge(cluster: Regions, node: int) -> None:
        with Client(cluster.endpoints([node]), deadline_s=60) as client:
            order = client.keyspace("shop").function("order")
            order(lambda run, _: run.transaction("charge", lambda tx: tx.increment("sum", 1)))
            order.worker().run_until_idle()
            order.result("17", timeout_s=60)

    with Regions(options.binary, folder) as cluster:
        cluster.do("keyspace create shop --shards 1", "runs start order 17 --keyspace shop")
        cluster.lose_standby()
        charge(cluster, KILLED)
        cluster.do("put unrelated lost --keyspace shop")
        cluster.stop()
        cluster.promote()
        path = cluster.save_list(cluster.data_dir(STOPPED))
        lines = cluster.reapply(4, path, "--yes", "--include-doubtful")
        assert "a lost step" in last(lines, key="sum", outcome="manual")["reason"], lines
        charge(cluster, WEST[0])
        assert [cluster.do(f"get {key} --keyspace shop") for key in ("sum", "unrelated")] == ["1", "lost"]
    return "the write of a lost step takes effect once"


def deposed_leader(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A leader acknowledges a write alone. Its successor gives the write's revision to a write that is kept."""
    with Regions(options.binary, folder) as cluster:
        cluster.do("keyspace create early --ack leader --read eventual", "put before x --keyspace early")
        # A shard commits its first write with this level before it acknowledges any write early.
        assert cluster.ask(KILLED, "PUT", "/v1/keyspaces/early/keys/before?ack=leader", "x", timeout=60)[0] < 300
        cluster.add_standby(WEST, EAST)
        cluster.wait_copied(KILLED)
        leader = cluster.wait_leader(EAST, CHANGE_S, "early")
        others = [node for node in (*EAST, *WEST) if node != leader]
        for link in cluster.links.of(leader):
            link.silent = True
        answer = cluster.ask(leader, "PUT", "/v1/keyspaces/early/keys/alone?ack=leader", "x")
        assert answer[0] < 300, answer
        cluster.kill(leader)
        cluster.do("put after x --keyspace early --ack quorum")
        cluster.wait_copied(others[0])
        cluster.stop()
        for link in cluster.links.of(leader):
            link.silent = False
        cluster.promote()
        path = cluster.save_list(cluster.data_dir(leader))
        assert [(line["key"], line["doubt"]) for line in select(read(path), kind="key")] == [("alone", "uncommitted")]
        assert cluster.reapply(4, path, "--yes")[-1]["doubtful"] == 1 and not cluster.has("alone", "early")
        cluster.reapply(0, path, "--yes", "--include-doubtful")
        assert cluster.has("alone", "early")
    return "a deposed leader's disk lists the write that only it had"


def finished_later(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The cut can lie between a transaction's decision and its end. The new leader then writes its keys."""
    counters = {writer: [f"{writer}{number}" for number in range(6)] for writer in "abcdefgh"}
    with Regions(options.binary, folder) as cluster:
        cluster.add_standby(WEST, EAST)
        cluster.wait_copied(KILLED)
        counts, is_over = Counter[str](), threading.Event()

        def count(writer: str) -> None:
            body = json.dumps({"then": [{"increment": {"key": key, "by": 1}} for key in counters[writer]]})
            while not is_over.is_set():
                counts[writer] += cluster.ask(KILLED, "POST", "/v1/keyspaces/default/txn", body, timeout=60)[0] == 200

        def wait_for_more() -> None:
            before = counts.copy()
            wait_until("transactions", lambda: all(counts[it] > before[it] + 3 for it in counters), CHANGE_S)

        with ThreadPoolExecutor(len(counters)) as pool:
            writers = [pool.submit(count, writer) for writer in counters]
            try:
                wait_for_more()
                cluster.wait_copied(KILLED)
                for node in WEST:
                    cluster.kill(node)
                wait_for_more()
            finally:
                is_over.set()
        for writer in writers:
            writer.result()
        before = {key: cluster.do(f"get {key}") for keys in counters.values() for key in keys}
        for node in EAST:
            cluster.kill(node)
        cluster.promote()
        lists = [cluster.save_list(cluster.data_dir(node)) for node in EAST]
        cluster.reapply(0, *lists, "--yes", "--include-doubtful")
        assert {key: cluster.do(f"get {key}") for key in before} == before
        finished = {line["key"] for line in read(lists[0]) if line.get("finished_hash")}
    return f"all counters have their last values, also the {len(finished)} that a kept transaction has changed"


def many(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A command is killed, and two commands with other lists finish its work at the same time."""
    count, partitions = options.writes // 2, 4
    with Regions(options.binary, folder) as cluster:
        cluster.do(f"stream create orders --partitions {partitions}", "keyspace create doomed")
        cluster.lose_standby()
        cluster.do("keyspace delete doomed --yes")
        cluster.put_all({f"order/{n}": str(n) for n in range(count)})
        for partition in range(partitions):
            path = Path(folder, "records.txt")
            path.write_text("".join(f"{n}\n" for n in range(partition, count, partitions)))
            cluster.do(f"stream put orders --partition {partition} --file {path}")
        cluster.stop()
        cluster.promote()
        lists = [cluster.save_list(cluster.data_dir(node)) for node in EAST]
        assert last(read(lists[0]), subject="keyspace", keyspace="doomed")["operation"] == "remove"

        def start(*arguments: str | Path, **streams: Any) -> subprocess.Popen[str]:
            command = [cluster.binary, "reapply", *arguments, "--yes", "--json", "--timeout-ms=60000"]
            return subprocess.Popen(command, env=os.environ | cluster.client_environment(), text=True, **streams)

        started = time.monotonic()
        for selection in ("--prefix=order/", "--stream=orders"):
            with start(*lists, selection, stdout=subprocess.PIPE) as killed:
                assert killed.stdout and json.loads(killed.stdout.readline())["kind"] != "counts"
                killed.kill()
        rivals = [start(*some, stdout=subprocess.DEVNULL) for some in (lists[:2], lists[1:])]
        assert [rival.wait(4 * CHANGE_S) for rival in rivals] == [0, 0]
        seconds = time.monotonic() - started
        assert cluster.reapply(0, *lists)[-1]["done"] == 2 * count
        for partition in range(partitions):
            assert cluster.values("default", "orders", partition) == [
                str(n) for n in range(partition, count, partitions)
            ]
        versions, cursor = Counter[int](), ""
        while cursor is not None:
            page = cluster.admin("GET", f"/v1/keyspaces/default/keys?prefix=order/&limit=1000{cursor}", node=WEST[0])
            versions.update(item["version"] for item in page["items"])
            cursor = page["next"] and f"&cursor={page['next']}"
        assert versions == {1: count}, versions
    return f"{2 * count} writes in 4 shards are made once in {seconds:.0f} s, despite two kills and a rival"


if __name__ == "__main__":
    PARTS = (every_kind, survivors_copy, repeated_by_clients, repeated_by_runs, deposed_leader, finished_later, many)
    harness.main_of_parts(
        "old_disks",
        __doc__,
        {part.__name__: part for part in PARTS},
        lambda parser: parser.add_argument("--writes", type=int, default=100_000, help="lost writes of `many`"),
    )
