#!/usr/bin/env python3
"""Share consumers on the jobs of shared groups: the parts in which Quorate goes its own way.

share_comparison.py has the parts that are as in Kafka.
"""

import argparse
import base64
import contextlib
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

sys.path.insert(1, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))

from confluent_kafka import TopicPartition

import harness
from brokers import Brokers
from harness.deadlines import wait_until
from parts import WAIT_S, Parts, add_arguments, equal
from rdkafka import checked, numbered, result, send
from share_members import ACCEPT, OPENS, REJECT, RELEASE, RENEW, Member, deliveries, partitions
from targets import Target

INVALID_CONFIG, INVALID_REQUEST, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND = 40, 42, 68, 69
OFFSET_OUT_OF_RANGE, INVALID_RECORD_STATE, SESSION_LIMIT = 1, 121, 133
OFFSET_RESET, LOCK_DURATION = "share.auto.offset.reset", "share.record.lock.duration.ms"
EARLIEST = {OFFSET_RESET: "earliest"}


def stocked(brokers: Brokers, name: str, values: list[bytes], **contract: object) -> None:
    brokers.api("PUT", f"streams/{name}", contract)
    send(brokers.kafka.producer(), name, values, partition=0)


def joined(brokers: Brokers, name: str, settings: dict[str, str] = EARLIEST) -> Member:
    member = Member(Target.of(brokers), name)
    for setting, value in settings.items():
        equal(member.group.configure(setting, value), 0)
    member.join()
    return member


def take(brokers: Brokers, name: str, count: int) -> list[Any]:
    """Takes jobs as a native worker."""
    request = {"streams": [name], "max": count, "wait_ms": 5000, "lease_ms": 600_000}
    return list(wait_until("a job", lambda: brokers.api("POST", f"groups/{name}/work", request)["jobs"], WAIT_S))


def attempts_and_dead_letters(brokers: Brokers) -> None:
    """Both kinds of workers count the same attempts."""
    brokers.api("PUT", "streams/letters", {})
    stocked(brokers, "attempts", [b"poison", b"rejected"], attempts_max=3, dead_letter="letters")
    with joined(brokers, "attempts") as member:
        equal(member.acquire(2), {0: (1, b"poison"), 1: (1, b"rejected")})
        equal(member.acknowledge({0: RELEASE, 1: REJECT}), 0)
        (job,) = take(brokers, "attempts", 5)
        equal((job["offset"], job["attempt"], job["last_error"]), (0, 2, "released by a share consumer"))
        failure = {key: job[key] for key in ("stream", "partition", "offset", "token")}
        brokers.api("POST", "groups/attempts/work", {"results": [{**failure, "action": "fail", "delay_ms": 0}]})
        equal(member.acquire(1), {0: (3, b"poison")})
        equal(member.acknowledge({0: RELEASE}), 0)
        equal((brokers.values("letters"), member.group.progress()), ([b"rejected", b"poison"], (2, 0)))


def running_job_guards_the_group(brokers: Brokers) -> None:
    stocked(brokers, "guarded", [b"a"])
    (job,) = take(brokers, "guarded", 1)
    with Member(Target.of(brokers), "guarded") as operator:
        group = operator.group
        equal([group.reset(0), group.delete_offsets(), group.delete()], [NON_EMPTY_GROUP] * 3)
        finish = {key: job[key] for key in ("stream", "partition", "offset", "token")}
        brokers.api("POST", "groups/guarded/work", {"results": [{**finish, "action": "ack"}]})
        equal((group.reset(0), base64.b64decode(take(brokers, "guarded", 1)[0]["value_base64"])), (0, b"a"))


def reset_beyond_the_end(brokers: Brokers) -> None:
    """On the grown shape, each partition is in another shard."""
    stocked(brokers, "beyond", [b"a"], partitions=6)
    with Member(Target.of(brokers), "beyond") as operator:
        group = operator.group
        equal(group.reset(1), 0)
        equal({group.reset(offset, partition) for offset in (2, -1) for partition in range(6)}, {OFFSET_OUT_OF_RANGE})
        equal(group.progress(), (1, 0))


