"""A desk that quotes prices. A quote has a version and an expiry, and accepting it checks both, in one step.

usage: desk.py [--endpoints http://127.0.0.1:7400,...]     (sets a price, quotes it, and accepts it twice)
"""

import argparse
import uuid
from dataclasses import dataclass

from quorate import Client, Keyspace, txn

QUOTE_S = 1.0
"""For how long a quote can be accepted."""


@dataclass(frozen=True)
class Quote:
    """A price offered to a customer."""

    id: str
    pair: str
    price: str
    version: int
    """The revision of the price."""

    def key(self, kind: str) -> str:
        """The key of the quote, or of its order."""
        return key(self.pair, f"{kind}/{self.id}")


def key(pair: str, name: str) -> str:
    """A key of a currency pair. The tag keeps a pair in one shard, whose revisions order its prices and orders."""
    return f"{{{pair}}}/{name}"


def publish(desk: Keyspace, pair: str, price: str) -> int:
    """The market moves. Quotes of the price before can no longer be accepted."""
    revision = desk.put(key(pair, "price"), price).revision
    assert revision is not None
    return revision


def quote(desk: Keyspace, pair: str) -> Quote:
    """The price now: a strong read, so never one that was replaced before it began.

    The store lets the quote expire, by its own clock: customers' clocks, and this machine's, have no say.
    """
    price = desk.get(key(pair, "price"), read="strong")
    offer = Quote(str(uuid.uuid4()), pair, price.text, price.mod_revision)
    lease = desk.lease(QUOTE_S, keep_alive=False)
    lease.grant()
    desk.put(offer.key("quote"), offer.price, lease=lease)
    return offer


def accept(desk: Keyspace, offer: Quote, *, recheck: bool = True) -> bool:
    """Orders at the quoted price, if the quote still lives and the price is still that version.

    Between the check and the order there is no time in which either could change.
    """
    checks = [txn.exists(offer.key("quote")), txn.unchanged(key(offer.pair, "price"), offer.version)]
    done = desk.transact(
        when=checks if recheck else [],
        then=[txn.put(offer.key("order"), offer.price), txn.delete(offer.key("quote"))],
    )
    return done.succeeded


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoints", default="http://127.0.0.1:7400,http://127.0.0.1:7401,http://127.0.0.1:7402")
    with Client(parser.parse_args().endpoints.split(",")) as client:
        keyspace = client.keyspace()
        publish(keyspace, "EURUSD", "1.0842")
        first = quote(keyspace, "EURUSD")
        print("quoted", first.price, "accepted:", accept(keyspace, first))
        second = quote(keyspace, "EURUSD")
        publish(keyspace, "EURUSD", "1.0850")
        print("quoted", second.price, "and the price moved; accepted:", accept(keyspace, second))
