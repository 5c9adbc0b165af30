"""Consumer groups of confluent-kafka, with the eager, the cooperative and the server-side (KIP-848) protocol."""

import collections
import contextlib
from collections.abc import Callable

from confluent_kafka import Consumer, ConsumerGroupState, TopicPartition
from confluent_kafka.admin import NewPartitions

import harness
from brokers import Brokers
from harness.cluster import wait_until
from parts import WAIT_S, equal
from rdkafka import COOPERATIVE, DEFAULTS, EAGER, KIP_848, Settings, checked, numbered, refused, result, send


class Group(contextlib.ExitStack):
    """A group with a topic of the same name. One thread polls all members, and no partition may have two owners."""

    def __init__(self, brokers: Brokers, name: str, protocol: Settings) -> None:
        super().__init__()
        self._brokers, self._name, self._protocol = brokers, name, protocol
        self._producer = brokers.kafka.producer()
        self._members: list[Consumer] = []
        self._owners: dict[int, Consumer] = {}
        self._received: dict[int | None, list[bytes | None]] = collections.defaultdict(list)
        self._sent: dict[int, list[bytes]] = collections.defaultdict(list)
        self.revoked = 0
        brokers.kafka.create(name, 4)

    def join(self, settings: Settings = DEFAULTS, subscription: str | None = None) -> None:
        member = self.enter_context(self._brokers.kafka.consumer(self._name, {**self._protocol, **settings}))
        member.subscribe([subscription or self._name], on_assign=self._assign, on_revoke=self._revoke)
        self._members.append(member)

    def leave(self) -> None:
        self._members.pop().close()

    def _assign(self, member: Consumer, partitions: list[TopicPartition]) -> None:
        for each in partitions:
            assert each.partition not in self._owners, f"{each} has two owners"
            self._owners[each.partition] = member

    def _revoke(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self.revoked += len(partitions)
        for each in partitions:
            del self._owners[each.partition]

    def _poll_until(self, what: str, condition: Callable[[], bool]) -> None:
        def polled() -> bool:
            for member in self._members:
                while (message := member.poll(0)) is not None:
                    self._received[message.partition()].append(checked(message).value())
            return condition()

        wait_until(f"{self._name}: {what}", polled, WAIT_S)

    def work(self, *shares: int) -> None:
        """Waits until the members own these numbers of partitions. Then they must receive new records once each, and
        commit them.
        """
        self._poll_until(
            f"shares of {shares}", lambda: tuple(collections.Counter(self._owners.values()).values()) == shares
        )
        self._producer.list_topics(self._name, WAIT_S)
        for partition in self._owners:
            values = numbered(3, f"{partition}-{len(self._sent[partition])}")
            send(self._producer, self._name, values, partition=partition)
            self._sent[partition] += values
        self._poll_until("records", lambda: all(sent[-1] in self._received[at] for at, sent in self._sent.items()))
        equal(self._received, self._sent)
        for member in self._members:
            equal({each.error for each in member.commit(asynchronous=False)}, {None})

    def generation(self) -> int:
        """Returns the generation. The coordinator must describe a stable group with the members' assignments."""
        described = result(self._brokers.kafka.admin.describe_consumer_groups([self._name]))
        equal(described.state, ConsumerGroupState.STABLE)
        equal(
            {each.partition: one.member_id for one in described.members for each in one.assignment.topic_partitions},
            {partition: member.memberid() for partition, member in self._owners.items()},
        )
        return int(self._brokers.api("GET", f"groups/{self._name}")["generation"])


def rebalance(brokers: Brokers, name: str, protocol: Settings, revoked: int) -> None:
    """A second member joins and leaves. The first member must give up exactly `revoked` partitions."""
    admin = brokers.kafka.admin
    with Group(brokers, name, protocol) as group:
        group.join()
        group.work(4)
        first = group.generation()
        group.join()
        group.work(2, 2)
        equal(group.revoked, revoked)
        assert group.generation() > first
        with refused("NON_EMPTY_GROUP"):
            result(admin.delete_consumer_groups([name]))
        group.leave()
        group.work(4)
    equal(
        [(each["committed"], each["lag"]) for each in brokers.api("GET", f"groups/{name}")["partitions"]], [(9, 0)] * 4
    )


def eager(brokers: Brokers) -> None:
    rebalance(brokers, "eager", EAGER, revoked=4)


def cooperative(brokers: Brokers) -> None:
    rebalance(brokers, "cooperative", COOPERATIVE, revoked=2)


def kip_848(brokers: Brokers) -> None:
    rebalance(brokers, "kip-848", KIP_848, revoked=2)


def pattern_and_new_partitions(brokers: Brokers) -> None:
    with Group(brokers, "growing", {**KIP_848, "group.remote.assignor": "range"}) as group:
        group.join({"topic.metadata.refresh.interval.ms": 1000}, "^grow.*")
        group.work(4)
        result(brokers.kafka.admin.create_partitions([NewPartitions("growing", 6)]))
        group.work(6)
        equal(group.revoked, 0)


def appearing_partitions(brokers: Brokers, name: str, protocol: Settings) -> None:
    """A member that begins at the end reads all records of an added partition, and of a topic that is created again."""
    kafka, settings = brokers.kafka, {"auto.offset.reset": "latest", "topic.metadata.refresh.interval.ms": 1000}
    kafka.create(name)
    with kafka.consumer(name, {**protocol, **settings}) as member:

        def receives(values: list[bytes], partition: int) -> None:
            send(kafka.producer(), name, values, partition=partition)
            missing = set(values)

            def polled() -> bool:
                while (message := member.poll(0)) is not None:
                    missing.discard(message.value())
                return not missing

            wait_until(f"{name}: {values}", polled, WAIT_S)

        member.subscribe([name])
        wait_until(f"{name}: an assignment", lambda: member.poll(0) is None and bool(member.assignment()), WAIT_S)
        result(kafka.admin.create_partitions([NewPartitions(name, 2)]))
        kafka.wait_partitions(name, 2)
        receives(numbered(3, "added"), 1)
        result(kafka.admin.delete_topics([name]))
        kafka.create(name, 2)
        receives(numbered(8, "again"), 1)


def appearing_partitions_eager(brokers: Brokers) -> None:
    appearing_partitions(brokers, "appearing-eager", EAGER)


def appearing_partitions_kip_848(brokers: Brokers) -> None:
    appearing_partitions(brokers, "appearing-kip-848", KIP_848)


def silent_in_recreated_topic(brokers: Brokers) -> None:
    """A fetch of offsets finds that a topic was created again. The group stores its member's removal at once."""
    kafka, cluster, name = brokers.kafka, brokers.cluster, "silent-again"
    kafka.create(name)
    silent = {"heartbeat.interval.ms": 500_000, "session.timeout.ms": 600_000, "max.poll.interval.ms": 600_000}
    with kafka.consumer(name, {**EAGER, **silent}) as member:
        member.subscribe([name])
        wait_until(f"{name}: an assignment", lambda: member.poll(0) is None and bool(member.assignment()), WAIT_S)
        result(kafka.admin.delete_topics([name]))
        kafka.create(name)
        kafka.committed(name, name)
        logged = f'the topic "{name}" was deleted and created again'
        wait_until(logged, lambda: any(logged in cluster.log(node) for node in cluster.running()), WAIT_S)


def assigned_in_recreated_topic(brokers: Brokers) -> None:
    """A consumer without a group reads all of a topic that is created again, whether it is longer or shorter."""
    kafka, name = brokers.kafka, "assigned-again"
    kafka.create(name)
    with kafka.consumer(name, {"auto.offset.reset": "latest", "topic.metadata.refresh.interval.ms": 1000}) as consumer:
        consumer.assign([TopicPartition(name, 0, 0)])

        def receives(values: list[bytes]) -> None:
            send(kafka.producer(), name, values, partition=0)
            received: list[bytes | None] = []

            def polled() -> bool:
                while (message := consumer.poll(0)) is not None:
                    received.extend([] if message.error() else [message.value()])
                return len(received) >= len(values)

            wait_until(f"{name}: {values}", polled, WAIT_S)
            equal(received, values)

        receives(numbered(5, "first"))
        for values in numbered(8, "longer"), numbered(3, "shorter"):
            result(kafka.admin.delete_topics([name]))
            kafka.create(name)
            receives(values)


def static_member(brokers: Brokers) -> None:
    """A static member restarts without a rebalance."""
    with Group(brokers, "static", EAGER) as group:
        group.join({"group.instance.id": "stays"})
        group.work(4)
        group.join({"group.instance.id": "restarts"})
        group.work(2, 2)
        group.leave()
        revoked = group.revoked
        group.join({"group.instance.id": "restarts"})
        group.work(2, 2)
        equal(group.revoked, revoked)


def commit_across(brokers: Brokers, fault: Callable[[], None]) -> None:
    kafka = brokers.kafka
    topic, producer = kafka.create("failover"), kafka.transactional("failover")
    producer.begin_transaction()
    send(producer, topic, [b"before"])
    with kafka.consumer(topic) as consumer:
        copier = consumer.consumer_group_metadata()
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], copier, WAIT_S)
    fault()
    send(producer, topic, [b"after"])
    # This call never returns if the metadata omits the dead node, which librdkafka has cached as coordinator.
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 2)], copier, WAIT_S)
    producer.commit_transaction(WAIT_S)
    equal(kafka.committed(topic, topic), 2)
    equal(kafka.values(topic), [b"before", b"after"])


def failover(brokers: Brokers) -> None:
    """The leader is killed. Members keep their partitions and generation, and an open transaction commits."""
    with Group(brokers, "failover-eager", EAGER) as classic, Group(brokers, "failover-848", KIP_848) as modern:
        groups = (classic, modern)
        for group in groups * 2:
            group.join()
        for group in groups:
            group.work(2, 2)
        before = [(group.generation(), group.revoked) for group in groups]
        leader = brokers.cluster.wait_leader()
        with harness.check("confluent_groups.failover::transaction"):
            commit_across(brokers, lambda: brokers.cluster.kill(leader))
        # A transaction that fails as listed has not reached the kill.
        if leader in brokers.cluster.running():
            brokers.cluster.kill(leader)
        for group in groups:
            group.work(2, 2)
        equal([(group.generation(), group.revoked) for group in groups], before)


PARTS = [kip_848, pattern_and_new_partitions, eager, cooperative, static_member]
PARTS += [appearing_partitions_eager, appearing_partitions_kip_848, silent_in_recreated_topic]
PARTS += [assigned_in_recreated_topic]
