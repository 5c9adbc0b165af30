"""The systems that the benchmark measures. Each function starts empty servers on loopback, which sync every write."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from meter import Meter

import harness
from harness import programs
from harness.cluster import Cluster, cpu_seconds, wait_until
from harness.ports import reserve_port
from harness.shapes import SMALL
from http_api import client_copies

HERE = Path(__file__).resolve().parent
PATIENCE_S = 120
CALLERS_MAX = 100
"""Each application runs this number of functions at once."""
STEADY_S = 5
"""Time for which Restate's leaders must stay in place. A new cluster moves them once more, a second or two after the
first election."""
DBOS = "dbos==3.9.0"


@dataclass(frozen=True)
class Started:
    meter: Meter
    """Measures the servers."""
    command: list[str]
    """Starts the application, which has the functions and their callers."""


type Engine = Callable[[str], AbstractContextManager[Started]]


@contextlib.contextmanager
def running(command: list[str], end: int = signal.SIGKILL, **options: Any) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.send_signal(end)


def javascript(program: str, folder: str) -> list[str]:
    # The installation script of Restate's package would report the download to its makers.
    os.environ["npm_config_ignore_scripts"] = "true"  # noqa: SIM112
    programs.javascript(str(HERE / "javascript"), f"{folder}/application")
    return ["node", f"{folder}/application/{program}"]


def typescript(folder: str) -> list[str]:
    command = javascript("with_quorate.js", folder)
    client_copies.build_typescript(client := client_copies.copy("typescript", folder))
    shutil.move(client, f"{folder}/application/quorate")
    return command


def go(folder: str) -> list[str]:
    programs.need("go")
    build = ["go", "build", "-buildvcs=false", "-o", f"{folder}/with_go"]
    programs.prepare(build, cwd=HERE / "go", env={**os.environ, "CGO_ENABLED": "0"})
    return [f"{folder}/with_go"]


@contextlib.contextmanager
def quorate(binary: str, application: Callable[[str], list[str]], folder: str) -> Iterator[Started]:
    command = application(folder)
    with Cluster(binary, folder, shape=SMALL, apis=[]) as cluster:
        yield Started(Meter(cluster.pids.values()), [*command, ",".join(cluster.endpoints()), str(CALLERS_MAX)])


class FamilyMeter(Meter):
    """Also measures the children of one process, since PostgreSQL starts a process for each connection."""

    def used_s(self) -> float:
        """Includes the children that have ended."""
        (parent,), total = self.pids, super().used_s()
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                # proc_pid_stat(5): after the name follow the state and the parent, and later cutime and cstime.
                pid, fields = int(stat.parent.name), stat.read_bytes().rsplit(b")", 1)[1].split()
                if pid == parent:
                    total += (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
                elif int(fields[1]) == parent:
                    total += cpu_seconds([pid])
        return total


@contextlib.contextmanager
def dbos(mode: str, folder: str) -> Iterator[Started]:
    tools = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if tools is None:
        raise harness.NotRun("Debian's postgresql is not installed")
    command, port, data = programs.python(str(HERE / "with_dbos.py"), DBOS), str(reserve_port()), f"{folder}/data"
    # PostgreSQL refuses to run as root.
    owner = {"cwd": folder, **({"user": "postgres", "group": "postgres"} if os.geteuid() == 0 else {})}
    if "user" in owner:
        programs.prepare(["chown", "postgres:", folder])
    programs.prepare([str(tools), "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-sync", data], **owner)
    settings = {
        "listen_addresses": "127.0.0.1",
        "port": port,
        "unix_socket_directories": "",
        "fsync": "on",
        "synchronous_commit": "on",
        "max_connections": 3 * CALLERS_MAX,
        "shared_buffers": "512MB",
    }
    server = [str(tools.with_name("postgres")), "-D", data, *(f"--{name}={value}" for name, value in settings.items())]
    probe = [str(tools.with_name("pg_isready")), "--quiet", "--host=127.0.0.1", f"--port={port}"]
    with running(server, signal.SIGQUIT, stderr=subprocess.DEVNULL, **owner) as postgres:
        wait_until("PostgreSQL is ready", lambda: subprocess.run(probe, check=False).returncode == 0, PATIENCE_S, 0.1)
        url = f"postgresql+psycopg://postgres@127.0.0.1:{port}/postgres"
        yield Started(FamilyMeter([postgres.pid]), [*command, url, str(CALLERS_MAX), mode])


def page(url: str) -> str | None:
    """Returns `None` after any failure."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with contextlib.suppress(OSError), opener.open(url, None, 5) as response:
        return str(response.read().decode())
    return None


