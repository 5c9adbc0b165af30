"""Impatient shoppers: they give up on slow answers and send again, click twice, and change between two fronts.

They send every order once more after many other writes and several killed leaders.

Invariant: one charge per order, no overdraft, and the same answer to every retry, whatever nodes die.
"""

import argparse
import json
import pathlib
import random
import sys
import threading
import time
import uuid
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import httpx
from quorate import Client, Keyspace

from front import Front

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

# Opening balances. Eve's money ends after a few orders.
ACCOUNTS = {"ann": 10**9, "bob": 10_000, "eve": 100}
LEADER_KILLS = 3
# Most requests in a batch.
BATCH = 128
# Longest time for which an order may have no answer.
PATIENCE_S = 120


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
        self.orders[order] = self.dice.choice(list(ACCOUNTS)), self.dice.randrange(1, 100)
        for _ in range(2 if self.dice.random() < 0.2 else 1):
            self.insist(order)

    def repeat_all(self) -> None:
        """Sends every old order again."""
        for order in self.orders:
            self.insist(order)

    def insist(self, order: str) -> None:
        """Sends an order until it is answered, and fails if that takes longer than any outage of a load."""
        deadline = time.monotonic() + PATIENCE_S
        while failure := self.send(order):
            assert time.monotonic() < deadline, f"order {order} has no answer after {PATIENCE_S} s: {failure}"

    def send(self, order: str) -> str | None:
        """Stores the answer, or returns the reason why there was no answer."""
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
        except httpx.TransportError as error:
            return repr(error)
        if answer.status_code == 503:
            return answer.text
        assert answer.status_code in (201, 402), f"no retry can help: {answer.text}"
        self.answers[order].append(answer.text)
        return None


def write_others(nodes: list[str], run: str, count: int) -> None:
    """Writes other keys of the same keyspace, each time under a new idempotency key."""

    def put(number: int) -> dict[str, object]:
        path, headers = f"/v1/keyspaces/default/keys/other/{number % 1000}", {"Idempotency-Key": f"{run}-{number}"}
        return {"method": "PUT", "path": path, "headers": headers, "text": run}

    def write_batch(first: int) -> None:
        left = [put(number) for number in range(first, min(first + BATCH, count))]

        def is_written() -> bool:
            try:
                response = http.post(f"{random.choice(nodes)}/v1/batch", json={"requests": left}).raise_for_status()
            except httpx.HTTPError:
                return False
            answers = zip(left, response.json()["answers"], strict=True)
            left[:] = [request for request, answer in answers if answer["status"] not in (200, 201)]
            return not left

        fire.wait_until("a batch of other writes", is_written, seconds=120)

    with httpx.Client(headers=fire.login_headers(), trust_env=False) as http, ThreadPoolExecutor(8) as pool:
        list(pool.map(write_batch, range(0, count, BATCH)))


def number_at(bank: Keyspace, key: str) -> int:
    """The number in a key, or 0."""
    entry = bank.get(key)
    return int(entry.text) if entry.exists else 0


def findings(bank: Keyspace, run: str, shoppers: list[Shopper], revenue_before: int) -> list[str]:
    """Returns the violations of the invariant."""
    wrong, paid = [], Counter[str]()
    left = {account: number_at(bank, f"account/{run}/{account}") for account in ACCOUNTS}
    for shopper in shoppers:
        for order, (account, amount) in shopper.orders.items():
            if json.loads(shopper.answers[order][0])["paid"]:
                paid[account] += amount
            elif amount <= left[account]:
                wrong.append(f"order {order} of {amount} was declined, but {account} has {left[account]}")
            if len(set(shopper.answers[order])) != 1:
                wrong.append(f"order {order} was answered differently: {shopper.answers[order]}")
    for account, opening in ACCOUNTS.items():
        if not 0 <= left[account] == opening - paid[account]:
            wrong.insert(0, f"{account} had {opening}, paid for {paid[account]}, and has {left[account]}")
    if (revenue := number_at(bank, "revenue") - revenue_before) != paid.total():
        wrong.insert(0, f"the paid orders total {paid.total()}, and the revenue is {revenue}")
    return wrong


def main() -> int:
    """Sells for a while, then compares."""
    own = argparse.ArgumentParser(add_help=False)
    own.add_argument("--other-writes", type=int, default=1000, help="writes before the orders are repeated [1000]")
    given = fire.options(__doc__, "--without-keys", "shoppers take a new key for every try: they pay twice", own)
    run, kills = f"{given.seed:08x}", Counter[str]()
    print(f"seed {given.seed}")
    with fire.nodes(given, kills) as nodes, Client(nodes) as client:
        bank = client.keyspace()
        revenue = number_at(bank, "revenue")
        for account, opening in ACCOUNTS.items():
            bank.put(f"account/{run}/{account}", str(opening))
        fronts = [Front(0, bank), Front(0, bank)]
        for front in fronts:
            threading.Thread(target=front.serve_forever, daemon=True).start()
        addresses = [f"http://127.0.0.1:{front.server_port}" for front in fronts]
        dice = random.Random(given.seed)
        shoppers = [Shopper(addresses, run, random.Random(dice.random()), given.broken) for _ in range(given.clients)]
        orders, _ = fire.at_once(given.clients, given.seconds, lambda number: shoppers[number].buy())
        wanted = kills["leader"] + LEADER_KILLS if given.under_fire else 0
        write_others(nodes, run, given.other_writes)
        fire.wait_until("the kills of leaders", lambda: kills["leader"] >= wanted, seconds=120)
        with ThreadPoolExecutor(given.clients) as pool:
            list(pool.map(Shopper.repeat_all, shoppers))
        for front in fronts:
            front.shutdown()
            front.server_close()
        sent = sum(shopper.sent for shopper in shoppers)
        said = f"{orders} orders, {orders / given.seconds:.0f}/s, sent {sent} times; {given.other_writes} other writes"
        return fire.verdict(said, findings(bank, run, shoppers, revenue))


if __name__ == "__main__":
    sys.exit(main())
