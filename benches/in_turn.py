#!/usr/bin/env python3
"""Compares two builds of Quorate on all three APIs, and prints the ratios of their throughput and CPU time.

in_turn.py BEFORE AFTER [--workloads http-put,etcd-range,...] [--clients 256] [--rounds 3] [--seconds 3] [--enforced]
[--instructions]

Each build has a cluster of three nodes, and only one cluster is under load at a time. The order changes from round to
round. A ratio is the median of the rounds' ratios, so slow changes of the machine cancel out. The load comes from
`wrk`, `h2load`, `quorate bench` of BEFORE, and `redis-benchmark`. Ends only processes that it started, by pid.

With `--instructions`, the nodes run under valgrind's callgrind, and the cost is their number of instructions outside
the kernel. This count shows small changes, also on a busy machine. Each cluster then has one node, because nodes this
slow would hold elections.

With `--enforced`, AFTER enforces access control, and its load comes from a user with grants on prefixes. Name one
binary twice to measure the cost of enforcement. `quorate bench` cannot log in to the etcd API, so its prefix is granted
to `anonymous`: these workloads include the check, but not the login.
"""

import argparse
import contextlib
import functools
import json
import os
import re
import shlex
import statistics
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "verify", "process"))
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "vs-etcd"))

from rounds import alternate

import pre_encoded
from api_clients import Login, key_path
from cluster import Cluster, cpu_seconds
from node_apis import authorization
from ports import ETCD, REDIS

KEYS, VALUE_BYTES = 10_000, 256
# The load of benches/vs-redis.
REDIS_KEYS, REDIS_VALUE_BYTES, REDIS_CLIENTS = 100_000, 64, 50
# The requests are encoded before the measurement. Arguments: method, keys, value, seed.
WRK_SCRIPT = """
local requests = {}
function init(args)
  math.randomseed(tonumber(args[4]))
  for key = 1, tonumber(args[2]) do
    local path = "/v1/keyspaces/default/keys/http/" .. key
    requests[key] = wrk.format(args[1], path, nil, args[1] == "PUT" and args[3] or nil)
  end
end
function request() return requests[math.random(#requests)] end
"""
# Adds an idempotency key to each request, as the clients do.
WRK_SCRIPT_WITH_KEYS = (
    WRK_SCRIPT
    + """
function request()
  local key = string.format("~auto:%011x%020x", os.time() * 1000, math.random(2^48))
  return (requests[math.random(#requests)]:gsub("\\r\\n", "\\r\\nIdempotency-Key: " .. key .. "\\r\\n", 1))
end
"""
)


@functools.cache
def load_user(cluster: Cluster) -> Login:
    """Adds a user who may use only the workloads' keys. The drivers of the etcd API stay anonymous."""

    def grants(*prefixes: str) -> list[dict[str, str]]:
        actions = ("read", "write")
        return [{"action": each, "keyspace": "default", "prefix": start} for start in prefixes for each in actions]

    cluster.grant("load", grants("http/", "key:", "counter:"))
    cluster.grant("anonymous", [*grants("quorate-bench/", "pre-encoded/"), {"action": "monitor"}])
    return cluster.add_user("load", roles=["load"])


def login(cluster) -> dict[str, str]:
    """Returns the headers with which the load logs in."""
    return authorization(load_user(cluster)) if cluster.root else {}


def output(*command):
    return subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, text=True, check=True).stdout


