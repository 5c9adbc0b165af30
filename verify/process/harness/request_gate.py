"""A link to a node's HTTP API that holds chosen requests, so that a test can stop a command at an exact step."""

import asyncio
import threading
from typing import Any

from harness.relays import Relay, Relays

# Deadline of the wait for a request. Only a failing test reaches it.
WAIT_S = 120


class _GatedReader:
    def __init__(self, reader: asyncio.StreamReader, gate: "RequestGate") -> None:
        self.reader, self.gate = reader, gate

    async def read(self, limit: int) -> bytes:
        data = await self.reader.read(limit)
        await self.gate.admit(data.partition(b"\r\n")[0])
        return data


class RequestGate(Relay):
    """Holds each request whose first line contains a text. The other connections continue."""

    def __init__(self, target: tuple[str, int], text: str) -> None:
        super().__init__(Relays(), target)
        asyncio.run_coroutine_threadsafe(self.listen(), self.relays.loop).result(10)
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.hold(text)

    def hold(self, text: str | None) -> None:
        """Forwards the held requests, and holds those with another text from now on."""
        self._arrived, self._text = threading.Event(), text

    def open(self) -> None:
        self.hold(None)

    def wait_held(self) -> None:
        assert self._arrived.wait(WAIT_S), f"no request with {self._text} has arrived within {WAIT_S} s"

    async def admit(self, line: bytes) -> None:
        while (text := self._text) and text.encode() in line:
            self._arrived.set()
            await asyncio.sleep(0.005)

    async def _pump(self, reader: Any, writer: Any) -> None:
        await super()._pump(_GatedReader(reader, self), writer)
