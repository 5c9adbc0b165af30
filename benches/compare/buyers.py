"""The compared workload: buyers at every node check whether a seat is free, and take it if it is. All want the same
seats.

In a keyspace with compares, a buyer takes a seat only if it is still free. In other keyspaces the buyer overwrites
it.
"""

import asyncio
import collections
import time
from dataclasses import dataclass, field

from asking import LOST, Nodes

BUYERS_PER_NODE = 2
TIMEOUT_S = 1.0
PAUSE_S = 0.02
SEATS_PER_S, SEATS_WANTED = 25, 5
"""Number of new seats per second, and number of newest seats among which each buyer chooses."""


@dataclass
class Asked:
    """One request of a buyer."""

    node: int
    began: float
    ended: float
    answered: bool


@dataclass
class Market:
    """The results of all buyers of one run."""

    keyspace: str
    compares: bool
    nodes: Nodes
    run: str
    asked: list = field(default_factory=list)
    sold: collections.defaultdict = field(default_factory=lambda: collections.defaultdict(list))
    """For each seat, the times at which its sales were confirmed to buyers."""
    found_free: list = field(default_factory=list)
    """Pairs of a seat and the start of a read that found the seat free."""

    async def ask(self, home, method, seat, body=b"", headers=()):
        """Returns the status of the response; None without a response, or if the node could not serve the request. A
        buyer whose own node is down uses the next one.
        """
        path, began = f"/v1/keyspaces/{self.keyspace}/keys/{self.run}-{seat}", time.monotonic()
        answered, status, count = False, None, len(self.nodes.addresses)
        for node in [(home + step) % count for step in range(count)]:
            try:
                status, said = await self.nodes.ask(node, method, path, body, headers, TIMEOUT_S)
                answered = status in (200, 201, 412) or b'"KEY_NOT_FOUND"' in said
            except ConnectionError:
                continue
            except LOST:
                pass
            break
        self.asked.append(Asked(home, began, time.monotonic(), answered))
        return status if answered else None

    async def buy(self, home, name, began, until, dice):
        """Runs one buyer."""
        while (now := time.monotonic()) < until:
            seat = int((now - began) * SEATS_PER_S) + dice.randrange(SEATS_WANTED)
            if await self.ask(home, "GET", seat) == 404:
                self.found_free.append((seat, now))
                headers = ["If-None-Match: *"] if self.compares else []
                if await self.ask(home, "PUT", seat, name.encode(), headers) in (200, 201):
                    self.sold[seat].append(time.monotonic())
            await asyncio.sleep(PAUSE_S)

    def sold_twice(self, since, until):
        """Of the seats first sold in this period, returns the number that several buyers got, and the number of all."""
        seats = [told for told in self.sold.values() if since <= min(told) < until]
        return sum(len(told) > 1 for told in seats), len(seats)

    def missed(self, since, until):
        """Of the reads that began in this period and found a seat free, returns the number that missed an earlier
        sale, and the number of all.
        """
        reads = [(seat, began) for seat, began in self.found_free if since <= began < until]
        return sum(seat in self.sold and min(self.sold[seat]) < began for seat, began in reads), len(reads)


async def trade(market, seconds, dice):
    """Runs all buyers for this number of seconds."""
    began = time.monotonic()
    homes = [home for home in range(len(market.nodes.addresses)) for _ in range(BUYERS_PER_NODE)]
    await asyncio.gather(
        *(market.buy(home, f"buyer-{number}", began, began + seconds, dice) for number, home in enumerate(homes))
    )
