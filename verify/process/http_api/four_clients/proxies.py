"""The network between one client and the nodes, which loses, delays and redirects chosen requests."""

import contextlib
import re
import socket
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

REQUEST_LINE = re.compile(rb"(GET|PUT|POST|DELETE) /v1/\S* HTTP/1\.[01]")


@dataclass
class Connection:
    client: socket.socket
    node: socket.socket
    proxy: int
    request: str = ""

    def cut(self) -> None:
        for end in (self.client, self.node):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Proxies:
    """One proxy for each node. A fault selects its requests by a text in their first line."""

    def __init__(self, nodes: Sequence[tuple[str, int]]) -> None:
        self.delay_s = 0.0
        # Number of responses that were lost.
        self.lost = 0
        # The first line of each request that was passed on.
        self.requests: list[str] = []
        self._hangs_next = False
        self._hung: int | None = None
        self._response, self._responds_until = b"", 0.0
        # A function that runs once, just before the next transaction reaches a node.
        self.before_commit: Callable[[], object] | None = None
        self._nodes, self._only, self._losing, self._refuses_watches = nodes, nodes, ("", 0), False
        self._connections: list[Connection] = []
        self._listeners = [socket.create_server(("127.0.0.1", 0), backlog=1024) for _ in nodes]
        self.endpoints = [f"http://127.0.0.1:{listener.getsockname()[1]}" for listener in self._listeners]
        for number in range(len(nodes)):
            threading.Thread(target=self._accept, args=(number,), daemon=True).start()

    def lose(self, request: str, count: int = 1) -> None:
        """Closes the connection in place of the next responses to such requests."""
        self._losing = request, self.lost + count

    def hang_next(self) -> None:
        """The proxy that gets the next request passes nothing on from then on, and keeps its connections open."""
        self._hangs_next = True

    def respond(self, response: bytes, seconds: float) -> None:
        """Sends this response in place of the nodes for some time."""
        self._response, self._responds_until = response, time.monotonic() + seconds

    def lead_to(self, node: int | None) -> None:
        """Leads all proxies to one node, or each to its own again. Open watches stay where they are."""
        self._only = self._nodes if node is None else [self._nodes[node]] * len(self._nodes)
        self._cut(watches=False)

    def refuse_watches(self, refuses: bool) -> None:
        self._refuses_watches = refuses
        self._cut(watches=True)

    def close(self) -> None:
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        for connection in self._connections:
            connection.cut()

    def _cut(self, *, watches: bool) -> None:
        for connection in self._connections:
            if ("/watch?" in connection.request) == watches:
                connection.cut()

    def _accept(self, number: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = self._listeners[number].accept()[0]
                threading.Thread(target=self._serve, args=(client, number), daemon=True).start()

    def _serve(self, client: socket.socket, number: int) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(self._only[number]) as node:
            for end in (client, node):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._connections.append(connection := Connection(client, node, number))
            responses = threading.Thread(target=self._pass_responses, args=(connection,), daemon=True)
            responses.start()
            self._pass_requests(connection)
            responses.join()

    def _pass_requests(self, connection: Connection) -> None:
        is_answered = False
        with contextlib.suppress(OSError):
            while data := connection.client.recv(1 << 16):
                if self._hangs_next:
                    self._hangs_next, self._hung = False, connection.proxy
                if self._hung == connection.proxy:
                    continue
                if line := REQUEST_LINE.match(data):
                    connection.request = line[0].decode()
                    is_commit = "/txn" in connection.request and "read=" not in connection.request
                    if is_commit and (interfere := self.before_commit):
                        self.before_commit = None
                        interfere()
                    if is_answered := time.monotonic() < self._responds_until:
                        connection.client.sendall(self._response)
                        continue
                    self.requests.append(connection.request)
                    if self._refuses_watches and "/watch?" in connection.request:
                        break
                    time.sleep(self.delay_s)
                if not is_answered:
                    connection.node.sendall(data)
        connection.cut()

    def _pass_responses(self, connection: Connection) -> None:
        with contextlib.suppress(OSError):
            while data := connection.node.recv(1 << 16):
                request, until = self._losing
                if self.lost < until and request in connection.request:
                    self.lost += 1
                    break
                connection.client.sendall(data)
        connection.cut()
