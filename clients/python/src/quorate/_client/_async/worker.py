"""The worker of a shared group. `Dispatch` makes its decisions, `WorkerThreads` sends its requests, and this module
runs its handlers.
"""

import contextlib
import inspect
import threading
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any

from quorate._models.errors import at_least, flag, whole, wrong_type
from quorate._models.jobs import process_name, stream_names
from quorate._models.request import milliseconds
from quorate._runtime.background import INTERRUPTIONS, AsyncBackground, AsyncWakeup
from quorate._runtime.cleanup import AsyncShield
from quorate._runtime.process import end_child, this_process
from quorate._transport.trace import job_span
from quorate._workers.dispatch import Dispatch
from quorate._workers.home import AsyncHome, job_that_exited, running_job
from quorate._workers.log import log, log_error
from quorate._workers.parts import Settings, Slot
from quorate._workers.signals import on_termination
from quorate._workers.threads import IDLE_TICK_S, WorkerThreads

from .jobs import AsyncJob, AsyncNamedGroup

LEASE_S_MIN = 0.1
"""Shortest lease that a worker can renew."""


class AsyncWorker:
    """Runs a handler for each job of its streams. `group.worker` describes the options."""

    def __init__(
        self,
        group: AsyncNamedGroup,
        streams: Sequence[str],
        *,
        member: str | None,
        lease_s: float,
        time_limit_s: float,
        grace_s: float,
        backoff: Callable[[int], float] | None,
        on_error: Callable[[BaseException, AsyncJob | None], object] | None,
    ) -> None:
        for name, function in (("backoff", backoff), ("on_error", on_error)):
            if function is not None and (not callable(function) or inspect.iscoroutinefunction(function)):
                raise wrong_type(function, f"a plain function as {name}", "pass a function that is no coroutine")
        self.group, self.streams, self._member = group, stream_names(streams), member
        self._lease_s = milliseconds(at_least(LEASE_S_MIN, "lease_s", lease_s)) / 1000
        self._time_limit_s = at_least(0.001, "time_limit_s", time_limit_s)
        self._grace_s = at_least(0, "grace_s", grace_s)
        self._backoff, self._on_error = backoff, on_error or log_error
        self._is_stopped = False
        self._runs: list[_Supervisor] = []

    async def run(
        self,
        handler: Callable[[AsyncJob], Awaitable[object]],
        *,
        concurrency: int = 1,
        signals: bool = True,
        until_idle: bool = False,
    ) -> None:
        """Runs up to `concurrency` handlers at once, until the worker is stopped. A return finishes the job, and an
        exception or `sys.exit` fails the attempt. A `PermissionDeniedError` rejects the job. With `until_idle`, the
        run also ends once no job is ready and no handler runs.

        SIGINT, SIGTERM and SIGHUP stop the worker, unless `signals` is False, or no worker runs in the main thread.
        So does a cancellation. A second cancellation, or a further signal after a second, ends the grace period.

        The worker outlasts outages. It stops and raises an error if a request cannot succeed, for example without the
        stream or a permission. A handler that ignores its time limit is replaced. With more such handlers than
        `concurrency` and 16, the worker stops too, so that the process can be restarted.
        """
        AsyncHome.check(handler)
        at_least(1, "concurrency", whole("concurrency", concurrency))
        member, times = self._member or process_name(), (self._lease_s, self._time_limit_s, self._grace_s)
        settings = Settings(self.streams, member, concurrency, *times, self._backoff, flag("until_idle", until_idle))
        self._runs.append(run := _Supervisor(self, settings, handler))
        try:
            run.dispatch.wants_stop |= self._is_stopped
            listening = on_termination(run.on_signal, lambda: run.dispatch.is_over)
            with listening if flag("signals", signals) else contextlib.nullcontext():
                await run.supervise()
        finally:
            self._runs.remove(run)

    def stop(self) -> None:
        """Makes `run` take no more jobs, wait for its handlers for the grace period, release the rest, and return.

        This call does not wait, so a handler or any thread may make it. A stopped worker stays stopped.
        """
        self._is_stopped = True
        for run in self._runs[:]:
            run.dispatch.wants_stop = True
            run.dispatch.clock.set()


