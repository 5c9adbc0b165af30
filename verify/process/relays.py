"""Links between nodes that a test can delay or silence without root. Each link is a relay that forwards bytes.

A silent link accepts bytes and forwards nothing, and its connections stay open, as over a cable that was cut. The
bytes are lost, so `restore` closes those connections, and new ones work again.
"""

import asyncio
import socket
import threading

CHUNK_BYTES = 64 * 1024
# Largest number of delayed chunks in one direction of a connection. With more, the sender is held back.
CHUNKS_MAX = 1024


class Relay:
    """One link: connections to `port` are forwarded to `target`."""

    def __init__(self, relays, target):
        self.relays, self.target = relays, target
        self.delay_s = 0.0
        self.silent = False
        self.connections = set()
        self.port = None

    async def listen(self):
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]

    async def _serve(self, reader, writer):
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
        except (OSError, asyncio.CancelledError):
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


class Relays:
    """A relay for every ordered pair of nodes, all in one thread. `Servers` takes its `peer`."""

    def __init__(self):
        self.links = {}
        self._closed_ports = []
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def peer(self, servers_peer_address):
        """Returns the addresses at which nodes reach each other. `servers_peer_address(node)` is the address of a
        node's own listener.

        A node announces its own address, and its peers dial that address if their relay fails. So the own address is a
        port that refuses connections.
        """

        def address(sender, receiver):
            if sender == receiver:
                closed = socket.socket()
                closed.bind(("127.0.0.1", 0))
                self._closed_ports.append(closed)
                return "{}:{}".format(*closed.getsockname())
            host, port = servers_peer_address(receiver).rsplit(":", 1)
            link = Relay(self, (host, int(port)))
            asyncio.run_coroutine_threadsafe(link.listen(), self.loop).result(10)
            self.links[sender, receiver] = link
            return f"127.0.0.1:{link.port}"

        return address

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
