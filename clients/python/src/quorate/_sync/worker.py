"""The worker of a shared group. `Dispatch` makes its decisions, and this module does the waiting and the sending."""

import contextlib
import inspect
import time
from collections.abc import Callable, Sequence
from functools import partial

from .._background import INTERRUPTIONS, Background, Wakeup
from .._cleanup import Shield
from .._dispatch import CLEANUP_S, Dispatch, Exchange, Settings, Slot
from .._errors import at_least, invalid, whole, wrong_type
from .._jobs import process_name, stream_names, work_request
from .._request import Answer, milliseconds
from .._runtime import LOOK_EVERY_S, pause
from .._signals import on_termination
from .._worker_log import log, log_error
from .jobs import Job
lazy from .groups import Group

LEASE_S_MIN = 0.1
"""Shortest lease that a worker can renew."""
TICK_S_MAX = 0.5
"""Longest interval at which a worker checks its leases and time limits."""
PAUSE_S_MIN = 0.1
"""Shortest interval between failed requests, and between waits that end without a job."""


class Worker:
    """Runs a handler for each job of its streams. `group.worker` describes the options."""

    def __init__(
        self,
        group: Group,
        streams: Sequence[str],
        *,
        member: str | None,
        lease_s: float,
        time_limit_s: float,
        grace_s: float,
        backoff: Callable[[int], float] | None,
        on_error: Callable[[BaseException, Job | None], object] | None,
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
        self._runs: list[Run] = []

    def run(self, handler: Callable[[Job], object], *, concurrency: int = 1, signals: bool = True) -> None:
        """Runs up to `concurrency` handlers at once, until the worker is stopped. A return finishes the job, and an
        exception fails the attempt.

        In the main thread, SIGINT and SIGTERM stop the worker, unless `signals` is False. So does a cancellation. A
        second signal or cancellation ends the grace period.

        The worker outlasts outages. It stops and raises an error if a request cannot succeed, for example without the
        stream or a permission. A handler that ignores its time limit is replaced. With more such handlers than
        `concurrency` and 16, the worker stops too, so that the process can be restarted.
        """
        if not callable(handler):
            raise wrong_type(handler, "a function as the handler", "pass a function that takes the job")
        at_least(1, "concurrency", whole("concurrency", concurrency))
        times = (self._lease_s, self._time_limit_s, self._grace_s)
        settings = Settings(self.streams, self._member or process_name(), concurrency, *times, self._backoff)
        self._runs.append(run := Run(self, settings, handler))
        try:
            with on_termination(run.on_signal) if signals else contextlib.nullcontext():
                run.supervise()
        finally:
            self._runs.remove(run)

    def stop(self) -> None:
        """Makes `run` take no more jobs, wait for its handlers for the grace period, release the rest, and return.

        This call does not wait, so a handler or any thread may make it. A stopped worker stays stopped.
        """
        self._is_stopped = True
        for run in self._runs[:]:
            run.dispatch.supervisor.set_from_outside()


class Run:
    """One call of `run`. Its caller is the supervisor, which keeps the time and reports errors."""

    def __init__(self, worker: Worker, settings: Settings, handler: Callable[[Job], object]) -> None:
        self._worker, self._group, self._handler = worker, worker.group, handler
        wakeups = self._taker, self._reporter, self._supervisor = Wakeup(), Wakeup(), Wakeup()
        self.dispatch = Dispatch[Job](settings, wakeups, self._new_slot)
        self._signals = 0

    def on_signal(self) -> None:
        """Stops the worker. A signal handler must not take the lock."""
        self._signals += 1
        self._worker.stop()

    def supervise(self) -> None:
        """Runs until the end of a stop."""
        dispatch, settings = self.dispatch, self.dispatch.settings
        tick_s = max(LOOK_EVERY_S / 2, min(TICK_S_MAX, settings.lease_s / 12, settings.time_limit_s / 12))
        senders: dict[bool, Background] = {}
        interruptions: list[BaseException] = []
        try:
            while self._tick(len(interruptions)):
                if dispatch.is_stopping and dispatch.take_waits:
                    senders[True].interrupt()
                for is_taker in (True, False):
                    # The successor of an interrupted taker recovers the jobs of its take.
                    if is_taker not in senders or senders[is_taker].has_ended:
                        senders[is_taker] = Background(partial(self._send, is_taker), "quorate-worker")
                try:
                    with Shield(bool(interruptions)):
                        self._supervisor.wait(min(tick_s, LOOK_EVERY_S) if dispatch.is_stopping else tick_s)
                except INTERRUPTIONS as interruption:
                    interruptions.append(interruption)
        finally:
            with dispatch.lock:
                dispatch.close()
            for sender in senders.values():
                sender.interrupt()
        for sender in senders.values():
            sender.join(CLEANUP_S)
        if interruptions:
            raise interruptions[0]
        if dispatch.fatal is not None:
            raise dispatch.fatal

    def _tick(self, interruptions: int) -> bool:
        dispatch, now = self.dispatch, time.monotonic()
        with dispatch.lock:
            # `asyncio.run` turns SIGINT into a cancellation, so the two counts do not add up.
            if max(interruptions, self._signals) > 1:
                dispatch.end_grace(now)
            elif interruptions or self._worker._is_stopped:
                dispatch.stop(now)
            continues = dispatch.tick(now)
            errors, dispatch.errors = dispatch.errors, []
        for failure, job in errors:
            self._report(failure, job)
        return continues

    def _report(self, failure: BaseException, job: Job | None) -> None:
        try:
            self._worker._on_error(failure, job)
        except Exception:  # noqa: BLE001
            log.exception("the worker's on_error has failed")

    def _new_slot(self) -> Slot[Job]:
        slot = Slot[Job](wakeup := Wakeup())
        slot.runner = Background(partial(self._handle, slot, wakeup), "quorate-handler")
        return slot

    def _handle(self, slot: Slot[Job], wakeup: Wakeup) -> None:
        dispatch, cause = self.dispatch, None
        try:
            while not slot.is_retired:
                with dispatch.lock:
                    job = dispatch.next_job(slot, time.monotonic())
                if job is None:
                    wakeup.wait()
                    continue
                failure = None
                try:
                    if inspect.iscoroutine(result := self._handler(job)):
                        result.close()
                        advice = "the coroutine, with the client for asyncio"
                        raise invalid("the handler returned a coroutine, which did not run", advice)
                except Exception as raised:  # noqa: BLE001
                    failure = raised
                with dispatch.lock:
                    dispatch.on_handled(slot, job, failure, time.monotonic())
                if failure is not None:
                    self._report(failure, job)
        except BaseException as ended:
            cause = ended
            raise
        finally:
            with dispatch.lock:
                dispatch.on_slot_ended(slot, cause)

    def _send(self, is_taker: bool) -> None:
        dispatch, client, failures = self.dispatch, self._group.keyspace.client, 0
        while not dispatch.is_over:
            with dispatch.lock:
                exchange = dispatch.next_exchange(is_taker, time.monotonic())
            if exchange is None:
                (self._taker if is_taker else self._reporter).wait()
                continue
            if (jobs := self._exchange(exchange)) is None:
                failures += 1
                pause_s = max(PAUSE_S_MIN, client.pause_s(failures))
            else:
                failures, is_empty_wait = 0, not jobs and "wait_ms" in exchange.document
                pause_s = exchange.sent_at + PAUSE_S_MIN - time.monotonic() if is_empty_wait else 0
            if pause_s > 0:
                if is_taker:
                    with dispatch.lock:
                        dispatch.on_taker_away()
                pause(pause_s)

    def _exchange(self, exchange: Exchange[Job]) -> Sequence[Job] | None:
        """Sends one request, and returns its jobs; None if it has failed."""
        dispatch, keyspace = self.dispatch, self._group.keyspace
        try:
            parse = partial(self._parse, exchange)
            request = work_request(self._group.path, exchange.document, parse)
            jobs, outcomes = keyspace.client.call(request)
        except BaseException as failure:
            with dispatch.lock:
                dispatch.on_failure(exchange, failure, time.monotonic())
                if dispatch.is_over:
                    dispatch.drop_results()
            if not isinstance(failure, Exception):
                raise
            return None
        with dispatch.lock:
            dispatch.on_response(exchange, jobs, outcomes, time.monotonic())
        return jobs

    def _parse(self, exchange: Exchange[Job], answer: Answer) -> tuple[Sequence[Job], Sequence[str]]:
        said, lease_ms = answer.json, exchange.document["lease_ms"]
        if len(said["results"]) != len(exchange.results):
            raise ValueError("the number of results differs from that of the request")
        if said["removed"]:
            log.warning("retention has removed %d unfinished jobs of the group %s", said["removed"], self._group.name)
        return [Job(self._group, job, lease_ms, self.dispatch) for job in said["jobs"]], said["results"]
