#!/usr/bin/env python3
"""Tests that job queues, locks and rate limiters for Redis work unchanged on a cluster.

Each queue has its producer on one node, and a worker on each of two other nodes. The queues with values of 3 MB use
only followers, which must forward these values. The Python libraries come from PyPI, BullMQ, Bee-Queue and Socket.IO
from npm, and Sidekiq from Debian (`ruby-sidekiq`).
"""

import argparse
import contextlib
import functools
import os
import random
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent), str(HERE.parents[1])]

import harness
from harness import programs
from harness.cluster import Cluster, wait_until
from redis_server import RedisServer, url_of

RUN_SECONDS = 180
# Workers log some errors of the server, and continue.
SERVER_ERROR = re.compile(r"ResponseError|ReplyError|CommandError|\bERR |CROSSSLOT|not carried out")

# The commands of a library's test and of its worker, if it has workers.
Commands = tuple[list[str], list[str] | None]


def python() -> str:
    """Returns an interpreter with the Python libraries."""
    return programs.python("", *(HERE / "requirements.txt").read_text().split())[0]


def celery(_scratch: Path) -> Commands:
    worker = ["-m", "celery", "--app=with_celery", "worker", "--concurrency=2", "--hostname=node{node}@test"]
    return [python(), "with_celery.py"], [python(), *worker]


def rq(_scratch: Path) -> Commands:
    worker = ["-m", "rq.cli", "worker", "--with-scheduler", "--url={url}", "default", "node{node}"]
    return [python(), "with_rq.py"], [python(), *worker]


def arq(_scratch: Path) -> Commands:
    # arq needs an older redis-py than the other libraries.
    command = programs.python("with_arq.py", "arq==0.28.0")
    return command, [command[0], "-m", "arq", "with_arq.WorkerSettings"]


def sidekiq(_scratch: Path) -> Commands:
    programs.need("ruby", "sidekiq")
    worker = ["sidekiq", "--require=./with_sidekiq.rb", "--concurrency=3", "--queue=default", "--queue=node{node}"]
    return ["ruby", "with_sidekiq.rb"], worker


def bullmq(scratch: Path) -> Commands:
    command = programs.javascript(str(HERE / "bullmq"), str(scratch / "npm"))
    return command, [*command, "worker"]


def beequeue(scratch: Path) -> Commands:
    command = programs.javascript(str(HERE / "beequeue"), str(scratch / "npm-beequeue"))
    return command, [*command, "worker"]


def lock(_scratch: Path) -> Commands:
    return [python(), "with_lock.py"], None


def socketio(scratch: Path) -> Commands:
    return programs.javascript(str(HERE / "socketio"), str(scratch / "npm-socketio")), None


def limits(_scratch: Path) -> Commands:
    return [python(), "with_limits.py", "limit"], None


def limits_reset(_scratch: Path) -> Commands:
    return [python(), "with_limits.py", "reset"], None


@contextlib.contextmanager
def servers(options: argparse.Namespace, folder: str, only_followers: bool = False) -> Iterator[list[str]]:
    """Starts the server, and yields three URLs of its last nodes, which include any data nodes."""
    if options.on_redis:
        with RedisServer(folder) as port:
            yield [f"redis://127.0.0.1:{port}/0"] * 3
    else:
        with Cluster(options.binary, os.path.join(folder, "quorate")) as cluster:
            leader = cluster.wait_leader() if only_followers else None
            nodes = [node for node in range(cluster.nodes) if node != leader]
            yield [url_of(cluster, node) for node in (2 * nodes)[-3:]]


