"""Reads a price in bounded time, and marks a fallback. Argument: the key."""

import os
import sys

from quorate import Client, QuorateError

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")

with Client(NODES, deadline_s=2) as client:
    prices = client.keyspace()
    try:
        print(prices.get(sys.argv[1]).text)
    except QuorateError:
        price = prices.get(sys.argv[1], read="bounded(3600s)")
        print(price.text, "(may be out of date)")
