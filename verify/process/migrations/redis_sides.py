"""Servers of Redis that can crash, a proxy that shortens INFO, and the comparison of both sides with redis-py."""

import contextlib
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import redis

from harness.cluster import wait_until
from harness.ports import reserve_port
from interruptions import HOME, Interruption, Run, migrate

DATABASES = 0, 1, 15
# The tests set expiries at whole multiples of this time, since Redis 6 reports only the remaining time.
EXPIRY_STEP_S = 1000


def client(port: int, database: int = 0) -> Any:
    return redis.Redis("127.0.0.1", port, database, protocol=2, socket_timeout=120)


class Server:
    def __init__(self, program: str, folder: str, *settings: str) -> None:
        self.port = reserve_port()
        self.folder = Path(folder, str(self.port))
        self.folder.mkdir(parents=True)
        self.command = [program, "--bind", "127.0.0.1", "--port", str(self.port), "--dir", str(self.folder)]
        self.command += ["--save", "", "--repl-diskless-sync-delay", "0", *" ".join(settings).split()]
        self.client = client(self.port)

    def __enter__(self) -> Server:
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL)
        ping = ["redis-cli", "-e", "-p", str(self.port), "ping"]
        wait_until("Redis answers", lambda: subprocess.run(ping, capture_output=True, check=False).returncode == 0)
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()
        self.process.kill()
        self.process.wait()

    def crash(self) -> None:
        self.__exit__()
        self.__enter__()

    def restart(self) -> None:
        self.client.shutdown(save=True)
        self.process.wait()
        self.crash()

    def run(self, commands: str) -> None:
        for command in commands.split(","):
            self.client.execute_command(*command.split())

    def await_idle_timeout(self) -> None:
        wait_until("Redis closes its idle clients", lambda: self.client.info()["connected_clients"] == 1, every=0.2)


@contextlib.contextmanager
def short_info(port: int, *sections: bytes) -> Iterator[int]:
    """Serves only these sections of INFO, and a search index. Needs Redis 7."""

    class Proxy(socketserver.StreamRequestHandler):
        disable_nagle_algorithm = True

        def reply(self, far: socket.socket) -> None:
            with contextlib.suppress(OSError):
                while data := far.recv(1 << 16):
                    self.request.sendall(data)
            with contextlib.suppress(OSError):
                self.request.shutdown(socket.SHUT_RDWR)

        def handle(self) -> None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
                threading.Thread(target=self.reply, args=(far,), daemon=True).start()
                while line := self.rfile.readline():
                    words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))]
                    if words[0] == b"INFO":
                        words[1:] = b"none", *sections
                    if words[0] == b"FT._LIST":
                        words = [b"EVAL", b"return {'products'}", b"0"]
                    far.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))
                far.shutdown(socket.SHUT_RDWR)

    with socketserver.ThreadingTCPServer(("127.0.0.1", reserve_port()), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()


def _value(server: Any, key: bytes) -> Any:
    match server.type(key):
        case b"string":
            return server.get(key)
        case b"hash":
            return server.hgetall(key)
        case b"set":
            return set(server.smembers(key))
        case b"list":
            return server.lrange(key, 0, -1)
        case b"zset":
            return server.zrevrange(key, 0, -1, withscores=True)
    found = [server.xrevrange(key), server.xinfo_stream(key)["last-generated-id"]]
    for group in server.xinfo_groups(key):
        consumers = {consumer["name"] for consumer in server.xinfo_consumers(key, group["name"])} - {b""}
        found += [group["name"], group["last-delivered-id"], consumers]
        for entry in server.xpending_range(key, group["name"], "-", "+", 10**6):
            found += [entry["message_id"], entry["consumer"], entry["times_delivered"]]
    return found


def content(port: int, prefix: str = "") -> dict[tuple[int, bytes], Any]:
    found = {}
    with client(port) as server:
        databases = [int(name[2:]) for name in server.info("keyspace")]
    for database in databases:
        with client(port, database) as server:
            for key in server.keys(f"{prefix}*"):
                ttl_s = server.ttl(key)
                end = round((server.time()[0] + ttl_s) / EXPIRY_STEP_S) if ttl_s >= 0 else None
                found[database, key] = end, _value(server, key)
    return found


def partial_if_released(*servers: Server, prefix: str = "") -> list[str]:
    """The flag `--partial` if XNACK has released a pending entry. Other sources must migrate without the flag."""
    for server in servers:
        for name in server.client.info("keyspace"):
            with client(server.port, int(name[2:])) as database:
                for key in database.scan_iter(f"{prefix}*", _type="stream"):
                    for group in database.xinfo_groups(key):
                        pending = database.xpending_range(key, group["name"], "-", "+", 10**6)
                        if any(entry["time_since_delivered"] < 0 for entry in pending):
                            return ["--partial"]
    return []


class Target:
    def __init__(self, binary: str, port: int) -> None:
        self.binary, self.port, self.client = binary, port, client(port)

    def migrate(self, source: int, *flags: str, interruption: Interruption | None = None, cwd: str = HOME.name) -> Run:
        command = [self.binary, "migrate", f"--from-redis=127.0.0.1:{source}", "--resume", *flags, "--to-redis"]
        return migrate(command, self.port, interruption, cwd)

    def check_equal(self, *servers: Server, prefix: str = "") -> None:
        one = {key: value for server in servers for key, value in content(server.port, prefix).items()}
        other = content(self.port)
        different = [key for key in one | other if one.get(key) != other.get(key)]
        assert not different, different[:10]

    def check_undo(self, run: Callable[[], Run], *servers: Server, prefix: str = "", keys: int | None = None) -> None:
        """The run follows the source, and its undo file brings all old values back."""
        before, result = content(self.port), run().expect()
        self.check_equal(*servers, prefix=prefix)
        after = content(self.port)
        result.undo(keys)
        assert content(self.port) == after | before
        # A key that has come back is no listed copy.
        for database, key in before.keys() - after.keys():
            with client(self.port, database) as connection:
                connection.delete(key)
        run().expect()
        self.check_equal(*servers, prefix=prefix)
