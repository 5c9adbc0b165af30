"""Part of reshards.py: three examples keep running while their keyspace goes from 1 shard to 12, and then to 4."""

import argparse
import contextlib
import importlib
import os
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from random import Random
from unittest import mock

from load import Customer, drained, findings
from quorate import InvalidArgumentError, QuorateError

from backup_cluster import ROOT, BackupSite, repeating
from consumers import shop_of
from harness.cluster import wait_until
from parts import WAIT_S, equal
from pipeline import Worker
from resharding import held, shards_of

sys.path += [str(ROOT), str(ROOT / "examples/payments")]
# Each example has a module `load`.
payments, lock = (importlib.import_module(f"examples.{name}.load") for name in ("payments", "lock"))

CLIENTS = 2
# Each example completes so many operations with each number of shards.
OPERATIONS = 5


@dataclass
class Example:
    jobs: list[Callable[[], object]]
    completed: Callable[[], int]


@contextlib.contextmanager
def paying(site: BackupSite, dice: Random) -> Iterator[Example]:
    """At the end, every order is sent again, and must get its first response."""
    bank = site.client().keyspace()
    for account, opening in payments.ACCOUNTS.items():
        bank.put(f"account/run/{account}", str(opening))
    with payments.Front(0, bank) as front:
        threading.Thread(target=front.serve_forever, daemon=True).start()
        fronts = [f"http://127.0.0.1:{front.server_port}"]
        shoppers = [payments.Shopper(fronts, "run", Random(dice.random()), False) for _ in range(CLIENTS)]
        yield Example([shopper.buy for shopper in shoppers], lambda: sum(len(each.answers) for each in shoppers))
        # The shoppers have bought at the same time, so repeating in turns would take longer than the whole load.
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(payments.Shopper.repeat_all, shoppers))
        front.shutdown()
    equal(payments.findings(bank, "run", shoppers, 0), [])


@contextlib.contextmanager
def ordering(site: BackupSite) -> Iterator[Example]:
    """At the end, every order is placed again, which must have no effect."""
    shop = shop_of(site)
    shop.create()
    customers = [Customer(shop_of(site), f"customer{number}") for number in range(CLIENTS)]
    workers = [Worker(shop_of(site), stage) for stage in shop.stages]
    yield Example(
        [*(customer.buy for customer in customers), *(worker.step for worker in workers)],
        lambda: sum(len(customer.placed) for customer in customers),
    )
    for customer in customers:
        # One more call settles an order whose outcome is unknown.
        customer.buy()
        for order, amount in customer.placed.items():
            shop.place(order, customer.name, amount)
    wait_until("all records are committed", lambda: drained(shop, workers), WAIT_S)
    equal(findings(shop, customers), [])


@contextlib.contextmanager
def locking(site: BackupSite) -> Iterator[Example]:
    with mock.patch.dict(os.environ, site.cluster.client_environment()):
        workers = [lock.Worker(f"worker-{n}", "page", site.cluster.endpoints(), False, 0.05) for n in range(CLIENTS)]
    try:
        yield Example([], lambda: len(lock.tokens(workers, "wrote")))
    finally:
        for worker in workers:
            worker.end()
    equal(lock.findings(site.client().keyspace().get("page").text, workers), [])


def tolerant(job: Callable[[], object]) -> Callable[[], None]:
    """A call may fail during the pause, as in the examples' own loads. No call may become invalid."""

    def run() -> None:
        try:
            job()
        except InvalidArgumentError:
            raise
        except QuorateError:
            pass

    return run


def wait_progress(running: list[Example]) -> None:
    goals = [(example, example.completed() + OPERATIONS) for example in running]
    wait_until("all examples work", lambda: all(each.completed() >= goal for each, goal in goals), 2 * WAIT_S)


def examples(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site, contextlib.ExitStack() as stack:
        cli, cluster = site.cli, site.cluster
        cli.run("keyspace reshard default --shards 1")
        running = [stack.enter_context(example) for example in (paying(site, dice), ordering(site), locking(site))]
        with repeating(*(tolerant(job) for example in running for job in example.jobs)):
            wait_progress(running)
            with held(site, "--shards 12") as reshard:
                reshard.command.kill()
                cluster.crash(cluster.wait_leader())
                reshard.transaction.end()
            cli.run("keyspace reshard default --shards 12")
            cluster.wait_ready()
            wait_progress(running)
            with held(site, "--shards 4") as reshard:
                cluster.kill(victim := dice.randrange(cluster.nodes))
                reshard.finish()
            cluster.start(victim).wait_ready()
            wait_progress(running)
        equal(shards_of(site), 4)
        cluster.wait_same_hash()
    return "{} payments, {} orders and {} lines under a lock".format(*(each.completed() for each in running))
