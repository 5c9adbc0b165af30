"""Links between nodes that a test can delay or silence without root. Each link is a relay that forwards bytes.

A silent link accepts bytes and forwards nothing, and its connections stay open, as over a cable that was cut. The
bytes are lost, so `restore` closes those connections, and new ones work again.
"""

import asyncio
import contextlib
import glob
import itertools
import os
import socket
import threading
from collections.abc import Callable, Container, Mapping, Sequence
from pathlib import Path

CHUNK_BYTES = 64 * 1024
# Largest number of delayed chunks in one direction of a connection. With more, the sender is held back.
CHUNKS_MAX = 1024
# Returns the process ID of each running node.
Pids = Callable[[], Mapping[int, int]]


class Relay:
    """One link: connections to `port` are forwarded to `target`."""

    def __init__(self, relays, target):
        self.relays, self.target = relays, target
        self.delay_s = 0.0
        self.silent = False
        self.connections = set()
        self.port = None

    async def listen(self):
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]

    async def serve(self, reader, writer):
        task = asyncio.current_task()
        self.connections.add(task)
        far = None
        try:
            while self.silent:  # noqa: ASYNC110 (another thread sets it)
                await asyncio.sleep(0.01)
            far_reader, far = await asyncio.open_connection(*self.target)
            pumps = [
                asyncio.ensure_future(self._pump(reader, far)),
                asyncio.ensure_future(self._pump(far_reader, writer)),
            ]
            try:
                await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for pump in pumps:
                    pump.cancel()
        except OSError, asyncio.CancelledError:
            pass
        finally:
            self.connections.discard(task)
            for end in (writer, far):
                if end is not None:
                    end.close()

    async def _pump(self, reader, writer):
        """Forwards bytes until either side ends. Each chunk is sent when its delay is over."""
        loop = asyncio.get_running_loop()
        chunks = asyncio.Queue(CHUNKS_MAX)

        async def send():
            while True:
                due, data = await chunks.get()
                if due > loop.time():
                    await asyncio.sleep(due - loop.time())
                if not self.silent:
                    writer.write(data)
                    await writer.drain()

        sender = asyncio.ensure_future(send())
        try:
            while data := await reader.read(CHUNK_BYTES):
                await chunks.put((loop.time() + self.delay_s, data))
        except OSError:
            pass
        finally:
            sender.cancel()

    def restore(self):
        """Forwards bytes again, over new connections."""

        def close():
            self.silent = False
            for task in list(self.connections):
                task.cancel()

        self.relays.loop.call_soon_threadsafe(close)


def sender_of(accepted: asyncio.StreamWriter, pids: Mapping[int, int]) -> int | None:
    """Returns the node whose process has the other end of a connection; None if that end is closed."""
    ends = [f"{accepted.get_extra_info(end)[1]:04X}" for end in ("peername", "sockname")]
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ends}
    for node, pid in pids.items():
        for descriptor in glob.glob(f"/proc/{pid}/fd/*"):
            with contextlib.suppress(OSError):
                if os.readlink(descriptor) in sockets:
                    return node
    return None


class Relays:
    """A relay for every ordered pair of nodes, all in one thread."""

    def __init__(self):
        self.links = {}
        self._own_ports = []
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def link(self, target: tuple[str, int]) -> Relay:
        """Returns a new link to a server."""
        link = Relay(self, target)
        asyncio.run_coroutine_threadsafe(link.listen(), self.loop).result(10)
        return link

    def routes(self, listeners: Sequence[str], founders: Container[int], pids: Pids) -> dict[tuple[int, int], str]:
        """Returns the address at which each node reaches each node. `listeners` are the nodes' real addresses.

        A node announces its own address, and its peers dial that address if their relay fails. So a founder's own
        address is a port that refuses connections. A joined node also dials a founder at the address that another
        founder has configured, so that address must be shared.
        """
        ports, has_joiners = {}, any(node not in founders for node in range(len(listeners)))
        for sender, receiver in itertools.product(range(len(listeners)), repeat=2):
            if sender != receiver:
                host, port = listeners[receiver].rsplit(":", 1)
                link = self.links[sender, receiver] = self.link((host, int(port)))
                is_shared = has_joiners and sender in founders and receiver in founders
                ports[sender, receiver] = self._shared_port(receiver, pids) if is_shared else link.port
            elif receiver in founders:
                closed = socket.socket()
                closed.bind(("127.0.0.1", 0))
                self._own_ports.append(closed)
                ports[sender, receiver] = closed.getsockname()[1]
            else:
                ports[sender, receiver] = self._shared_port(receiver, pids)
        return {pair: f"127.0.0.1:{port}" for pair, port in ports.items()}

    def _shared_port(self, receiver: int, pids: Pids) -> int:
        """Returns a port that several peers dial. It passes each connection to the link of its sender."""

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if link := self.links.get((await asyncio.to_thread(sender_of, writer, pids()), receiver)):
                await link.serve(reader, writer)
            writer.close()

        server = asyncio.run_coroutine_threadsafe(asyncio.start_server(serve, "127.0.0.1", 0), self.loop).result(10)
        self._own_ports.append(server)
        return int(server.sockets[0].getsockname()[1])

    def of(self, node):
        """Returns every link from or to a node. Connections are used in both directions, whichever node made them."""
        return [link for pair, link in self.links.items() if node in pair]

    def split(self, side):
        """Silences every link between the nodes of `side` and the other nodes."""
        for (one, other), link in self.links.items():
            if (one in side) != (other in side):
                link.silent = True

    def heal(self):
        """Restores every silent link."""
        for link in self.links.values():
            if link.silent:
                link.restore()
