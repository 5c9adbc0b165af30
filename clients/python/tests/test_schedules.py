"""Delayed records and schedules against a real cluster."""

import asyncio
import time
from typing import Any

import pytest

from quorate import (
    AsyncClient,
    ConflictError,
    DelayedCounts,
    InvalidArgumentError,
    Keyspace,
    NewRecord,
    Stream,
    Transaction,
    txn,
)

HOUR_S = 3600
NAME = "remind/17 é?"
RARE = "30 6 29 feb *"


@pytest.fixture
def stream(keyspace: Keyspace) -> Stream:
    created = keyspace.stream("mails")
    created.create()
    return created


def later(value: str, hours: int = 1) -> NewRecord:
    return NewRecord(value, delay_s=hours * HOUR_S)


def waiting(stream: Stream) -> list[tuple[str, int]]:
    """Returns the value of each delayed record, and the hours until its time."""
    records = stream.delayed(page_size=2)
    return [(record.text, round((record.deliver_at_ms / 1000 - time.time()) / HOUR_S)) for record in records]


def test_delayed_records_are_listed_moved_and_cancelled(stream: Stream) -> None:
    at_ms = round(time.time() * 1000) + 3 * HOUR_S * 1000
    both = NewRecord("both", key="k", headers=[("h", "1")], deliver_at_ms=at_ms, delay_s=1)
    now, relative, absolute = stream.append_many(["now", later("relative", 2), both])
    assert now.delayed_id is None
    assert relative.delayed_id
    assert absolute.delayed_id
    assert [stream.put_delayed(NAME, later(value)).found for value in ("old", "new")] == [False, True]
    assert stream.put_delayed(NAME, later("dropped"), if_waiting="keep").found
    assert waiting(stream) == [("new", 1), ("relative", 2), ("both", 3)]
    shown = stream.get_delayed(absolute.delayed_id)
    assert shown is not None
    assert (shown.key, shown.headers, shown.deliver_at_ms) == ("k", (("h", b"1"),), at_ms)
    assert [stream.cancel_delayed(relative.delayed_id).found for _ in range(2)] == [True, False]
    assert stream.move_delayed(NAME, deliver_at_ms=at_ms + 1).found
    assert stream.describe().delayed == DelayedCounts(records=2, next_ms=at_ms, schedules=0)
    assert stream.move_delayed(NAME, delay_s=0).found
    assert [record.text for record in stream.scan()] == ["now", "new"]
    assert stream.get_delayed(NAME) is None


def test_transactions_change_delayed_records(keyspace: Keyspace, stream: Stream) -> None:
    operations = [txn.append("mails", later("plain")), txn.put_delayed("mails", NAME, later("named"))]
    appended, put = keyspace.transact(then=operations).answers
    plain = appended.delayed_id
    assert plain
    operations = [txn.move_delayed("mails", plain, delay_s=2 * HOUR_S), txn.cancel_delayed("mails", "never")]
    moved, cancelled = keyspace.transact(then=operations).answers
    assert [done.was_waiting for done in (appended, put, moved, cancelled)] == [None, False, True, False]
    assert waiting(stream) == [("named", 1), ("plain", 2)]

    def pay(tx: Transaction) -> None:
        tx.put("order/17", "paid")
        tx.cancel_delayed("mails", NAME)
        tx.move_delayed("mails", plain, delay_s=4 * HOUR_S)
        tx.put_delayed("mails", "survey", later("survey", 3), if_waiting="keep")
        tx.put_schedule("mails", NAME, "digest", cron=RARE, zone="Asia/Tokyo")

    keyspace.transaction(pay)
    assert waiting(stream) == [("survey", 3), ("plain", 4)]
    assert [(one.name, one.zone) for one in stream.schedules()] == [(NAME, "Asia/Tokyo")]
    answers = keyspace.transact(then=[txn.delete_schedule("mails", name) for name in (NAME, "never")]).answers
    assert ([done.was_waiting for done in answers], list(stream.schedules())) == ([True, False], [])


def test_a_delay_ignores_the_clock_of_the_producer(stream: Stream, monkeypatch: pytest.MonkeyPatch) -> None:
    slow_s = time.time() - 5 * HOUR_S
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: slow_s)
        for _ in range(2):
            stream.append(later("appended"), idempotency_key="once")
        stream.put_delayed(NAME, later("named"))
        stream.move_delayed(NAME, delay_s=2 * HOUR_S)
    assert waiting(stream) == [("appended", 1), ("named", 2)]


