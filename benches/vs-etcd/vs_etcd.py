#!/usr/bin/env python3
"""Compares etcd and Quorate: three nodes of each on this machine and this file system. Both sync every write on a
majority before they acknowledge it, and the same clients send the requests (`quorate bench --target etcd`).

The systems are measured in turn (etcd, Quorate, Quorate, etcd, ...), so that changes of the machine affect both
equally. Only one of them runs at a time. Each round has fresh clusters. The table has the medians of all rounds and
their ratios. Failover is the time from a leader's SIGKILL to the next success among puts that begin every 10 ms, at
all endpoints. benches/vs-etcd/README.md explains the other figures.

With --before, an older build of Quorate takes the place of etcd, which shows the effect of a change.

vs_etcd.py target/release/quorate [--etcd PATH | --before OLD_QUORATE] [--rounds 3] [--seconds 5] [--short] [--quick]
[--out FILE.md] [--json FILE.json]

Ends only processes that it started, by pid.
"""

import argparse
import http.client
import json
import os
import platform
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "..", "verify", "process"))

import harness
from harness import etcd_servers
from harness.cluster import Cluster

NODES = 3
WORKLOADS = ["put", "range", "serializable-range", "mixed", "txn", "watch", "lease-keep-alive"]
CLIENTS = [1, 16, 64, 256, 1000]
# If a system does not respond, its measurement ends after this number of seconds beyond the planned time.
PATIENCE_SECONDS = 120
OUTAGE_SECONDS = 10
KILL_AFTER_SECONDS = 5
# A load that both systems can sustain. Its keys are mostly new, and fill a checkpoint of Quorate in about 16 s.
PACE = 1_500
PACED = ["--rate", str(PACE), "--keys", "1000000", "--value-bytes", "1000", "--keep"]
# The workloads of `--short`, each with its numbers of clients.
SHORT = {
    "put": [1, 64, 256],
    "txn": [256],
    "range": [1, 256],
    "serializable-range": [256],
    "watch": [256],
    "lease-keep-alive": [16],
}
MIB = 1_048_576


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", help="quorate, which also drives the load")
    parser.add_argument("--driver", help="another quorate that drives the load")
    parser.add_argument("--etcd", help="path of etcd's binary [default: Go builds the current release]")
    parser.add_argument("--before", help="another quorate, to measure instead of etcd")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=5, help="of each measurement")
    parser.add_argument("--paced-seconds", type=int, default=30, help="of the puts at a fixed rate; 0: none")
    parser.add_argument("--clients", default=",".join(map(str, CLIENTS)))
    parser.add_argument("--workloads", default=",".join(WORKLOADS))
    parser.add_argument("--keys", type=int, default=10_000)
    parser.add_argument("--kills", type=int, default=3, help="leaders killed in each round")
    parser.add_argument("--short", action="store_true", help="a selection of workloads and clients")
    parser.add_argument("--lease-reads", action="store_true", help="set lease_reads in Quorate's contract")
    parser.add_argument("--quick", action="store_true", help="one short round: whether it works, not how fast")
    parser.add_argument(
        "--folder", help="where the data lives: the file system that is measured [default: a temporary one]"
    )
    parser.add_argument("--out", help="write the table there too")
    parser.add_argument("--json", help="write all measurements there")
    options = parser.parse_args()
    if options.quick:
        options.rounds, options.seconds, options.paced_seconds, options.clients = 1, 1, 1, "1,64"
        options.keys, options.kills = 1_000, 1
    options.binary = os.path.abspath(options.binary)
    options.driver = os.path.abspath(options.driver or options.binary)
    options.other = "before" if options.before else "etcd"
    clients = [int(count) for count in options.clients.split(",")]
    options.loads = SHORT if options.short else dict.fromkeys(options.workloads.replace(",", " ").split(), clients)
    return options


class EtcdSide(etcd_servers.Etcd):
    """Three nodes of etcd with default settings."""

    def server_pids(self):
        return self.pids()

    def kill_leader(self):
        leader = self.leading()
        self.kill(leader)
        return leader

    def leading(self):
        """Returns the leader: the node whose own ID is that of its leader."""
        for node, endpoint in enumerate(self.etcd_endpoints()):
            if self.processes[node].poll() is not None:
                continue
            said = gateway(endpoint, "/v3/maintenance/status")
            if said and said.get("leader") == said.get("header", {}).get("member_id"):
                return node
        raise AssertionError("no node of etcd leads")

    def back(self, node):
        self.start_node(node)
        etcd_servers.wait_until("etcd is whole", self.healthy, 60)


