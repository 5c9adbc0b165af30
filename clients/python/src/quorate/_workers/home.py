"""The place where a worker's handlers run: threads, or the tasks of an event loop."""

import asyncio
import contextlib
import contextvars
import inspect
import sys
import threading
import time
import traceback
from collections.abc import Awaitable, Callable

from quorate._models.errors import InvalidArgumentError, invalid, wrong_type
from quorate._models.jobs import TakenJob

WITH_ASYNCIO = "run an `async def` handler with AsyncClient, and a plain function with Client"

running_job = contextvars.ContextVar[TakenJob]("quorate_job")
"""The job of a handler, and of the tasks that it starts."""


class Home:
    """Handlers in threads. `lock` guards the worker's state."""

    def __init__(self, lock: threading.Lock) -> None:
        self._context = contextvars.copy_context()

    @staticmethod
    def check(handler: object, arguments: str = "a job", count: int = 1) -> None:
        """Refuses a handler whose call would not run its code."""
        _check_function(handler, arguments, count)
        if inspect.iscoroutinefunction(handler):
            raise invalid("the handler is a coroutine function, but the client has no event loop", WITH_ASYNCIO)

    def soon(self, step: Callable[[], object]) -> None:
        """Runs a step that does not wait. The caller holds the lock."""
        step()

    def blocker(self, for_s: float) -> TakenJob | None:
        """Returns None, since no thread keeps another from running."""
        return None

    def isolated[T](self, function: Callable[[], T]) -> T:
        """Calls a function in a fresh copy of the context in which the worker was started."""
        return _fresh(self._context).run(function)

    def outcome(self, returned: object, on_mistake: Callable[[InvalidArgumentError], None]) -> None:
        """Checks the value that a handler has returned."""
        _check_result(returned)

    @staticmethod
    def value(returned: object) -> object:
        """Returns the value of a durable function or a step, if its code has run."""
        _check_result(returned)
        return returned


class AsyncHome:
    """Like `Home`, but for tasks."""

    def __init__(self, lock: threading.Lock) -> None:
        self._lock, self._loop, self._context = lock, asyncio.get_running_loop(), contextvars.copy_context()
        self._steps: list[Callable[[], object]] = []
        self._steps_since = 0.0

    @staticmethod
    def check(handler: object, arguments: str = "a job", count: int = 1) -> None:
        """Refuses a handler whose call would not run its code. A plain function may still return an awaitable."""
        _check_function(handler, arguments, count)

    def soon(self, step: Callable[[], object]) -> None:
        """Runs a step in the event loop, in one turn with all steps that are due. Any thread may call this."""
        if not self._steps:
            self._steps_since = time.monotonic()
            # A closed loop raises RuntimeError.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._run_steps, context=self._context)
        self._steps.append(step)

    def blocker(self, for_s: float) -> TakenJob | None:
        """Returns the job that runs, if the event loop has made no turn for this time. It needs regular calls."""
        if not self._steps:
            self.soon(lambda: None)
        task = asyncio.current_task(self._loop) if time.monotonic() - self._steps_since >= for_s else None
        return task.get_context().get(running_job) if task else None

    async def isolated[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Awaits a function in a task of its own, with a fresh copy of the worker's context."""

        async def call() -> T:
            return await function()

        return await asyncio.Task(call(), context=_fresh(self._context), name="quorate-job", eager_start=True)

    async def outcome(self, returned: object, on_mistake: Callable[[InvalidArgumentError], None]) -> None:
        """Awaits the value that a handler has returned. A plain function has done its work, but blocks the loop."""
        if inspect.isawaitable(returned):
            returned = await returned
        else:
            on_mistake(invalid("the handler is a plain function, but the client is for asyncio", WITH_ASYNCIO))
        _check_result(returned)

    @staticmethod
    async def value(returned: object) -> object:
        """Awaits the value of a durable function or a step. A plain function, such as a lambda, is no mistake here."""
        try:
            return Home.value(await returned if inspect.isawaitable(returned) else returned)
        except asyncio.CancelledError as cancelled:
            if (task := asyncio.current_task()) is None or task.cancelling():
                raise
            raise RuntimeError("the code has awaited a cancelled task") from cancelled

    def _run_steps(self) -> None:
        with self._lock:
            steps, self._steps = self._steps, []
        for step in steps:
            step()


def job_that_exited(ended: BaseException | None) -> TakenJob | None:
    """Returns the job in whose further task `sys.exit` was called. asyncio lets such an exit end the event loop."""
    if not isinstance(ended, SystemExit):
        return None
    owners = (frame.f_locals.get("self") for frame, _ in traceback.walk_tb(ended.__traceback__))
    return next((each.get_context().get(running_job) for each in owners if isinstance(each, asyncio.Handle)), None)


def _fresh(context: contextvars.Context) -> contextvars.Context:
    """Copies a context. Its values stay shared, apart from that of `decimal`, which programs change in place."""
    copy = context.copy()
    if hasattr(decimal := sys.modules.get("decimal"), "setcontext") and decimal:
        copy.run(lambda: decimal.setcontext(decimal.getcontext().copy()))
    return copy


def _check_function(handler: object, arguments: str, count: int) -> None:
    if not callable(handler):
        raise wrong_type(handler, "a function as the handler", f"pass a function that takes {arguments}")
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise invalid("the handler is a generator, so its code would not run", "remove its `yield`")
    try:
        # A decorator may pass further arguments to the function that it wraps.
        inspect.signature(handler, follow_wrapped=False).bind(*[None] * count)
    except TypeError as wrong:
        advice = "give it one parameter" if count == 1 else f"give it {count} parameters"
        raise invalid(f"the handler cannot be called with {arguments}: {wrong}", advice) from None
    except ValueError:
        pass  # Some built-in functions have no signature.


def _check_result(returned: object) -> None:
    if inspect.iscoroutine(returned):
        returned.close()
        raise invalid("the handler returned a coroutine, which did not run", "await it, with the client for asyncio")
    if inspect.isgenerator(returned) or inspect.isasyncgen(returned):
        raise invalid("the handler returned a generator, which did not run", "remove the `yield` of its function")
