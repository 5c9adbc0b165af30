"""The requests of `kafka-transactions` and `kafka-log-dirs`. No Python client has them, so their schemas are here."""

import io
import os
import time
from typing import Any

from aiokafka.protocol.produce import ProduceRequest_v7
from aiokafka.protocol.transaction import InitProducerIdRequest_v0
from aiokafka.protocol.types import Boolean, CompactArray, CompactString, Int16, Int32, Int64, Schema

from brokers import Brokers
from parts import WAIT_S, equal
from rdkafka import numbered, send
from wire import batch, error_name, frame

TEXT = CompactString("utf-8")
TRANSACTIONAL_ID_NOT_FOUND = 105


class Struct:
    """The fields of a flexible version, by position and without tagged fields."""

    def __init__(self, *fields: Any) -> None:
        self._schema = Schema(*((str(position), field) for position, field in enumerate(fields)))

    def encode(self, values: Any) -> bytes:
        return bytes(self._schema.encode(values)) + b"\0"

    def decode(self, data: io.BytesIO) -> Any:
        values = self._schema.decode(data)
        equal(data.read(1), b"\0")
        return values


def each(*fields: Any) -> Any:
    array = CompactArray(Int32)
    array.array_of = Struct(*fields)
    return array


def topics(*fields: Any) -> Any:
    return each(TEXT, each(*fields))


PARTITIONS = each(TEXT, CompactArray(Int32))
# Key, version, request and response.
Api = tuple[int, int, Struct, Struct]
LOG_DIR = each(Int16, TEXT, topics(Int32, Int64, Int64, Boolean), Int64, Int64)
DESCRIBE_LOG_DIRS: Api = 35, 4, Struct(PARTITIONS), Struct(Int32, Int16, LOG_DIR)
LIST_REASSIGNMENTS: Api = 46, 0, Struct(Int32, PARTITIONS), Struct(Int32, Int16, TEXT, PARTITIONS)
PRODUCERS = each(Int64, Int32, Int32, Int64, Int32, Int64)
DESCRIBE_PRODUCERS: Api = 61, 0, Struct(PARTITIONS), Struct(Int32, topics(Int32, Int16, TEXT, PRODUCERS))
TRANSACTIONS = each(Int16, TEXT, TEXT, Int32, Int64, Int64, Int16, PARTITIONS)
DESCRIBE_TRANSACTIONS: Api = 65, 0, Struct(CompactArray(TEXT)), Struct(Int32, TRANSACTIONS)
FILTERS = Struct(CompactArray(TEXT), CompactArray(Int64), Int64)
LIST_TRANSACTIONS: Api = 66, 1, FILTERS, Struct(Int32, Int16, CompactArray(TEXT), each(TEXT, Int64, TEXT))
ADDED = Struct(Int32, Int16, each(TEXT, topics(Int32, Int16)))
ADD_PARTITIONS: Api = 24, 5, Struct(each(TEXT, Int64, Int16, Boolean, PARTITIONS)), ADDED


def ask(brokers: Brokers, node: int, api: Api, *fields: Any) -> Any:
    """Returns the response's fields after the throttle time."""
    key, version, request, response = api
    with brokers.connect(node) as connection:
        connection.send(frame(key, version, b"\0" + request.encode(fields)))
        return response.decode(io.BytesIO(connection.receive()[1:]))[1:]


def log_dirs(brokers: Brokers) -> None:
    topic, records = brokers.kafka.create("log-dirs", 3), batch(numbered(9))
    leader = brokers.kafka.leaders(topic)[1]
    with brokers.connect(leader) as connection:
        equal(connection.produce(topic, records, partition=1), 0)
    sizes = [(0, 0, 0, False), (1, len(records), 0, False), (2, 0, 0, False)]
    partitions = brokers.kafka.admin.list_topics(topic, WAIT_S).topics[topic].partitions
    local = [size for size in sizes if leader in partitions[size[0]].replicas]
    code, ((dir_code, path, listed, total, usable),) = ask(brokers, leader, DESCRIBE_LOG_DIRS, None)
    disk = os.statvfs(path)
    equal((code, dir_code, dict(listed)[topic], total), (0, 0, local, disk.f_blocks * disk.f_frsize))
    assert 0 < usable <= total and path.startswith(os.path.abspath(brokers.cluster.folder)), (usable, path)
    _, ((_, _, listed, _, _),) = ask(brokers, leader, DESCRIBE_LOG_DIRS, [(topic, [1, 7]), ("missing", [0])])
    equal(listed, [(topic, sizes[1:2])])
    equal(ask(brokers, brokers.cluster.wait_leader(), LIST_REASSIGNMENTS, 0, None), (0, None, []))


