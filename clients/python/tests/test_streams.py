"""Streams and consumer groups against a real cluster."""

import asyncio
import time
from datetime import UTC, datetime
from typing import Any

import pytest

from quorate import (
    AsyncClient,
    Client,
    CompactedError,
    ConflictError,
    Consumer,
    Delivery,
    FencedError,
    InvalidArgumentError,
    Keyspace,
    NewRecord,
    NotFoundError,
    Record,
    RetryPolicy,
    Stream,
    txn,
)


def jobs(keyspace: Keyspace, *values: str, **contract: Any) -> Stream:
    stream = keyspace.stream("jobs")
    stream.create(contract)
    if values:
        stream.append_many(values)
    return stream


def worker(keyspace: Keyspace, member: str = "ann", lease_s: float = 30) -> Consumer:
    return keyspace.group("work/ers").consumer("jobs", member=member, lease_s=lease_s)


def delivered(consumer: Consumer, *values: str, attempt: int = 1) -> Delivery:
    delivery = consumer.poll(limit=len(values), wait_s=20)
    assert delivery is not None
    assert (tuple(record.text for record in delivery.records), delivery.attempt) == (values, attempt)
    return delivery


def test_a_stream_is_created_altered_and_deleted(keyspace: Keyspace) -> None:
    stream = jobs(keyspace, partitions=2)
    assert stream.create({"partitions": 2}).version == 1
    with pytest.raises(ConflictError):
        stream.create()
    assert stream.alter({"partitions": 3, "retention_s": None}, if_version=1).contract["retention_s"] is None
    assert [partition.partition for partition in stream.describe().partitions] == [0, 1, 2]
    with pytest.raises(ConflictError):
        stream.delete(if_version=1)
    assert [(found.name, found.version) for found in keyspace.streams()] == [("jobs", 2)]
    stream.delete()
    with pytest.raises(NotFoundError, match="STREAM_NOT_FOUND"):
        stream.append("late")


def test_records_keep_their_bytes(keyspace: Keyspace) -> None:
    stream, every = jobs(keyspace, partitions=2), bytes(range(256))
    headers = (("trace", every), ("trace", None), ("ü", b""))
    contents = [("\udcff", every), ("", b""), (None, b"text"), ("gone", None)]
    stream.append_many(
        [NewRecord(value, key=key, partition=1, headers=headers, timestamp_ms=7) for key, value in contents]
    )
    page = stream.read(1)
    assert page.records == tuple(Record(1, offset, 7, *content, headers) for offset, content in enumerate(contents))
    assert page.receipt.stream is not None
    assert (page.receipt.stream.name, page.receipt.stream.next) == ("jobs", 4)


def test_a_repeated_append_adds_nothing(keyspace: Keyspace) -> None:
    stream = jobs(keyspace, "a")
    first, again = (stream.append("b", idempotency_key="b") for _ in range(2))
    assert (first.offset, again.offset, again.receipt.deduplicated) == (1, 1, True)
    assert stream.read().high_watermark == 2


def test_reads_start_at_an_offset_an_end_or_a_time(keyspace: Keyspace) -> None:
    stream = jobs(keyspace)
    stream.append_many([NewRecord(str(number), timestamp_ms=number * 1000) for number in range(250)])
    assert stream.trim(before=10).start == 10
    assert [record.json() for record in stream.scan()] == list(range(10, 250))
    assert list(stream.scan(start="latest")) == []
    assert stream.read(start=datetime.fromtimestamp(41.5, UTC), limit=1).records[0].offset == 42
    with pytest.raises(CompactedError):
        stream.read(start=9)


def test_a_follower_notices_a_replaced_stream(keyspace: Keyspace) -> None:
    stream = jobs(keyspace, "old")
    records = stream.scan(follow=True)
    assert next(records).text == "old"
    stream.delete()
    jobs(keyspace, "would be skipped", "new")
    with pytest.raises(NotFoundError, match="created again"):
        next(records)


def test_a_reader_of_pages_notices_a_replaced_stream(keyspace: Keyspace) -> None:
    stream = jobs(keyspace, "old")
    position = stream.read().next
    keyspace.stream(stream.name).delete()
    jobs(keyspace, "would be skipped", "new")
    with pytest.raises(NotFoundError, match="created again"):
        stream.read(start=position)
    assert [record.text for record in stream.read().records] == ["would be skipped", "new"]


def test_a_wait_extends_the_deadline(keyspace: Keyspace, endpoints: list[str]) -> None:
    jobs(keyspace)
    with Client(endpoints, deadline_s=1, retry=RetryPolicy(attempt_s_max=1)) as hasty:
        assert hasty.keyspace(keyspace.name).stream("jobs").read(wait_s=1.2).records == ()


def test_a_follower_gets_a_delayed_record_last(keyspace: Keyspace, endpoints: list[str]) -> None:
    async def follow() -> None:
        async with AsyncClient(endpoints) as client:
            stream = client.keyspace(keyspace.name).stream("jobs")
            await stream.create()
            due_ms = round(time.time() * 1000) + 1500
            appended = await stream.append_many([NewRecord("later", deliver_at_ms=due_ms), "now"])
            assert [position.offset for position in appended] == [None, 0]
            records = stream.scan(follow=True)
            assert [(await anext(records)).text for _ in appended] == ["now", "later"]
            assert time.time() * 1000 >= due_ms

    asyncio.run(asyncio.wait_for(follow(), 20))


