"""Charges an order once. Arguments: order, account, amount."""

import os
import sys

from quorate import Client, Keyspace, txn

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")


def charge(bank: Keyspace, order: str, account: str, amount: int) -> str:
    funds, paid = f"balance/{account}", f"paid/{order}"
    while True:
        # The balance is read first, so the order's own payment cannot cause a decline.
        balance = bank.get(funds)
        if bank.get(paid).exists:
            return "paid"
        if not balance.exists or not 0 < amount <= int(balance.text):
            return "declined"
        done = bank.transact(
            when=[txn.absent(paid), txn.unchanged(funds, balance.mod_revision)],
            then=[txn.increment(funds, -amount), txn.put(paid, str(amount))],
        )
        if done.succeeded:
            return "paid"


with Client(NODES) as client:
    print(charge(client.keyspace(), sys.argv[1], sys.argv[2], int(sys.argv[3])))
