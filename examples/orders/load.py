"""Customers place orders while workers charge and invoice them. One worker of each stage is paused beyond its lease.

Invariant: every order has one payment and one invoice, in its customer's sequence, and the totals match the orders.
"""

import contextlib
import pathlib
import random
import sys
from collections import Counter

from quorate import Client, Delivery, FencedError

from pipeline import PARTITIONS, Shop, Worker

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

PATIENCE_S = 30.0


class WorkerWithoutTransaction(Worker):
    """A consumer that applies the effect first, and commits the offset in a second request."""

    def process(self, delivery: Delivery) -> None:
        """Learns that it has lost the partition only after the effect."""
        self.consumer.group.keyspace.transact(then=self.effect(delivery.records))
        with contextlib.suppress(FencedError):
            self.consumer.commit(delivery)


class Customer:
    """Places one order after another, and records the acknowledged orders with their amounts."""

    def __init__(self, shop: Shop, name: str) -> None:
        self.shop, self.name = shop, name
        self.placed: dict[str, int] = {}

    def buy(self) -> None:
        """Places the next order, or the same order again if the last call failed."""
        order = f"{self.name}-{len(self.placed)}"
        amount = random.Random(f"{self.shop.name}/{order}").randrange(1, 100)
        self.shop.place(order, self.name, amount)
        self.placed[order] = amount


def overtake(paused: Worker, other: Worker) -> None:
    """Pauses a worker after its poll, until another worker has processed the same records."""
    late, again = paused.poll(PATIENCE_S), other.poll(PATIENCE_S)
    assert late is not None
    assert again is not None
    assert late.records[0] == again.records[0]
    other.process(again)
    paused.process(late)


def drained(shop: Shop, workers: list[Worker]) -> bool:
    """Gives each worker a turn, and returns whether all records are committed."""
    for worker in workers:
        worker.step()
    return not any(partition.lag for partition in shop.keyspace.group(shop.name).describe().partitions)


def findings(shop: Shop, customers: list[Customer]) -> list[str]:
    """Returns the violations of the invariant."""
    wrong = []
    for stream in (shop.orders, shop.payments, shop.invoices):
        records = [record for partition in range(PARTITIONS) for record in stream.scan(partition)]
        for customer in customers:
            found = [record.json()["order"] for record in records if record.key == customer.name]
            if found != list(customer.placed):
                counts = Counter(found)
                odd = [f"order {order} {counts[order]} times" for order in customer.placed if counts[order] != 1]
                wrong.append(f"{stream.name} has {odd[0] if odd else f'the wrong sequence for {customer.name}'}")
    totals = {f"charged/{customer.name}": sum(customer.placed.values()) for customer in customers}
    stored = {item.key.removeprefix(f"{shop.name}/"): item.json() for item in shop.keyspace.scan(f"{shop.name}/")}
    for key, total in {**totals, "revenue": sum(totals.values())}.items():
        if stored.get(key) != total:
            wrong.append(f"{key} is {stored.get(key)}, but the orders add up to {total}")
    return wrong


def main() -> int:
    """Sells for a while, drains the streams, then compares."""
    given = fire.options(__doc__, "--without-transaction", "workers commit after the effect: customers pay twice")
    kind = WorkerWithoutTransaction if given.broken else Worker
    print(f"seed {given.seed}")
    with fire.nodes(given) as nodes, contextlib.ExitStack() as clients:

        def connect() -> Shop:
            """Gives a customer or worker its own client and retry budget, as a separate process would have."""
            client = clients.enter_context(Client(nodes, deadline_s=PATIENCE_S))
            return Shop(client.keyspace(), f"shop-{given.seed:08x}")

        shop = connect()
        # A stream with `exactly_once` would reject the separate commit.
        shop.create("at_least_once" if given.broken else "exactly_once")
        customers = [Customer(connect(), f"customer{number}") for number in range(given.clients)]
        pairs = [(kind(connect(), stage), kind(connect(), stage)) for stage in shop.stages]
        customers[0].buy()
        for pair in pairs:
            overtake(*pair)

        workers = [worker for pair in pairs for worker in pair]
        jobs = [*(customer.buy for customer in customers), *(worker.step for worker in workers)]
        fire.at_once(len(jobs), given.seconds, lambda number: jobs[number]())
        # One more call settles an order whose outcome is unknown.
        for customer in customers:
            customer.buy()
        fire.wait_until("all records are committed", lambda: drained(shop, workers), PATIENCE_S)
        orders = sum(len(customer.placed) for customer in customers)
        return fire.verdict(f"{orders} orders, {orders / given.seconds:.0f}/s", findings(shop, customers))


if __name__ == "__main__":
    sys.exit(main())
