"""Parts of backups.py: consumers continue on another cluster, and each order has its effect exactly once."""

import argparse
import itertools
import shutil
from collections import Counter
from collections.abc import Callable
from random import Random

from load import Customer, drained, findings

import harness
from backup_cluster import BackupSite, Cli, repeating
from cluster import wait_until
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
    return Kafka(",".join("{}:{}".format(*site.cluster.kafka_address(node)) for node in range(site.cluster.nodes)))


def shop_of(site: BackupSite) -> Shop:
    return Shop(site.client().keyspace(), "shop")


def begin_kafka(kafka: Kafka) -> None:
    """Leaves a group in the middle of a topic, and a transaction open."""
    send(kafka.producer(), kafka.create("events"), EVENTS)
    with kafka.consumer("readers") as consumer:
        consumer.subscribe(["events"])
        equal([checked(message).value() for message in consumer.consume(CONSUMED, WAIT_S)], EVENTS[:CONSUMED])
        consumer.commit(asynchronous=False)
    producer = kafka.transactional("till", {"transaction.timeout.ms": TRANSACTION_TIMEOUT_MS})
    producer.begin_transaction()
    send(producer, "events", [b"open"])


def continue_kafka(kafka: Kafka) -> None:
    """A transaction that is still open would hide the new record."""
    send(kafka.producer(), "events", [b"new"])
    rest = [*EVENTS[CONSUMED:], b"new"]
    with kafka.consumer("readers") as consumer:
        consumer.subscribe(["events"])
        equal([checked(message).value() for message in consumer.consume(len(rest), WAIT_S)], rest)
    equal(kafka.values("events", settings={"isolation.level": "read_uncommitted"}), [*EVENTS, b"open", b"new"])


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
    binary: str, folder: str, nodes: int, back_up: Callable[[BackupSite], object], restore: Callable[[Cli], object]
) -> str:
    with BackupSite(binary, folder, "old", nodes=3) as old:
        begin_kafka(kafka_of(old))
        before = sell(old, lambda: back_up(old))
    shutil.rmtree(old.cluster.folder)
    with BackupSite(binary, folder, "new", nodes) as new:
        restore(new.cli)
        continue_kafka(kafka_of(new))
        return continue_selling(new, before)


def orders(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    def back_up(site: BackupSite) -> None:
        report = site.cli.json("backup all.qbk")
        equal((report["omitted"], report["may_lack"]), ([], []))

    return survive(options.binary, folder, 5, back_up, lambda cli: cli.run("restore all.qbk"))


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

    with S3Server(folder) as s3:
        return survive(
            options.binary, folder, 1, back_up, lambda cli: s3.given_to(cli).run(f"restore --from {REPOSITORY}")
        )


PARTS: dict[str, harness.Part] = {"orders": orders, "orders-s3": orders_s3}
