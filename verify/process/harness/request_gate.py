"""Links to the nodes' HTTP APIs that hold chosen requests, so that a test can stop a command at an exact step.

A command learns further addresses from the nodes. The links put their own addresses into the list of nodes.
"""

import asyncio
import threading
from collections.abc import Iterable
from typing import Any

from harness.relays import Relay, Relays

# Deadline of the wait for a request. Only a failing test reaches it.
WAIT_S = 120


class _GatedReader:
    def __init__(self, reader: asyncio.StreamReader, gate: RequestGate) -> None:
        self.reader, self.gate = reader, gate

    async def read(self, limit: int) -> bytes:
        return await self.gate.admit(await self.reader.read(limit))


class _GatedLink(Relay):
    async def _pump(self, reader: Any, writer: Any) -> None:
        await super()._pump(_GatedReader(reader, self.relays), writer)


class RequestGate(Relays):
    """Holds each request whose first line contains a text. The other connections continue."""

    def __init__(self, targets: Iterable[tuple[str, int]], text: str) -> None:
        super().__init__()
        self.endpoints: list[str] = []
        self._addresses: dict[bytes, bytes] = {}
        self.hold(text)
        for host, port in targets:
            link = _GatedLink(self, (host, port))
            asyncio.run_coroutine_threadsafe(link.listen(), self.loop).result(10)
            assert len(str(link.port)) == len(str(port)), "another address would change a response's length"
            self.endpoints.append(f"http://127.0.0.1:{link.port}")
            self._addresses[f'"{host}:{port}"'.encode()] = f'"127.0.0.1:{link.port}"'.encode()

    def hold(self, text: str | None) -> None:
        """Forwards the held requests, and holds those with another text from now on."""
        self._held = text, threading.Event()

    def open(self) -> None:
        self.hold(None)

    def wait_held(self) -> None:
        text, arrived = self._held
        assert arrived.wait(WAIT_S), f"no request with {text} has arrived within {WAIT_S} s"

    async def admit(self, data: bytes) -> bytes:
        """Returns the bytes that a link forwards, once it may."""
        while (text := (held := self._held)[0]) and text.encode() in data.partition(b"\r\n")[0]:
            held[1].set()
            await asyncio.sleep(0.005)
        if b'"membership"' in data:
            for real, own in self._addresses.items():
                data = data.replace(real, own)
        return data