def test_a_debounce_has_a_longest_wait(stream: Stream) -> None:
    stream.put_delayed(NAME, NewRecord("first", delay_s=HOUR_S, delay_max_s=2 * HOUR_S))
    stream.put_delayed(NAME, NewRecord("last", delay_s=5 * HOUR_S, delay_max_s=4 * HOUR_S))
    assert waiting(stream) == [("last", 2)]


def test_ensure_creates_a_stream_or_changes_only_the_given_fields(keyspace: Keyspace) -> None:
    jobs = keyspace.stream("jobs")
    jobs.ensure({"cleanup": "consumed", "groups": "senders"})
    changed, same = (jobs.ensure({"partitions": 2}) for _ in range(2))
    assert (changed.version, same.version, same.contract["partitions"]) == (2, 2, 2)
    assert same.contract["groups"] == ["senders"]


def test_no_program_drops_the_group_of_another_by_mistake(keyspace: Keyspace) -> None:
    jobs = keyspace.stream("jobs")
    jobs.ensure({"groups": "senders", "partitions": 2})
    for group in ("audit", "senders"):
        ensured = jobs.ensure({"groups": group, "partitions": 1})
        assert (ensured.version, ensured.contract["groups"]) == (2, ["senders", "audit"])
    jobs.append("a job that a renamed group would repeat")
    with pytest.raises(ConflictError, match="further group"):
        jobs.ensure({"groups": "billing"})
    with pytest.raises(ConflictError, match="drop"):
        jobs.alter({"groups": "billing"})
    assert jobs.alter({"groups": "audit"}).contract["groups"] == ["audit"]


def test_schedules_are_paused_run_and_deleted(stream: Stream) -> None:
    stored = stream.put_schedule(NAME, NewRecord("report", key="k"), cron=RARE, zone="Europe/Berlin")
    shown = stream.get_schedule(NAME)
    assert shown is not None
    assert (stored.found, shown.next_ms, shown.last_ms) == (False, stored.next_ms, None)
    assert (shown.cron, shown.zone, shown.every_ms, shown.text) == (RARE, "Europe/Berlin", None, "report")
    assert stream.pause_schedule(NAME).found
    runs = [stream.run_schedule(NAME, idempotency_key="once") for _ in range(2)]
    assert [run and run.offset for run in runs] == [0, 0]
    stream.put_schedule("tick", "tick", every_s=1)
    listed = [(one.name, one.paused, one.every_ms) for one in stream.schedules(page_size=1)]
    assert listed == [(NAME, True, None), ("tick", False, 1000)]
    tick = next(stream.scan(start=1, follow=True))
    assert (tick.timestamp_ms % 1000, tick.headers) == (0, (("quorate-schedule", b"tick"),))
    assert stream.resume_schedule(NAME).found
    assert [stream.delete_schedule("tick").found for _ in range(2)] == [True, False]
    assert (stream.get_schedule("tick"), stream.run_schedule("tick")) == (None, None)
    assert [one.paused for one in stream.schedules()] == [False]


def test_a_wrong_time_or_name_is_refused(stream: Stream) -> None:
    missing: Any = None
    for call in (
        lambda: stream.append(NewRecord("v", delay_s=-1)),
        lambda: stream.append(NewRecord("v", delay_s=float("nan"))),
        lambda: stream.put_delayed("a", NewRecord("v")),
        lambda: stream.move_delayed("a"),
        lambda: stream.cancel_delayed(missing),
        lambda: stream.delete_schedule(""),
        lambda: stream.put_schedule("a", "v"),
        lambda: stream.put_schedule("a", later("v"), cron=RARE),
    ):
        with pytest.raises(InvalidArgumentError):
            call()
    assert (stream.describe().delayed, stream.read().records) == (DelayedCounts(0, None, 0), ())


def test_delayed_records_with_await(stream: Stream, endpoints: list[str]) -> None:
    async def remind() -> list[str]:
        async with AsyncClient(endpoints) as client:
            mails = client.keyspace(stream.keyspace.name).stream("mails")
            await mails.put_delayed(NAME, later("named"))
            return [record.id async for record in mails.delayed()]

    assert asyncio.run(remind()) == [NAME]
