#!/usr/bin/env python3
"""Delayed records and schedules over HTTP: each route, bad input, and failovers, reshards and restores.

usage: http_api/schedules.py BINARY [--only PART...]
"""

import argparse
import base64
import itertools
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import quote

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.returning_clients import HOUR_MS, KEYSPACES, PARTITIONS, Site
from harness.cluster import Cluster, wait_until
from http_api.jobs import sites, text

SECOND_MS, DAY_MS = 1000, 24 * HOUR_MS
# No test lasts until this day, which only leap years have.
RARE = "30 6 29 feb *"
SCHEDULE_HEADER = base64.b64encode(b"quorate-schedule").decode()
INVALID = "INVALID_ARGUMENT"


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def encoded(name: str) -> str:
    return quote(name, safe="")


class Stream:
    """A stream with a partition in each shard."""

    def __init__(self, site: Site, name: str) -> None:
        self.site, self.name = site, name
        site.must("PUT", f"streams/{name}", {"partitions": PARTITIONS})

    def ask(self, method: str, path: str, body: object = None, **headers: str) -> Any:
        return self.site.must(method, f"streams/{self.name}/{path}", body, **headers)

    def refuses(self, method: str, path: str, body: object = None) -> None:
        self.site.refuses(INVALID, method, f"streams/{self.name}/{path}", body)

    def append(self, value: str, at_ms: int, partition: int = 0) -> str:
        appended = self.ask("POST", f"records?partition={partition}&deliver_at_ms={at_ms}", value.encode())
        assert appended["offset"] is None, appended
        return str(appended["delayed_id"])

    def put(self, name: str, at_ms: int, value: str = "", partition: int = 0, **fields: object) -> bool:
        record = {"value": value or name, "deliver_at_ms": at_ms, "partition": partition}
        return bool(self.ask("PUT", f"delayed/{encoded(name)}", {"record": record, **fields})["found"])

    def get(self, name: str) -> Any:
        return self.ask("GET", f"delayed/{encoded(name)}")["record"]

    def move(self, name: str, at_ms: int) -> bool:
        return bool(self.ask("PATCH", f"delayed/{encoded(name)}", {"deliver_at_ms": at_ms})["found"])

    def cancel(self, name: str, **headers: str) -> bool:
        return bool(self.ask("DELETE", f"delayed/{encoded(name)}", **headers)["found"])

    def put_schedule(self, name: str, partition: int = 0, **times: object) -> Any:
        return self.ask(
            "PUT", f"schedules/{encoded(name)}", {"record": {"value": name, "partition": partition}, **times}
        )

    def schedule(self, name: str) -> Any:
        return self.ask("GET", f"schedules/{encoded(name)}")["schedule"]

    def change(self, name: str, verb: str, **headers: str) -> Any:
        return self.ask("POST", f"schedules/{encoded(name)}/{verb}", **headers)

    def listed(self, collection: str = "delayed") -> list[Any]:
        items, after = [], ""
        while after is not None:
            page = self.ask("GET", f"{collection}?limit=2{after and '&after=' + encoded(after)}")
            items, after = items + page["records" if collection == "delayed" else collection], page["next"]
        return items

    def counts(self) -> Any:
        return self.site.must("GET", f"streams/{self.name}").get("delayed")

    def records(self) -> list[Any]:
        pages = (self.ask("GET", f"records?partition={at}&from=earliest&max=1000") for at in range(PARTITIONS))
        return [record for page in pages for record in page["records"]]

    def texts(self) -> list[str]:
        return sorted(map(text, self.records()))

    def times(self, schedule: str) -> list[int]:
        """Returns the timestamps of a schedule's records, in the order of their offsets."""
        header = {"name_base64": SCHEDULE_HEADER, "value_base64": base64.b64encode(schedule.encode()).decode()}
        return [record["timestamp_ms"] for record in self.records() if header in record["headers"]]

    def wait_texts(self, *expected: str) -> None:
        wait_until(f"{self.name} has {expected}", lambda: len(self.texts()) >= len(expected), 30, 0.1)
        assert self.texts() == sorted(expected), self.texts()

    def wait_due(self, schedule: str, at_ms: int) -> list[int]:
        """Waits for a record of a schedule with an interval of a second, and checks that no due time has two."""
        wait_until(f"{schedule} is due", lambda: max(self.times(schedule), default=0) >= at_ms, 60, 0.2)
        times = self.times(schedule)
        assert times == sorted(set(times)) and not any(due % SECOND_MS for due in times), times
        return times


