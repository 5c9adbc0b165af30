"""A shop sells from one stock in town and on an island. The island is cut off, and the demand exceeds the stock.

Invariant: every order gets a final answer, and the confirmed orders plus the remaining pieces equal the delivery.
"""

import pathlib
import random
import sys
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from quorate import Client, Keyspace

from till import CONTRACT, Till

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

import fire

DELIVERED, RESERVED = 40, 10
ORDERS = (21, 28)
"""Range of the number of orders at each site. The stock is enough for either site, but not for both."""


def deliver(town: Keyspace, island: Keyspace, product: str) -> tuple[Till, Till]:
    """Stocks a product, reserves the island's share, and returns the tills of both sites."""
    home = island.client.endpoints[-1]
    town.counter(product).increment(DELIVERED)
    island.counter(product).reservation(home).reserve(RESERVED)
    for node in island.client.endpoints:
        # A node can only spend or sell what its replica has received.
        fire.wait_until(
            "the island has the delivery", lambda node=node: island.counter(product).reservation(node).get().holders
        )
    return Till(town, product), Till(island, product, home)


def sell(sites: fire.Sites, till: Till, clients: int, dice: random.Random) -> None:
    """Takes one site's orders, and kills a node of the site in between."""
    with ThreadPoolExecutor(clients) as customers:
        orders = [customers.submit(till.sell, str(uuid.uuid4())) for _ in range(dice.randint(*ORDERS))]
        dice.choice(orders).result()
        sites.crash(dice.choice(till.stock.client.endpoints))
        for order in orders:
            order.result()


def findings(island: Till, orders: Counter[str]) -> list[str]:
    """Compares the answers that customers got with the store's count."""
    assert island.share is not None
    fire.wait_until("all writes have outcomes", lambda: not any(island.stock.provisional.pending()))
    left = island.counter.get(read="strong").value + island.share.get().available
    wrong = [f"{orders['waiting']} orders have no final answer"] if orders["waiting"] else []
    if left < 0 or orders["confirmed"] + left != DELIVERED:
        wrong.append(f"{DELIVERED} pieces were delivered, {orders['confirmed']} are sold, and {left} are left")
    return wrong


def main() -> int:
    """Sells one product per partition until the time is over."""
    given = fire.options(
        __doc__, "--without-reconciliation", "provisional orders count as confirmed: the shop oversells"
    )
    print(f"seed {given.seed}")
    dice, total, provisional, wrong = random.Random(given.seed), Counter[str](), 0, []
    with fire.two_sites(given) as sites, Client(sites.majority) as near, Client(sites.minority) as far:
        fire.create(sites.majority + sites.minority, "shop", CONTRACT)
        until = time.monotonic() + given.seconds
        while not total or time.monotonic() < until:
            tills = deliver(near.keyspace("shop"), far.keyspace("shop"), str(uuid.uuid4()))
            with sites.cut(), ThreadPoolExecutor() as pool:
                for site in [
                    pool.submit(sell, sites, till, given.clients, random.Random(dice.random())) for till in tills
                ]:
                    site.result()
            for till in tills:
                provisional += len(till.waiting)
                if given.broken:
                    till.orders.update(dict.fromkeys(till.waiting, "confirmed"))
                else:
                    till.settle()
            orders = Counter[str](status for till in tills for status in till.orders.values())
            wrong += findings(tills[1], orders)
            total += orders
            differences = tills[1].stock.differences
            differences.acknowledge_through(differences.list())
    statuses = ", ".join(f"{count} {status}" for status, count in total.most_common())
    return fire.verdict(f"{total.total()} orders, {provisional} of them provisional at first: {statuses}", wrong)


if __name__ == "__main__":
    sys.exit(main())
