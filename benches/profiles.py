#!/usr/bin/env python3
"""Shows where the CPU time of three nodes goes, beside the time that each workload's target allows.

profiles.py QUORATE --etcd PATH [--workloads watch,redis-set-16,...] [--rounds 3] [--seconds 3]

`perf` samples the nodes under the loads of in_turn.py. Each sample counts for the function that was running. The
allowed time comes from runs of etcd or Redis, in turn with Quorate.

Needs `perf`, `redis-server`, `redis-benchmark`, and a binary with symbols. Ends only processes that it started.
"""

import argparse
import collections
import contextlib
import os
import re
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import types
from typing import Any

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path[:0] = [os.path.join(HERE, folder) for folder in ("vs-etcd", "vs-redis", "../verify/process")]

import in_turn

import etcd_servers
import vs_etcd
import vs_redis

# Targets for the throughput, relative to one Redis server that syncs every write, by the length of the pipeline.
REDIS_AIMS = {1: 0.5, 16: 0.6}
# The parts, each with the crates that belong to it.
PARTS = {
    "kernel": "",
    "HTTP/2, TLS, runtime": "h2 hyper hyper_util http http_body http_body_util axum axum_core tonic tower rustls ring "
    "tokio tokio_util tokio_rustls mio slab indexmap futures_util futures_core prost bytes",
    "allocator, copies": "",
    "state machine, store": "keyspace storage redb xxhash_rust crc32c",
    "rest": "",
}
PART_OF_CRATE = {crate: part for part, crates in PARTS.items() for crate in crates.split()}


def part_of(symbol: str) -> str:
    if symbol.startswith("[k]"):
        return "kernel"
    if re.match(r"\[\.\] (_?mi_|__mem)", symbol):
        return "allocator, copies"
    crates = re.findall(r"(?<![:\w])([a-z_0-9]+)::", symbol)
    return next((PART_OF_CRATE.get(crate, "rest") for crate in crates if crate not in ("core", "alloc", "std")), "rest")


def profiled(workload: str, options: argparse.Namespace, cluster: Any, data: str) -> dict[str, float]:
    """Returns the share of each part."""
    pids = ",".join(map(str, cluster.pids.values()))
    with subprocess.Popen(["perf", "record", "-q", "-F", "1999", "-o", data, "-p", pids]) as perf:
        try:
            in_turn.WORKLOADS[workload](options, cluster)
        finally:
            perf.send_signal(signal.SIGINT)
    report = in_turn.output("perf", "report", "-i", data, "--stdio", "-q", "-n", "--sort", "sym", "-t", "\t")
    samples: collections.Counter[str] = collections.Counter()
    for _, count, symbol, *_ in (line.split("\t") for line in report.splitlines() if line.count("\t") >= 2):
        samples[part_of(symbol.strip())] += int(count)
    if not samples:
        sys.exit(f"perf reported no samples of {workload}; repeat it with --workloads {workload}")
    return {part: samples[part] / samples.total() for part in PARTS}


def allowed_by_etcd(workload: str, aim: float, options: argparse.Namespace, etcd: Any) -> float:
    peer = types.SimpleNamespace(endpoints=etcd.endpoints, pids=dict(enumerate(etcd.pids())))
    return float(aim * in_turn.etcd(workload, options, peer)[1])


def allowed_by_redis(pipeline: int, redis: Any) -> float:
    """The CPU µs that the processors have left for a write at the target's rate, after those of the client."""
    requests = 100_000 if pipeline == 1 else 400_000
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    rate = redis.run(pipeline, in_turn.REDIS_CLIENTS, requests)[0]
    client = (sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before) / requests
    return float((len(os.sched_getaffinity(0)) / (REDIS_AIMS[pipeline] * rate) - client) * 1e6)


def main() -> None:
    etcd_aims = {f"etcd-{name}": (name, clients, aim) for (name, clients), aim in vs_etcd.CPU_AIMS.items()}
    redis_aims = {f"redis-set-{pipeline}": pipeline for pipeline in REDIS_AIMS}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("before", metavar="quorate", type=os.path.abspath)
    parser.add_argument("--etcd", help="path of etcd's binary")
    parser.add_argument("--workloads", default=",".join([*etcd_aims, *redis_aims]), help="[default: %(default)s]")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3, help="of each measurement")
    options = parser.parse_args()
    if unknown := set(options.workloads.split(",")) - {*etcd_aims, *redis_aims}:
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}; --help lists them")
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-profiles-"))
        etcd = etcd_servers.Etcd(etcd_servers.find("etcd", options.etcd), os.path.join(folder, "etcd"), 3)
        stack.enter_context(etcd.start())
        redis = vs_redis.Redis("always").start(os.path.join(folder, "redis"))
        stack.callback(redis.stop)
        cluster = stack.enter_context(etcd_servers.Quorate(options.before, os.path.join(folder, "quorate")).start())
        print(f"| workload | allowed µs | µs | {' | '.join(PARTS)} |\n|---|" + "---:|" * (len(PARTS) + 2))
        for workload in options.workloads.split(","):
            rounds = []
            for _ in range(options.rounds):
                if workload in etcd_aims:
                    name, options.clients, aim = etcd_aims[workload]
                    allowed = allowed_by_etcd(name, aim, options, etcd)
                else:
                    allowed = allowed_by_redis(redis_aims[workload], redis)
                rounds.append((allowed, in_turn.WORKLOADS[workload](options, cluster)[1]))
            allowed, micros = map(statistics.median, zip(*rounds, strict=True))
            # Sampling takes CPU time itself, so the shares come from a separate run.
            shares = profiled(workload, options, cluster, os.path.join(folder, "perf.data"))
            cells = [f"{time:.1f}" for time in (allowed, micros, *(micros * share for share in shares.values()))]
            print(f"| `{workload}` | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