def ordered_group(brokers: Brokers) -> None:
    stocked(brokers, "ordered", [b"a"])
    brokers.api("POST", "groups/ordered/poll", {"stream": "ordered", "member": "m"})
    with Member(Target.of(brokers), "ordered") as member:
        codes = [member.beat(SubscribedTopicNames=["ordered"])["ErrorCode"], member.group.reset(0)]
        equal([*codes, member.group.configure(OFFSET_RESET, "earliest")], [GROUP_ID_NOT_FOUND] * 3)
        equal(member.group.setting(OFFSET_RESET)[0], "latest")


def dropped_connections(brokers: Brokers) -> None:
    """A connection that ends right after its request leaves no lock, and its acknowledgement counts."""
    stocked(brokers, "dropped", numbered(40), backoff_ms=600_000)
    for _ in range(10):
        with joined(brokers, "dropped", {**EARLIEST, LOCK_DURATION: "600000"}) as member:
            member.fetch_unanswered(dict.fromkeys(member.acquire(1), ACCEPT), MaxRecords=1)

    def counts() -> tuple[int, int]:
        (queue,) = brokers.api("GET", "groups/dropped/queues")["queues"]
        return queue["running"], queue["waiting"] + queue["retrying"]

    wait_until("ten jobs are finished, and none runs", lambda: counts() == (0, 30), WAIT_S)


def session_outlasts_its_group(brokers: Brokers) -> None:
    """The new group of that name begins at the end too."""
    stocked(brokers, "outlasted", numbered(3))
    with joined(brokers, "outlasted", {}) as member:
        equal(deliveries(member.fetch(MaxWaitMs=0)), {})
        equal((member.beat(MemberEpoch=-1)["ErrorCode"], member.group.delete()), (0, 0))
        member.epoch = 0
        member.join()
        equal(deliveries(member.fetch(MaxWaitMs=0)), {})
        send(brokers.kafka.producer(), "outlasted", [b"new"], partition=0)
        equal(member.acquire(1), {3: (1, b"new")})


def waiting_members(brokers: Brokers) -> None:
    """Each new record reaches one waiting member, long before its wait is over."""
    stocked(brokers, "waiting", [])
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(4) as pool:
        members = [stack.enter_context(joined(brokers, "waiting")) for _ in range(4)]
        fetches = [pool.submit(member.fetch, MaxWaitMs=30_000, MaxRecords=1) for member in members]
        for count in range(1, len(members) + 1):
            brokers.api("POST", "streams/waiting/records", count)
            wait_until("a member has the record", lambda: sum(fetch.done() for fetch in fetches) == count, 20)
        equal(sorted(offset for fetch in fetches for offset in deliveries(fetch.result())), [0, 1, 2, 3])


def ended_lock(brokers: Brokers) -> None:
    stocked(brokers, "slow", [b"a"], backoff_ms=1)
    with joined(brokers, "slow", {**EARLIEST, LOCK_DURATION: "1000"}) as slow, joined(brokers, "slow") as other:
        equal(slow.acquire(1), {0: (1, b"a")})
        equal(other.acquire(1), {0: (2, b"a")})
        equal([slow.acknowledge({0: RENEW}), slow.acknowledge({0: ACCEPT})], [INVALID_RECORD_STATE] * 2)
        equal(other.acknowledge({0: ACCEPT}), 0)


def ended_sessions(brokers: Brokers) -> None:
    """The records return long before their locks end. Closing costs an attempt, as a lost connection does."""
    stocked(brokers, "ends", [b"a"])
    with joined(brokers, "ends", {**EARLIEST, LOCK_DURATION: "1800000"}) as member:
        equal(member.acquire(1), {0: (1, b"a")})
        member.leave()
    for attempt in (2, 3):
        with joined(brokers, "ends") as member:
            equal(member.acquire(1), {0: (attempt, b"a")})


