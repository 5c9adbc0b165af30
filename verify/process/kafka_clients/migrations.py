"""Migrations of groups: offsets that are copied before their records, and rolling changes of `group.protocol`."""

from confluent_kafka import TopicPartition

from brokers import Brokers
from confluent_groups import Group
from parts import WAIT_S, equal
from rdkafka import COOPERATIVE, DEFAULTS, EAGER, KIP_848, Settings, checked, numbered, refused, send


def commit(brokers: Brokers, group: str, topic: str, offset: int) -> None:
    with brokers.kafka.consumer(group) as consumer:
        consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def offset_ahead(brokers: Brokers) -> None:
    """Kafka's consumers and members that poll both continue at the offset once its record has arrived."""
    kafka = brokers.kafka
    topic, producer = kafka.create("ahead"), kafka.transactional("ahead")
    commit(brokers, "ahead-poll", topic, 2)
    with kafka.consumer("ahead-kafka") as consumer:
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, 3)], consumer.consumer_group_metadata(), WAIT_S)
        producer.commit_transaction(WAIT_S)
        equal([kafka.committed(group, topic) for group in ("ahead-poll", "ahead-kafka")], [2, 3])
        poll = {"member": "one", "stream": topic}
        equal(brokers.api("POST", "groups/ahead-poll/poll", poll)["records"], [])
        send(kafka.producer(), topic, numbered(4))
        equal([each["offset"] for each in brokers.api("POST", "groups/ahead-poll/poll", poll)["records"]], [2, 3])
        consumer.subscribe([topic])
        equal([checked(message).offset() for message in consumer.consume(1, WAIT_S)], [3])


def offset_that_a_contract_relies_on(brokers: Brokers) -> None:
    brokers.cli("stream", "create", "ahead-consumed", "--cleanup", "consumed", "--groups", "ahead-named")
    brokers.cli("stream", "create", "ahead-once", "--delivery", "exactly_once")
    for topic in ("ahead-consumed", "ahead-once"):
        with refused("OFFSET_OUT_OF_RANGE"):
            commit(brokers, "ahead-named", topic, 1)
    commit(brokers, "ahead-other", "ahead-consumed", 1)


class RollingGroup(Group):
    def stop_oldest(self) -> None:
        self._members.pop(0).close()

    def kind(self) -> str:
        return str(self._brokers.api("GET", f"groups/{self._name}")["kind"])


def roll(brokers: Brokers, name: str, classic: Settings) -> None:
    """Two members restart with KIP-848 one after the other, and then with the classic protocol again."""
    with RollingGroup(brokers, name, DEFAULTS) as group:
        group.join(classic)
        group.work(4)
        group.join(classic)
        group.work(2, 2)
        for protocol, kind in (
            (KIP_848, "consumer"),
            (KIP_848, "consumer"),
            (classic, "consumer"),
            (classic, "classic"),
        ):
            group.stop_oldest()
            group.join(protocol)
            group.work(2, 2)
            equal(group.kind(), kind)


def rolling_eager(brokers: Brokers) -> None:
    roll(brokers, "rolling-eager", EAGER)


def rolling_cooperative(brokers: Brokers) -> None:
    roll(brokers, "rolling-cooperative", COOPERATIVE)


def rolling_static(brokers: Brokers) -> None:
    """A static member restarts with KIP-848. The other member keeps its partitions."""
    with RollingGroup(brokers, "rolling-static", DEFAULTS) as group:
        group.join({**COOPERATIVE, "group.instance.id": "restarts"})
        group.work(4)
        group.join({**COOPERATIVE, "group.instance.id": "stays"})
        group.work(2, 2)
        group.stop_oldest()
        revoked = group.revoked
        group.join({**KIP_848, "group.instance.id": "restarts"})
        group.work(2, 2)
        equal((group.kind(), group.revoked), ("consumer", revoked))


PARTS = [rolling_eager, rolling_cooperative, rolling_static, offset_ahead, offset_that_a_contract_relies_on]
