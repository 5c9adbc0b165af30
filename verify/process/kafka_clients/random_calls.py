"""Random requests about a few topics, groups and producers. Most are valid.

Each kind of request is a generator, which yields calls and receives their responses. IDs that a broker chooses are
replaced by aliases in both.
"""

import struct
from collections import Counter
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from random import Random
from typing import Any, TypeVar

from protocol import TOPIC
from schemas import Message

T = TypeVar("T")
Partition = tuple[str, int]

LONG_MS = 600_000
VALID_SETTINGS = [
    ("retention.ms", "86400000"),
    ("retention.ms", "-1"),
    ("retention.bytes", "50000000"),
    ("max.message.bytes", "300"),
    ("cleanup.policy", "compact"),
    ("cleanup.policy", "compact,delete"),
    ("min.compaction.lag.ms", "3600000"),
]
INVALID_SETTINGS = [("retention.ms", "soon"), ("retention.ms", "-2"), ("cleanup.policy", "never"), ("unknown", "1")]
UNKNOWN_PARTITION, MEMBER_ID_REQUIRED = 3, 79
EVERY_VERSION = range(100)


@dataclass(frozen=True)
class Epoch:
    """A producer's alias, and the place of an epoch among those that the producer was given."""

    producer: str | int = -1
    place: int = 0


@dataclass(frozen=True)
class Batch:
    # The timestamp, key and value of each record.
    records: list[tuple[int, bytes | None, bytes | None]]
    epoch: Epoch = field(default_factory=Epoch)
    sequence: int = -1
    is_transactional: bool = False


@dataclass(frozen=True)
class Call:
    api: str
    request: Message
    # The partition whose leader gets the call. Other calls go to the coordinator.
    partition: Partition | None = None
    versions: range = EVERY_VERSION


Calls = Generator[Call, Message]


@dataclass
class Producer:
    transactional_id: str | None
    # Whether it uses the requests of `transaction.version = 2`.
    is_modern: bool = False
    epoch: Epoch = field(default_factory=Epoch)
    is_open: bool = False
    # The partitions in which the open transaction has records, and those of its offsets, each with its group.
    written: set[Partition] = field(default_factory=set)
    staged: set[tuple[str, Partition]] = field(default_factory=set)
    sequences: Counter[Partition] = field(default_factory=Counter)

    def fields(self) -> Message:
        return {
            "TransactionalId": self.transactional_id,
            "ProducerId": self.epoch.producer,
            "ProducerEpoch": self.epoch,
        }

    def versions(self, first_modern: int) -> range:
        return EVERY_VERSION[first_modern:] if self.is_modern else range(3, first_modern)

    def adopt(self, response: Message) -> None:
        if response["ErrorCode"] == 0:
            self.is_open, self.written, self.staged = False, set(), set()
            if "ProducerId" in response:
                self.epoch, self.sequences = Epoch(response["ProducerId"], response["ProducerEpoch"]), Counter()


