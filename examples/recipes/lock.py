"""Adds a line to a report under a lock. Argument: the line."""

import os
import sys

from quorate import Client

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")

with Client(NODES) as client, client.keyspace().lock("nightly", ttl_s=10) as lock:
    report = lock.keyspace.get("report")
    before = report.text if report.exists else ""
    lock.keyspace.put("report", f"{before}{sys.argv[1]}\n")
    print("written with token", lock.token)
