"""A web application that uses its client at import, which `gunicorn --preload` runs before it forks."""

import atexit
import multiprocessing
import os
from collections.abc import Callable

from quorate import Client

client = Client()
atexit.register(client.close)
keys = client.keyspace(os.environ["KEYSPACE"])
keys.get("warm")
all_workers = multiprocessing.get_context("fork").Barrier(int(os.environ["WEB_CONCURRENCY"]))


def application(environ: dict[str, str], start_response: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    all_workers.wait(30)
    values = {keys.get(environ["QUERY_STRING"]).value or b"absent" for _ in range(20)}
    keys.counter("requests").increment()
    start_response("200 OK", [])
    return sorted(values)