def closing_consumer(brokers: Brokers) -> None:
    """A record that makes its consumer close dies alone."""
    brokers.api("PUT", "streams/fatal-letters", {})
    stocked(brokers, "fatal", [b"fatal", b"a", b"b"], attempts_max=3, dead_letter="fatal-letters", backoff_ms=1)
    handled, crashes = set[int](), list[int]()

    def has_ended() -> bool:
        with joined(brokers, "fatal") as member:
            if 0 in (acquired := deliveries(member.fetch())):
                crashes.append(acquired[0][0])
            elif acquired:
                equal(member.acknowledge(dict.fromkeys(acquired, ACCEPT)), 0)
                handled.update(acquired)
            member.leave()
        return len(handled) == 2 and brokers.values("fatal-letters") == [b"fatal"]

    wait_until("each record is handled or dead", has_ended, WAIT_S)
    equal(crashes, [1, 2, 3])


def slow_consumer(brokers: Brokers) -> None:
    """A session whose locks have ended gets at most half as many records, until it is fast again."""
    stocked(brokers, "paced", numbered(600))
    with joined(brokers, "paced", {**EARLIEST, LOCK_DURATION: "1000"}) as member:
        late = member.acquire(40)
        path = "groups/paced/queues"
        wait_until("the locks end", lambda: not brokers.api("GET", path)["queues"][0]["running"], WAIT_S)
        equal(member.acknowledge(dict.fromkeys(late, ACCEPT)), 0)
        equal(member.group.configure(LOCK_DURATION, "600000"), 0)
        sizes: list[int] = []

        def is_drained() -> bool:
            acquired = deliveries(member.fetch())
            sizes.append(len(acquired))
            member.acknowledge(dict.fromkeys(acquired, ACCEPT))
            return member.group.progress() == (600, 0)

        wait_until("the group reaches the end", is_drained, WAIT_S)
    assert 0 < sizes[0] <= 20 < max(sizes), sizes


def deleted_group(brokers: Brokers) -> None:
    """The settings outlast their group, also when its consumer has just closed with a record."""
    stocked(brokers, "deleted", [b"a", b"b"])
    with joined(brokers, "deleted") as member:
        member.acquire(2)
        equal(member.acknowledge({0: ACCEPT}), 0)
        member.leave()
        equal([member.group.delete(), member.group.delete()], [0, GROUP_ID_NOT_FOUND])
        equal(member.group.setting(OFFSET_RESET)[0], "earliest")
    assert "deleted" not in [group["name"] for group in brokers.api("GET", "groups")["groups"]]
    with joined(brokers, "deleted", {}) as member:
        equal(member.acquire(2), {0: (1, b"a"), 1: (1, b"b")})


def transactions(brokers: Brokers) -> None:
    stocked(brokers, "decided", [])
    producer = brokers.kafka.transactional("decided")
    for values, end in (numbered(40), producer.abort_transaction), ([b"kept"], producer.commit_transaction):
        producer.begin_transaction()
        send(producer, "decided", values, partition=0)
        end(WAIT_S)
    producer.begin_transaction()
    send(producer, "decided", [b"open"], partition=0)
    with joined(brokers, "decided") as member:
        equal(member.acquire(1), {41: (1, b"kept")})
        equal(deliveries(member.fetch({41: ACCEPT})), {})
        producer.commit_transaction(WAIT_S)
        equal(member.acquire(1), {43: (1, b"open")})
        equal((deliveries(member.fetch({43: ACCEPT})), member.group.progress()), ({}, (45, 0)))


