"""A socket with or without TLS, for threads and for asyncio. Each failure is an `OSError`, and no wait outlasts its
deadline.
"""

import asyncio
import contextlib
import select
import socket
import ssl
import sys
from collections.abc import Iterable
from typing import cast

from .attempt import Deadline
from .endpoints import Address

RECEIVE_BYTES_MAX = 64 * 1024
"""Size of one read. For asyncio's default of 256 KiB, the C library maps and unmaps memory at each read."""
WAIT_S_MAX = 7 * 24 * 3600.0
"""Longest single wait. The system's calls take no infinite timeout."""
NEXT_ADDRESS_S = 0.25
"""Time after which asyncio also tries a host's next address, as RFC 8305 recommends."""


class Socket:
    """A blocking socket. Only `interrupt` may be called while another thread uses it."""

    def __init__(self, opened: socket.socket) -> None:
        self._socket = opened

    @classmethod
    def open(cls, address: Address, tls: ssl.SSLContext | None, deadline: Deadline) -> Socket:
        """Connects, and completes the handshake of TLS."""
        opened = _connect(address, deadline)
        try:
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                opened.settimeout(_wait_s(deadline))
                opened = tls.wrap_socket(opened, server_hostname=address.host)
        except BaseException:
            opened.close()
            raise
        return cls(opened)

    @property
    def is_quiet(self) -> bool:
        """Whether nothing has arrived since the last read, not even the end of the connection."""
        return not _is_readable(self._socket.fileno())

    def send(self, pieces: Iterable[bytes], deadline: Deadline) -> None:
        """Sends all bytes. With TLS, `sendall` would grant its whole timeout to each record."""
        for piece in pieces:
            rest = memoryview(piece)
            while rest:
                self._socket.settimeout(_wait_s(deadline))
                rest = rest[self._socket.send(rest) :]

    def receive(self, deadline: Deadline) -> bytes:
        """Returns the next bytes, which are empty at the end of the connection."""
        self._socket.settimeout(_wait_s(deadline))
        return self._socket.recv(RECEIVE_BYTES_MAX)

    def interrupt(self) -> None:
        """Ends the connection, but keeps its descriptor. A waiting thread could otherwise read from a later socket."""
        with contextlib.suppress(OSError):
            # The method of a TLS socket would also remove the state that the reading thread uses.
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def close(self) -> None:
        """Frees the socket."""
        self._socket.close()


class AsyncSocket(asyncio.BufferedProtocol):
    """Like `Socket`, but for the tasks of one event loop."""

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._buffer = memoryview(bytearray(RECEIVE_BYTES_MAX))
        self._received: list[bytes] = []
        self._waiter: asyncio.Future[None] | None = None
        self._has_ended = False
        self._failure: Exception | None = None

    @classmethod
    async def open(cls, address: Address, tls: ssl.SSLContext | None, deadline: Deadline) -> AsyncSocket:
        """Connects, and completes the handshake of TLS."""
        async with asyncio.timeout(_wait_s(deadline)):
            _, opened = await asyncio.get_running_loop().create_connection(
                cls, address.host, address.port, ssl=tls, happy_eyeballs_delay=NEXT_ADDRESS_S
            )
        return opened

    @property
    def is_quiet(self) -> bool:
        """Whether all bytes are sent, and nothing has arrived since the last read. A blocked loop would not know."""
        if self._received or self._has_ended or self._transport.is_closing() or self._loop.is_closed():
            return False
        descriptor = self._transport.get_extra_info("socket").fileno()
        return not self._transport.get_write_buffer_size() and not _is_readable(descriptor)

    async def send(self, pieces: Iterable[bytes], deadline: Deadline) -> None:
        """Leaves the bytes to the event loop, so the wait for the response includes their transfer."""
        for piece in pieces:
            if not self._transport.is_closing():
                self._transport.write(piece)

    async def receive(self, deadline: Deadline) -> bytes:
        """Returns the next bytes, which are empty at the end of the connection."""
        wait_s = _wait_s(deadline)
        if not self._received and not self._has_ended:
            self._waiter = self._loop.create_future()
            timer = self._loop.call_later(wait_s, self._wake)
            try:
                await self._waiter
            finally:
                timer.cancel()
        if received := self._received:
            self._received = []
            if len(received) > 1 and not self._transport.is_closing():
                self._transport.resume_reading()
            return b"".join(received)
        if not self._has_ended:
            raise TimeoutError
        if self._failure is not None:
            raise ConnectionError(str(self._failure))
        return b""

    def close(self) -> None:
        """Ends the connection, and drops the bytes that are not sent yet."""
        # The end of the connection must not pass for the end of a response.
        self._failure = self._failure or ConnectionAbortedError("the connection was closed")
        # A closed loop raises RuntimeError.
        with contextlib.suppress(RuntimeError):
            self._transport.abort()

    interrupt = close

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Takes the connection from the event loop."""
        self._transport = cast(asyncio.Transport, transport)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Gives the event loop the place for its next read."""
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        """Takes bytes from the event loop. A slow reader, such as that of a watch, makes the node wait."""
        self._received.append(bytes(self._buffer[:nbytes]))
        if len(self._received) == 2:
            self._transport.pause_reading()
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        """Takes the end of the connection from the event loop."""
        self._has_ended = True
        self._failure = self._failure or exc
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


def _connect(address: Address, deadline: Deadline) -> socket.socket:
    """Tries the host's addresses in turn. Each gets a share of the time, so a silent address does not hide the next."""
    found = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
    failure = OSError(f"{address.host} has no address")
    for tried, (family, kind, protocol, _, target) in enumerate(found):
        wait_s = _wait_s(deadline) / (len(found) - tried)
        try:
            with contextlib.ExitStack() as cleanup:
                opened = cleanup.enter_context(socket.socket(family, kind, protocol))
                opened.settimeout(wait_s)
                opened.connect(target)
                cleanup.pop_all()
                return opened
        except OSError as refusal:
            failure = refusal
    raise failure


def _wait_s(deadline: Deadline) -> float:
    if (left_s := deadline.left_s) <= 0:
        raise TimeoutError
    return min(left_s, WAIT_S_MAX)


def _is_readable(descriptor: int) -> bool:
    # Windows has no `poll`, and elsewhere `select` takes no descriptor above 1,023.
    if sys.platform == "win32":
        return bool(select.select([descriptor], [], [], 0)[0])
    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    return bool(poller.poll(0))
