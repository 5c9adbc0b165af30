"""The connections of a client. Each is lent to one request at a time.

A shared httpx pool does not suit concurrent calls. It offers the same idle connection to every waiting request, and
compares all requests with all connections on each change, so hundreds of calls miss their deadlines. It also never
frees a connection whose request was cancelled just before it was sent. So each connection has its own httpx client.
"""

from __future__ import annotations

import ssl
import time
from types import TracebackType

import httpx

from .._process import mutex, this_process
from .._runtime import AsyncSlots
from .._session import Session

CONNECTIONS_MAX = 256
"""Largest number of connections of one client to all nodes. Each active call and each watch uses one; further calls
wait.
"""
IDLE_S = 5.0
"""Idle time after which the client closes a connection. It is shorter than the time after which a node does."""


class AsyncConnections:
    """A pool of at most `CONNECTIONS_MAX` connections. Only the process that created the pool uses or closes them."""

    def __init__(self, tls: ssl.SSLContext, headers: dict[str, str]) -> None:
        self.closed = False
        self._process = this_process()
        self._parent: AsyncConnections | None = None
        """Keeps inherited sockets from being finalized: a daemon may have closed them, and reused their numbers."""
        self._slots = AsyncSlots(CONNECTIONS_MAX)
        self._tls, self._headers = tls, headers
        self._lock = mutex()
        self._open: set[httpx.AsyncClient] = set()
        self._idle: list[tuple[float, str, httpx.AsyncClient]] = []
        """Idle connections with the time of their last use and their endpoint, oldest first."""

    @property
    def inherited(self) -> bool:
        """Whether the pool belongs to an ancestor of this process."""
        return self._process != this_process()

    def for_child(self) -> AsyncConnections:
        """Returns an empty pool for this process, with the same credentials."""
        pool = AsyncConnections(self._tls, self._headers)
        pool.closed, pool._parent = self.closed, self
        return pool

    async def borrow(self, timeout_s: float) -> AsyncLoan:
        """Waits until fewer than `CONNECTIONS_MAX` connections are in use. The caller must end the loan."""
        while expired := self._take_expired():
            await self._discard(expired)
        if not await self._slots.acquire(timeout_s):
            raise httpx.PoolTimeout(f"all {CONNECTIONS_MAX} connections of this client are in use")
        return AsyncLoan(self)

    async def give_back(self, used: tuple[str, httpx.AsyncClient] | None, *, reusable: bool) -> None:
        """Ends a loan. `used` is its endpoint and connection, if it took one."""
        if self.inherited:
            return
        try:
            if used and reusable:
                with self._lock():
                    self._idle.append((time.monotonic(), *used))
            elif used:
                await self._discard(used[1])
        finally:
            self._slots.release()

    async def aclose(self) -> None:
        """Closes all connections, including borrowed ones."""
        with self._lock():
            self.closed, closing = True, [] if self.inherited else list(self._open)
        for http in closing:
            await self._discard(http)

    def take(self, endpoint: str) -> httpx.AsyncClient:
        """Returns a connection for a loan, preferably the one that was last used for the endpoint."""
        with self._lock():
            if self.closed:
                raise RuntimeError("the client is closed; create a new client")
            for at in reversed(range(len(self._idle))):
                if self._idle[at][1] == endpoint:
                    return self._idle.pop(at)[2]
            if self._idle and len(self._open) >= CONNECTIONS_MAX:
                # httpx replaces the connection to the other node.
                return self._idle.pop(0)[2]
            limits = httpx.Limits(max_connections=1, keepalive_expiry=IDLE_S)
            http = httpx.AsyncClient(limits=limits, verify=self._tls, headers=self._headers, trust_env=False)
            self._open.add(http)
            return http

    def _take_expired(self) -> httpx.AsyncClient | None:
        with self._lock():
            return self._idle.pop(0)[2] if self._idle and time.monotonic() - self._idle[0][0] > IDLE_S else None

    async def _discard(self, http: httpx.AsyncClient) -> None:
        self._open.discard(http)
        await http.aclose()


class AsyncLoan:
    """The right to use one connection during a `with` block. An exception, such as a cancellation, closes the
    connection.
    """

    def __init__(self, connections: AsyncConnections) -> None:
        self._connections = connections
        self._used: tuple[str, httpx.AsyncClient] | None = None

    def connect(self, endpoint: str) -> httpx.AsyncClient:
        """Returns the connection. Call this once."""
        self._used = endpoint, self._connections.take(endpoint)
        return self._used[1]

    async def end(self, *, reusable: bool) -> None:
        """Ends the loan. A `with` block does this itself."""
        await self._connections.give_back(self._used, reusable=reusable)

    async def __aenter__(self) -> AsyncLoan:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, raised: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.end(reusable=raised is None)


class AsyncOpenResponse:
    """The response to a GET request, which a `with` block reads in pieces.

    This is a class because `asyncio.run` closes all remaining generators concurrently. A generator here would be
    closed both by asyncio and by its watch, and asyncio would log an error.
    """

    def __init__(
        self, connections: AsyncConnections, session: Session, endpoint: str, url: str, timeouts: dict[str, float]
    ) -> None:
        self._connections, self._session = connections, session
        self._endpoint, self._url, self._timeouts = endpoint, url, timeouts

    async def __aenter__(self) -> httpx.Response:
        self._loan = await self._connections.borrow(self._timeouts["pool"])
        try:
            http = self._loan.connect(self._endpoint)
            sent = http.build_request(
                "GET",
                self._endpoint + self._url,
                headers=self._session.header(),
                extensions={"timeout": self._timeouts},
            )
            answered = await http.send(sent, stream=True)
            self._session.join(answered.headers.get("quorate-session", ""))
        except BaseException:
            await self._loan.end(reusable=False)
            raise
        return answered

    async def __aexit__(
        self, kind: type[BaseException] | None, raised: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._loan.end(reusable=False)