def compaction(brokers: Brokers) -> None:
    settings = {"cleanup.policy": "compact", "segment.bytes": "1024", "min.cleanable.dirty.ratio": "0"}
    topic, producer = brokers.kafka.create("compacted", config=settings), brokers.kafka.producer({"linger.ms": 50})
    for start in range(0, 400, 40):
        for number in range(start, start + 40):
            producer.produce(topic, bytes(50), str(number if number % 7 == 3 else "same"))
        equal(producer.flush(WAIT_S), 0)
    send(producer, topic, [bytes(2000)], key="last")
    wait_until("the topic is compacted", lambda: len(brokers.kafka.read(topic)) < 100, WAIT_S)
    with joined(brokers, topic) as member:
        seen: list[int] = []

        def is_drained() -> bool:
            acquired = deliveries(member.fetch(MaxRecords=30))
            seen.extend(acquired)
            equal(member.acknowledge(dict.fromkeys(acquired, ACCEPT)), 0)
            return member.group.progress() == (401, 0)

        wait_until("the group reaches the end", is_drained, WAIT_S)
    assert len(seen) == len(set(seen)) < 100 and {*range(3, 400, 7), 399, 400} <= set(seen), seen


def compacted_lock(brokers: Brokers) -> None:
    """A member that finds a hole leaves another member's locks in it alone."""
    settings = {"cleanup.policy": "compact", "segment.bytes": "1024", "min.cleanable.dirty.ratio": "0"}
    topic, producer = brokers.kafka.create("hole", config=settings), brokers.kafka.producer()
    send(producer, topic, numbered(2), key="k")
    with joined(brokers, topic, {**EARLIEST, LOCK_DURATION: "600000"}) as other, joined(brokers, topic, {}) as holder:
        equal((list(other.acquire(1)), list(holder.acquire(1))), ([0], [1]))
        for key in "kkkkz":
            send(producer, topic, [bytes(2000)], key=key)
        wait_until("both records are compacted", lambda: (brokers.kafka.read(topic)[0].offset() or 0) >= 2, WAIT_S)
        other.fetch({0: RELEASE})
        equal(holder.acknowledge({1: ACCEPT}), 0)


def trimmed_records(brokers: Brokers) -> None:
    stocked(brokers, "trimmed", numbered(10))
    with joined(brokers, "trimmed") as member:
        equal(sorted(member.acquire(4)), [0, 1, 2, 3])
        equal(member.acknowledge({0: RELEASE, 1: RELEASE}), 0)
        result(brokers.kafka.admin.delete_records([TopicPartition("trimmed", 0, 8)]))
        equal(sorted(member.acquire(2)), [8, 9])
        equal((member.acknowledge(dict.fromkeys([2, 3, 8, 9], ACCEPT)), member.group.progress()), (0, (10, 0)))


def large_records(brokers: Brokers) -> None:
    """Records that do not fit into a response lose no attempt."""
    values = [bytes([number]) * 600_000 for number in range(5)]
    stocked(brokers, "large", values)
    with joined(brokers, "large") as member:
        for offsets, limit in ([0, 1], 1_500_000), ([2], 1), ([3, 4], 1_500_000):
            equal(deliveries(member.fetch(MaxBytes=limit)), {offset: (1, values[offset]) for offset in offsets})


def first_offsets(brokers: Brokers) -> None:
    """A group for which retention waits misses no record. A duration goes by the records' timestamps."""
    stocked(brokers, "consumed", [b"a"], cleanup=["consumed"], groups=["consumed"])
    with joined(brokers, "consumed", {}) as member:
        equal(member.acquire(1), {0: (1, b"a")})
    stocked(brokers, "recent", [])
    send(brokers.kafka.producer(), "recent", [b"old"], timestamp=1_000_000)
    send(brokers.kafka.producer(), "recent", [b"new"])
    with joined(brokers, "recent", {OFFSET_RESET: "by_duration:P1D"}) as member:
        equal(member.acquire(1), {1: (1, b"new")})


def many_topics(brokers: Brokers) -> None:
    """A take names at most 16 streams. A partition that is added later begins at its start."""
    names = [brokers.kafka.create(f"many-{number}") for number in range(20)]
    producer, values = brokers.kafka.producer(), set[bytes | None]()
    with Member(Target.of(brokers), "many") as operator, brokers.kafka.share_consumer("many") as consumer:
        equal(operator.group.configure(OFFSET_RESET, "earliest"), 0)
        consumer.subscribe(names)

        def has(count: int) -> bool:
            values.update(checked(message).value() for message in consumer.poll(0.2))
            return len(values) == count

        for name in names:
            send(producer, name, [name.encode()])
        wait_until("a record of each topic", lambda: has(len(names)), WAIT_S)
        equal(operator.group.configure(OFFSET_RESET, "latest"), 0)
        brokers.cli("stream", "alter", names[1], "--partitions=2")
        brokers.api("POST", f"streams/{names[1]}/records?partition=1", "added")
        wait_until("the record of the added partition", lambda: has(len(names) + 1), WAIT_S)


