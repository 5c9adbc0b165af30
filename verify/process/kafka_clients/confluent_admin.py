"""Admin calls of confluent-kafka."""

from confluent_kafka import OFFSET_INVALID, ConsumerGroupTopicPartitions, TopicCollection, TopicPartition
from confluent_kafka.admin import (
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
    ResourceType,
)

from brokers import Brokers
from parts import WAIT_S, equal
from rdkafka import numbered, refused, result, send


def cluster(brokers: Brokers) -> None:
    described = brokers.kafka.admin.describe_cluster().result(WAIT_S)
    equal(
        {node.id: (node.host, node.port) for node in described.nodes},
        {n: brokers.cluster.kafka_address(n) for n in range(brokers.cluster.nodes)},
    )
    equal(described.controller.id, brokers.cluster.wait_leader())


def topics(brokers: Brokers) -> None:
    kafka, admin = brokers.kafka, brokers.kafka.admin
    result(admin.create_topics([NewTopic("managed", 9)], validate_only=True))
    topic = kafka.create("managed", 2)
    for error, invalid in {
        "TOPIC_ALREADY_EXISTS": NewTopic(topic, 2),
        "TOPIC_EXCEPTION": NewTopic("no spaces", 1),
        "INVALID_PARTITIONS": NewTopic("invalid", 2000),
        "INVALID_REPLICATION_FACTOR": NewTopic("invalid", 1, brokers.cluster.nodes + 1),
        "INVALID_CONFIG": NewTopic("invalid", 1, config={"no.such.setting": "1"}),
    }.items():
        with refused(error):
            result(admin.create_topics([invalid]))
    result(admin.create_partitions([NewPartitions(topic, 3)]))
    with refused("INVALID_PARTITIONS"):
        result(admin.create_partitions([NewPartitions(topic, 2)]))
    kafka.wait_partitions(topic, 3)
    described = result(admin.describe_topics(TopicCollection([topic])))
    equal([len(partition.replicas) for partition in described.partitions], [3] * 3)

    send(kafka.producer(), topic, [b"of the deleted topic"], partition=0)
    result(admin.delete_topics([topic]))
    with refused("UNKNOWN_TOPIC_OR_PART"):
        result(admin.delete_topics([topic]))
    equal(kafka.values(kafka.create(topic)), [])
    assert str(result(admin.describe_topics(TopicCollection([topic]))).topic_id) != str(described.topic_id)


def configs(brokers: Brokers) -> None:
    admin = brokers.kafka.admin
    config = {"retention.ms": "3600000", "cleanup.policy": "compact", "min.insync.replicas": "2"}
    topic = brokers.kafka.create("configured", config=config)
    change = ConfigEntry("retention.ms", "7200000", incremental_operation=AlterConfigOpType.SET)
    result(admin.incremental_alter_configs([ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[change])]))
    described = result(admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]))
    equal({name: described[name].value for name in config}, {**config, "retention.ms": "7200000"})
    contract = brokers.api("GET", f"streams/{topic}")["contract"]
    equal((contract["retention_s"], contract["cleanup"]), (7200, ["compact"]))


def records(brokers: Brokers) -> None:
    kafka, admin = brokers.kafka, brokers.kafka.admin
    topic, producer = kafka.create("trimmed"), kafka.producer()
    for values, time_ms in ((numbered(6), 1000), ([b"newest"], 3000), ([b"last"], 2000)):
        send(producer, topic, values, timestamp=time_ms)
    equal(result(admin.delete_records([TopicPartition(topic, 0, 5)])).low_watermark, 5)
    for spec, offset in ((OffsetSpec.earliest(), 5), (OffsetSpec.max_timestamp(), 6), (OffsetSpec.latest(), 8)):
        equal(result(admin.list_offsets({TopicPartition(topic, 0): spec})).offset, offset)
    equal([message.offset() for message in kafka.read(topic, start=0)], [5, 6, 7])


def group_offsets(brokers: Brokers) -> None:
    kafka, admin = brokers.kafka, brokers.kafka.admin
    topic = kafka.create("rewound")
    send(kafka.producer(), topic, numbered(10))
    for offset in (8, 2):
        change = ConsumerGroupTopicPartitions("rewound", [TopicPartition(topic, 0, offset, "note")])
        result(admin.alter_consumer_group_offsets([change]))
        listed = result(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("rewound")]))
        equal([(each.topic, each.offset, each.metadata) for each in listed.topic_partitions], [(topic, offset, "note")])
    groups = admin.list_consumer_groups().result(WAIT_S)
    equal(([group.group_id for group in groups.valid].count("rewound"), groups.errors), (1, []))
    result(admin.delete_consumer_groups(["rewound"]))
    with refused("GROUP_ID_NOT_FOUND"):
        result(admin.delete_consumer_groups(["rewound"]))
    equal(kafka.committed("rewound", topic), OFFSET_INVALID)


PARTS = [cluster, topics, configs, records, group_offsets]
