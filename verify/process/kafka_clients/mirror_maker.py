"""Moves topics and groups from Apache Kafka with the file and the commands of the guide for Kafka's users."""

import os
import re
import shlex
import subprocess
from pathlib import Path

from confluent_kafka import TopicPartition
from confluent_kafka.admin import ConfigResource, NewTopic

from harness import apache_kafka
from harness.deadlines import wait_until
from kafka_tools import CLASSES
from parts import WAIT_S, equal
from rdkafka import Kafka, checked, numbered, result, send
from targets import Target, properties

GUIDE = Path(__file__).resolve().parents[3] / "docs/reference/kafka.md"
SCRIPTS = {
    "connect-mirror-maker.sh": "org.apache.kafka.connect.mirror.MirrorMaker",
    "kafka-consumer-groups.sh": CLASSES["consumer-groups"],
}
# The guide's topics with a setting of each, and its group.
TOPICS = {"orders": ("retention.ms", "86400000"), "prices": ("cleanup.policy", "compact")}
GROUP = "billing"
PARTITIONS = 3
# Saves two scans of all jars.
QUICK_START = "plugin.discovery=service_load\nquorate.plugin.discovery=service_load\n"


def write_scripts(folder: Path) -> dict[str, str]:
    """Returns an environment with Kafka's scripts, which its jars lack."""
    for name, main in SCRIPTS.items():
        (folder / name).write_text(f'#!/bin/sh\nexec {shlex.join(apache_kafka.command(main))} "$@"\n')
        (folder / name).chmod(0o755)
    return {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}"}


def produce(kafka: Kafka, prefix: str) -> None:
    """The aborted records and the markers are not copied, so the offsets of the two clusters differ."""
    producer = kafka.transactional("shop")
    for end in (producer.abort_transaction, producer.commit_transaction):
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            send(producer, "orders", numbered(20, prefix), partition=partition, key=b"k", headers={"by": b"shop"})
        send(producer, "prices", [b"1"], partition=0, key=prefix)
        end(WAIT_S)


def records(kafka: Kafka) -> list[object]:
    found = (it for topic in TOPICS for partition in range(PARTITIONS) for it in kafka.read(topic, partition))
    return [(it.topic(), it.partition(), it.key(), it.value(), it.timestamp(), it.headers()) for it in found]


def consume(kafka: Kafka, group: str, count: int) -> list[bytes | None]:
    with kafka.consumer(group) as consumer:
        consumer.subscribe(["orders"])
        values = [checked(message).value() for message in consumer.consume(count, WAIT_S)]
        equal(len(values), count)
        consumer.commit(asynchronous=False)
    return values


def move(source: Target, target: Target) -> None:
    section = GUIDE.read_text().split("\n## Move the data")[1].split("\n## ")[0]
    guide = section.replace("kafka-0:9092", source.bootstrap).replace("quorate-0:9092", target.bootstrap)
    settings, start, show_lag = re.findall(r"(?s)```(?:properties|sh)\n *(.*?)\s*```", guide)
    login = properties({f"quorate.{name}": value for name, value in target.java_login().items()})
    (target.folder / "mirror.properties").write_text(f"{settings}\n{QUICK_START}{login}")
    if login:
        show_lag += f" --command-config {target.java_settings('operator')}"
    old, new, environment = source.kafka, target.kafka, write_scripts(target.folder)
    for topic, setting in TOPICS.items():
        result(old.admin.create_topics([NewTopic(topic, PARTITIONS, config=dict([setting]))]))
        old.wait_partitions(topic, PARTITIONS)
    produce(old, "before")
    consume(old, GROUP, 20 * PARTITIONS)
    # This group stays behind: it has read the first ten committed records.
    with old.consumer("behind") as consumer:
        consumer.commit(offsets=[TopicPartition("orders", 0, old.read("orders")[10].offset() or 0)], asynchronous=False)

    with (target.folder / "mirror.log").open("wb") as log:
        mirror = subprocess.Popen(shlex.split(start), cwd=target.folder, env=environment, stdout=log, stderr=log)

    def has_offsets(group: str, least: list[int]) -> bool:
        assert mirror.poll() is None, f"MirrorMaker has stopped; see {log.name}"
        return all(new.committed(group, "orders", partition) >= offset for partition, offset in enumerate(least))

    try:
        wait_until("the groups are copied", lambda: has_offsets(GROUP, [20]), 3 * WAIT_S, every=1)
        produce(old, "during")
        consume(old, GROUP, 20 * PARTITIONS)
        wait_until("the group is at the end", lambda: has_offsets(GROUP, [40] * PARTITIONS), 2 * WAIT_S, every=1)
        shown = subprocess.run(shlex.split(show_lag), env=environment, capture_output=True, text=True, timeout=WAIT_S)
        equal(re.findall(rf"{GROUP} +orders +\d +(\d+) +(\d+) +(\d+)", shown.stdout), [("40", "40", "0")] * PARTITIONS)
    finally:
        mirror.kill()
        mirror.wait()

    equal(records(new), records(old))
    for topic, (name, value) in TOPICS.items():
        equal(result(new.admin.describe_configs([ConfigResource("topic", topic)]))[name].value, value)
    assert new.committed("behind", "orders") <= 10, "the group would skip records"
    produce(new, "after")
    equal(set(consume(new, GROUP, 20 * PARTITIONS)), set(numbered(20, "after")))
