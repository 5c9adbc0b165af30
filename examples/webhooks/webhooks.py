"""A shop that stores each order together with its webhooks, and a worker that sends them.

usage: webhooks.py [--endpoints http://127.0.0.1:7400,...]
"""

import argparse
import json
from collections.abc import Sequence
from typing import Any

import httpx
from quorate import Client, Job, Keyspace, Worker, txn

HANDLERS = 8


class Shop:
    """The orders, the webhooks and the books of one shop. All their names start with the shop's name."""

    def __init__(self, keyspace: Keyspace, name: str) -> None:
        self.keyspace, self.name = keyspace, name
        self.webhooks, self.senders = f"{name}.webhooks", keyspace.group(f"{name}.senders")

    def create(self, **contract: Any) -> None:
        """Creates the stream unless it exists. It keeps each job until the job is finished."""
        retention = {"cleanup": ["consumed"], "groups": [self.senders.name]}
        self.keyspace.stream(self.webhooks).create({**retention, **contract})

    def place(self, order: str, urls: Sequence[str]) -> None:
        """Stores an order and a job for each URL, or nothing. A repeated call has no effect."""
        key = f"{self.name}/order/{order}"
        jobs = [txn.append(self.webhooks, json.dumps({"order": order, "url": url})) for url in urls]
        self.keyspace.transact(when=[txn.absent(key)], then=[txn.put(key, "placed"), *jobs])


class Sender:
    """The handler of the jobs. It has no state, so any number of processes can run, pause and crash."""

    def __init__(self, shop: Shop, transport: httpx.BaseTransport | None = None) -> None:
        self.shop = shop
        self._http = httpx.Client(timeout=30, trust_env=False, transport=transport)

    def send(self, job: Job) -> None:
        """Calls the webhook. An exception means a later attempt."""
        webhook = job.json()
        # The call can repeat, so the receiver gets a key that is the same in each attempt.
        key = f"{job.stream}/{job.partition}/{job.offset}"
        response = self._http.post(webhook["url"], content=webhook["order"], headers={"Idempotency-Key": key})
        response.raise_for_status()
        self.book(job, txn.increment(f"{self.shop.name}/sent/{webhook['order']}"))

    def book(self, job: Job, entry: txn.Operation) -> None:
        """Writes the entry and finishes the job in one transaction, unless another worker has taken the job."""
        job.finish(then=[entry])

    def worker(self, **options: Any) -> Worker:
        """Returns the worker for `send`."""
        return self.shop.senders.worker(self.shop.webhooks, time_limit_s=60, **options)

    def serve(self, **options: Any) -> None:
        """Sends webhooks until a signal."""
        self.worker(**options).run(self.send, concurrency=HANDLERS)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--endpoints", default="http://127.0.0.1:7400,http://127.0.0.1:7401,http://127.0.0.1:7402")
    with Client(parser.parse_args().endpoints) as client:
        served = Shop(client.keyspace(), "shop")
        served.create()
        Sender(served).serve()
