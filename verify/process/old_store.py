#!/usr/bin/env python3
"""Fills a node of an earlier release, and migrates its store to format 4 beside a writer. The node is killed meanwhile.

The rows must match the state hash that the earlier release began, and keys keep their present and earlier values.
"""

import argparse
import itertools
import json
import os
import re
import sys
import time
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parent / "redis_clients"))

import harness
import resp
from api_clients import key_path
from cluster import Cluster, wait_until
from ports import REDIS
from recorded_load import LoadClient, RecordedLoad
from upgrade import finalize, restart

KEYS_PER_COMMAND = 100


def value(number: int, version: int) -> str:
    """Formats 1 to 3 store values above 64 bytes apart, and format 4 those above 4 KiB."""
    return f"{number}/{version}".ljust(5_000 if number % 1_000 == 0 else 200 if number % 10 == 0 else 40, ".")


def fill(servers: Cluster, keys: int, version: int) -> None:
    connection = resp.Connection(servers.port(0, REDIS))
    for first in range(0, keys, KEYS_PER_COMMAND):
        numbers = range(first, min(first + KEYS_PER_COMMAND, keys))
        (reply,) = connection.all(("MSET", *(word for at in numbers for word in (f"key-{at}", value(at, version)))))
        assert not isinstance(reply, resp.Error), reply


def copied_percent(servers: Cluster) -> int:
    warnings = " ".join(servers.ask_json(0, "/v1/status")["warnings"])
    found = re.search(r"state format 4 has copied (\d+) %", warnings)
    return int(found[1]) if found else 100


def verify(servers: Cluster) -> None:
    answer = servers.ask_json(0, "/v1/keyspaces/default/hash?verify=true", timeout=300)
    assert '"matches": true' in json.dumps(answer), answer


def write(servers: Cluster) -> LoadClient:
    """The detail is the put's time in seconds."""
    for number in itertools.count():
        began = time.monotonic()
        status = servers.ask(0, "PUT", key_path(f"new-{number}"), b"x")[0]
        yield "written" if status in (200, 201) else "failed", time.monotonic() - began


def old_store(options: argparse.Namespace, scratch: str, dice: Random) -> str:
    keys, replaced = options.keys, options.keys // 2
    with Cluster(os.path.abspath(options.old), scratch, nodes=1, apis=[REDIS]) as servers:
        fill(servers, keys, 1)
        revision = json.loads(servers.ask(0, "PUT", key_path("mark"), b"x")[2])["revision"]
        fill(servers, replaced, 2)
        restart(servers, 0, options.binary)
        assert not list(servers.data_dir(0).glob("run-*")), "the old release could not return"
        assert finalize(servers, 0)[0] == 200
        began = time.monotonic()
        wait_until("the first rows are copied", lambda: copied_percent(servers) > 0, 120)
        killed_at = copied_percent(servers)
        servers.kill(0)
        servers.start(0).wait_ready()
        with RecordedLoad(write(servers), pause_s=0.01) as load:
            wait_until("all rows are copied", lambda: load.details("written") and copied_percent(servers) == 100, 900)
        took_s = time.monotonic() - began
        assert not load.details("failed") and list(servers.data_dir(0).glob("run-*"))
        verify(servers)
        for number in [0, *dice.sample(range(keys), 300)]:
            for query, version in [("", 2 if number < replaced else 1), (f"?revision={revision}", 1)]:
                assert servers.ask(0, "GET", key_path(f"key-{number}") + query)[2] == value(number, version).encode()
        slowest_ms = 1_000 * max(load.details("written"))
        return f"{keys} keys in {took_s:.0f} s, with a kill at {killed_at} %; the slowest put took {slowest_ms:.0f} ms"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", required=True, help="the binary of an earlier release")
    parser.add_argument("--keys", type=int, default=100_000, help="number of keys; half are replaced [100000]")


if __name__ == "__main__":
    harness.main("old_store", __doc__, old_store, arguments)
