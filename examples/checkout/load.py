"""Customers order, and then send their address, cancel, or never return. Workers are killed, and the bank fails.

Invariant: an order is paid and shipped once, or the customer keeps the money and the shop keeps the item. Ends only
processes that it started.
"""

import contextlib
import pathlib
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from quorate import Client, Run

from checkout import Checkout

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

PATIENCE_S = 45.0
LEASE_S = 1.5
ADDRESS_TIMEOUT_S = 2.0
WORKERS, HANDLERS = 2, 8
STOCK = {"tea": 100_000, "rare tea": 2}
FATES = ("answers", "stays away", "answers", "cancels", "is declined")
"""What each customer does with its orders, in turn."""


class CheckoutWithoutUndo(Checkout):
    """A function that never refunds."""

    def charge(self, run: Run) -> None:
        """Keeps the money even if the order fails later."""
        run.step("charge", lambda step: self.call_bank(step, f"/charge/{run.id}"))


def work(nodes: list[str], name: str, bank_url: str, broken: bool) -> None:
    """The program of a worker's process. Failed attempts are expected, so it does not log them."""
    with Client(nodes, deadline_s=PATIENCE_S) as client:
        shop = (CheckoutWithoutUndo if broken else Checkout)(client.keyspace(), name, bank_url, ADDRESS_TIMEOUT_S)
        shop.function.worker(lease_s=LEASE_S, on_error=lambda *_: None).run(concurrency=HANDLERS)


def fate(order: str) -> str:
    return FATES[int(order.split("-")[1]) % len(FATES)]


class Bank(ThreadingHTTPServer):
    """Acts once for each idempotency key. One in five first requests takes effect, and gets an error."""

    request_queue_size = 128

    def __init__(self, seed: int) -> None:
        super().__init__(("127.0.0.1", 0), Call)
        self.url, self.repeated = f"http://127.0.0.1:{self.server_port}", 0
        self.charges, self.refunds = Counter[str](), Counter[str]()
        self._keys, self._closed = set[str](), set[str]()
        self._dice, self._lock = random.Random(seed), threading.Lock()

    def status(self, key: str, action: str, order: str) -> int:
        """Receives one request. A refund closes the payment, so a charge that arrives late is declined."""
        with self._lock:
            if key in self._keys:
                self.repeated += 1
                return 204
            if action == "refund":
                self._closed.add(order)
                self.refunds[order] += bool(self.charges[order])
            elif order in self._closed or fate(order) == "is declined":
                return 402
            else:
                self.charges[order] += 1
            self._keys.add(key)
            return 503 if self._dice.random() < 0.2 else 204

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignores the broken connections of killed workers."""


class Call(BaseHTTPRequestHandler):
    """One request to `/ACTION/ORDER`."""

    server: Bank

    def do_POST(self) -> None:
        """Responds as the bank does."""
        self.send_response_only(self.server.status(self.headers["Idempotency-Key"], *self.path.split("/")[1:]))
        self.end_headers()


@contextlib.contextmanager
def banking(seed: int) -> Iterator[Bank]:
    with Bank(seed) as bank:
        threading.Thread(target=bank.serve_forever, daemon=True).start()
        yield bank
        bank.shutdown()


def buy(shop: Checkout, customer: int, number: int) -> None:
    """Places an order, and does what its fate says. Each call is safe to repeat."""
    order = f"{customer}-{number}"
    shop.place(order, "rare tea" if number % 3 == 2 else "tea", str(customer))
    time.sleep(0.2)
    if fate(order) == "cancels":
        shop.function.cancel(order)
    elif fate(order) != "stays away":
        shop.function.signal(order, "address", f"street {customer}")


def findings(shop: Checkout, states: dict[str, str], bank: Bank) -> list[str]:
    """Returns the violations of the invariant."""
    orders, stock, parcels = (fire.stored(shop.keyspace, f"{shop.name}/{k}/") for k in ("order", "stock", "parcels"))
    wrong = [f"{order} is an order without a run, or a run without an order" for order in orders.keys() ^ states]
    for order, state in states.items():
        books = bank.charges[order] - bank.refunds[order], int(parcels.get(order, 0))
        if books != ((1, 1) if state == "completed" else (0, 0)):
            wrong.append(f"order {order} is {state}, and has {books[0]} payments and {books[1]} parcels")
    sold = Counter(orders.get(order) for order in parcels)
    for item, initial in STOCK.items():
        if int(stock[item]) != initial - sold[item] or sold[item] > initial:
            wrong.append(f"of {initial} times {item}, {sold[item]} are shipped and {stock[item]} are in stock")
    return wrong


def main() -> int:
    """Sells for a while, waits for the last run, then compares."""
    given = fire.options(__doc__, "--without-undo", "a charge has no undo: failed orders keep their payments")
    dice, name, numbers = random.Random(given.seed), f"shop-{given.seed:08x}", [0] * given.clients
    print(f"seed {given.seed}")
    with (
        fire.nodes(given) as nodes,
        Client(nodes, deadline_s=PATIENCE_S) as client,
        banking(given.seed) as bank,
        contextlib.closing(fire.Workers(work, nodes, name, bank.url, given.broken)) as workers,
    ):
        shop = Checkout(client.keyspace(), name, bank.url)
        for item, count in STOCK.items():
            shop.keyspace.put(f"{name}/stock/{item}", str(count))
        for _ in range(WORKERS):
            workers.start()

        def visit(customer: int) -> None:
            buy(shop, customer, numbers[customer])
            numbers[customer] += 1

        fire.at_once(given.clients + 1, given.seconds, lambda n: visit(n - 1) if n else workers.crash_one(dice))
        # One more visit settles an order whose outcome is unknown. Further visits ensure an order of each fate.
        for customer in range(given.clients):
            for _ in range(max(len(FATES) - numbers[customer], 1)):
                visit(customer)
        placed = [f"{customer}-{number}" for customer, count in enumerate(numbers) for number in range(count)]
        states = fire.ended_runs(shop.function, placed, PATIENCE_S)
        ends = Counter(states.values())
        assert ends["completed"], "no order was shipped"
        said = (
            f"{len(placed)} orders, shipped: {ends['completed']}, failed: {ends['failed']}, cancelled: "
            f"{ends['cancelled']}, refunds: {bank.refunds.total()}, workers killed: {workers.kills}, "
            f"requests to the bank repeated: {bank.repeated}"
        )
        return fire.verdict(said, findings(shop, states, bank))


if __name__ == "__main__":
    sys.exit(main())
