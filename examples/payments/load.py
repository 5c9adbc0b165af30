"""Impatient shoppers: they give up on slow answers and send again, click twice, and change between two fronts.

Invariant: one charge per order, and the same answer to every retry, whatever nodes die.
"""

from __future__ import annotations

import pathlib
import random
import sys
import threading
import uuid
from collections import Counter, defaultdict

import httpx
from quorate import Client, Keyspace

from front import Front

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

ACCOUNTS = ["ann", "bob", "eve"]


class Shopper:
    """Sends each order until it is answered."""

    def __init__(self, fronts: list[str], run: str, dice: random.Random, broken: bool) -> None:
        self.fronts, self.run, self.dice, self.broken = fronts, run, dice, broken
        self.http = httpx.Client(trust_env=False)
        self.orders: dict[str, tuple[str, int]] = {}
        self.answers: defaultdict[str, list[str]] = defaultdict(list)
        self.sent = 0

    def buy(self) -> None:
        """One order, sometimes clicked twice."""
        order = f"{self.run}-{uuid.UUID(int=self.dice.getrandbits(128))}"
        self.orders[order] = self.dice.choice(ACCOUNTS), self.dice.randrange(1, 100)
        for _ in range(2 if self.dice.random() < 0.2 else 1):
            while not self.send(order):
                pass

    def send(self, order: str) -> bool:
        """Whether there was an answer in time."""
        account, amount = self.orders[order]
        key = str(uuid.uuid4()) if self.broken else order
        self.sent += 1
        try:
            answer = self.http.post(
                f"{self.dice.choice(self.fronts)}/charges",
                json={"account": f"{self.run}/{account}", "amount": amount},
                headers={"Idempotency-Key": key},
                timeout=self.dice.choice([0.05, 0.5, 5.0]),
            )
        except httpx.TransportError:
            return False
        if answer.status_code == 201:
            self.answers[order].append(answer.text)
        return answer.status_code == 201


def findings(bank: Keyspace, run: str, shoppers: list[Shopper]) -> list[str]:
    """Returns the violations of the invariant."""
    wrong, owed = [], Counter[str]()
    for shopper in shoppers:
        for order, (account, amount) in shopper.orders.items():
            owed[account] += amount
            if len(set(shopper.answers[order])) != 1:
                wrong.append(f"order {order} was answered differently: {shopper.answers[order]}")
    for item in bank.scan(f"charged/{run}-"):
        if item.text != "1":
            wrong.append(f"{item.key} was charged {item.text} times")
    for account, amount in owed.items():
        charged = int(bank.get(f"account/{run}/{account}").text)
        if charged != amount:
            wrong.append(f"{account} ordered for {amount} and was charged {charged}")
    return wrong


def main() -> int:
    """Sells for a while, then compares."""
    given = fire.options(__doc__, "--without-keys", "shoppers take a new key for every try: they pay twice")
    run = f"{given.seed:08x}"
    print(f"seed {given.seed}")
    with fire.nodes(given) as nodes, Client(nodes) as client:
        bank = client.keyspace()
        fronts = [Front(0, bank), Front(0, bank)]
        for front in fronts:
            threading.Thread(target=front.serve_forever, daemon=True).start()
        addresses = [f"http://127.0.0.1:{front.server_port}" for front in fronts]
        dice = random.Random(given.seed)
        shoppers = [Shopper(addresses, run, random.Random(dice.random()), given.broken) for _ in range(given.clients)]
        orders, _ = fire.at_once(given.clients, given.seconds, lambda number: shoppers[number].buy())
        for front in fronts:
            front.shutdown()
            front.server_close()
        sent = sum(shopper.sent for shopper in shoppers)
        said = f"{orders} orders, {orders / given.seconds:.0f}/s, sent {sent} times"
        return fire.verdict(said, findings(bank, run, shoppers))


if __name__ == "__main__":
    sys.exit(main())
