"""Parts of backups.py: consumers continue on another cluster, and each order has its effect exactly once."""

import argparse
import itertools
import shutil
from collections import Counter
from collections.abc import Callable, Iterable
from random import Random

from confluent_kafka import KafkaException
from load import Customer, drained, findings

import harness
from backup_cluster import BackupSite, repeating
from harness.cluster import Cluster, wait_until
from harness.ports import KAFKA
from parts import WAIT_S, equal
from pipeline import PARTITIONS, Shop, Worker
from rdkafka import Kafka, checked, numbered, send
from s3_server import REPOSITORY, S3Server

CUSTOMERS = 4
EVENTS, CONSUMED = numbered(10), 4
# The open transaction cannot end by its timeout during the test.
TRANSACTION_TIMEOUT_MS = 900_000
# A command gives up on a dead S3 server in about a minute.
GIVE_UP_S = 120


def kafka_of(site: BackupSite) -> Kafka:
    return kafka_at(site.cluster, range(site.cluster.nodes))


def kafka_at(cluster: Cluster, nodes: Iterable[int]) -> Kafka:
    settings = {}
    if root := cluster.root:
        settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
        settings |= {"sasl.username": root.user, "sasl.password": root.token}
    return Kafka(",".join(cluster.address(node, KAFKA) for node in nodes), settings)


def shop_of(site: BackupSite) -> Shop:
    return Shop(site.client().keyspace(), "shop")


def begin_kafka(kafka: Kafka) -> list[bytes]:
    """Leaves a group in the middle of a topic, and a transaction open. Returns the transaction's records."""
    send(kafka.producer(), kafka.create("events"), EVENTS)
    with kafka.consumer("readers") as consumer:
        consumer.subscribe(["events"])
        equal([checked(message).value() for message in consumer.consume(CONSUMED, WAIT_S)], EVENTS[:CONSUMED])
        consumer.commit(asynchronous=False)
    producer = kafka.transactional("till", {"transaction.timeout.ms": TRANSACTION_TIMEOUT_MS})
    producer.begin_transaction()
    with harness.check("open-transaction") as outcome:
        try:
            send(producer, "events", [b"open"])
        except KafkaException:
            # The record's report only says that it was purged. The commit raises the cause.
            producer.commit_transaction(WAIT_S)
            raise
    return [b"open"] if outcome.verdict == "passed" else []


def continue_kafka(kafka: Kafka, uncommitted: list[bytes]) -> None:
    """A transaction that is still open would hide the new record."""
    send(kafka.producer(), "events", [b"new"])
    rest = [*EVENTS[CONSUMED:], b"new"]
    with kafka.consumer("readers") as consumer:
        consumer.subscribe(["events"])
        equal([checked(message).value() for message in consumer.consume(len(rest), WAIT_S)], rest)
    equal(kafka.values("events", settings={"isolation.level": "read_uncommitted"}), [*EVENTS, *uncommitted, b"new"])


def sell(site: BackupSite, back_up: Callable[[], object]) -> list[tuple[Customer, int]]:
    """Takes a backup under load. Returns each customer with the number of its orders before the backup."""
    shop = shop_of(site)
    shop.create()
    customers = [Customer(shop_of(site), f"customer{number}") for number in range(CUSTOMERS)]
    workers = [Worker(shop_of(site), stage) for stage in shop.stages]
    with repeating(*(customer.buy for customer in customers), *(worker.step for worker in workers)):
        wait_until("all customers have orders", lambda: all(customer.placed for customer in customers), WAIT_S)
        wait_until("the first invoice", lambda: shop.keyspace.get("shop/revenue").exists, WAIT_S)
        before = [(customer, len(customer.placed)) for customer in customers]
        back_up()
    return before


def continue_selling(site: BackupSite, before: list[tuple[Customer, int]]) -> str:
    shop = shop_of(site)
    saved = Counter(record.key for partition in range(PARTITIONS) for record in shop.orders.scan(partition))
    for customer, acknowledged in before:
        count = saved[customer.name]
        assert count >= acknowledged, f"{customer.name} has {count} orders, and had {acknowledged} before the backup"
        # The customer repeats its last order in the backup, which must have no effect, and places a new order.
        customer.shop, customer.placed = shop, dict(itertools.islice(customer.placed.items(), count - 1))
        customer.buy()
        customer.buy()
    workers = [Worker(shop, stage) for stage in shop.stages]
    wait_until("all records are committed", lambda: drained(shop, workers), 2 * WAIT_S)
    equal(findings(shop, [customer for customer, _ in before]), [])
    return f"{saved.total()} orders are paid and invoiced once on {site.cluster.nodes} of formerly 3 nodes"


def survive(
    binary: str,
    folder: str,
    nodes: int,
    back_up: Callable[[BackupSite], object],
    restore: Callable[[BackupSite], object],
) -> str:
    with BackupSite(binary, folder, "old", nodes=3) as old:
        uncommitted, before = begin_kafka(kafka_of(old)), None
        with harness.check("exactly-once"):
            before = sell(old, lambda: back_up(old))
        if before is None:
            back_up(old)
    shutil.rmtree(old.cluster.folder)
    with BackupSite(binary, folder, "new", nodes) as new:
        restore(new)
        continue_kafka(kafka_of(new), uncommitted)
        return "Kafka's consumer continues" if before is None else continue_selling(new, before)


def orders(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    def back_up(site: BackupSite) -> None:
        report = site.cli.json("backup all.qbk")
        equal((report["omitted"], report["may_lack"]), ([], []))

    return survive(options.binary, folder, 5, back_up, lambda site: site.cli.run(site.restore_line("all.qbk")))


def orders_s3(options: argparse.Namespace, folder: str, dice: Random) -> str:
    def back_up(site: BackupSite) -> None:
        cli, line = s3.given_to(site.cli), f"backup --to {REPOSITORY}"
        first = cli.json(line)["repository"]["id"]
        site.add_records("scans", 20, dice)
        with s3.midway(cli, line, "pieces") as process:
            s3.kill()
            _, errors = process.communicate(timeout=GIVE_UP_S)
        assert process.returncode == 1 and "earlier backups are unchanged" in errors, (process.returncode, errors)
        s3.start()
        equal([backup["id"] for backup in cli.json(f"repository list {REPOSITORY}")["backups"]], [first])
        cli.run(line)
        equal(cli.json(f"repository check {REPOSITORY}")["backups"], 2)

    def restore(site: BackupSite) -> None:
        s3.given_to(site.cli).run(site.restore_line(f"--from {REPOSITORY}"))

    with S3Server(folder) as s3:
        return survive(options.binary, folder, 1, back_up, restore)


PARTS: dict[str, harness.Part] = {"orders": orders, "orders-s3": orders_s3}
