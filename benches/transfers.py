#!/usr/bin/env python3
"""Measures transfers inside a shard, between two shards, and on one hot account.

Three nodes have a keyspace with six shards. A transfer compares a balance and changes two, under an idempotency key.
The shard of the second account decides, so a hot first account is held for each whole commit. The script prints the
medians of the rounds. It fails if a request fails, or if the accounts lose their total.
"""

import argparse
import asyncio
import base64
import json
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "verify" / "process"))

from rounds import alternate

from harness.cluster import Cluster, cpu_seconds
from harness.shapes import GROWN, SMALL

BANK = "/v1/keyspaces/bank"
ACCOUNTS = [f"account-{number}" for number in range(10_000)]
SHARDS = [[key for key in ACCOUNTS if GROWN.shard_of(key) == shard] for shard in range(GROWN.shards)]
HOT = SHARDS[0][0]
DICE = random.Random(0)
# Each load draws the two accounts of a transfer.
LOADS: dict[str, Callable[[], list[str]]] = {
    "inside a shard": lambda: DICE.sample(DICE.choice(SHARDS), 2),
    "between two shards": lambda: [DICE.choice(shard) for shard in DICE.sample(SHARDS, 2)],
    "to one account": lambda: [DICE.choice(DICE.choice(SHARDS[1:])), HOT],
    "from one account": lambda: [HOT, DICE.choice(DICE.choice(SHARDS[1:]))],
}


def request(source: str, target: str) -> bytes:
    compare = {"key": source, "target": "number", "result": "greater", "value": -(10**9)}
    changes = [{"increment": {"key": source, "by": -1}}, {"increment": {"key": target, "by": 1}}]
    body = json.dumps({"compares": [compare], "then": changes})
    key = f"~auto:{time.time_ns() // 10**6:011x}{DICE.getrandbits(80):020x}"
    head = f"POST {BANK}/txn HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: {key}\r\nContent-Length: {len(body)}"
    return f"{head}\r\nQuorate-Timeout-Ms: 30000\r\n\r\n{body}".encode()


async def client(address: tuple[str, int], load: str, until: float) -> list[float]:
    """Sends one transfer after another, and returns their latencies in seconds."""
    reader, writer = await asyncio.open_connection(*address)
    latencies = []
    while (began := time.monotonic()) < until:
        writer.write(request(*LOADS[load]()))
        head = await reader.readuntil(b"\r\n\r\n")
        body = await reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))
        assert b'"succeeded":true' in body, f"{load}: {body!r}"
        latencies.append(time.monotonic() - began)
    writer.close()
    return latencies


async def measure(options: argparse.Namespace, cluster: Cluster, load: str) -> list[float]:
    """Returns the figures of one row."""
    cpu, began = cpu_seconds(cluster.pids.values()), time.monotonic()
    addresses = [cluster.http_address(number % cluster.nodes) for number in range(options.clients)]
    clients = await asyncio.gather(*(client(address, load, began + options.seconds) for address in addresses))
    counts, latencies = list(map(len, clients)), [each * 1e3 for own in clients for each in own]
    rate, cpu_us = sum(counts) / (time.monotonic() - began), (cpu_seconds(cluster.pids.values()) - cpu) * 1e6
    return [rate, cpu_us / sum(counts), statistics.median(latencies), max(latencies), min(counts), max(counts)]


def total(cluster: Cluster) -> int:
    found, cursor = 0, ""
    while True:
        page = cluster.admin("GET", f"{BANK}/keys?values=true&limit=1000{cursor}")
        found += sum(int(base64.b64decode(item["value_base64"])) for item in page["items"])
        if not page["next"]:
            return found
        cursor = f"&cursor={page['next']}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="of each measurement")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="quorate-transfers-") as folder,
        Cluster(options.binary, folder, shape=SMALL, apis=()) as cluster,
    ):
        cluster.create_keyspace("bank", GROWN.contract())
        cluster.wait_placed()
        assert total(cluster) == 0
        runs = alternate(LOADS, options.rounds, lambda load: asyncio.run(measure(options, cluster, load)))
        assert total(cluster) == 0, "the accounts have lost their total"
    print("| transfers | per second | CPU µs | median ms | longest ms | fewest of a client | most of a client |")
    print("|---" + "|---:" * 6 + "|")
    rows = {load: [statistics.median(column) for column in zip(*rounds, strict=True)] for load, rounds in runs.items()}
    for load, figures in rows.items():
        print(f"| {load} | {' | '.join(f'{figure:,.0f}' for figure in figures)} |")
    ratio = rows["between two shards"][1] / rows["inside a shard"][1]
    print(f"\nA transfer between two shards takes {ratio:.2f} times the CPU time of one inside a shard.")


if __name__ == "__main__":
    main()
