"""Quorate and Redis under the same fault: the leader loses its links to the other nodes, and is killed soon after.

The application has one address. It leads to the current leader, as a load balancer would.
"""

import contextlib
import socket
import subprocess
import tempfile
import time
import urllib.parse
from collections.abc import Callable, Iterator

from harness.cluster import Cluster, wait_until
from harness.ports import REDIS as REDIS
from harness.ports import reserve_port
from harness.relays import Relay, Relays

HOST = "127.0.0.1"
# Time between the loss of the leader's links and its death.
ISOLATED_SECONDS = 0.3

# The URL for the application, and a function that causes one failover.
Store = tuple[str, Callable[[], None]]


def ask(url: str, command: str) -> str:
    """Returns the encoded reply to a command; an empty text if the server cannot be reached."""
    server = urllib.parse.urlsplit(url)
    login = [f"AUTH {server.username} {server.password}"] if server.password else []
    with (
        contextlib.suppress(OSError),
        socket.create_connection((server.hostname, server.port or 6379), timeout=10) as connection,
        connection.makefile("rb") as replies,
    ):
        for each in *login, command:
            connection.sendall(f"{each}\r\n".encode())
            line = replies.readline()
        return (replies.read(int(line[1:])) if line.startswith(b"$") else line).decode().strip()
    return ""


@contextlib.contextmanager
def quorate(binary: str, nodes: int, folder: str) -> Iterator[Store]:
    """A cluster with the default contract."""
    relays = Relays()
    with Cluster(binary, folder, nodes, relays=relays) as servers:
        front = relays.link(servers.redis_address(servers.wait_leader()))

        def fail_over() -> None:
            leader = servers.wait_leader()
            relays.split([leader])
            time.sleep(ISOLATED_SECONDS)
            servers.kill(leader)
            relays.heal()
            front.target = servers.redis_address(servers.wait_leader())
            servers.start(leader).wait_ready()

        login = f"{servers.root.user}:{servers.root.token}@" if servers.root else ""
        yield f"redis://{login}{HOST}:{front.port}", fail_over


class _RedisServer:
    """A redis-server that syncs each write to its disk before it replies."""

    def __init__(self, folder: str, running: contextlib.ExitStack) -> None:
        self.port: int = reserve_port()
        command = ["redis-server", "--bind", HOST, "--port", str(self.port), "--dir", tempfile.mkdtemp(dir=folder)]
        command += ["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync", "no"]
        self.process = running.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        running.callback(self.process.kill)
        wait_until("redis-server answers", lambda: self.ask("PING") == "+PONG")

    def ask(self, command: str) -> str:
        return ask(f"redis://{HOST}:{self.port}", command)

    def follow(self, link: Relay) -> None:
        self.ask(f"REPLICAOF {HOST} {link.port}")
        wait_until("the replica has all data", lambda: "master_link_status:up" in self.ask("INFO replication"))


@contextlib.contextmanager
def redis(folder: str) -> Iterator[Store]:
    """A primary and a replica. A failover promotes the replica, as Sentinel does, and adds a new replica."""
    relays = Relays()
    with contextlib.ExitStack() as running:
        primary, replica = _RedisServer(folder, running), _RedisServer(folder, running)
        front, link = relays.link((HOST, primary.port)), relays.link((HOST, primary.port))
        replica.follow(link)

        def fail_over() -> None:
            nonlocal primary, replica, link
            link.silent = True
            time.sleep(ISOLATED_SECONDS)
            primary.process.kill()
            replica.ask("REPLICAOF NO ONE")
            front.target = HOST, replica.port
            primary, replica, link = replica, _RedisServer(folder, running), relays.link((HOST, replica.port))
            replica.follow(link)

        yield f"redis://{HOST}:{front.port}", fail_over
