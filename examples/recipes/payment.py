"""Charges an order once. Arguments: order, account, amount."""

import os
import sys

from quorate import Client, Keyspace, txn

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")


def charge(bank: Keyspace, order: str, account: str, amount: int) -> str:
    if amount <= 0:
        return "declined"
    funds, paid = f"balance/{account}", f"paid/{order}"
    done = bank.transact(
        when=[txn.absent(paid), txn.at_least(funds, amount)],
        then=[txn.increment(funds, -amount), txn.put(paid, str(amount))],
    )
    return "paid" if done.succeeded or bank.get(paid).exists else "declined"


with Client(NODES) as client:
    print(charge(client.keyspace(), sys.argv[1], sys.argv[2], int(sys.argv[3])))
