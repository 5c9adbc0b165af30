"""Orders flow through streams to payments and invoices. Each order is charged once and invoiced once.

usage: pipeline.py [--endpoints http://127.0.0.1:7400,...]
"""

import argparse
import contextlib
import json
import sys
from collections import Counter
from collections.abc import Callable, Sequence

from quorate import Client, Delivery, Keyspace, NewRecord, QuorateError, Record, txn

PARTITIONS = 4
LEASE_S = 1.0
BATCH = 50
"""Most records of one delivery. Each needs up to two of a transaction's 1,024 operations."""
Effect = Callable[[Sequence[Record]], list[txn.Operation]]


class Shop:
    """The streams and keys of one shop. All their names start with the shop's name."""

    def __init__(self, keyspace: Keyspace, name: str) -> None:
        self.keyspace, self.name = keyspace, name
        self.orders = keyspace.stream(f"{name}.orders")
        self.payments = keyspace.stream(f"{name}.payments")
        self.invoices = keyspace.stream(f"{name}.invoices")
        self.stages: dict[str, Effect] = {self.orders.name: self._charge, self.payments.name: self._invoice}
        """The effect of the records of each input stream."""

    def create(self, delivery: str = "exactly_once") -> None:
        """Creates the streams unless they exist."""
        for stream in (self.orders, self.payments, self.invoices):
            stream.create({"partitions": PARTITIONS, "delivery": delivery})

    def place(self, order: str, customer: str, amount: int) -> None:
        """Appends an order once, however often the call is repeated. The key keeps a customer's orders in sequence."""
        record = NewRecord(json.dumps({"order": order, "amount": amount}), key=customer)
        self.orders.append(record, idempotency_key=f"{self.name}/{order}")

    def _charge(self, orders: Sequence[Record]) -> list[txn.Operation]:
        # A transaction may change each key only once.
        totals = Counter[str]()
        for order in orders:
            totals[f"{self.name}/charged/{order.key}"] += order.json()["amount"]
        payments = [txn.append(self.payments.name, NewRecord(order.value, key=order.key)) for order in orders]
        return [*(txn.increment(key, total) for key, total in totals.items()), *payments]

    def _invoice(self, payments: Sequence[Record]) -> list[txn.Operation]:
        invoices = [txn.append(self.invoices.name, NewRecord(paid.value, key=paid.key)) for paid in payments]
        return [txn.increment(f"{self.name}/revenue", sum(paid.json()["amount"] for paid in payments)), *invoices]


class Worker:
    """A consumer of one stage. It has no state, so any number of workers can run, pause and crash."""

    def __init__(self, shop: Shop, stage: str) -> None:
        self.effect = shop.stages[stage]
        self.consumer = shop.keyspace.group(shop.name).consumer(stage, lease_s=LEASE_S)

    def poll(self, wait_s: float) -> Delivery | None:
        """Returns the next records."""
        return self.consumer.poll(limit=BATCH, wait_s=wait_s)

    def process(self, delivery: Delivery) -> None:
        """Applies the effect and commits the offset in one transaction, unless another worker has done so."""
        self.consumer.transact(delivery, then=self.effect(delivery.records))

    def step(self) -> None:
        """Processes one delivery, if there is one."""
        if delivery := self.poll(wait_s=0.1):
            self.process(delivery)


def serve(shop: Shop) -> None:
    """Runs both stages until the process ends."""
    shop.create()
    workers = [Worker(shop, stage) for stage in shop.stages]
    while True:
        try:
            for worker in workers:
                worker.step()
        except QuorateError as error:
            # An unknown outcome needs no repair: the next poll starts at the offset that was really committed.
            if error.applied != "unknown":
                raise
            print(error, file=sys.stderr)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoints", default="http://127.0.0.1:7400,http://127.0.0.1:7401,http://127.0.0.1:7402")
    with Client(parser.parse_args().endpoints.split(",")) as client, contextlib.suppress(KeyboardInterrupt):
        serve(Shop(client.keyspace(), "shop"))
