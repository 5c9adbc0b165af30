"""Books a seat, provisionally if the site is cut off. Arguments: seat, guest."""

import os
import sys

from quorate import Client, ProvisionalError

NODES = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7400").split(",")

with Client(NODES) as client:
    try:
        client.keyspace("seats").put(sys.argv[1], sys.argv[2])
        print("confirmed")
    except ProvisionalError as provisional:
        print("waiting:", provisional.write.id)
