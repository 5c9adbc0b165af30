"""Customers place orders while workers send their webhooks. Workers are paused and killed, and the receiver fails.

Invariant: each webhook of each order arrives, and is in the books once. Ends and stops only processes that it started.
"""

import contextlib
import pathlib
import random
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from multiprocessing.process import BaseProcess

from quorate import Client, Job, txn

from webhooks import Sender, Shop

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

PATIENCE_S = 30.0
LEASE_S = 1.5
WORKERS = 3
SUBSCRIBERS = ("/warehouse", "/accounting")


class SenderWithoutTransaction(Sender):
    """A handler that writes the books first, and finishes the job with its return."""

    def book(self, job: Job, entry: txn.Operation) -> None:
        """Writes the entry even if another worker has taken the job."""
        self.shop.keyspace.transact(then=[entry])


def work(nodes: list[str], name: str, broken: bool) -> None:
    """The program of a worker's process. Failed attempts are expected, so it does not log them."""
    with Client(nodes, deadline_s=PATIENCE_S) as client:
        sender = (SenderWithoutTransaction if broken else Sender)(Shop(client.keyspace(), name))
        sender.serve(lease_s=LEASE_S, on_error=lambda *_: None)


class Receiver(ThreadingHTTPServer):
    """The subscribers' server. It counts the calls of each webhook, and fails one in ten."""

    request_queue_size = 128

    def __init__(self, seed: int) -> None:
        super().__init__(("127.0.0.1", 0), Call)
        self.urls = [f"http://127.0.0.1:{self.server_port}{path}" for path in SUBSCRIBERS]
        self.accepted: list[tuple[str, str]] = []
        self.victim: BaseProcess | None = None
        """The worker to pause during its next call."""
        self._dice = random.Random(seed)

    def status(self, order: str, path: str) -> int:
        """Receives one call."""
        if victim := self.victim:
            fire.send_signal(victim, signal.SIGSTOP)
            self.victim = None
        elif self._dice.random() < 0.1:
            return 503
        self.accepted.append((order, path))
        return 204

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignores the broken connections of killed workers."""


class Call(BaseHTTPRequestHandler):
    """One request to the receiver."""

    server: Receiver

    def do_POST(self) -> None:
        """Responds to a complete request."""
        length = int(self.headers["Content-Length"])
        if len(order := self.rfile.read(length)) == length:
            self.send_response_only(self.server.status(order.decode(), self.path))
            self.end_headers()


@contextlib.contextmanager
def receiving(seed: int) -> Iterator[Receiver]:
    with Receiver(seed) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        yield receiver
        receiver.shutdown()


def is_drained(shop: Shop) -> bool:
    return not any(queue.waiting + queue.running + queue.retrying for queue in shop.senders.queues().queues)


def overtake(shop: Shop, workers: fire.Workers, receiver: Receiver) -> None:
    """Pauses a worker during a call, until another worker has finished the same job."""
    paused = receiver.victim = workers.start()
    shop.place("first", receiver.urls)
    fire.wait_until("a worker is paused", lambda: receiver.victim is None, PATIENCE_S)
    for _ in range(WORKERS):
        workers.start()
    fire.wait_until("another worker finishes the job", lambda: is_drained(shop), PATIENCE_S)
    fire.send_signal(paused, signal.SIGCONT)
    workers.end(paused, signal.SIGTERM)


def findings(shop: Shop, placed: list[str], receiver: Receiver) -> list[str]:
    """Returns the violations of the invariant."""
    orders, books = (fire.stored(shop.keyspace, f"{shop.name}/{kind}/") for kind in ("order", "sent"))
    calls = Counter(receiver.accepted)
    wrong = [f"order {order} was acknowledged, and is lost" for order in placed if order not in orders]
    wrong += [f"{path} was called for {order}, which is no order" for order, path in calls if order not in orders]
    for order in orders:
        wrong += [f"{path} was never called for order {order}" for path in SUBSCRIBERS if not calls[order, path]]
        if (sent := int(books.get(order, 0))) != len(SUBSCRIBERS):
            wrong.append(f"the books have {sent} webhooks of order {order}, which has {len(SUBSCRIBERS)}")
    return wrong


def main() -> int:
    """Sells for a while, waits for the last webhook, then compares."""
    given = fire.options(__doc__, "--without-transaction", "workers finish a job after its entry: some count twice")
    dice, name, placed = random.Random(given.seed), f"shop-{given.seed:08x}", ["first"]
    print(f"seed {given.seed}")
    with (
        fire.nodes(given) as nodes,
        Client(nodes, deadline_s=PATIENCE_S) as client,
        receiving(given.seed) as receiver,
        contextlib.closing(fire.Workers(work, nodes, name, given.broken)) as workers,
    ):
        shop, numbers = Shop(client.keyspace(), name), [0] * given.clients
        shop.create(backoff_ms=50, backoff_max_ms=500)
        overtake(shop, workers, receiver)

        def buy(customer: int) -> None:
            """Places the customer's next order, or the same order again if the last call failed."""
            shop.place(order := f"{customer}-{numbers[customer]}", receiver.urls)
            placed.append(order)
            numbers[customer] += 1
            time.sleep(0.02)

        fire.at_once(given.clients + 1, given.seconds, lambda n: buy(n - 1) if n else workers.crash_one(dice))
        # One more call settles an order whose outcome is unknown.
        for customer in range(given.clients):
            buy(customer)
        fire.wait_until("all jobs are finished", lambda: is_drained(shop), PATIENCE_S)
        repeated = len(receiver.accepted) - len(set(receiver.accepted))
        said = f"{len(placed)} orders, workers killed: {workers.kills}, calls repeated: {repeated}"
        return fire.verdict(said, findings(shop, placed, receiver))


if __name__ == "__main__":
    sys.exit(main())