def limits(brokers: Brokers) -> None:
    stocked(brokers, "limits", numbered(10_001))
    brokers.api("PUT", "streams/once", {"delivery": "at_most_once"})
    with joined(brokers, "limits", {**EARLIEST, LOCK_DURATION: "600000"}) as member:
        for name, value in ("share.delivery.count.limit", "5"), ("share.isolation.level", "read_uncommitted"):
            equal(member.group.configure(name, value), INVALID_CONFIG)
        equal(member.beat(SubscribedTopicNames=["once"])["ErrorCode"], INVALID_REQUEST)
        acquired = member.acquire(10_000)
        equal(deliveries(member.fetch()), {})
        last = member.fetch(dict.fromkeys(acquired, ACCEPT))
        equal(([it["AcknowledgeErrorCode"] for it in partitions(last)], list(deliveries(last))), ([0], [10_000]))
        opened = [member.fetch(MemberId=f"m{it}", ShareSessionEpoch=OPENS, MaxWaitMs=0) for it in range(16)]
        equal([response["ErrorCode"] for response in opened], [0] * 15 + [SESSION_LIMIT])


def stopped_leader(brokers: Brokers) -> None:
    """A node that stops ends the connection, but not the work of its consumers."""
    stocked(brokers, "stopped", [b"a"])
    with joined(brokers, "stopped", {**EARLIEST, LOCK_DURATION: "600000"}) as member:
        member.acquire(1)
        brokers.cluster.stop()
    brokers.cluster.start().wait_ready()
    equal(brokers.api("GET", "groups/stopped/queues")["queues"][0]["running"], 1)


def reshard(brokers: Brokers) -> None:
    """A reshard copies the state as a backup does."""
    stocked(brokers, "moved", [b"done", b"open"])
    with joined(brokers, "moved", {**EARLIEST, LOCK_DURATION: "45000"}) as member:
        member.acquire(1)
        equal(member.acknowledge({0: ACCEPT}), 0)
    with Member(Target.of(brokers), "gone") as operator:
        equal([operator.group.configure(OFFSET_RESET, "earliest"), operator.group.delete()], [0, 0])
    brokers.cluster.cli("keyspace", "reshard", "default", "--shards=2", timeout=2 * WAIT_S)
    with joined(brokers, "moved", {}) as member:
        equal((member.group.setting(LOCK_DURATION)[0], member.acquire(1)), ("45000", {1: (1, b"open")}))
    with Member(Target.of(brokers), "gone") as operator:
        equal((operator.group.setting(OFFSET_RESET)[0], operator.group.delete()), ("earliest", GROUP_ID_NOT_FOUND))


def run(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    parts = Parts(options)
    with Brokers(options.binary, scratch) as brokers:
        parts.run(brokers, [attempts_and_dead_letters, running_job_guards_the_group, ended_lock, ended_sessions])
        parts.run(brokers, [transactions, compaction, trimmed_records, large_records, first_offsets])
        parts.run(brokers, [reset_beyond_the_end, ordered_group, waiting_members, many_topics, limits])
        parts.run(brokers, [dropped_connections, session_outlasts_its_group, compacted_lock])
        parts.run(brokers, [closing_consumer, slow_consumer, deleted_group])
        brokers.cluster.wait_same_hash()
        parts.run(brokers, [stopped_leader])
        parts.run(brokers, [reshard])
    return parts.verdict()


if __name__ == "__main__":
    harness.main("kafka_share_groups", __doc__, run, add_arguments)
