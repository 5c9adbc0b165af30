"""Saves a setting with one client, and reads it with another. Argument: the theme."""

import os
import sys

from quorate import Client

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")

with Client(NODES) as writer:
    writer.keyspace().put("theme/ann", sys.argv[1])
    cookie = writer.session.export()

with Client(NODES) as reader:
    reader.session.join(cookie)
    print(reader.keyspace().get("theme/ann", read="causal").text)