def check_delayed(site: Site) -> None:
    stream, at_ms = Stream(site, "delayed"), now_ms() + HOUR_MS
    assert stream.counts() == {"records": 0, "next_ms": None, "schedules": 0}
    ids = [stream.append(f"plain {at}", at_ms + 10 - at, at) for at in range(PARTITIONS)]
    batch = [{"value": "now"}, {"value": "batch", "key": "k", "headers": [{"name": "h"}], "deliver_at_ms": at_ms + 20}]
    at_once, batched = stream.ask("POST", "records/batch", {"records": batch})["records"]
    assert "delayed_id" not in at_once and batched["offset"] is None, (at_once, batched)
    name = "remind/17 é?#%"
    assert [stream.put(name, at_ms + 30, "old"), stream.put(name, at_ms, "new", partition=2)] == [False, True]
    assert [stream.put(one, at_ms + 40, "kept", 1, if_waiting="keep") for one in (name, "unique")] == [True, False]
    listed = stream.listed()
    assert [record["id"] for record in listed] == [name, *reversed(ids), batched["delayed_id"], "unique"], listed
    assert [stream.get(record["id"]) for record in listed] == listed
    assert (text(listed[0]), listed[0]["partition"], listed[0]["deliver_at_ms"]) == ("new", 2, at_ms)
    assert (listed[4]["key_base64"], listed[4]["headers"]) == ("aw==", [{"name_base64": "aA==", "value_base64": None}])
    assert stream.counts() == {"records": 6, "next_ms": at_ms, "schedules": 0}

    assert stream.move(ids[1], at_ms - 1) and stream.listed()[0]["id"] == ids[1]
    assert [stream.cancel(ids[0], Idempotency_Key="once") for _ in range(2)] == [True, True]
    assert (stream.cancel(ids[0]), stream.move(ids[0], at_ms), stream.get(ids[0])) == (False, False, None)
    assert [stream.cancel("unique"), stream.cancel("unique"), stream.cancel("@1-999999")] == [True, False, False]
    due_ms = now_ms()
    assert stream.move(name, 0) and stream.move(ids[2], due_ms)
    stream.wait_texts("now", "new", "plain 2")
    assert all(due_ms <= one["timestamp_ms"] <= now_ms() for one in stream.records() if text(one) != "now")
    assert (stream.cancel(name), stream.put(name, at_ms), stream.counts()["records"]) == (False, False, 3)

    stream.put_schedule("rare", cron=RARE)
    site.must("DELETE", "streams/delayed")
    site.refuses("STREAM_NOT_FOUND", "GET", "streams/delayed/delayed")
    stream = Stream(site, "delayed")
    assert (stream.listed(), stream.listed("schedules"), stream.get(name), stream.cancel(ids[1])) == (
        [],
        [],
        None,
        False,
    )


