"""Kafka's clients and the HTTP API share streams, the choice of partitions, and committed offsets."""

from brokers import Brokers
from parts import WAIT_S, equal
from rdkafka import checked, numbered, send


def appended_records(brokers: Brokers) -> None:
    brokers.api("PUT", "streams/native")
    record = {"key": "ann", "value": "hello", "headers": [{"name": "via", "value": "http"}], "timestamp_ms": 1234}
    brokers.api("POST", "streams/native/records/batch", {"records": [record, {"key": "ann", "value": None}]})
    first, tombstone = brokers.kafka.read("native")
    equal(
        (first.key(), first.value(), first.headers(), first.timestamp()[1]),
        (b"ann", b"hello", [("via", b"http")], 1234),
    )
    equal((tombstone.offset(), tombstone.value()), (1, None))


def partition_of_a_key(brokers: Brokers) -> None:
    """The HTTP API selects the same partition as Java's partitioner."""
    topic, producer = brokers.kafka.create("keyed", 7), brokers.kafka.producer({"partitioner": "murmur2"})
    keys = ["é" + "k" * length for length in range(12)]
    appended = brokers.api("POST", "streams/keyed/records/batch", {"records": [{"key": k, "value": ""} for k in keys]})
    equal(
        [record["partition"] for record in appended["records"]],
        [send(producer, topic, [b""], key=key)[0].partition() for key in keys],
    )


def transaction(brokers: Brokers) -> None:
    """A native transaction consumes a Kafka producer's record once, and a Kafka member continues behind it."""
    kafka = brokers.kafka
    orders, invoices = kafka.create("orders"), kafka.create("invoices")
    send(kafka.producer(), orders, numbered(2))
    polled = brokers.api("POST", "groups/billing/poll", {"member": "one", "stream": orders, "max": 1})
    place = {"group": "billing", "stream": orders, "partition": 0}
    document = {
        "compares": [{"committed_offset": place, "result": "equal", "value": polled["committed"]}],
        "then": [
            {"append": {"stream": invoices, "value": "invoice"}},
            {"commit_offset": {**place, "next": polled["next"], "stream_id": polled["stream_id"]}},
        ],
    }
    equal([brokers.api("POST", "txn", document)["succeeded"] for _ in range(2)], [True, False])
    equal(kafka.values(invoices), [b"invoice"])
    with kafka.consumer("billing") as consumer:
        consumer.subscribe([orders])
        equal([checked(message).offset() for message in consumer.consume(1, WAIT_S)], [1])


PARTS = [transaction, appended_records, partition_of_a_key]
