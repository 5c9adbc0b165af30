"""Parts of reshards.py: a Kafka producer keeps running while a command or a fault interrupts its transaction."""

import argparse
import signal
from collections.abc import Callable
from random import Random

from backup_cluster import BackupSite

# isort: split
from confluent_kafka import KafkaException, Producer, TopicPartition

import rdkafka
from consumers import kafka_of
from parts import WAIT_S, equal

PARTITIONS = 3
# Each is the name of a producer, of its topic, and of its first call after the interruption.
NEXT_CALLS = "commit", "abort", "produce", "add_partition", "send_offsets"


def commit_all(producer: Producer, topic: str, value: bytes) -> None:
    producer.begin_transaction()
    for partition in range(PARTITIONS):
        producer.produce(topic, value, partition=partition)
    producer.commit_transaction(WAIT_S)


def try_to_finish(broker: rdkafka.Kafka, producer: Producer, call: str) -> None:
    if call == "send_offsets":
        with broker.consumer("readers") as consumer:
            offsets = [TopicPartition(call, 0, 1)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), WAIT_S)
    elif call != "commit":
        producer.produce(call, b"second half", partition=0 if call == "produce" else 1)
    producer.commit_transaction(WAIT_S)


def check_interruptions(site: BackupSite, prepare: Callable[[], object], *lines: str) -> None:
    broker = kafka_of(site)
    producers = {broker.create(call, PARTITIONS): broker.transactional(call) for call in NEXT_CALLS}
    for call, producer in producers.items():
        commit_all(producer, call, b"whole")
    for count, line in enumerate(lines, 2):
        prepare()
        for call, producer in producers.items():
            producer.begin_transaction()
            rdkafka.send(producer, call, [b"first half"], partition=0)
        site.cli.run(line)
        for call, producer in producers.items():
            if call != "abort":
                try:
                    try_to_finish(broker, producer, call)
                except KafkaException as error:
                    assert error.args[0].txn_requires_abort(), (line, call, error)
                else:
                    raise AssertionError(f"{call} has committed after {line}")
            producer.abort_transaction(WAIT_S)
            commit_all(producer, call, b"whole")
            equal([broker.values(call, partition) for partition in (0, 1)], [[b"whole"] * count] * 2)


def check_lost_commit(site: BackupSite, restore: str) -> None:
    """A restore takes a producer's last transaction away, while the producer has none open."""
    broker = kafka_of(site)
    topic, producer = broker.create("idle", PARTITIONS), broker.transactional("idle")
    commit_all(producer, topic, b"kept")
    site.cli.run("backup one.qbk --keyspace default")
    commit_all(producer, topic, b"lost")
    site.cli.run(restore)
    try:
        commit_all(producer, topic, b"later")
    except KafkaException as error:
        assert error.args[0].txn_requires_abort(), error
        producer.abort_transaction(WAIT_S)
        commit_all(producer, topic, b"later")
    equal([broker.values(topic, partition) for partition in range(PARTITIONS)], [[b"kept", b"later"]] * PARTITIONS)


def restored_transactions(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        line = "restore one.qbk --keyspace default --replace"
        check_interruptions(
            site, lambda: site.cli.run("backup one.qbk --keyspace default"), line, f"{line} --shards 3", line
        )
        check_lost_commit(site, line)
    return "no half is committed, and each producer continues after an abort"


def resharded_transactions(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        check_interruptions(site, lambda: None, "keyspace reshard default --shards 3")
    return "no half is committed, and each producer continues after an abort"


def unanswered_batch(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The library reuses the sequence number of a batch that it aborts without a response."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        broker = kafka_of(site)
        topic = broker.create("ledger", PARTITIONS, {"min.insync.replicas": "3"})
        producer = broker.transactional("bank", {"request.timeout.ms": 3000})
        commit_all(producer, topic, b"first")
        producer.begin_transaction()
        rdkafka.send(producer, topic, [b"answered"], partition=0)
        follower = (site.cluster.wait_leader() + 1) % 3
        site.cluster.signal(follower, signal.SIGSTOP)
        producer.produce(topic, b"unanswered", partition=0)
        equal(producer.flush(2), 1)
        # The batch times out during this call, and the next call purges it.
        with rdkafka.refused("_TIMED_OUT"):
            producer.abort_transaction(6)
        site.cluster.signal(follower, signal.SIGCONT)
        producer.abort_transaction(WAIT_S)
        commit_all(producer, topic, b"second")
        assert b"unanswered" in broker.values(topic, settings={"isolation.level": "read_uncommitted"})
        equal(broker.values(topic), [b"first", b"second"])
    return "the transaction after the abort has all its records"
