#!/usr/bin/env python3
"""Tests that a keyspace with few requests keeps its latency while another one gets more requests than its contract
allows.

usage: failures/isolation.py BINARY [--seconds N] [--rounds N] [--ratio X] [--p99-ratio X] [--requests-per-s N]

`quorate bench` measures writes and reads of one client at a fixed rate, first alone, then beside 256 clients that
write to another keyspace without a pause. The contract of that keyspace has `requests_per_s`; 0 leaves the limit out,
and the test then fails. All processes share this machine, so other work on it changes the results. The test therefore
alternates both cases, and compares the medians of their rounds.
"""

import json
import statistics
import subprocess
import sys
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import Cluster

RATE = 100
BUSY_CLIENTS = 256

# Milliseconds by operation and percentile, such as "read p99".
Latencies = dict[str, float]


def command(binary, cluster, keyspace, clients, seconds, *more):
    endpoints = ",".join(cluster.endpoints())
    return [
        binary,
        "bench",
        "--json",
        "--endpoints",
        endpoints,
        "--keyspace",
        keyspace,
        "--clients",
        str(clients),
        "--seconds",
        str(seconds),
        *more,
    ]


def latencies(binary: str, cluster: Cluster, seconds: int) -> Latencies:
    asked = command(binary, cluster, "quiet", 1, seconds, "--rate", str(RATE))
    ran = subprocess.run(asked, capture_output=True, text=True, timeout=20 * seconds + 60, check=True)
    found = json.loads(ran.stdout)
    reports = found["results"] if isinstance(found, dict) else found
    return {f"{it['operation']} {rank}": it[f"{rank}_ms"] for it in reports for rank in ("p50", "p99")}


def latencies_beside_load(binary: str, cluster: Cluster, seconds: int) -> Latencies:
    load = command(binary, cluster, "busy", BUSY_CLIENTS, 100 * seconds)
    busy = subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        measured = latencies(binary, cluster, seconds)
        assert busy.poll() is None, "the load ended before the measurement"
        return measured
    finally:
        busy.kill()
        busy.wait()


def medians(rounds: list[Latencies]) -> Latencies:
    return {name: statistics.median(measured[name] for measured in rounds) for name in rounds[0]}


def described(alone: Latencies, beside: Latencies) -> str:
    return "ms alone / beside: " + ", ".join(f"{name} {alone[name]:.1f} / {beside[name]:.1f}" for name in alone)


def isolation(options, scratch, _dice):
    with Cluster(options.binary, f"{scratch}/data") as cluster:
        limit = {"requests_per_s": options.requests_per_s} if options.requests_per_s else {}
        for keyspace, contract in (("quiet", {}), ("busy", limit)):
            assert cluster.ask(0, "PUT", f"/v1/keyspaces/{keyspace}", body=json.dumps(contract))[0] == 201
        rounds_alone, rounds_beside = [], []
        for _ in range(options.rounds):
            rounds_alone.append(latencies(options.binary, cluster, options.seconds))
            rounds_beside.append(latencies_beside_load(options.binary, cluster, options.seconds))
            print(f"      {described(rounds_alone[-1], rounds_beside[-1])}", flush=True)
    alone, beside = medians(rounds_alone), medians(rounds_beside)
    said = described(alone, beside)
    for name in alone:
        ratio = options.p99_ratio if name.endswith("p99") else options.ratio
        assert beside[name] <= ratio * alone[name], f"{name} rises more than {ratio} times; {said}"
    return said


def arguments(parser):
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--ratio", type=float, default=1.5, help="allowed rise of a median")
    # A few slow syncs or preemptions decide a p99, which differs by a factor of two between equal rounds. On two
    # processors, a load without the limit raises it at least four times.
    parser.add_argument("--p99-ratio", type=float, default=3, help="allowed rise of a p99")
    parser.add_argument("--requests-per-s", type=int, default=200)


if __name__ == "__main__":
    harness.main("isolation", __doc__, isolation, arguments)