def transactions(brokers: Brokers) -> None:
    """An operator finds the transaction that holds back a partition, and aborts it by initializing its ID."""
    kafka, leader, name = brokers.kafka, brokers.cluster.wait_leader(), "inspected"
    follower, topic, producer = (leader + 1) % 3, kafka.create(name, 2), kafka.transactional(name)
    send(kafka.producer({"enable.idempotence": False}), topic, [b"plain"], partition=0)
    began_ms = time.time() * 1000
    producer.begin_transaction()
    send(producer, topic, numbered(3), partition=0)
    sent_ms = time.time() * 1000

    (((_, (written, idle, missing)),),) = ask(brokers, follower, DESCRIBE_PRODUCERS, [(topic, [0, 1, 2, 0])])
    _, _, _, ((producer_id, epoch, last_sequence, last_ms, _, open_from),) = written
    equal((last_sequence, open_from, idle, error_name(missing[1])), (2, 1, (1, 0, None, []), "UNKNOWN_TOPIC_OR_PART"))
    assert began_ms - 10_000 <= last_ms <= sent_ms, last_ms

    def listed(states: list[str], older_than_ms: int = -1, node: int = leader) -> Any:
        return ask(brokers, node, LIST_TRANSACTIONS, states, [producer_id], older_than_ms)

    ongoing = [(name, producer_id, "Ongoing")]
    equal([listed([]), listed(["Ongoing", "Odd"], 0)], [(0, [], ongoing), (0, ["Odd"], ongoing)])
    equal([listed(["Empty", "PrepareCommit"]), listed([], 3_600_000), listed([], node=follower)], [(0, [], [])] * 3)

    ((found, unknown),) = ask(brokers, leader, DESCRIBE_TRANSACTIONS, [name, "unknown", name])
    equal((*found[:4], *found[5:]), (0, name, "Ongoing", 60_000, producer_id, epoch, [(topic, [0])]))
    assert began_ms - 10 <= found[4] <= time.time() * 1000, (began_ms, found)
    equal(unknown[0], TRANSACTIONAL_ID_NOT_FOUND)
    equal(error_name(ask(brokers, follower, DESCRIBE_TRANSACTIONS, [name])[0][0][0]), "NOT_COORDINATOR")

    def add(verify_only: bool) -> list[str]:
        request = [(name, producer_id, epoch, verify_only, [(topic, [0, 1])])]
        _, ((_, ((_, partitions),)),) = ask(brokers, leader, ADD_PARTITIONS, request)
        return [error_name(code) for _, code in partitions]

    equal([add(True), add(False), add(True)], [["NO_ERROR", "INVALID_TXN_STATE"], ["NO_ERROR"] * 2, ["NO_ERROR"] * 2])
    kafka.transactional(name)
    equal((listed([]), add(True)), ((0, [], [(name, producer_id, "Empty")]), ["PRODUCER_FENCED"] * 2))
    equal(kafka.values(topic), [b"plain"])


def pages(brokers: Brokers) -> None:
    """The server reads 512 rows at a time. Its responses still have each producer and transactional ID once."""
    count, leader = 520, brokers.cluster.wait_leader()
    topic, names = brokers.kafka.create("pages", count), [f"page-{number:03}" for number in range(count)]
    with brokers.connect(leader) as connection:
        for name in names:
            equal(connection.ask(InitProducerIdRequest_v0(name, 60_000)).error_code, 0)
        producer_id = connection.ask(InitProducerIdRequest_v0(None, 0)).producer_id
    leaders = brokers.kafka.leaders(topic)
    for node in set(leaders):
        own = [partition for partition in range(count) if leaders[partition] == node]
        batches = [(partition, batch([b""], (producer_id, 0), 0)) for partition in own]
        with brokers.connect(node) as connection:
            connection.ask(ProduceRequest_v7(None, -1, WAIT_S * 1000, [(topic, batches)]))
    _, _, listed = ask(brokers, leader, LIST_TRANSACTIONS, [], [], -1)
    equal([name for name, *_ in listed if name.startswith("page-")], names)
    (((_, partitions),),) = ask(brokers, leader, DESCRIBE_PRODUCERS, [(topic, list(range(count)))])
    equal([[producer[0] for producer in producers] for *_, producers in partitions], [[producer_id]] * count)


PARTS = [pages, transactions, log_dirs]
