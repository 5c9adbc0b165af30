"""Fetches a ticket and its customer in one round trip. Argument: the ticket's key."""

import os
import sys

from quorate import Client, Follow

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")

with Client(NODES) as client:
    found = client.keyspace().follow([sys.argv[1]], Follow("/customer", "customer/"))
    for step in found.steps:
        for entry in step:
            print(entry.key)