class Episode:
    """A sequence of calls with its own names, which all start with `prefix`."""

    def __init__(self, prefix: str, dice: Random, newest_ms: int) -> None:
        self._prefix, self._dice, self._newest_ms = prefix, dice, newest_ms
        self._topics, self._groups = ([f"{prefix}{kind}{number}" for number in range(2)] for kind in "tg")
        self._producers = [Producer(None), Producer(f"{prefix}old"), Producer(f"{prefix}new", is_modern=True)]
        self._topic_ids: dict[str, Any] = {}
        self._trimmed: set[Partition] = set()
        # The ID and the generation of each group's only member.
        self._members: dict[str, tuple[Any, int]] = {}
        self._has_subscribed = False
        # The events so far that some allowed differences depend on.
        self.events: set[str] = set()

    def calls(self, steps: int) -> Calls:
        for topic in self._topics:
            yield from self._create({"Name": topic})
        for producer in self._producers:
            yield from self._initialize(producer)
        weights: dict[Callable[[], Calls], int] = {
            self._change_topic: 5,
            self._inspect_topic: 8,
            self._produce: 20,
            self._fetch: 12,
            self._list_offsets: 8,
            self._trim: 2,
            self._transact: 8,
            self._inspect_producers: 5,
            self._membership: 8,
            self._commit: 7,
            self._administer_group: 12,
            self._inspect_cluster: 2,
        }
        for step in self._dice.choices(list(weights), list(weights.values()), k=steps):
            yield from step()

    def _mostly(self, usual: T, *rare: T) -> T:
        return usual if self._dice.random() < 0.88 else self._dice.choice(rare)

    def _note(self, event: str, has_happened: bool) -> None:
        if has_happened:
            self.events.add(event)

    def _flag(self) -> bool:
        return self._dice.random() < 0.5

    def _topic(self) -> str:
        return self._mostly(self._dice.choice(self._topics), f"{self._prefix}missing")

    def _partition(self) -> Partition:
        topic = self._dice.choice(self._topics)
        return self._mostly((topic, self._dice.randrange(2)), (topic, 2), (f"{self._prefix}missing", 0))

    def _time(self) -> int:
        return self._newest_ms - self._dice.randrange(20)

    def _settings(self) -> list[Message]:
        name, value = self._mostly(self._dice.choice(VALID_SETTINGS), *INVALID_SETTINGS)
        return [{"Name": name, "Value": value}]

    def _create(self, topic: Message) -> Calls:
        request = {"Topics": [{"NumPartitions": 2, "ReplicationFactor": -1, **topic}]}
        (created,) = (yield Call("CreateTopics", request, versions=EVERY_VERSION[7:]))["Topics"]
        if created["ErrorCode"] == 0:
            self._topic_ids[topic["Name"]] = created["TopicId"]

    def _change_topic(self) -> Calls:
        name, checks = self._topic(), {"ValidateOnly": self._mostly(False, True)}
        resource = {"ResourceType": TOPIC, "ResourceName": name}
        match self._dice.randrange(6):
            case 0:
                mistakes: list[Message] = [{"Name": "a b"}, {"Name": self._topics[0]}, {"NumPartitions": 0}]
                mistakes += [{"ReplicationFactor": 9}, {"Configs": self._settings()}]
                topic = {"Name": f"{self._prefix}unused", "NumPartitions": 1, "ReplicationFactor": 1}
                request = {"Topics": [topic | self._dice.choice(mistakes)], "validateOnly": True}
                # From version 7 on, Kafka returns an ID that no topic gets.
                yield Call("CreateTopics", request, versions=range(7))
            case 1 if not any(producer.is_open for producer in self._producers):
                yield Call("DeleteTopics", {"Topics": [{"Name": name}], "TopicNames": [name], "TimeoutMs": LONG_MS})
                if name in self._topics:
                    yield from self._create({"Name": name})
                    for producer in self._producers:
                        yield from self._initialize(producer)
                if name == self._topics[0]:
                    yield from self._leave_recreated_topic()
            case 2:
                wanted = {"Name": name, "Count": self._dice.randint(1, 3), "Assignments": None}
                grown = yield Call("CreatePartitions", {"Topics": [wanted], "TimeoutMs": LONG_MS, **checks})
                self._note("added partition", grown["Results"][0]["ErrorCode"] == 0)
            case 3:
                yield Call("AlterConfigs", {"Resources": [{**resource, "Configs": self._settings()}], **checks})
            case _:
                change = {**self._settings()[0], "ConfigOperation": self._mostly(0, 1, 2)}
                yield Call("IncrementalAlterConfigs", {"Resources": [{**resource, "Configs": [change]}], **checks})

    def _leave_recreated_topic(self) -> Calls:
        """Quorate removes the topic's subscribers. They leave Kafka's groups too, so that the episode can continue."""
        self._note("recreated topic", self._has_subscribed)
        self.events.add("removed subscriber")
        while self._members:
            group, (member, _) = self._members.popitem()
            yield Call("LeaveGroup", {"GroupId": group, "MemberId": member, "Members": [{"MemberId": member}]})
        self.events.discard("removed subscriber")

    def _inspect_topic(self) -> Calls:
        name, index = self._partition()
        described = {"ResourceType": TOPIC, "ResourceName": name, "ConfigurationKeys": list(dict(VALID_SETTINGS))}
        metadata: Message = {"Topics": [{"Name": self._mostly(name, "a b")}], "AllowAutoTopicCreation": False}
        metadata |= {f"Include{kind}AuthorizedOperations": self._flag() for kind in ("Topic", "Cluster")}
        elected = {"ElectionType": self._dice.randrange(2), "TopicPartitions": [{"Topic": name, "Partitions": [index]}]}
        calls = [Call("Metadata", metadata), Call("DescribeConfigs", {"Resources": [described]})] * 2
        cursor = self._dice.choice([None, {"TopicName": self._topic(), "PartitionIndex": self._dice.randint(-1, 2)}])
        page = {"Topics": [{"Name": it} for it in sorted({name, *self._topics})], "Cursor": cursor}
        calls += [Call("DescribeTopicPartitions", {**page, "ResponsePartitionLimit": self._dice.randrange(6)})] * 2
        yield self._dice.choice([*calls, Call("ElectLeaders", elected)])

    def _initialize(self, producer: Producer) -> Calls:
        request = {"TransactionalId": producer.transactional_id, "TransactionTimeoutMs": LONG_MS}
        producer.adopt((yield Call("InitProducerId", request)))

    def _produce(self) -> Calls:
        name, index = partition = self._partition()
        keys: list[bytes | None] = [b"key", b"", None]
        values = [self._dice.randbytes(4), b"", None]
        records = [(self._time(), self._mostly(*keys), self._mostly(*values)) for _ in range(self._dice.randint(1, 3))]
        records = self._mostly(records, [(self._time(), b"large", bytes(300))])

        def call(batch: Batch, transaction: str | None = None, versions: range = EVERY_VERSION[3:]) -> Call:
            data = [{"Name": name, "PartitionData": [{"Index": index, "Records": batch}]}]
            request = {"TransactionalId": transaction, "Acks": -1, "TimeoutMs": LONG_MS, "TopicData": data}
            return Call("Produce", request, partition, versions)

        if not (producer := self._dice.choice([None, *self._producers])):
            yield call(Batch(records))
            return
        transaction, sequence = producer.transactional_id, producer.sequences[partition]
        if transaction and not producer.is_modern:
            added = {**producer.fields(), "Topics": [{"Name": name, "Partitions": [index]}]}
            yield Call("AddPartitionsToTxn", {f"V3AndBelow{key}": it for key, it in added.items()}, versions=range(4))
        if sequence and self._mostly(False, True):
            sequence, records = sequence + 5, [(self._time(), b"key", b"after a gap")]
        sent = call(
            Batch(records, producer.epoch, sequence, bool(transaction)),
            transaction,
            producer.versions(12),
        )
        producer.is_open = bool(transaction)
        code = (yield sent)["Responses"][0]["PartitionResponses"][0]["ErrorCode"]
        is_first = producer.is_open and partition not in producer.written
        self._note("refused first write", is_first and code not in (0, UNKNOWN_PARTITION))
        if code == 0:
            producer.written.add(partition)
            producer.sequences[partition] += len(records)
            if self._mostly(False, True):
                yield sent

    def _fetch(self) -> Calls:
        name, index = partition = self._partition()
        wanted = {"Partition": index, "FetchOffset": self._dice.choice([0, 0, 1, 2, 4, 9, 99])}
        wanted["PartitionMaxBytes"] = self._mostly(1 << 20, 1)
        topic = {"Topic": name, "TopicId": self._topic_ids.get(name, b"no such topic ID"), "Partitions": [wanted]}
        yield Call("Fetch", {"IsolationLevel": self._dice.randrange(2), "Topics": [topic]}, partition)

    def _list_offsets(self) -> Calls:
        name, index = partition = self._partition()
        special = [(-1, 1), (-1, 2), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11)]
        time, first_version = self._dice.choice([*special, *[(self._time(), 1)] * 3])
        topic = {"Name": name, "Partitions": [{"PartitionIndex": index, "Timestamp": time}]}
        request = {"ReplicaId": -1, "IsolationLevel": self._dice.randrange(2), "Topics": [topic]}
        is_unstable = request["IsolationLevel"] == 1 and any(partition in it.written for it in self._producers)
        self._note("highest timestamp of a hidden record", time == -3 and (is_unstable or partition in self._trimmed))
        yield Call("ListOffsets", request, partition, EVERY_VERSION[first_version:])
        self.events.discard("highest timestamp of a hidden record")

    def _trim(self) -> Calls:
        name, index = partition = self._partition()
        topic = {"Name": name, "Partitions": [{"PartitionIndex": index, "Offset": self._dice.randint(-2, 5)}]}
        self._trimmed.add(partition)
        self._note("trim in a transaction", any(it.is_open and partition in it.written for it in self._producers))
        yield Call("DeleteRecords", {"Topics": [topic], "TimeoutMs": LONG_MS}, partition)

    def _offsets(self, group: str, by: Producer | None = None) -> list[Message]:
        name, index = partition = self._partition()
        self._note(
            "overlapping commits", any((group, partition) in it.staged for it in self._producers if it is not by)
        )
        if by:
            by.staged.add((group, partition))
        offset = {"CommittedOffset": self._dice.randrange(9), "CommittedMetadata": self._mostly("note", "", None)}
        return [{"Name": name, "Partitions": [{"PartitionIndex": index, **offset}]}]

    def _transact(self) -> Calls:
        producer, group = self._dice.choice(self._producers[1:]), self._dice.choice(self._groups)
        fields = producer.fields()
        match self._dice.randrange(8):
            case 0:
                yield from self._initialize(producer)
                yield Call("EndTxn", {**fields, "Committed": True}, versions=producer.versions(5))
            case 1 | 2:
                if not producer.is_modern:
                    yield Call("AddOffsetsToTxn", {**fields, "GroupId": group})
                member, generation = self._members.get(group, ("", -1))
                fields |= {"GroupId": group, "MemberId": member, "GenerationId": generation}
                fields["Topics"], producer.is_open = self._offsets(group, producer), True
                staged = yield Call("TxnOffsetCommit", fields, versions=producer.versions(5))
                is_refused = staged["Topics"][0]["Partitions"][0]["ErrorCode"] != 0
                self._note("refused first write", is_refused and producer.is_modern and not producer.written)
            case _:
                producer.adopt(
                    (yield Call("EndTxn", {**fields, "Committed": self._flag()}, None, producer.versions(5)))
                )

    def _inspect_producers(self) -> Calls:
        name, index = partition = self._partition()
        transaction = self._dice.choice(self._producers).transactional_id or f"{self._prefix}missing"
        listed = {
            "StateFilters": self._dice.choice([[], ["Ongoing"], ["Empty", "Lost"]]),
            "TransactionalIdPattern": self._prefix + self._mostly(".*", "n.w", "ol", "("),
        }
        calls = [
            Call("DescribeProducers", {"Topics": [{"Name": name, "PartitionIndexes": [index]}]}, partition),
            Call("DescribeTransactions", {"TransactionalIds": [transaction]}),
            Call("ListTransactions", listed, versions=EVERY_VERSION[2:]),
        ]
        yield self._dice.choice(calls)

    def _sender(self, group: str) -> tuple[Any, int]:
        member, generation = self._members.get(group, ("", -1))
        return self._mostly((member, generation), ("stranger", 1), (member, generation + 7))

    def _join(self, group: str) -> Calls:
        topic = self._topics[0].encode()
        subscription = struct.pack(f">hih{len(topic)}si", 0, 1, len(topic), topic, -1)
        request = {
            "GroupId": group,
            "ProtocolType": "consumer",
            "Protocols": [{"Name": "range", "Metadata": subscription}],
        }
        timeouts = {"SessionTimeoutMs": self._mostly(LONG_MS, 1), "RebalanceTimeoutMs": LONG_MS}
        joined = yield Call("JoinGroup", {**request, **timeouts, "MemberId": self._members.get(group, [""])[0]})
        if joined["ErrorCode"] == MEMBER_ID_REQUIRED:
            joined = yield Call("JoinGroup", {**request, **timeouts, "MemberId": joined["MemberId"]})
        if joined["ErrorCode"] == 0:
            self._has_subscribed = True
            member, generation = self._members[group] = joined["MemberId"], joined["GenerationId"]
            sync = {"GroupId": group, "MemberId": member, "GenerationId": generation}
            sync |= {"ProtocolType": "consumer", "ProtocolName": "range"}
            yield Call("SyncGroup", {**sync, "Assignments": [{"MemberId": member, "Assignment": bytes(10)}]})

    def _membership(self) -> Calls:
        group = self._dice.choice(self._groups)
        member, generation = self._sender(group)
        sender = {"GroupId": group, "MemberId": member or "stranger"}
        match self._dice.randrange(3):
            case 0:
                yield from self._join(group)
            case 1:
                yield Call("Heartbeat", {**sender, "GenerationId": generation})
            case 2:
                yield Call("LeaveGroup", {**sender, "Members": [{"MemberId": sender["MemberId"]}]})
                if member != "stranger":
                    self._members.pop(group, None)

    def _commit(self) -> Calls:
        group = self._dice.choice(self._groups)
        member, generation = self._sender(group)
        sender = {"GroupId": group, "MemberId": member, "GenerationIdOrMemberEpoch": generation}
        yield Call("OffsetCommit", {**sender, "Topics": self._offsets(group)})

    def _administer_group(self) -> Calls:
        group, (name, index) = self._dice.choice(self._groups), self._partition()
        wanted = {"GroupId": group, "Topics": self._dice.choice([None, [{"Name": name, "PartitionIndexes": [index]}]])}
        fetch = {**wanted, "Groups": [wanted], "RequireStable": self._flag()}
        deleted = [{"Name": name, "Partitions": [{"PartitionIndex": index}]}]
        calls = [
            *[Call("OffsetFetch", fetch, versions=EVERY_VERSION[2:])] * 4,
            *[Call("DescribeGroups", {"Groups": [group], "IncludeAuthorizedOperations": self._flag()})] * 2,
            Call("ConsumerGroupDescribe", {"GroupIds": [group]}),
            Call("ListGroups", {"StatesFilter": self._dice.choice([[], ["Stable"], ["empty"]])}),
            Call("OffsetDelete", {"GroupId": group, "Topics": deleted}),
            Call("DeleteGroups", {"GroupsNames": [group]}),
        ]
        call, is_staged = self._dice.choice(calls), any(group in dict(it.staged) for it in self._producers)
        self._note("deletion in a transaction", is_staged and "Delete" in call.api)
        self._note("deleted group", call.api == "DeleteGroups")
        yield call

    def _inspect_cluster(self) -> Calls:
        group = self._groups[0]
        calls = [
            Call("DescribeCluster", {"IncludeClusterAuthorizedOperations": self._flag()}),
            Call("FindCoordinator", {"Key": group, "CoordinatorKeys": [group]}),
            Call("ListConfigResources", {"ResourceTypes": [self._dice.choice([TOPIC, 16, 32, 3])]}),
            Call("DescribeClientQuotas", {"Components": [{"EntityType": "user", "MatchType": 2, "Match": None}]}),
            Call("ListPartitionReassignments", {}),
        ]
        yield self._dice.choice(calls)