def wait_for_leaders(peers: list[str], copies: int) -> None:
    """Restate reports its health before its partitions have their leaders, whose moves would interrupt runs."""
    last, since = list[int](), time.monotonic()

    def gauge(text: str, name: str) -> int:
        found = re.search(rf"^restate_num_active_{name}\b\S* (\d+)", text, re.MULTILINE)
        return int(found[1]) if found else 0

    def are_steady() -> bool:
        nonlocal last, since
        texts = [page(f"http://{peer}/metrics") or "" for peer in peers]
        leaders = [gauge(text, "partition_leaders") for text in texts]
        replicas = sum(gauge(text, "partitions") for text in texts)
        if leaders != last or (sum(leaders), replicas) != (len(peers), copies * len(peers)):
            last, since = leaders, time.monotonic()
        return time.monotonic() - since >= (STEADY_S if len(peers) > 1 else 0) and sum(leaders) == len(peers)

    wait_until("each partition of Restate has a steady leader", are_steady, PATIENCE_S, 0.2)


@contextlib.contextmanager
def restate(nodes: int, folder: str) -> Iterator[Started]:
    command = javascript("with_restate.js", folder)
    (binary,) = Path(folder, "application/node_modules/@restatedev").glob("restate-server-*/bin/restate-server")
    peers, admins, ingresses = ([f"127.0.0.1:{reserve_port()}" for _ in range(nodes)] for _ in range(3))
    copies = nodes // 2 + 1
    with contextlib.ExitStack() as stack:
        pids = []
        for node in range(nodes):
            settings = {
                "node-name": f"node-{node}",
                "base-dir": f"{folder}/restate",
                "disable-telemetry": True,
                "listen-mode": "tcp",
                "advertised-host": "127.0.0.1",
                "bind-address": peers[node],
                "advertised-address": f"http://{peers[node]}",
                "admin.bind-address": admins[node],
                "ingress.bind-address": ingresses[node],
                "metadata-client.addresses": [f"http://{peer}" for peer in peers],
                "auto-provision": node == 0,
                "default-replication": copies,
                # The default of 24 is meant for many processors, and gives each sync fewer records.
                "default-num-partitions": nodes,
            }
            file = Path(folder, f"restate-{node}.toml")
            file.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
            quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
            pids.append(stack.enter_context(running([str(binary), "--config-file", str(file)], **quiet)).pid)
        urls = [f"http://{admins[0]}/health", *(f"http://{ingress}/restate/health" for ingress in ingresses)]
        wait_until("Restate is ready", lambda: None not in map(page, urls), PATIENCE_S, 0.2)
        wait_for_leaders(peers, copies)
        yield Started(Meter(pids), [*command, admins[0], ingresses[0]])


def engines_of(binary: str, rust: str) -> dict[str, Engine]:
    return {
        "quorate-python": partial(quorate, binary, lambda _: [sys.executable, str(HERE / "with_quorate.py")]),
        "quorate-typescript": partial(quorate, binary, typescript),
        "quorate-go": partial(quorate, binary, go),
        "quorate-rust": partial(quorate, binary, lambda _: [rust]),
        "dbos": partial(dbos, "direct"),
        "dbos-queue": partial(dbos, "queue"),
        "restate": partial(restate, 1),
        "restate-3": partial(restate, 3),
    }
