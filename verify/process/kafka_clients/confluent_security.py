"""SASL over TLS with confluent-kafka."""

from pathlib import Path

from confluent_kafka import KafkaError
from confluent_kafka.admin import (
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)

from brokers import MECHANISMS, Brokers
from harness.cluster import wait_until
from parts import WAIT_S, equal
from rdkafka import Kafka, Settings, result, send
from wire import Connection, batch, closes, encode, produce_request


def rejected(kafka: Kafka, topic: str, settings: Settings) -> None:
    """Expects that a producer with these settings cannot log in."""
    errors: list[KafkaError] = []
    producer = kafka.producer({**settings, "error_cb": errors.append})
    producer.produce(topic, b"rejected")

    def failed() -> bool:
        assert producer.flush(0.1), "the record was sent"
        return any(error.name() == "_AUTHENTICATION" for error in errors)

    wait_until("a failed login", failed, WAIT_S)
    producer.purge()


def mechanisms(brokers: Brokers) -> None:
    kafka = brokers.kafka
    topic = kafka.create("mechanisms")
    for mechanism in MECHANISMS:
        chosen = {"sasl.mechanism": mechanism}
        send(kafka.producer(chosen), topic, [mechanism.encode()])
        for wrong in ("sasl.password", "sasl.username"):
            rejected(kafka, topic, {**chosen, wrong: "wrong"})
    with Connection(
        brokers.cluster.kafka_address(brokers.cluster.wait_leader()), authority=brokers.authority
    ) as anonymous:
        closes(anonymous, encode(produce_request(topic, batch([b"anonymous"]))))
    equal(kafka.values(topic), [mechanism.encode() for mechanism in MECHANISMS])


def users(brokers: Brokers) -> None:
    """Kafka's admin calls and the command line manage the same users."""
    kafka = brokers.kafka
    topic, login = kafka.create("users"), {"sasl.username": "bob"}
    credential = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 5000)
    upsertion = UserScramCredentialUpsertion("bob", credential, brokers.password.encode())
    result(kafka.admin.alter_user_scram_credentials([upsertion]))
    described = kafka.admin.describe_user_scram_credentials(["bob"])
    assert isinstance(described, dict)
    equal([each.iterations for each in result(described).scram_credential_infos], [5000])
    if brokers.cluster.root:
        brokers.cluster.grant(
            "user:bob", [{"action": "write", "keyspace": "default", "kind": "streams", "prefix": topic}]
        )
    send(kafka.producer(login), topic, [b"accepted"])
    brokers.cli("kafka", "user", "remove", "bob")
    rejected(kafka, topic, login)
    if brokers.cluster.root:
        deleted_credentials(brokers, topic)


def deleted_credentials(brokers: Brokers, topic: str) -> None:
    """A stored user has a password beside its SCRAM credentials, and loses it with them."""
    kafka, login = brokers.kafka, {"sasl.username": "carl", "sasl.mechanism": "PLAIN"}
    password_file = Path(brokers.cluster.folder, "carl.pw")
    password_file.write_text(brokers.password)
    brokers.cli("user", "add", "carl", "--scram", f"--password-file={password_file}")
    brokers.cli("role", "grant", "user:carl", "write", "--keyspace=default")
    send(kafka.producer(login), topic, [b"accepted"])
    mechanisms = ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512
    result(kafka.admin.alter_user_scram_credentials([UserScramCredentialDeletion("carl", it) for it in mechanisms]))
    rejected(kafka, topic, login)


PARTS = [mechanisms, users]
