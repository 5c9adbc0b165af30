#!/usr/bin/env python3
"""Tests that a node outlives its surroundings, and that its probes fail if one of its threads has stopped.

usage: failures/surroundings.py BINARY [--seed N] [--short]

The log's reader stalls for more than the node's queue holds. The limit of open files drops to nothing during writes.
Each of the node's threads is frozen with ptrace; `--short` leaves out the store's thread, which takes two minutes.
The test also checks users' text in labels, and that a client certificate does not replace a token.
"""

import argparse
import ctypes
import http.client
import json
import os
import resource
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import Client, key_path
from harness.cluster import Cluster, wait_until
from harness.ports import ETCD

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
# Makes `waitpid` wait for threads too.
WAIT_ALL = 0x40000000
# The name of each thread, its name in `/healthz`, and the seconds after which it counts as stopped.
THREADS = [("quorate-node", "event loop", 10), ("quorate-log", "write-ahead log", 10), ("quorate-store", "store", 120)]


def single(binary: str, folder: str, settings: str = "") -> Cluster:
    return Cluster(binary, folder, nodes=1, apis=(), settings=settings)


def metrics(client: Client) -> dict[str, str]:
    lines = client.request("GET", "/metrics")[2].decode().split("\n")
    return dict(line.rsplit(" ", 1) for line in lines if line.startswith("quorate_"))


def stalled_reader(binary: str, folder: str) -> None:
    with closing(single(binary, folder)) as servers:
        command = [binary, "server", "--log", "debug", "--config", f"{folder}/node-0.toml"]
        node = servers.processes[0] = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        servers.wait_ready()
        client = Client(servers.http_address(0))

        def drops_lines() -> bool:
            assert all(client.request("GET", "/healthz")[0] == 200 for _ in range(500))
            return metrics(client)["quorate_stderr_lines_dropped_total"] != "0"

        wait_until("dropped lines", drops_lines, 120)
        assert client.request("PUT", key_path("a"), b"1")[0] == 201
        notices: list[str] = []
        lines = (line for line in node.stderr or [] if "lines of this log were dropped" in line)
        threading.Thread(target=notices.extend, args=(lines,), daemon=True).start()
        wait_until("a notice of the gap", lambda: client.request("GET", "/healthz") and notices)


def no_descriptors(binary: str, folder: str) -> None:
    with single(binary, folder, '[limits]\nsegment_bytes = "8MiB"') as servers:
        client, pid = Client(servers.http_address(0), timeout=30), servers.processes[0].pid
        assert client.request("PUT", key_path("a"), b"1")[0] == 201
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        with ThreadPoolExecutor(1) as writer:
            writes = [writer.submit(client.request, "PUT", key_path(f"k{n}"), b"x" * 1_000_000) for n in range(30)]
            wait_until("a wait for a descriptor", lambda: "no file descriptor is free" in servers.last_words(0))
            resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
            assert [write.result()[0] for write in writes] == [201] * len(writes)


@contextmanager
def frozen(pid: int, name: str) -> Iterator[None]:
    """Stops one thread of a child process."""
    tasks = Path(f"/proc/{pid}/task").iterdir()
    thread = next(int(task.name) for task in tasks if (task / "comm").read_text().strip() == name)
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.ptrace(PTRACE_SEIZE, thread, None, None) != 0:
        raise harness.NotRun(f"ptrace is not permitted: {os.strerror(ctypes.get_errno())}")
    libc.ptrace(PTRACE_INTERRUPT, thread, None, None)
    os.waitpid(thread, WAIT_ALL)
    try:
        yield
    finally:
        libc.ptrace(PTRACE_DETACH, thread, None, None)


def stopped_threads(binary: str, folder: str, short: bool) -> None:
    with Cluster(binary, folder, nodes=1, apis=[ETCD]) as servers:
        etcd = Client(servers.etcd_address())

        def probes() -> list[int]:
            etcd.close()
            own = [servers.ask(0, "GET", path)[0] for path in ("/healthz", "/readyz")]
            return [*own, etcd.request("GET", "/livez")[0]]

        for name, words, seconds in THREADS[:2] if short else THREADS:
            with frozen(servers.processes[0].pid, name):
                wait_until(f"{name} reported", lambda: servers.ask(0, "GET", "/healthz")[0] == 503, seconds + 20)
                health = json.loads(servers.ask(0, "GET", "/healthz")[2])
                assert not health["alive"] and any(words in reason for reason in health["reasons"]), health
                assert probes() == [503] * 3
            wait_until(f"{name} alive again", lambda: probes() == [200] * 3)


def labels(binary: str, folder: str) -> None:
    with single(binary, folder) as servers:
        client, root = Client(servers.http_address(0)), "/v1/keyspaces/default"
        assert client.request("PUT", f"{root}/streams/s", b"{}")[0] == 201
        stream_id = json.loads(client.request("GET", f"{root}/streams/s/records")[2])["stream_id"]
        offset = {"group": 'g\x1b[2J\r\n"', "stream": "s", "partition": 0, "next": 0, "stream_id": stream_id}
        assert client.request("POST", f"{root}/txn", json.dumps({"then": [{"commit_offset": offset}]}))[0] == 200
        label = r'consumer_group="g\\u{1b}[2J\\r\\n\""'
        assert f'quorate_consumer_lag_records{{keyspace="default",{label},stream="s"}}' in metrics(client)


def certificate_and_token(binary: str, folder: str) -> None:
    files = f'certificate = "{folder}/node-0.pem"\nkey = "{folder}/node-0.key"\nclient_authority = "{folder}/ca.pem"'
    settings = f'http_tokens_file = "{folder}/tokens"\n[http_tls]\n{files}\nclient_certificates = "optional"'
    with closing(single(binary, folder, settings)) as servers:
        Path(folder, "tokens").write_text("secret\n")
        servers.start()
        wait_until("a start", lambda: " ready " in servers.last_words(0))
        tls = ssl.create_default_context(cafile=f"{folder}/ca.pem")
        tls.check_hostname = False
        tls.load_cert_chain(f"{folder}/node-0.pem", f"{folder}/node-0.key")
        for headers, status in [({}, 401), ({"Authorization": "Bearer secret"}, 200)]:
            connection = http.client.HTTPSConnection(*servers.http_address(0), context=tls, timeout=10)
            connection.request("GET", "/v1/openapi.json", headers=headers)
            assert connection.getresponse().status == status
            connection.close()


def test(options: argparse.Namespace, scratch: str, _: Random) -> str:
    for case in (stalled_reader, no_descriptors, labels, certificate_and_token):
        case(options.binary, os.path.join(scratch, case.__name__))
    stopped_threads(options.binary, os.path.join(scratch, "threads"), options.short)
    return "the node outlived its log's reader and a lack of descriptors, and reported each frozen thread"


if __name__ == "__main__":
    harness.main("surroundings", __doc__, test, lambda parser: parser.add_argument("--short", action="store_true"))
