"""Threads and tasks behind one interface, for the worker and the consumer. Each class has a form for both."""

import asyncio
import contextlib
import contextvars
import queue
import threading
from collections.abc import Callable, Coroutine, Iterator
from types import TracebackType
from typing import Any, Self

Event = threading.Event
AsyncEvent = asyncio.Event
INTERRUPTIONS = (asyncio.CancelledError, KeyboardInterrupt, SystemExit)
"""The exceptions with which a program ends a wait."""


class Wakeup:
    """Wakes one thread. A wakeup before the wait is kept."""

    __slots__ = ("_pending",)

    def __init__(self) -> None:
        # Unlike an event, this queue has no lock that a signal handler could find taken.
        self._pending: queue.SimpleQueue[None] = queue.SimpleQueue()

    def set(self) -> None:
        """Ends the present or the next wait. Any thread or a signal handler may call this."""
        if self._pending.empty():
            self._pending.put(None)

    def wait(self, timeout_s: float | None = None) -> None:
        """Waits for `set`, or for the timeout."""
        with contextlib.suppress(queue.Empty):
            self._pending.get(timeout=timeout_s)


class AsyncWakeup:
    """Like `Wakeup`, but for a task."""

    __slots__ = ("_is_set", "_loop", "_waiter")

    def __init__(self) -> None:
        self._loop, self._is_set = asyncio.get_running_loop(), False
        self._waiter: asyncio.Future[None] | None = None

    def set(self) -> None:
        """Ends the present or the next wait."""
        self._is_set = True
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def wait(self, timeout_s: float | None = None) -> None:
        """Waits for `set`, or for the timeout."""
        if not self._is_set:
            self._waiter = self._loop.create_future()
            timer = None if timeout_s is None else self._loop.call_later(timeout_s, self.set)
            try:
                await self._waiter
            finally:
                if timer is not None:
                    timer.cancel()
        self._is_set = False


class Stoppable(contextlib.ExitStack):
    """A block of the program's code."""

    def stop(self) -> None:
        """Does nothing, since a thread cannot be stopped safely."""


class AsyncStoppable:
    """Like `Stoppable`, but `stop` cancels the block, which then raises `TimeoutError`."""

    async def __aenter__(self) -> Self:
        self._timeout = await asyncio.timeout(None).__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, raised: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._timeout.__aexit__(kind, raised, trace)

    def stop(self) -> None:
        """Cancels the block once."""
        if self._timeout.when() is None:
            self._timeout.reschedule(0)


class Interrupted(BaseException):
    """Ends the request of an interrupted thread, as `CancelledError` ends that of a task."""


class Background:
    """Runs a function in a thread that does not keep the process alive."""

    def __init__(self, function: Callable[[], None], name: str) -> None:
        self._lock, self._is_interrupted = threading.Lock(), False
        self._end_request: Callable[[], None] | None = None
        """Ends the connection for which the thread waits."""
        self._thread = threading.Thread(target=self._run, args=(function,), name=name, daemon=True)
        self._thread.start()

    @property
    def has_ended(self) -> bool:
        """Whether the function has ended."""
        return not self._thread.is_alive()

    def cancel(self) -> bool:
        """Returns False: a thread with the program's code cannot be stopped safely."""
        return False

    def interrupt(self) -> None:
        """Ends the thread's present or next request, and closes its connection so that the node stops waiting."""
        with self._lock:
            self._is_interrupted = True
            if self._end_request is not None:
                self._end_request()

    def join(self, timeout_s: float) -> None:
        """Waits for the end of the function."""
        self._thread.join(timeout_s)

    def _run(self, function: Callable[[], None]) -> None:
        _background.set(self)
        with contextlib.suppress(Interrupted):
            function()

    @contextlib.contextmanager
    def _using(self, end_request: Callable[[], None]) -> Iterator[None]:
        try:
            self._set_request(end_request)
            yield
        finally:
            self._set_request(None)

    def _set_request(self, end_request: Callable[[], None] | None) -> None:
        with self._lock:
            self._end_request = end_request
            if self._is_interrupted:
                raise Interrupted


class AsyncBackground:
    """Runs a function in a task."""

    def __init__(self, function: Callable[[], Coroutine[Any, Any, None]], name: str) -> None:
        self._task, self._is_cancelled = asyncio.create_task(function(), name=name), False

    def cancel(self) -> bool:
        """Cancels the task. A second cancellation would end its cleanup, so only the first call has an effect."""
        if not self._is_cancelled:
            self._is_cancelled = True
            self._task.cancel()
        return True


_background: contextvars.ContextVar[Background | None] = contextvars.ContextVar("quorate_background", default=None)
_UNINTERRUPTIBLE = contextlib.nullcontext()


def interruptible(end_request: Callable[[], None]) -> contextlib.AbstractContextManager[None]:
    """Lets `Background.interrupt` end a request with this function."""
    background = _background.get()
    return _UNINTERRUPTIBLE if background is None else background._using(end_request)


class Caller:
    """The thread that has created this object."""

    def __init__(self) -> None:
        self.identity = threading.current_thread()

    @property
    def has_ended(self) -> bool:
        """Whether the thread has ended."""
        return not self.identity.is_alive()


class AsyncCaller:
    """The task that has created this object."""

    def __init__(self) -> None:
        self.identity = asyncio.current_task()

    @property
    def has_ended(self) -> bool:
        """Whether the task has ended."""
        return self.identity is None or self.identity.done()