def under_callgrind(binary: str, script: str) -> str:
    """Writes a script that runs the binary under callgrind, and returns its path."""
    command = [sys.executable, os.path.join(os.path.dirname(os.path.abspath(__file__)), "callgrind.py"), script, binary]
    with open(script, "w", encoding="utf-8") as file:
        file.write(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    os.chmod(script, 0o700)
    return script


def cost(options: argparse.Namespace, cluster: Cluster) -> float:
    """The nodes' instructions or CPU µs so far."""
    if not options.instructions:
        return cpu_seconds(cluster.pids.values()) * 1e6
    threads = re.findall(r"Th ?\d+ +([\d,]+)", output("callgrind_control", "-e", *cluster.pids.values()))
    return sum(int(count.replace(",", "")) for count in threads)


def measured(options, cluster, load):
    """Runs `load`, which returns its number of operations. Returns operations per second, and the cost of each."""
    before, begun = cost(options, cluster), time.monotonic()
    operations = load()
    return operations / (time.monotonic() - begun), (cost(options, cluster) - before) / operations


@functools.cache
def fill(cluster):
    """Writes the keys of the HTTP workloads, once for each cluster."""
    puts = [{"method": "PUT", "path": key_path(f"http/{key + 1}"), "text": "x" * VALUE_BYTES} for key in range(KEYS)]
    for first in range(0, KEYS, 100):
        batch = json.dumps({"requests": puts[first : first + 100]})
        status, _, body = cluster.ask(0, "POST", "/v1/batch", batch, login(cluster))
        assert status == 200, body


def http(method, options, cluster, source=WRK_SCRIPT):
    def load():
        nodes = min(cluster.nodes, options.clients)
        drivers = [
            subprocess.Popen(
                [
                    "wrk",
                    "-t1",
                    f"-c{options.clients // nodes}",
                    f"-d{options.seconds}",
                    *(f"-H{name}: {value}" for name, value in login(cluster).items()),
                    "-s",
                    script.name,
                    f"http://127.0.0.1:{cluster.base + node}",
                    method,
                    str(KEYS),
                    "x" * VALUE_BYTES,
                    str(node),
                ],
                stdout=subprocess.PIPE,
                text=True,
            )
            for node in range(nodes)
        ]
        reports = "".join(driver.communicate()[0] for driver in drivers)
        answered, failed = re.findall(r"(\d+) requests in", reports), re.findall(r"3xx responses: (\d+)", reports)
        return sum(map(int, answered)) - sum(map(int, failed))

    fill(cluster)
    with tempfile.NamedTemporaryFile("w", suffix=".lua") as script:
        script.write(source)
        script.flush()
        return measured(options, cluster, load)


def etcd(workload, options, cluster):
    report = output(
        options.before,
        "bench",
        "--json",
        "--target",
        "etcd",
        "--endpoints",
        ",".join(cluster.etcd_endpoints()),
        "--workload",
        workload,
        "--clients",
        options.clients,
        "--seconds",
        options.seconds,
        "--warm-up",
        0,
        "--keys",
        KEYS,
        "--server-pid",
        ",".join(map(str, cluster.pids.values())),
    )
    [result] = json.loads(report)["results"]
    return result["per_second"], result["servers"]["cpu_seconds_per_million"]


def h2load(workload: str, options: argparse.Namespace, cluster: Cluster) -> tuple[float, float]:
    def load() -> int:
        connections = pre_encoded.CONNECTIONS_PER_NODE
        streams = max(1, options.clients // cluster.nodes // connections)
        limits = [f"-c{connections}", f"-m{streams}", f"-D{options.seconds}"]
        reports = pre_encoded.h2load(workload, cluster.etcd_endpoints(), *limits)
        assert all(data >= responses for responses, data in reports), "the nodes answer with errors"
        return sum(responses for responses, _ in reports)

    pre_encoded.h2load("put", cluster.etcd_endpoints(), "-n1")
    return measured(options, cluster, load)


def redis(command, pipeline, options, cluster):
    def load():
        requests, done, until = REDIS_CLIENTS * (100 + 20 * pipeline), 0, time.monotonic() + options.seconds
        while time.monotonic() < until:
            output(
                "redis-benchmark",
                "-p",
                port,
                *(["-a", load_user(cluster).token] if cluster.root else []),
                "-q",
                "-t",
                command,
                "-r",
                REDIS_KEYS,
                "-d",
                REDIS_VALUE_BYTES,
                "-c",
                REDIS_CLIENTS,
                "-P",
                pipeline,
                "-n",
                requests,
            )
            done += requests
        return done

    port = cluster.port(cluster.wait_leader(), REDIS)
    return measured(options, cluster, load)


WORKLOADS = {
    **{f"h2load-{name}": functools.partial(h2load, name) for name in ("put", "range")},
    **{f"http-{method.lower()}": functools.partial(http, method) for method in ("GET", "PUT")},
    "http-put-once": functools.partial(http, "PUT", source=WRK_SCRIPT_WITH_KEYS),
    **{
        f"etcd-{name}": functools.partial(etcd, name)
        for name in ("range", "serializable-range", "put", "txn", "watch", "lease-keep-alive")
    },
    **{
        f"redis-{command}-{pipeline}": functools.partial(redis, command, pipeline)
        for command in ("set", "incr")
        for pipeline in (1, 16)
    },
}


def compare(options, workload, clusters):
    """Returns a row of the table."""
    runs = alternate(clusters, options.rounds, functools.partial(WORKLOADS[workload], options)).values()
    cells = [workload]
    for figure, digits in ((0, 0), (1, 1)):
        before, after = ([run[figure] for run in side] for side in runs)
        ratios = [new / old for old, new in zip(before, after, strict=True)]
        cells += [f"{statistics.median(side):,.{digits}f}" for side in (before, after)]
        form = ".3f" if options.instructions else ".2f"
        cells.append(f"{statistics.median(ratios):{form}} ({min(ratios):{form}} to {max(ratios):{form}})")
    return f"| {' | '.join(cells)} |"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("before", type=os.path.abspath)
    parser.add_argument("after", type=os.path.abspath)
    parser.add_argument("--workloads", help="some of: " + ", ".join(WORKLOADS))
    parser.add_argument("--clients", type=int, default=256, help="of the HTTP API and the etcd API")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3, help="of each measurement")
    parser.add_argument("--enforced", action="store_true", help="AFTER enforces access control")
    parser.add_argument("--instructions", action="store_true", help="count instructions; not for the workloads etcd-*")
    options = parser.parse_args()
    # `quorate bench` also writes and deletes its keys, which a count would include.
    known = [name for name in WORKLOADS if not (options.instructions and name.startswith("etcd-"))]
    workloads = options.workloads.split(",") if options.workloads else known
    if unknown := set(workloads) - set(known):
        parser.error(f"unknown workloads: {', '.join(sorted(unknown))}; --help lists them")
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-in-turn-"))
        after, clusters = "enforced" if options.enforced else None, []
        for users, name, binary in ((None, "before", options.before), (after, "after", options.after)):
            data = os.path.join(folder, name)
            program, nodes = (under_callgrind(binary, f"{data}.sh"), 1) if options.instructions else (binary, 3)
            clusters.append(stack.enter_context(Cluster(program, data, nodes, apis=(ETCD, REDIS), users=users)))
            if users:
                load_user(clusters[-1])
        unit = "instructions" if options.instructions else "CPU µs of all servers"
        print(f"| workload | operations/s before | after | ratio | {unit} before | after | ratio |")
        print("|---|" + "---:|" * 6)
        for workload in workloads:
            print(compare(options, workload, clusters), flush=True)


if __name__ == "__main__":
    main()