def test_uncommitted_records_are_delivered_again(keyspace: Keyspace) -> None:
    jobs(keyspace, "a", "b")
    ann, bob = worker(keyspace), worker(keyspace, "bob")
    delivery = delivered(ann, "a", "b")
    ann.commit(delivery, through=delivery.records[0])
    ann.renew(delivery)
    assert bob.poll(wait_s=0) is None
    (progress,) = ann.group.describe().partitions
    assert (progress.committed, progress.lag, progress.owner) == (1, 1, "ann")
    ann.retry(delivery)
    bob.commit(delivered(bob, "b", attempt=2))
    assert bob.poll(wait_s=0) is None


def test_a_consumer_that_lost_its_lease_is_fenced(keyspace: Keyspace) -> None:
    jobs(keyspace, "a")
    slow = worker(keyspace, lease_s=0.1)
    delivery = delivered(slow, "a")
    delivered(worker(keyspace, "bob"), "a", attempt=2)
    with pytest.raises(FencedError):
        slow.commit(delivery)


def test_a_delivery_counts_the_records_that_were_removed_before_it(keyspace: Keyspace) -> None:
    jobs(keyspace, "a", "b", "c").trim(partition=0, before=2)
    assert delivered(worker(keyspace), "c").skipped == 2


def test_a_failing_record_becomes_a_dead_letter(keyspace: Keyspace) -> None:
    failed, ann = keyspace.stream("failed"), worker(keyspace)
    failed.create()
    jobs(keyspace, "poison", "good", attempts_max=2, dead_letter="failed")
    for attempt in (1, 2):
        ann.retry(delivered(ann, "poison", attempt=attempt))
    delivered(ann, "good")
    assert [record.text for record in failed.scan()] == ["poison"]


def test_a_poll_continues_past_more_dead_letters_than_one_request_moves(keyspace: Keyspace) -> None:
    failed, count = keyspace.stream("failed"), 70
    failed.create()
    stream = jobs(keyspace, partitions=count, attempts_max=1, dead_letter="failed")
    stream.append_many([NewRecord("poison", partition=partition) for partition in range(count)])
    members = [worker(keyspace, f"member {number}") for number in range(count)]
    for member, delivery in [(member, delivered(member, "poison")) for member in members]:
        member.retry(delivery)
    assert worker(keyspace).poll(wait_s=0) is None
    assert len(list(failed.scan())) == count


def test_at_most_once_repeats_only_after_a_reset(keyspace: Keyspace) -> None:
    jobs(keyspace, "a", "b", delivery="at_most_once")
    ann = worker(keyspace)
    delivered(ann, "a")
    delivered(ann, "b")
    with pytest.raises(ConflictError):
        ann.group.set_offsets("jobs", {0: 1})
    ann.group.set_offsets("jobs", {0: 1}, backwards=True)
    delivered(ann, "b")
    assert [(group.name, group.kind) for group in keyspace.groups()] == [("work/ers", "native")]
    ann.group.delete()
    with pytest.raises(NotFoundError, match="GROUP_NOT_FOUND"):
        ann.group.describe()


def test_two_deliveries_have_one_effect(keyspace: Keyspace) -> None:
    jobs(keyspace, "a", delivery="exactly_once")
    results, ann = keyspace.stream("results"), worker(keyspace)
    results.create()
    first, second = delivered(ann, "a"), delivered(ann, "a", attempt=2)
    with pytest.raises(InvalidArgumentError, match="exactly_once"):
        ann.commit(second)
    effect = [txn.append("results", "done"), txn.increment("count")]
    assert not ann.transact(first, when=[txn.exists("count")], then=effect).succeeded
    appended, counted, _ = ann.transact(first, then=effect).answers
    assert (appended.partition, appended.offset, counted.number) == (0, 0, 1)
    assert not ann.transact(second, then=effect).succeeded
    assert (keyspace.get("count").text, results.read().high_watermark) == ("1", 1)


def test_a_former_lock_holder_cannot_append(keyspace: Keyspace) -> None:
    jobs(keyspace)
    with keyspace.lock("writer") as lock:
        fenced = lock.keyspace.stream("jobs")
        fenced.append("in time")
    with pytest.raises(FencedError):
        fenced.append("late")


def test_a_former_lock_holder_takes_no_records(keyspace: Keyspace) -> None:
    jobs(keyspace, "a", delivery="at_most_once")
    with keyspace.lock("reader") as lock:
        late = worker(lock.keyspace)
    with pytest.raises(FencedError):
        late.poll()
    delivered(worker(keyspace), "a")


def test_a_recreated_stream_rejects_an_old_delivery(keyspace: Keyspace) -> None:
    stream, consumer = jobs(keyspace, "old", delivery="exactly_once"), worker(keyspace)
    old = delivered(consumer, "old")
    stream.delete()
    jobs(keyspace, "a", "b", delivery="exactly_once")
    with pytest.raises(FencedError, match="replaced"):
        consumer.transact(old, then=[txn.increment("done")])
    assert not keyspace.get("done").exists
    assert consumer.transact(delivered(consumer, "a", "b")).succeeded
