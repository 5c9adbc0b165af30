"""Parts of reshards.py: clients of librdkafka keep running while their topic is replaced."""

import argparse
from random import Random

from backup_cluster import STEADY_LEADER, BackupSite

# isort: split
from confluent_kafka import Consumer, KafkaException, TopicPartition

import rdkafka
from consumers import kafka_of
from harness.cluster import wait_until
from interrupted_transactions import PARTITIONS, commit_all
from parts import WAIT_S, equal

# Without these settings, the library ignores a missing topic in its first 30 s, and looks for it every five minutes.
PROMPT = {"topic.metadata.propagation.max.ms": 0, "topic.metadata.refresh.interval.ms": 1000}


def read_until(consumer: Consumer, value: bytes, count: int = 1) -> None:
    def is_next() -> bool:
        message = consumer.poll(1)
        return message is not None and message.value() == value

    for _ in range(count):
        wait_until(f"the consumer gets {value!r}", is_next, WAIT_S)


def deletable_site(options: argparse.Namespace, folder: str) -> BackupSite:
    settings = f'{STEADY_LEADER}\n[kafka]\nkeyspace = "shop"'
    return BackupSite(options.binary, folder, "cluster", 3, settings=settings)


def recreated_keyspace(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A reshard raises the leader epochs, and each restore then deletes the keyspace."""
    with deletable_site(options, folder) as site:
        site.cli.run("keyspace create shop")
        site.cli.run("keyspace reshard shop --shards 3")
        broker = kafka_of(site)
        topic, producer = broker.create("orders", PARTITIONS), broker.producer({"enable.idempotence": False})
        with broker.consumer("readers", PROMPT) as consumer:
            consumer.subscribe([topic])
            for count, value in enumerate(rdkafka.numbered(3), 1):
                if count > 1:
                    site.cli.run("backup shop.qbk --keyspace shop")
                    site.cli.run("restore shop.qbk --keyspace shop --replace")
                for partition in range(PARTITIONS):
                    rdkafka.send(producer, topic, [value], partition=partition)
                read_until(consumer, value, PARTITIONS)
    return "a producer and a consumer continue after two restores"


def missing_topic(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The keyspace is new and empty, as in a restore that has not reached the streams."""
    with deletable_site(options, folder) as site:
        site.cli.run("keyspace create shop")
        broker = kafka_of(site)
        topic, producer = broker.create("orders", PARTITIONS), broker.transactional("bank", PROMPT)

        def error_of(name: str) -> str | None:
            error = producer.list_topics(name, WAIT_S).topics[name].error
            return error.name() if error else None

        commit_all(producer, topic, b"first")
        site.cli.run("backup shop.qbk --keyspace shop")
        producer.begin_transaction()
        rdkafka.send(producer, topic, [b"stored"], partition=0)
        site.cli.run("keyspace delete shop --yes --keep-access")
        producer.produce(topic, b"pending", partition=0)
        site.cli.run("keyspace create shop")
        meanwhile = error_of(topic)
        site.cli.run("restore shop.qbk --keyspace shop")
        try:
            producer.commit_transaction(WAIT_S)
        except KafkaException as error:
            assert error.args[0].txn_requires_abort(), error
        producer.abort_transaction(WAIT_S)
        commit_all(producer, topic, b"second")
        equal(broker.values(topic), [b"first", b"second"])
        equal([meanwhile, error_of("other")], ["LEADER_NOT_AVAILABLE", "UNKNOWN_TOPIC_OR_PART"])
    return "a producer waits for its topic, and continues after an abort"


def lagging_consumer(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        broker = kafka_of(site)
        topic, producer = broker.create("orders"), broker.producer()
        with broker.consumer("readers", {"enable.auto.commit": True, "auto.commit.interval.ms": 200}) as consumer:
            # A member of the group may join again after the reshard, and forget its last commit.
            held = [TopicPartition(topic, 0)]
            consumer.assign(held)
            rdkafka.send(producer, topic, [b"read"])
            read_until(consumer, b"read")
            wait_until("the first commit", lambda: broker.committed("readers", topic) == 1, WAIT_S)
            consumer.pause(held)
            rdkafka.send(producer, topic, [b"copied"])
            site.cli.run("keyspace reshard default --shards 3")
            consumer.resume(held)
            read_until(consumer, b"copied")

            def has_committed() -> bool:
                consumer.poll(0.5)
                return broker.committed("readers", topic) == 2

            wait_until("the second commit", has_committed, WAIT_S)
    return "a consumer commits its position among the copied records"