class QuorateSide:
    """Nodes of Quorate with default settings, with the interface of `EtcdSide`."""

    name = "quorate"

    def __init__(self, binary: str, folder: str, nodes: int) -> None:
        self.cluster = Cluster(binary, folder, nodes)
        self.etcd_endpoints, self.start_node = self.cluster.etcd_endpoints, self.cluster.start
        self.leading = self.cluster.wait_leader

    def server_pids(self) -> list[int]:
        return list(self.cluster.pids.values())

    def kill_leader(self) -> int:
        leader = self.leading()
        self.cluster.kill(leader)
        return leader

    def back(self, node: int) -> None:
        self.cluster.start(node).wait_ready()

    def __enter__(self) -> QuorateSide:
        self.cluster.launch()
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.close()


def gateway(endpoint, path):
    """Returns the response of the JSON gateway; None without one."""
    connection = http.client.HTTPConnection(endpoint.split("://")[1], timeout=5)
    try:
        connection.request("POST", path, body="{}")
        answer = connection.getresponse()
        return json.loads(answer.read()) if answer.status == 200 else None
    except OSError, ValueError:
        return None
    finally:
        connection.close()


def side(name, options, folder):
    if name == "etcd":
        return EtcdSide(options.etcd, folder, NODES)
    binary = os.path.abspath(options.before) if name == "before" else options.binary
    return QuorateSide(binary, folder, NODES)


def bench(options, system, workloads, clients, seconds, *more):
    """Runs `quorate bench` once and returns its results."""
    command = [
        options.driver,
        "bench",
        "--json",
        "--target",
        "etcd",
        "--endpoints",
        ",".join(system.etcd_endpoints()),
        "--workload",
        ",".join(workloads),
        "--clients",
        ",".join(map(str, clients)),
        "--seconds",
        str(seconds),
        "--server-pid",
        ",".join(map(str, system.server_pids())),
        "--timeout-ms",
        "30000",
        *more,
    ]
    limit = len(workloads) * len(clients) * (seconds + 3) + PATIENCE_SECONDS + options.keys / 500
    ran = subprocess.run(command, capture_output=True, text=True, timeout=limit)
    if ran.returncode != 0:
        print(f"  {system.name}: {' '.join(workloads)}: {ran.stderr.strip()}", flush=True)
        return []
    return json.loads(ran.stdout)["results"]


def failover(options, system):
    """Returns the longest time without a success after the leader was killed, in milliseconds, while puts begin every
    10 ms.
    """
    seconds = KILL_AFTER_SECONDS + OUTAGE_SECONDS
    found = []
    # `quorate bench` gets no pids, since it cannot measure a process that ends. It keeps its keys, since it would
    # delete them through the first endpoint, which may be the killed one.
    command = [
        options.driver,
        "bench",
        "--json",
        "--target",
        "etcd",
        "--endpoints",
        ",".join(system.etcd_endpoints()),
        "--workload",
        "outage",
        "--keep",
        "--clients",
        "3",
        "--warm-up",
        "0",
        "--keys",
        "1000",
        "--seconds",
        str(seconds),
        "--timeout-ms",
        "10000",
    ]

    def drive():
        ran = subprocess.run(command, capture_output=True, text=True, timeout=seconds + PATIENCE_SECONDS)
        if ran.returncode == 0:
            found.append(json.loads(ran.stdout)["results"][0]["gap_max_ms"])
        else:
            print(f"  {system.name}: outage: {ran.stderr.strip()}", flush=True)

    driving = threading.Thread(target=drive)
    driving.start()
    time.sleep(KILL_AFTER_SECONDS)
    killed = system.kill_leader()
    driving.join()
    system.back(killed)
    return found


def remove(folder: str) -> None:
    """Deletes a cluster's files, and waits for the disk, which would otherwise free them during a measurement."""
    shutil.rmtree(folder, ignore_errors=True)
    os.sync()


def measure(name, options, scratch, number, found):
    folder = os.path.join(scratch, f"{name}-{number}")
    with side(name, options, folder) as system:
        if options.lease_reads and name == "quorate":
            system.cluster.cli("keyspace", "alter", "default", "--lease-reads", "true")
        for workload, clients in options.loads.items():
            for result in bench(options, system, [workload], clients, options.seconds, "--keys", str(options.keys)):
                found.setdefault((name, workload, result["clients"]), []).append(result)
        for _ in range(options.kills):
            found.setdefault((name, "failover"), []).extend({"ms": ms} for ms in failover(options, system))
    remove(folder)
    if options.paced_seconds:
        with side(name, options, folder) as system:
            paced = bench(options, system, ["put"], [64], options.paced_seconds, *PACED)
            found.setdefault((name, "paced"), []).extend(paced)
        remove(folder)