@contextlib.contextmanager
def started(command: list[str], urls: list[str], node: int, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a client of one node. It is killed at the end, with its children."""
    command = [word.format(node=node, url=urls[node]) for word in command]
    variables = {**os.environ, "NODE_NUMBER": str(node), "REDIS_URL": urls[node], "REDIS_URLS": " ".join(urls)}
    with (
        log.open("wb") as out,
        subprocess.Popen(command, cwd=HERE, env=variables, stdout=out, stderr=out, start_new_session=True) as process,
    ):
        try:
            yield process
        finally:
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)


def logged_errors(logs: list[Path]) -> list[str]:
    lines = [line for log in logs if log.exists() for line in log.read_text(errors="replace").splitlines()]
    return [line for line in lines if SERVER_ERROR.search(line)]


def run(library: Callable[[Path], Commands], options: argparse.Namespace, folder: str, dice: random.Random) -> str:
    test, worker = library(Path(folder).parent)
    logs = [Path(folder, f"{name}.log") for name in ("test", "worker-1", "worker-2")]
    with servers(options, folder, library in (celery, beequeue)) as nodes, contextlib.ExitStack() as clients:
        urls = dice.sample(nodes, len(nodes))
        if worker:
            for node in (1, 2):
                clients.enter_context(started(worker, urls, node, logs[node]))
        process = clients.enter_context(started(test, urls, 0, logs[0]))
        # After a worker's error, the test would wait for its jobs until its deadline.
        wait_until("the test's end", lambda: process.poll() is not None or logged_errors(logs), RUN_SECONDS, 0.2)
    assert not (errors := logged_errors(logs)), f"the clients logged errors: {errors[:5]}"
    assert process.returncode == 0, f"the test ended with {process.returncode}"
    return logs[0].read_text().splitlines()[-1]


def outage(options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    """Idle workers lose the majority until each has logged an error. They must then pass their library's test."""
    with Cluster(options.binary, os.path.join(folder, "quorate")) as cluster, contextlib.ExitStack() as clients:
        tests, workers = [], {}
        for database, library in enumerate((celery, rq), 1):
            (test, worker), urls = library(Path(folder).parent), [url_of(cluster, 0, database=database)] * 3
            assert worker
            if library is rq:
                # RQ's scheduler ends at any lost connection, and its worker restarts it at the next maintenance.
                worker += ["--maintenance-interval=5", "--worker-ttl=20"]
            else:
                worker += ["--loglevel=INFO"]
            tests.append(started(test, urls, 0, Path(folder, f"{library.__name__}.log")))
            for node in (1, 2):
                log = Path(folder, f"{library.__name__}-{node}.log")
                workers[log] = clients.enter_context(started(worker, urls, node, log))
        probe = clients.enter_context(contextlib.closing(cluster.redis(cluster.root)))
        # A starting Celery worker also blocks for a second. The writes after that would have an unknown outcome.
        starting = [log for log in workers if log.name.startswith("celery")]
        wait_until("started workers", lambda: all("@test ready." in log.read_text() for log in starting), RUN_SECONDS)
        wait_until("idle workers", lambda: b"blocked_clients:4" in probe.one("INFO", "clients"), RUN_SECONDS, 0.2)
        with contextlib.ExitStack() as pause:
            for node in (1, 2):
                pause.callback(os.kill, cluster.pids[node], signal.SIGCONT)
                os.kill(cluster.pids[node], signal.SIGSTOP)
            wait_until("errors", lambda: all("carried out" in log.read_text() for log in workers), RUN_SECONDS, 0.2)
        wait_until("workers again", lambda: b"blocked_clients:4" in probe.one("INFO", "clients"), RUN_SECONDS, 0.2)
        assert [clients.enter_context(test).wait(RUN_SECONDS) for test in tests] == [0, 0]
        assert all(process.poll() is None for process in workers.values()), "a worker has exited"
    return "the workers of Celery and RQ outlast the loss of the majority, in databases 1 and 2"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--on-redis", action="store_true", help="use redis-server instead, to check the tests")


if __name__ == "__main__":
    libraries = celery, rq, arq, sidekiq, bullmq, beequeue, lock, limits, limits_reset, socketio
    parts = {**{one.__name__: functools.partial(run, one) for one in libraries}, "outage": outage}
    # `outage` uses the databases that a node creates on first use, with one shard on three voters.
    harness.main_of_parts("redis_libraries", __doc__, parts, arguments, small_only=["outage"])
