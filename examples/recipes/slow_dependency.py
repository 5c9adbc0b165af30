"""Reads a price in bounded time, and marks a fallback. Argument: the key."""

import sys

from quorate import BulkheadPolicy, Client, QuorateError

with Client(deadline_s=2, bulkhead=BulkheadPolicy(running_max=8, waiting_max=8)) as client:
    prices = client.keyspace()
    try:
        print(prices.get(sys.argv[1]).text)
    except QuorateError:
        price = prices.get(sys.argv[1], read="bounded(3600s)")
        print(price.text, "(may be out of date)")
