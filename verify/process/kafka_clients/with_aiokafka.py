"""Producers, consumers, groups, transactions and admin calls of aiokafka, which uses old versions of the requests."""

import asyncio
import functools
import logging
from collections.abc import Awaitable, Callable
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic, RecordsToDelete
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.errors import PolicyViolationError, ProducerFenced
from aiokafka.helpers import create_ssl_context

from brokers import MECHANISMS, USER, Brokers
from parts import WAIT_S, equal
from rdkafka import numbered

# aiokafka logs every rebalance as a warning.
logging.getLogger("aiokafka").setLevel(logging.ERROR)


def blocking(part: Callable[[Brokers], Awaitable[None]]) -> Callable[[Brokers], None]:
    return functools.wraps(part)(lambda brokers: asyncio.run(asyncio.wait_for(part(brokers), 2 * WAIT_S)))


def access_to(brokers: Brokers) -> dict[str, str]:
    """Returns the addresses, and the login if the cluster has users."""
    settings = {"bootstrap_servers": brokers.bootstrap}
    if root := brokers.cluster.root:
        settings |= {
            "security_protocol": "SASL_PLAINTEXT",
            "sasl_plain_username": root.user,
            "sasl_plain_password": root.token,
        }
    return settings


def consumer_of(brokers: Brokers, *topics: str, **settings: Any) -> AIOKafkaConsumer:
    own = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "isolation_level": "read_committed"}
    return AIOKafkaConsumer(*topics, heartbeat_interval_ms=300, **access_to(brokers), **own, **settings)


def producer_of(brokers: Brokers, **settings: Any) -> AIOKafkaProducer:
    return AIOKafkaProducer(enable_idempotence=True, **(access_to(brokers) | settings))


async def take(consumer: AIOKafkaConsumer, count: int) -> list[bytes]:
    return [(await consumer.getone()).value for _ in range(count)]


@blocking
async def records(brokers: Brokers) -> None:
    """Snappy has Java's framing here, unlike in librdkafka."""
    topic = brokers.kafka.create("aio-records")
    sent: list[bytes] = []
    for codec in (None, "gzip", "snappy", "lz4", "zstd"):
        async with producer_of(brokers, compression_type=codec) as producer:
            batch = list(enumerate(numbered(20, f"{codec}" * 20), len(sent)))
            reports = [await producer.send(topic, value, timestamp_ms=1000 + offset) for offset, value in batch]
            equal([(await report).offset for report in reports], [offset for offset, _ in batch])
            sent += [value for _, value in batch]
    equal(brokers.values(topic), sent)
    partition = TopicPartition(topic, 0)
    async with consumer_of(brokers, topic) as consumer:
        equal(await take(consumer, 100), sent)
        equal(await consumer.end_offsets([partition]), {partition: 100})
        for offset in range(10, 100, 20):
            equal(await consumer.offsets_for_times({partition: 1000 + offset}), {partition: (offset, 1000 + offset)})


class Shares(ConsumerRebalanceListener):  # type: ignore[misc]
    """The successive assignments of a member."""

    def __init__(self) -> None:
        self.queue: asyncio.Queue[set[TopicPartition]] = asyncio.Queue()

    def on_partitions_revoked(self, _: object) -> None:
        pass

    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        self.queue.put_nowait(assigned)


@blocking
async def group(brokers: Brokers) -> None:
    """The remaining member continues at the offset that the departed member committed."""
    topic, shares = brokers.kafka.create("aio-group", 2), Shares()
    first = consumer_of(brokers, group_id=topic)
    first.subscribe([topic], listener=shares)
    async with producer_of(brokers) as producer, first:
        both = await shares.queue.get()
        async with consumer_of(brokers, topic, group_id=topic) as second:
            (moved,) = second.assignment()
            equal(await shares.queue.get(), both - {moved})
            for value in (b"committed", b"left over"):
                await producer.send_and_wait(topic, value, partition=moved.partition)
            equal(await take(second, 1), [b"committed"])
            await second.commit()
        equal(await shares.queue.get(), both)
        equal(await take(first, 1), [b"left over"])


