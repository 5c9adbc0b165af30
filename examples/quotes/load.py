"""A market that moves, and customers who think before they accept, some for too long.

Invariant: no quote is older than the last price that was committed before it was asked for; and at the moment of each
order its quote was alive and its price was the price. The check uses the store's history.
"""

import pathlib
import random
import sys
import time

from quorate import Client, Keyspace

from desk import QUOTE_S, Quote, accept, key, publish, quote

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire


class Market:
    """Client 0 moves the price; the others are customers."""

    def __init__(self, desk: Keyspace, pair: str, dice: random.Random, recheck: bool) -> None:
        self.desk, self.pair, self.dice, self.recheck = desk, pair, dice, recheck
        self.committed = publish(desk, pair, "1.0000")
        self.accepted: list[Quote] = []
        self.refused = 0
        self.stale: list[str] = []

    def work(self, client: int) -> None:
        """One move, or one customer."""
        if client == 0:
            time.sleep(self.dice.uniform(0.05, 0.4))
            # On a slow machine, moves from the start could outdate every quote.
            if self.accepted:
                self.committed = publish(self.desk, self.pair, f"{self.dice.uniform(1, 1.2):.4f}")
            return
        newest = self.committed
        offer = quote(self.desk, self.pair)
        if offer.version < newest:
            self.stale.append(f"quoted revision {offer.version} after {newest} was committed")
        time.sleep(QUOTE_S * 2 if self.dice.random() < 0.05 else self.dice.uniform(0, 0.2))
        if accept(self.desk, offer, recheck=self.recheck):
            self.accepted.append(offer)
        else:
            self.refused += 1


def findings(market: Market) -> list[str]:
    """Returns the violations of the invariant."""
    wrong = list(market.stale)
    for offer in market.accepted:
        order = market.desk.get(offer.key("order"))
        before = order.create_revision - 1
        price = market.desk.get(key(offer.pair, "price"), revision=before)
        if price.mod_revision != offer.version or order.text != price.text:
            wrong.append(f"ordered at {order.text} when the price was {price.text}")
        if not market.desk.get(offer.key("quote"), revision=before).exists:
            wrong.append(f"ordered at {order.text} by a quote that had expired")
    return wrong


def main() -> int:
    """Trades for a while, then reads the history."""
    given = fire.options(__doc__, "--without-recheck", "accept whatever was quoted, however long ago")
    print(f"seed {given.seed}")
    with fire.nodes(given) as nodes, Client(nodes) as client:
        market = Market(client.keyspace(), f"{given.seed:08x}", random.Random(given.seed), not given.broken)
        _, failed = fire.at_once(given.clients, given.seconds, market.work)
        accepted = len(market.accepted)
        said = f"{accepted} quotes accepted; {market.refused} refused, too old or expired; {failed} calls failed"
        wrong = findings(market)
        if not accepted and not wrong:
            print(f"{said}\nthe run shows nothing, since it has no order to check")
            return 2
        return fire.verdict(said, wrong)


if __name__ == "__main__":
    sys.exit(main())
