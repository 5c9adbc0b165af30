"""The systems that the benchmark measures."""

import contextlib
import ipaddress
import multiprocessing
import secrets
import tempfile
from collections.abc import Iterator
from multiprocessing.connection import Connection as Pipe

from aiokafka.protocol.metadata import MetadataRequest_v4
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from brokers import Brokers
from cluster import wait_until
from parts import WAIT_S
from rdkafka import Kafka
from wire import Connection

# The mock creates its topics on first use, always with four partitions.
PARTITIONS = 4
# A forked process would inherit the locks of librdkafka's threads.
PROCESSES = multiprocessing.get_context("spawn")

Address = tuple[str, int]


def loopback(text: str) -> Address:
    """Parses `HOST:PORT`. The benchmark loads only brokers on this machine."""
    host, _, port = text.rpartition(":")
    host = host.strip("[]")
    if host != "localhost" and not ipaddress.ip_address(host).is_loopback:
        raise ValueError(f"{host} is not a loopback address; start the brokers on this machine")
    return host, int(port)


class System:
    """A running cluster. `pids` are its processes, if known. Without `replicas`, it creates topics on first use."""

    def __init__(self, address: Address, pids: list[int], replicas: int | None) -> None:
        self._address, self._replicas, self.pids = address, replicas, pids
        with Connection(address) as broker:
            advertised = broker.ask(MetadataRequest_v4([], False)).brokers
        self._brokers = {node: loopback(f"{host}:{port}") for node, host, port, _ in advertised}
        self.kafka = Kafka("[{}]:{}".format(*address) if ":" in address[0] else "{}:{}".format(*address))

    def leaders(self, topic: str) -> dict[int, Address]:
        """Returns the leader of each partition that has one."""
        with Connection(self._address) as broker:
            ((*_, partitions),) = broker.ask(MetadataRequest_v4([topic], self._replicas is None)).topics
        return {partition: self._brokers[leader] for _, partition, leader, *_ in partitions if leader >= 0}

    @contextlib.contextmanager
    def topics(self, count: int = 1) -> Iterator[list[str]]:
        """Creates topics with new names, and deletes them afterwards."""
        names = [f"vs-kafka-{secrets.token_hex(8)}" for _ in range(count)]
        if self._replicas:
            wanted = [NewTopic(name, PARTITIONS, self._replicas) for name in names]
            for created in self.kafka.admin.create_topics(wanted).values():
                created.result()
        try:
            for name in names:
                wait_until(f"leaders of {name}", lambda: len(self.leaders(name)) == PARTITIONS, WAIT_S)
            yield names
        finally:
            if self._replicas:
                for deleted in self.kafka.admin.delete_topics(names).values():
                    deleted.result()


class Quorate(System):
    def __init__(self, brokers: Brokers) -> None:
        super().__init__(
            brokers.cluster.kafka_address(0),
            [process.pid for process in brokers.cluster.processes],
            brokers.cluster.nodes,
        )
        self.http: Address = brokers.cluster.http_address(brokers.cluster.wait_leader())
        self._nodes = brokers

    def has_records(self, topic: str) -> bool:
        return any(each["high_watermark"] for each in self._nodes.api("GET", f"streams/{topic}")["partitions"])


@contextlib.contextmanager
def quorate(binary: str, scratch: str, share: int | None = None) -> Iterator[Quorate]:
    """Three empty nodes with the default limits and timing, or with another `stream_share_percent`."""
    tables = f"[limits]\nstream_share_percent = {share}" if share else ""
    with tempfile.TemporaryDirectory(dir=scratch) as folder, Brokers(binary, folder, settings=tables) as brokers:
        yield Quorate(brokers)


def serve_mock(parent: Pipe) -> None:
    """Runs the mock, which belongs to a client, until the parent closes the pipe."""
    owner = Producer({"test.mock.num.brokers": 1, "log_level": 2})
    (broker,) = owner.list_topics(timeout=WAIT_S).brokers.values()
    parent.send((broker.host, broker.port))
    parent.poll(None)


@contextlib.contextmanager
def mock() -> Iterator[System]:
    """Librdkafka's mock broker, in a process of its own so that its CPU time can be measured."""
    ours, theirs = PROCESSES.Pipe()
    process = PROCESSES.Process(target=serve_mock, args=(theirs,), daemon=True)
    with theirs:
        process.start()
    assert process.pid
    with ours:
        yield System(ours.recv(), [process.pid], None)
    process.join()
