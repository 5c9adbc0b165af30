#!/usr/bin/env python3
"""Compares the throughput of etcd and Quorate with a driver that takes little CPU time from the servers.

pre_encoded.py QUORATE [--etcd PATH] [--rounds 3] [--seconds 3]

`h2load` (Debian: nghttp2-client) repeats one encoded request on each connection, so there is one key per node. It does
not read gRPC's status. Successful writes are therefore counted by the revision, and successful reads by the bytes of
their responses. A single client connects to the leader. Ends only processes that it started, by pid.
"""

import argparse
import contextlib
import functools
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))

from rounds import alternate

import vs_etcd
from cluster import cpu_seconds
from vs_etcd import etcd_servers

VALUE_BYTES = 256
CONNECTIONS_PER_NODE = 3
# Many clients are rounded to a multiple of the connections.
LOADS = [
    *(("put", clients) for clients in (1, 256, 1000)),
    ("txn", 256),
    *(("range", clients) for clients in (1, 256, 1000)),
    ("serializable-range", 256),
]

System = vs_etcd.EtcdSide | vs_etcd.QuorateSide


def field(number: int, value: bytes | int) -> bytes:
    """Encodes a field of Protocol Buffers, with a number or a length below 16,384."""
    size = value if isinstance(value, int) else len(value)
    varint = bytes([size]) if size < 128 else bytes([size & 127 | 128, size >> 7])
    return bytes([number << 3]) + varint if isinstance(value, int) else bytes([number << 3 | 2]) + varint + value


def request(workload: str, key: bytes) -> tuple[str, bytes]:
    """Returns the gRPC method and the message. The transaction puts the key if its version is above 0."""
    put = field(1, key) + field(2, os.urandom(VALUE_BYTES))
    return {
        "put": ("Put", put),
        "txn": ("Txn", field(1, field(1, 1) + field(3, key) + field(4, 0)) + field(2, field(2, put))),
        "range": ("Range", field(1, key)),
        "serializable-range": ("Range", field(1, key) + field(7, 1)),
    }[workload]


def h2load(workload: str, endpoints: list[str], *limits: str) -> list[tuple[int, int]]:
    """Loads all endpoints at once. Returns the number of responses of each, and the bytes of their messages."""
    with contextlib.ExitStack() as stack:
        drivers = []
        for endpoint in endpoints:
            method, message = request(workload, f"pre-encoded/{endpoint}".encode())
            body = stack.enter_context(tempfile.NamedTemporaryFile(buffering=0))
            body.write(b"\0" + len(message).to_bytes(4, "big") + message)
            command = ["h2load", *limits, "-d", body.name, "-H", "content-type: application/grpc", "-H", "te: trailers"]
            url = f"{endpoint}/etcdserverpb.KV/{method}"
            drivers.append(stack.enter_context(subprocess.Popen([*command, url], stdout=subprocess.PIPE, text=True)))
        reports = [driver.communicate()[0] for driver in drivers]
    found = [re.search(r"(\d+) succeeded.*\((\d+)\) data", report, re.S) for report in reports]
    assert all(found), reports
    return [(int(each[1]), int(each[2])) for each in found if each]


def revision(system: System) -> int:
    return int(vs_etcd.gateway(system.etcd_endpoints()[0], "/v3/kv/txn")["header"]["revision"])


def measure(system: System, workload: str, clients: int, seconds: int) -> tuple[float, float]:
    """Returns the successful operations per second, and the servers' CPU µs for each."""
    endpoints, connections = system.etcd_endpoints(), CONNECTIONS_PER_NODE
    if clients == 1:
        leader = system.leading()
        endpoints, connections = [endpoints[leader]], 1
    h2load("put", endpoints, "-n1")
    sizes = [size for _, size in h2load("range", endpoints, "-n1")]
    assert min(sizes) > VALUE_BYTES, f"{system.name} does not return the value"
    streams = round(clients / len(endpoints) / connections)
    first, cpu = revision(system), cpu_seconds(system.server_pids())
    reports = h2load(workload, endpoints, f"-c{connections}", f"-m{streams}", f"-D{seconds}")
    cpu = cpu_seconds(system.server_pids()) - cpu
    if "range" in workload:
        succeeded = sum(data // size for (_, data), size in zip(reports, sizes, strict=True))
    else:
        succeeded = revision(system) - first
    operations = min(succeeded, sum(responses for responses, _ in reports))
    assert operations, f"no {workload} succeeded on {system.name}"
    return operations / seconds, cpu / operations * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="quorate", type=os.path.abspath)
    parser.add_argument("--etcd", help="path of etcd's binary")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3, help="of each measurement")
    options = parser.parse_args()
    if not shutil.which("h2load"):
        sys.exit("h2load is missing; on Debian, run: apt-get install nghttp2-client")
    options.etcd = etcd_servers.find("etcd", options.etcd)
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-pre-encoded-"))
        names = ("quorate", "etcd")
        systems = [stack.enter_context(vs_etcd.side(name, options, os.path.join(folder, name))) for name in names]
        print("| workload | clients | operations/s | ratio | CPU µs per operation | ratio |\n|---|" + "---:|" * 5)
        for workload, clients in LOADS:
            load = functools.partial(measure, workload=workload, clients=clients, seconds=options.seconds)
            runs = alternate(systems, options.rounds, load).values()
            cells = [f"`{workload}`", f"{clients:,}"]
            for figure in (0, 1):
                ours, theirs = (statistics.median(run[figure] for run in side) for side in runs)
                cells += [f"{ours:,.0f} / {theirs:,.0f}", f"{ours / theirs:.2f}"]
            print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