class _Supervisor:
    """One call of `run`. Its caller is the supervisor, which reports errors and passes interruptions on."""

    def __init__(
        self, worker: AsyncWorker, settings: Settings, handler: Callable[[AsyncJob], Awaitable[object]]
    ) -> None:
        self._worker, self._handler, lock = worker, handler, threading.Lock()
        self._home, self._supervisor = AsyncHome(lock), AsyncWakeup()
        self.dispatch = Dispatch[AsyncJob](settings, lock, self._supervisor, self._home, self._start)

    def on_signal(self) -> None:
        """Stops the worker. A signal handler must not take the lock."""
        self.dispatch.signals += 1
        self._worker.stop()

    @property
    def _is_in_child(self) -> bool:
        """Whether a handler has forked, and this is its child. The worker's threads do not exist there."""
        return self.dispatch.process != this_process()

    async def supervise(self) -> None:
        """Runs until the end of a stop."""
        dispatch = self.dispatch
        group = self._worker.group
        threads = WorkerThreads(group.keyspace.client, group.name, group.path, dispatch, self._new_job)
        interruptions: list[BaseException] = []
        try:
            while not self._is_in_child:
                try:
                    has_ended = threads.has_ended
                    self._report_errors()
                    if has_ended:
                        break
                    # Python runs a signal's handler only once the main thread is awake.
                    with AsyncShield(bool(interruptions)):
                        await self._supervisor.wait(IDLE_TICK_S)
                except INTERRUPTIONS as interruption:
                    interruptions.append(interruption)
                    self._charge_exit(interruption.__context__)
                    dispatch.interruptions += 1
                    dispatch.clock.set()
        finally:
            dispatch.is_over = True
        if interruptions:
            raise interruptions[0]
        if dispatch.fatal is not None:
            raise dispatch.fatal

    def _charge_exit(self, ended: BaseException | None) -> None:
        """Fails a job that has ended the process. After a release, it would do so at each start."""
        job = job_that_exited(ended)
        if isinstance(job, AsyncJob) and job._dispatch is self.dispatch and not self.dispatch.signals:
            with self.dispatch.lock:
                self.dispatch.on_exit(job, ended)

    def _report_errors(self) -> None:
        with self.dispatch.lock:
            errors, self.dispatch.errors = self.dispatch.errors, []
            if self.dispatch.is_stalled:
                self.dispatch.is_stalled = False
                self.dispatch.taker.set()
        for failure, job in errors:
            self._report(failure, job)

    def _report(self, failure: BaseException, job: AsyncJob | None) -> None:
        try:
            self._worker._on_error(failure, job)
        except Exception:  # noqa: BLE001
            log.exception("the worker's on_error has failed")

    def _new_job(self, said: Mapping[str, Any]) -> AsyncJob:
        return AsyncJob(self._worker.group, said, milliseconds(self.dispatch.settings.lease_s), self.dispatch)

    def _start(self, slot: Slot[AsyncJob]) -> None:
        slot.wakeup = wakeup = AsyncWakeup()
        slot.runner = AsyncBackground(partial(self._serve, slot, wakeup), "quorate-handler")

    async def _serve(self, slot: Slot[AsyncJob], wakeup: AsyncWakeup) -> None:
        dispatch, cause = self.dispatch, None
        try:
            while not slot.is_retired:
                with dispatch.lock:
                    job = dispatch.next_job(slot, time.monotonic())
                if job is None:
                    if not slot.is_retired:
                        await wakeup.wait()
                    continue
                failure = await self._home.isolated(partial(self._handle, job))
                with dispatch.lock:
                    dispatch.on_handled(slot, job, failure, time.monotonic())
        except BaseException as ended:
            cause = ended
            raise
        finally:
            if not self._is_in_child:
                with dispatch.lock:
                    dispatch.on_slot_ended(slot, cause, time.monotonic())

    async def _handle(self, job: AsyncJob) -> BaseException | None:
        """Runs the handler, and returns its exception."""
        running_job.set(job)
        try:
            with job_span(job):
                await self._home.outcome(self._handler(job), self._abort)
        except BaseException as failure:
            if self._is_in_child:
                end_child(failure)
            # After a signal, the exit may come from the program's own handler of that signal.
            is_own_exit = isinstance(failure, SystemExit) and not self.dispatch.signals
            if isinstance(failure, (*INTERRUPTIONS, GeneratorExit)) and not is_own_exit:
                raise
            self._report(failure, job)
            return failure
        if self._is_in_child:
            end_child(None)
        return None

    def _abort(self, mistake: Exception) -> None:
        with self.dispatch.lock:
            self.dispatch.abort(mistake, time.monotonic())