def check_transactions(site: Site) -> None:
    stream, at_ms = Stream(site, "orders"), now_ms() + HOUR_MS

    def transact(*operations: object, **fields: object) -> Any:
        return site.must("POST", "txn", {"then": operations, **fields})["responses"]

    def operation(verb: str, **fields: object) -> object:
        return {f"{verb}_delayed": {"stream": "orders", **fields}}

    def found(*responses: Any) -> list[bool]:
        return [result["found"] for response in responses for result in response.values()]

    record = {"value": "remind", "deliver_at_ms": at_ms, "partition": 1}
    appends = [{"append": {"stream": "orders", **record, "value": f"plain {at}", "partition": at}} for at in (1, 2)]
    put, *appended = transact(operation("put", name="remind/17", record=record), *appends)
    first, second = (response["append"]["delayed_id"] for response in appended)
    assert (put, stream.counts()["records"]) == ({"put_delayed": {"found": False}}, 3)
    cancel, unmet = operation("cancel", id="remind/17"), {"key": "none", "target": "version", "result": "greater"}
    assert transact(cancel, compares=[{**unmet, "value": 0}]) == []
    site.must("PUT", "keys/word", b"no number")
    assert site.send("POST", "txn", {"then": [cancel, {"increment": {"key": "word", "by": 1}}]}).status >= 400
    site.refuses(INVALID, "POST", "txn", {"then": [{"txn": {"then": [cancel]}}]})
    assert found(*transact(operation("put", name="remind/17", record=record, if_waiting="keep"))) == [True]
    _, *changes = transact(
        {"increment": {"key": "paid", "by": 1}},
        cancel,
        operation("cancel", id=first),
        operation("move", id=second, deliver_at_ms=now_ms()),
        operation("cancel", id="never"),
    )
    assert (found(*changes), site.count("paid")) == ([True, True, True, False], 1)
    assert (stream.texts(), stream.listed()) == (["plain 2"], [])
    schedule = {"stream": "orders", "name": "bill/17"}
    subscribe = {"put_schedule": {**schedule, "record": {"value": "bill"}, "cron": RARE}}
    assert site.send("POST", "txn", {"then": [subscribe, {"increment": {"key": "word", "by": 1}}]}).status >= 400
    assert found(*transact(subscribe, {"increment": {"key": "paid", "by": 1}})[:1]) == [False]
    assert (stream.schedule("bill/17")["cron"], site.count("paid")) == (RARE, 2)
    assert found(*transact(*[{"delete_schedule": schedule}] * 2)) == [True, False]


def check_present_times(site: Site) -> None:
    """A put or a move to the present has appended its record when it returns, in every shard."""
    stream, expected = Stream(site, "present"), []
    for partition in range(PARTITIONS):
        stream.put("moved", now_ms() + HOUR_MS, partition=partition)
        assert stream.move("moved", 1)
        assert stream.texts() == sorted(expected := [*expected, "moved"])
        stream.put("put", 1, partition=partition)
        assert stream.texts() == sorted(expected := [*expected, "put"])


def check_unique_jobs(site: Site) -> None:
    """Programs start together, and put the same jobs while no worker runs."""
    stream = Stream(site, "syncs")
    queue = {"cleanup": "consumed", "groups": "syncers"}

    def start(number: int) -> None:
        site.must("PATCH", "streams/ensured?create=true", {"partitions": 2})
        site.must("PATCH", "streams/syncs?create=true", queue)
        partition = number % PARTITIONS
        stream.put(f"sync {partition}", 1, partition=partition, if_waiting="keep")

    for _ in range(2):
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(start, range(60)))
        wait_until("no record waits", lambda: not stream.listed(), 60, 0.05)
        jobs = site.must("POST", "groups/syncers/work", {"streams": ["syncs"], "max": 100})["jobs"]
        assert sorted(map(text, jobs)) == [f"sync {partition}" for partition in range(PARTITIONS)], jobs
    assert site.must("GET", "streams/ensured")["version"] == 1


def check_races(site: Site) -> None:
    """Cancellations meet the due times. Each record is either cancelled or appended."""
    stream, count = Stream(site, "races"), 60

    def race(number: int) -> bool:
        value, at_ms, partition = str(number), now_ms() + 2 * number, number % PARTITIONS
        if number % 2:
            stream.put(value, at_ms, partition=partition)
            return stream.cancel(value)
        appended = stream.ask("POST", f"records?partition={partition}&deliver_at_ms={at_ms}", value.encode())
        return "delayed_id" in appended and stream.cancel(appended["delayed_id"])

    with ThreadPoolExecutor(8) as pool:
        cancelled = list(pool.map(race, range(count)))
    for partition in range(PARTITIONS):
        last = {"value": "last", "partition": partition, "delay_ms": 2 * count}
        stream.ask("PUT", f"delayed/last-{partition}", {"record": last})
        stream.ask("POST", "records/batch", {"records": [last]})
    stream.wait_texts(*(str(number) for number in range(count) if not cancelled[number]), *["last"] * 2 * PARTITIONS)


