"""Adds each order's amount to the revenue once."""

import os

from quorate import Client, txn

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")

with Client(NODES) as client:
    shop = client.keyspace()
    billing = shop.group("billing").consumer("orders")
    while delivery := billing.poll(wait_s=0):
        total = sum(int(record.text) for record in delivery.records)
        billing.transact(delivery, then=[txn.increment("revenue", total)])
    print("revenue:", shop.get("revenue").text)
