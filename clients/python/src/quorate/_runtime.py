"""The difference between the synchronous and the asynchronous client: pauses, waits and background work."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import Generic, TypeVar

E = TypeVar("E")
T = TypeVar("T")


def pause(seconds: float) -> None:
    """Pauses the thread."""
    time.sleep(seconds)


async def async_pause(seconds: float) -> None:
    """Pauses the task."""
    await asyncio.sleep(seconds)


class Slots:
    """A semaphore for threads."""

    def __init__(self, count: int) -> None:
        self._free = threading.Semaphore(count)

    def acquire(self, timeout_s: float) -> bool:
        """Takes a slot. Returns False if none became free in time."""
        return self._free.acquire(timeout=min(max(0.0, timeout_s), threading.TIMEOUT_MAX))

    def release(self) -> None:
        """Frees a slot."""
        self._free.release()


class AsyncSlots:
    """Like `Slots`, but for tasks."""

    def __init__(self, count: int) -> None:
        self._free = asyncio.Semaphore(count)

    async def acquire(self, timeout_s: float) -> bool:
        """Takes a slot. Returns False if none became free in time."""
        if not self._free.locked():
            return await self._free.acquire()
        # Before Python 3.12, `wait_for` ignores a cancellation that arrives together with the slot.
        waiting = asyncio.create_task(self._free.acquire())
        try:
            await asyncio.wait([waiting], timeout=timeout_s)
        except BaseException:
            if not waiting.cancel() and not waiting.cancelled():
                self.release()
            raise
        return not waiting.cancel() and waiting.result()

    def release(self) -> None:
        """Frees a slot."""
        self._free.release()


class Repeater:
    """Calls `step` in a thread. `step` returns the seconds until its next call, or None to end."""

    def __init__(self, step: Callable[[], float | None]) -> None:
        self._step = step
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="quorate-keep-alive", daemon=True)

    def start(self, after_s: float) -> None:
        """Starts after a delay."""
        self._after_s = after_s
        self._thread.start()

    def stop(self) -> None:
        """Stops. A running step ends by itself."""
        self._stopped.set()

    def _run(self) -> None:
        after_s: float | None = self._after_s
        while after_s is not None and not self._stopped.wait(after_s):
            after_s = self._step()


class AsyncRepeater:
    """Like `Repeater`, but in a task."""

    def __init__(self, step: Callable[[], Awaitable[float | None]]) -> None:
        self._step = step
        self._task: asyncio.Task[None] | None = None

    def start(self, after_s: float) -> None:
        """Starts after a delay."""
        self._task = asyncio.create_task(self._run(after_s))

    async def stop(self) -> None:
        """Stops, and cancels a running step."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _run(self, first_s: float) -> None:
        after_s: float | None = first_s
        while after_s is not None:
            await asyncio.sleep(after_s)
            after_s = await self._step()


class Reader(Generic[E, T]):
    """An iterator over the results of `accept` for each event. It skips the events for which `accept` returns None."""

    def __init__(self, events: Generator[E, None, None], accept: Callable[[E], T | None]) -> None:
        self._events, self._accept = events, accept

    def __iter__(self) -> Reader[E, T]:
        return self

    def __next__(self) -> T:
        while True:
            if (item := self._accept(next(self._events))) is not None:
                return item

    def close(self) -> None:
        """Ends the iteration."""
        self._events.close()


class AsyncReader(Generic[E, T]):
    """Like `Reader`, but usable after a cancelled wait, such as a timeout.

    A cancellation would end the generator, so a separate task waits for each event. `accept` runs only in the caller's
    task: an event that nobody receives has no effect.
    """

    def __init__(self, events: AsyncGenerator[E, None], accept: Callable[[E], T | None]) -> None:
        self._events, self._accept = events, accept
        self._next: asyncio.Future[E] | None = None

    def __aiter__(self) -> AsyncReader[E, T]:
        return self

    async def __anext__(self) -> T:
        try:
            while True:
                if self._next is None:
                    self._next = asyncio.ensure_future(anext(self._events))
                    # The failure of an abandoned read is not worth a log entry.
                    self._next.add_done_callback(lambda read: read.cancelled() or read.exception())
                if not self._next.done():
                    await asyncio.wait([self._next])
                    continue
                done, self._next = self._next, None
                if (item := self._accept(done.result())) is not None:
                    return item
        finally:
            # A cancelled task keeps its traceback, which must not keep this reader and its connection alive.
            del self

    async def aclose(self) -> None:
        """Ends the iteration."""
        running, self._next = self._next, None
        if running is not None and running.cancel():
            await asyncio.wait([running])
        await self._events.aclose()

    def __del__(self) -> None:
        if self._next is not None and not self._next.get_loop().is_closed():
            self._next.get_loop().call_soon_threadsafe(self._next.cancel)