@blocking
async def transactions(brokers: Brokers) -> None:
    topic = brokers.kafka.create("aio-transactions")
    async with producer_of(brokers, transactional_id=topic) as old:
        for offset, value, end in ((1, b"first", old.commit_transaction), (2, b"aborted", old.abort_transaction)):
            await old.begin_transaction()
            await old.send_and_wait(topic, value)
            await old.send_offsets_to_transaction({TopicPartition(topic, 0): offset}, topic)
            await end()
        await old.begin_transaction()
        await old.send_and_wait(topic, b"fenced")
        async with producer_of(brokers, transactional_id=topic) as new, new.transaction():
            await new.send_and_wait(topic, b"last")
        outcomes = await asyncio.gather(old.commit_transaction(), return_exceptions=True)
        equal(type(outcomes[0]), ProducerFenced)
    async with consumer_of(brokers, topic) as consumer:
        equal(await take(consumer, 2), [b"first", b"last"])
    equal(brokers.kafka.committed(topic, topic), 1)


@blocking
async def exactly_once(brokers: Brokers) -> None:
    """A member can neither commit nor clear the offset of such a stream outside a transaction."""
    topic, partition = "aio-once", TopicPartition("aio-once", 0)
    brokers.api("PUT", f"streams/{topic}", {"delivery": "exactly_once"})
    brokers.kafka.wait_partitions(topic, 1)
    async with producer_of(brokers, transactional_id=topic) as producer, producer.transaction():
        await producer.send_and_wait(topic, b"processed")
        await producer.send_offsets_to_transaction({partition: 1}, topic)
    async with consumer_of(brokers, topic, group_id=topic) as consumer:
        outcomes = [await asyncio.gather(consumer.commit({partition: to}), return_exceptions=True) for to in (0, -1)]
    equal([type(outcome) for (outcome,) in outcomes], [PolicyViolationError] * 2)
    equal(brokers.kafka.committed(topic, topic), 1)


@blocking
async def admin(brokers: Brokers) -> None:
    topic, partition = "aio-admin", TopicPartition("aio-admin", 0)
    client = AIOKafkaAdminClient(**access_to(brokers))
    await client.start()
    try:
        await client.create_topics([NewTopic(topic, 1, 1)])
        await client.create_partitions({topic: NewPartitions(2)})
        brokers.kafka.wait_partitions(topic, 2)
        resource = ConfigResource(ConfigResourceType.TOPIC, topic, {"retention.ms": "120000"})
        await client.alter_configs([resource])
        (described,) = await client.describe_configs([resource])
        equal([entry[:2] for entry in described.resources[0][-1]], [("retention.ms", "120000")])
        async with producer_of(brokers) as producer, consumer_of(brokers, topic, group_id=topic) as consumer:
            await producer.send_and_wait(topic, b"x", partition=0)
            await consumer.commit({partition: 1})
            assert (topic, "consumer") in await client.list_consumer_groups()
        equal((await client.list_consumer_group_offsets(topic))[partition].offset, 1)
        equal(await client.delete_records({partition: RecordsToDelete(1)}), {partition: 1})
        await client.delete_topics([topic])
        brokers.kafka.wait_partitions(topic, 0)
    finally:
        await client.close()


@blocking
async def sasl(brokers: Brokers) -> None:
    topic = brokers.kafka.create("aio-sasl")
    for offset, mechanism in enumerate(MECHANISMS):
        async with producer_of(
            brokers,
            security_protocol="SASL_SSL",
            ssl_context=create_ssl_context(cafile=brokers.authority),
            sasl_mechanism=mechanism,
            sasl_plain_username=USER,
            sasl_plain_password=brokers.password,
        ) as producer:
            equal((await producer.send_and_wait(topic, b"x")).offset, offset)


PARTS = [group, admin, records, transactions, exactly_once]