def check_schedules(site: Site) -> None:
    stream, name = Stream(site, "schedules"), "report/daily é"
    stored = stream.put_schedule(name, 2, cron="30 6 29 FEB *", zone="Asia/Kolkata")
    times = [datetime.fromtimestamp(due / 1000, UTC) for due in stored["next_ms"]]
    assert not stored["found"] and [(at.month, at.day, at.hour, at.minute) for at in times] == [(2, 29, 1, 0)] * 3
    shown = stream.schedule(name)
    assert (shown["zone"], shown["every_ms"], shown["last_ms"], shown["paused"]) == ("Asia/Kolkata", None, None, False)
    assert (shown["next_ms"], shown["partition"], text(shown)) == (stored["next_ms"], 2, name)
    for cron, step_ms in ("@daily", DAY_MS), ("0 0 * * Sun", 7 * DAY_MS), ("0 0 * * 7", 7 * DAY_MS):
        first, second, _ = stream.put_schedule("spelled", cron=cron)["next_ms"]
        assert (first % DAY_MS, second - first) == (0, step_ms), cron
    assert [stream.ask("DELETE", "schedules/spelled")["found"] for _ in range(2)] == [True, False]
    assert [stream.change("spelled", verb)["found"] for verb in ("pause", "resume")] == [False, False]
    assert (stream.change("spelled", "run")["appended"], stream.schedule("spelled")) == (None, None)

    assert stream.change(name, "pause")["found"] and stream.put_schedule(name, 2, cron=RARE)["found"]
    shown = stream.schedule(name)
    assert (shown["paused"], shown["next_ms"], shown["zone"]) == (True, [], "UTC"), shown
    runs = [stream.change(name, "run", Idempotency_Key="run")["appended"] for _ in range(2)]
    assert runs == [{"partition": 2, "offset": 0}] * 2 and len(stream.times(name)) == 1, runs
    assert (stream.put(name, now_ms() + HOUR_MS), stream.cancel(name)) == (False, True)

    first_ms = stream.put_schedule("tick", 1, every_ms=SECOND_MS)["next_ms"][0]
    stream.put_schedule("clock", every_ms=SECOND_MS)
    assert [schedule["name"] for schedule in stream.listed("schedules")] == ["clock", name, "tick"]
    assert stream.counts() == {"records": 0, "next_ms": None, "schedules": 3}
    assert stream.wait_due("tick", first_ms + 2 * SECOND_MS)[0] <= first_ms
    stream.change("tick", "pause")
    before = stream.wait_due("tick", stream.schedule("tick")["last_ms"])
    stream.wait_due("clock", now_ms() + 2 * SECOND_MS)
    resumed_ms = now_ms()
    stream.change("tick", "resume")
    assert stream.wait_due("tick", resumed_ms)[len(before)] >= resumed_ms
    stream.ask("DELETE", "schedules/tick")
    deleted_ms = now_ms()
    stream.wait_due("clock", deleted_ms + 2 * SECOND_MS)
    assert stream.times("tick")[-1] <= deleted_ms
    stream.ask("DELETE", "schedules/clock")


