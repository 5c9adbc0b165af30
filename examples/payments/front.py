"""An HTTP front for payments: `POST /charges` with an `Idempotency-Key` charges once, however often it is sent.

usage: front.py [--port 8080] [--endpoints http://127.0.0.1:7400,...]
"""

import argparse
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from quorate import Client, IdempotencyKeyReusedError, InvalidArgumentError, Keyspace, QuorateError, txn


def charge(bank: Keyspace, order: str, account: str, amount: int) -> tuple[dict[str, Any], bool]:
    """Takes the money once, if the balance covers it. A repeated order returns the first response and True.

    The check, both balances and the memory of the order are one step, so a crash leaves nothing to clean up.
    """
    funds = f"account/{account}"
    done = bank.transact(
        when=[txn.at_least(funds, amount)],
        then=[txn.increment(funds, -amount), txn.increment("revenue", amount)],
        idempotency_key=order,
    )
    told = {"order": order, "account": account, "amount": amount, "paid": done.succeeded}
    if done.succeeded:
        told["balance"] = done.answers[0].number
    return told, done.receipt.deduplicated


class Front(ThreadingHTTPServer):
    """Keeps nothing itself: any number of fronts can serve the same shoppers, and each may die at any moment."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, port: int, bank: Keyspace) -> None:
        super().__init__(("127.0.0.1", port), Charges)
        self.bank = bank

    def handle_error(self, request: object, client_address: object) -> None:
        """A shopper who hung up is no error: the charge stands, and its answer is kept for the next try."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)  # type: ignore[arg-type]


class Charges(BaseHTTPRequestHandler):
    """One request."""

    protocol_version = "HTTP/1.1"
    server: Front

    def do_POST(self) -> None:
        """Charges, or says what is known."""
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        order = self.headers.get("Idempotency-Key", "").strip('"')
        try:
            said = json.loads(body)
            account, amount = str(said["account"]), int(said["amount"])
        except ValueError, KeyError, TypeError:
            return self.answer(400, {"error": 'the body is {"account": "ann", "amount": 5}'})
        if not 0 < amount < 1 << 63:
            return self.answer(400, {"error": "the amount must be positive, and fit 63 bits"})
        if self.path != "/charges" or not order:
            return self.answer(400, {"error": "POST /charges, with an Idempotency-Key of your order"})
        try:
            told, again = charge(self.server.bank, order, account, amount)
        except IdempotencyKeyReusedError:
            return self.answer(422, {"error": f"order {order} was another charge"})
        except InvalidArgumentError as error:
            return self.answer(400, {"error": str(error), "charged": error.applied})
        except QuorateError as error:
            # Not even `unknown` is a problem: the shopper sends the same order again.
            return self.answer(503, {"error": str(error), "charged": error.applied}, {"Retry-After": "1"})
        return self.answer(201 if told["paid"] else 402, told, {"Idempotent-Replayed": str(again).lower()})

    def answer(self, status: int, said: dict[str, Any], headers: dict[str, str] | None = None) -> None:
        """As JSON."""
        body = json.dumps(said).encode() + b"\n"
        self.send_response(status)
        for name, value in {**(headers or {}), "Content-Type": "application/json"}.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        """Quiet."""


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=8080)
    parser.add_argument("--endpoints", default="http://127.0.0.1:7400,http://127.0.0.1:7401,http://127.0.0.1:7402")
    given = parser.parse_args()
    with Client(given.endpoints.split(",")) as client, Front(given.port, client.keyspace()) as front:
        print(f"charges at http://127.0.0.1:{given.port}/charges")
        front.serve_forever()