def median(rows, *path):
    """Returns the median of a figure over the rounds; None if it was not measured."""
    values = []
    for row in rows:
        for step in path:
            row = row.get(step) if isinstance(row, dict) else None
        if row is not None:
            values.append(row)
    return statistics.median(values) if values else None


def cell(value, digits=0):
    return "-" if value is None else f"{value:,.{digits}f}"


def ratio(ours, theirs):
    return "-" if not ours or not theirs else f"{ours / theirs:.2f}"


def table(options, found, version):
    """Returns the tables in the form of docs/internals/figures.md."""
    sides = ("quorate", options.other)

    def medians(measurement, *path):
        return [median(found.get((name, *measurement), []), *path) for name in sides]

    def pair(figures, digits=0):
        return " / ".join(cell(figure, digits) for figure in figures)

    def results(name):
        """Returns the results of all workloads and rounds."""
        return [result for key, rounds in found.items() if key[0] == name and len(key) == 3 for result in rounds]

    lines = [
        f"Quorate{' with lease_reads' * options.lease_reads} / {version}, {NODES} nodes each, "
        f"{os.cpu_count()} processors, {platform.release()}, "
        f"medians of {options.rounds} rounds of {options.seconds} s, {options.keys:,} keys of 256 bytes.",
        "",
        "| workload | clients | operations/s | ratio | p99 ms | CPU µs per operation | ratio |",
        "|---|" + "---:|" * 6,
    ]
    for workload, counts in options.loads.items():
        for clients in counts:
            load = (workload, clients)
            rates, cpu = medians(load, "per_second"), medians(load, "servers", "cpu_seconds_per_million")
            cells = [pair(rates), ratio(*rates), pair(medians(load, "p99_ms"), 1), pair(cpu), ratio(*cpu)]
            lines.append(f"| `{workload}` | {clients:,} | {' | '.join(cells)} |")
    lines += ["", f"| | Quorate | {options.other} |", "|---|---:|---:|"]

    def row(what, figures, digits=0, scale=1):
        if any(figure is not None for figure in figures):
            lines.append(f"| {what} | {' | '.join(cell(figure and figure / scale, digits) for figure in figures)} |")

    peaks = [[each["servers"]["rss_peak_bytes"] for each in results(name) if each.get("servers")] for name in sides]
    for what, field in ("median", "p50_ms"), ("p99", "p99_ms"), ("longest time without a response", "gap_max_ms"):
        row(f"{PACE:,} puts a second: {what}, ms", medians(("paced",), field), digits=1)
    row("bytes written per put, 256 clients", medians(("put", 256), "servers", "written_bytes_per_operation"))
    row("peak memory of all nodes in any workload, MiB", [max(each, default=None) for each in peaks], scale=MIB)
    row("time without writes after the leader is killed, ms", medians(("failover",), "ms"))
    errors = [sum(result["errors"] for result in results(name) + found.get((name, "paced"), [])) for name in sides]
    kills = [len(found.get((name, "failover"), [])) for name in sides]
    return "\n".join([*lines, "", f"Failed operations: {pair(errors)}. Leaders killed: {pair(kills)}."]) + "\n"


def main():
    options = arguments()
    version = f"Quorate before ({options.before})"
    if not options.before:
        options.etcd = etcd_servers.find("etcd", options.etcd or etcd_servers.current())
        version = f"etcd {etcd_servers.version(options.etcd)}"
    scratch = tempfile.mkdtemp(prefix="quorate-vs-etcd-", dir=options.folder)
    found = {}
    try:
        for number in range(options.rounds):
            order = [options.other, "quorate"] if number % 2 == 0 else ["quorate", options.other]
            for name in order:
                print(f"round {number + 1} of {options.rounds}: {name}", flush=True)
                measure(name, options, scratch, number, found)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    text = table(options, found, version)
    print(text)
    if options.out:
        with open(options.out, "w", encoding="utf-8") as out:
            out.write(text)
    if options.json:
        with open(options.json, "w", encoding="utf-8") as out:
            json.dump({" ".join(map(str, key)): value for key, value in found.items()}, out, indent=1)
    measured = {key[:2] for key in found}
    wanted = [(name, workload) for name in (options.other, "quorate") for workload in options.loads]
    if missing := [f"{workload} of {name}" for name, workload in wanted if (name, workload) not in measured]:
        sys.exit(f"not measured: {', '.join(missing)}")


if __name__ == "__main__":
    try:
        main()
    except harness.NotRun as reason:
        print(harness.not_run_line("vs_etcd", reason))