def check_bad_input(site: Site) -> None:
    stream, at_ms = Stream(site, "refusals"), now_ms() + HOUR_MS
    plain = {"value": "v"}
    record = {**plain, "deliver_at_ms": at_ms}
    for name in "@0-1", "x" * 257, "line\nbreak":
        stream.refuses("PUT", f"delayed/{encoded(name)}", {"record": record})
        stream.refuses("PUT", f"schedules/{encoded(name)}", {"record": plain, "cron": RARE})
    far_ms = at_ms + 367 * DAY_MS
    for fields in {"deliver_at_ms": None}, {"deliver_at_ms": far_ms}, {"partition": PARTITIONS}, {"stream": "other"}:
        stream.refuses("PUT", "delayed/a", {"record": record | fields})
    for body in {}, {"record": record, "if_waiting": "drop"}, {"record": record, "delay_ms": 5}:
        stream.refuses("PUT", "delayed/a", body)
    stream.refuses("PUT", "delayed/a", {"record": {**record, "delay_max_ms": 5}, "if_waiting": "keep"})
    stream.refuses("PUT", "delayed/a", {"record": {**record, "delay_max_ms": far_ms}})
    stream.refuses("POST", "records/batch", {"records": [{**record, "delay_max_ms": 5}]})
    stream.refuses("POST", f"records?delay_ms={2**64 - 1}", b"v")
    stream.put("kept", at_ms)
    for move in {}, {"deliver_at_ms": -1}, {"deliver_at_ms": far_ms}, {"delay_ms": far_ms}, {"delay_ms": -1}:
        stream.refuses("PATCH", "delayed/kept", move)
    for query in "delayed?limit=0", "delayed?limit=1001", "delayed?after=nonsense", "schedules?limit=0":
        stream.refuses("GET", query)
    crons = "", "* * * *", "0 * * * * *", "61 * * * *", "0 0 * * funday", "0 0 30 feb *", "@reboot"
    all_times: list[dict[str, object]] = [
        {},
        {"every_ms": SECOND_MS - 1},
        {"every_ms": 367 * DAY_MS},
        {"every_ms": HOUR_MS, "cron": RARE},
        {"every_ms": HOUR_MS, "zone": "UTC"},
        {"cron": RARE, "zone": "Mars/Olympus"},
        {"cron": RARE, "record": record},
        {"cron": RARE, "record": {**plain, "timestamp_ms": at_ms}},
        {"cron": RARE, "record": {**plain, "partition": PARTITIONS}},
        *({"cron": cron} for cron in crons),
    ]
    for times in all_times:
        stream.refuses("PUT", "schedules/a", {"record": plain, **times})
        put = {"put_schedule": {"stream": "refusals", "name": "a", "record": plain, **times}}
        site.refuses(INVALID, "POST", "txn", {"then": [put]})
    site.refuses("STREAM_NOT_FOUND", "PUT", "streams/none/delayed/a", {"record": record})
    site.refuses("STREAM_NOT_FOUND", "PUT", "streams/none/schedules/a", {"record": plain, "cron": RARE})
    site.refuses("STREAM_NOT_FOUND", "POST", "txn", {"then": [{"cancel_delayed": {"stream": "none", "id": "a"}}]})
    assert (stream.counts(), stream.texts()) == ({"records": 1, "next_ms": at_ms, "schedules": 0}, [])


def check_fences(site: Site) -> None:
    stream, at_ms = Stream(site, "fenced"), now_ms() + HOUR_MS
    stream.put("a", at_ms)
    stream.put_schedule("a", cron=RARE)
    fence = f"lock:{site.must('POST', 'locks/lock', {'ttl_ms': HOUR_MS})['token'] + 1}"
    for method, path, body in (
        ("PUT", "delayed/b", {"record": {"value": "v", "deliver_at_ms": at_ms}}),
        ("PATCH", "delayed/a", {"deliver_at_ms": now_ms()}),
        ("DELETE", "delayed/a", None),
        ("PUT", "schedules/b", {"record": {"value": "v"}, "cron": RARE}),
        *(("POST", f"schedules/a/{verb}", None) for verb in ("pause", "resume", "run")),
        ("DELETE", "schedules/a", None),
    ):
        site.refuses("FENCED", method, f"streams/fenced/{path}", body, Quorate_Fence=fence)
    assert (stream.counts(), stream.texts()) == ({"records": 1, "next_ms": at_ms, "schedules": 1}, [])


CHECKS = (
    check_delayed,
    check_transactions,
    check_present_times,
    check_unique_jobs,
    check_races,
    check_schedules,
    check_bad_input,
    check_fences,
)


def routes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder) as cluster:
        for site, check in itertools.product(sites(cluster), CHECKS):
            check(site)
        for keyspace in KEYSPACES:
            cluster.wait_same_hash(keyspace)
    return "each route and operation, bad input and fences, with one and three shards"


def schedule_single_times(stream: Stream) -> dict[str, int]:
    """Puts schedules that are due within eight seconds, and then not for months. Returns their times.

    An outage cannot merge such times, so each schedule must get exactly one record.
    """
    times = {}
    for number in range(16):
        name, at_ms = f"single {number}", now_ms() + SECOND_MS + number * 400
        every_ms = at_ms // (at_ms // (300 * DAY_MS))
        stream.put_schedule(name, number % PARTITIONS, every_ms=every_ms)
        shown = stream.schedule(name)
        # A slow put misses the time.
        if (due_ms := shown["last_ms"] or shown["next_ms"][0]) <= at_ms:
            times[name] = due_ms
    assert times
    return times


def prepare(site: Site) -> Callable[[Site], None]:
    """Leaves waiting, moved and cancelled records, and running schedules. Returns the check of a later cluster."""
    stream, ticks, at_ms = Stream(site, "kept"), Stream(site, "ticks"), now_ms() + HOUR_MS
    for partition in range(PARTITIONS):
        ticks.put_schedule(f"tick {partition}", partition, every_ms=SECOND_MS)
        for value in "waits", "cancelled":
            stream.put(f"{value} {partition}", at_ms, value, partition)
        stream.append("waits", at_ms + partition, partition)
        assert stream.cancel(stream.append("cancelled", at_ms, partition)) and stream.cancel(f"cancelled {partition}")
    assert stream.move("waits 1", at_ms + HOUR_MS)
    stream.put_schedule("paused", every_ms=SECOND_MS)
    stream.change("paused", "pause")
    stream.put_schedule("rare", cron=RARE, zone="Europe/Berlin")
    earlier = {name: ticks.wait_due(name, 1) for name in (f"tick {at}" for at in range(PARTITIONS))}
    records, schedules, counts, texts = stream.listed(), stream.listed("schedules"), stream.counts(), stream.texts()
    single_times = schedule_single_times(ticks)

    def check(later: Site) -> None:
        stream.site = ticks.site = later
        later.wait_served()
        assert (stream.listed(), stream.listed("schedules"), stream.counts()) == (records, schedules, counts)
        wait_until("each single time is due", lambda: all(map(ticks.times, single_times)), 60, 0.2)
        for name, times in earlier.items():
            assert ticks.wait_due(name, now_ms() + 2 * SECOND_MS)[: len(times)] == times
            ticks.ask("DELETE", f"schedules/{encoded(name)}")
        assert {name: ticks.times(name) for name in single_times} == {name: [at] for name, at in single_times.items()}
        added = [stream.append("waits", at_ms, partition) for partition in range(PARTITIONS)]
        ids = [record["id"] for record in records] + added
        assert len(set(ids)) == len(ids) and all(stream.move(one, now_ms()) for one in ids), ids
        stream.wait_texts(*texts, *["waits"] * len(ids))
        assert stream.counts() == {"records": 0, "next_ms": None, "schedules": 2}

    return check


KEPT = "records keep their IDs and times, no cancelled record appears, and each due time has one record"


def failover(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder) as cluster:
        for site in sites(cluster):
            check, leader = prepare(site), cluster.wait_leader(keyspace=site.keyspace)
            cluster.kill(leader)
            check(Site(cluster, cluster.running()[0], site.keyspace))
            cluster.start(leader).wait_ready()
        for keyspace in KEYSPACES:
            cluster.wait_same_hash(keyspace)
    return KEPT


def reshard(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, 1) as cluster:
        for site in sites(cluster):
            check = prepare(site)
            cluster.cli("keyspace", "reshard", site.keyspace, "--shards=2")
            check(site)
    return KEPT


def restore(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    backup = os.path.join(folder, "backup.qbk")
    with Cluster(options.binary, os.path.join(folder, "old"), 1) as cluster:
        checks = {site.keyspace: prepare(site) for site in sites(cluster)}
        cluster.cli("backup", backup)
    with Cluster(options.binary, os.path.join(folder, "new"), 1) as cluster:
        cluster.cli("restore", backup)
        for keyspace, check in checks.items():
            check(Site(cluster, 0, keyspace))
    return KEPT


if __name__ == "__main__":
    PARTS = {part.__name__: part for part in (routes, failover, reshard, restore)}
    harness.main_of_parts("schedules", __doc__, PARTS, small_only=[name for name in PARTS if name != "routes"])
