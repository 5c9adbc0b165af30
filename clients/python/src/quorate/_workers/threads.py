"""The threads that keep a worker's time and send its requests. No handler runs in them, and they have their own
connections, so neither a blocked event loop nor a busy client costs a job its lease.
"""

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from quorate._models.errors import invalid
from quorate._models.jobs import TakenJob, work_request
from quorate._models.request import Answer
from quorate._runtime.background import Background
from quorate._runtime.process import PerProcess
from quorate._runtime.waiting import LOOK_EVERY_S, Repeater
from quorate._transport._async.transport import AsyncTransport
from quorate._transport._sync.connections import Connections
from quorate._transport._sync.transport import Transport

from .dispatch import CLEANUP_S, Dispatch
from .log import log
from .parts import Exchange

TICK_S_MAX = 0.5
"""Longest interval at which a worker checks its leases and time limits."""
IDLE_TICK_S = 2.0
"""Interval at which a worker without jobs wakes. A process may have hundreds of workers."""
PAUSE_S_MIN = 0.1
"""Shortest interval between failed requests, and between waits that end without a job."""
FILES_PER_WORKER = 2
"""Each of the two senders has a connection."""

_running = PerProcess(set[object])


class WorkerThreads[J: TakenJob]:
    """The clock and the two senders of one run. The clock ends the run, and then wakes the supervisor."""

    def __init__(
        self,
        client: Transport | AsyncTransport,
        group: str,
        path: str,
        dispatch: Dispatch[J],
        new_job: Callable[[Mapping[str, Any]], J],
    ) -> None:
        self._group, self._path = group, path
        self._dispatch, self._new_job = dispatch, new_job
        self._owner, self._client = client, _with_own_connections(client)
        self._senders: dict[bool, Background] = {}
        self.has_ended = False
        _check_open_files(len(_running.get()) + 1)
        with dispatch.lock:
            Background(self._keep_time, "quorate-worker-clock")
            _running.get().add(self)

    def _keep_time(self) -> None:
        dispatch, settings = self._dispatch, self._dispatch.settings
        tick_s = max(LOOK_EVERY_S / 2, min(TICK_S_MAX, settings.lease_s / 12, settings.time_limit_s / 12))
        try:
            while self._tick():
                if dispatch.is_stopping and dispatch.take_waits:
                    self._senders[True].interrupt()
                for is_taker in (True, False):
                    # The successor of an interrupted taker recovers the jobs of its take.
                    if is_taker not in self._senders or self._senders[is_taker].has_ended:
                        self._senders[is_taker] = Background(partial(self._send, is_taker), "quorate-worker")
                wait_s = IDLE_TICK_S if dispatch.is_dozing else tick_s
                dispatch.clock.wait(min(wait_s, LOOK_EVERY_S) if dispatch.is_stopping else wait_s)
        except Exception as failure:  # noqa: BLE001
            # The system may refuse a further thread.
            dispatch.fatal = dispatch.fatal or failure
        finally:
            self._end()

    def _tick(self) -> bool:
        dispatch, now = self._dispatch, time.monotonic()
        with dispatch.lock:
            if self._owner.closed:
                dispatch.abort(RuntimeError("the client is closed; create a new client"), now)
            return dispatch.tick(now)

    def _end(self) -> None:
        with self._dispatch.lock:
            self._dispatch.close()
        for sender in self._senders.values():
            sender.interrupt()
        for sender in self._senders.values():
            sender.join(CLEANUP_S)
        self._client.close()
        _running.get().discard(self)
        with self._dispatch.lock:
            self.has_ended = True
            self._dispatch.wake_supervisor()

    def _send(self, is_taker: bool) -> None:
        dispatch, failures = self._dispatch, 0
        while not dispatch.is_over:
            with dispatch.lock:
                gather_s = dispatch.gather_s(time.monotonic()) if is_taker else 0
                exchange = None if gather_s else dispatch.next_exchange(is_taker, time.monotonic())
            if exchange is None:
                (dispatch.taker if is_taker else dispatch.reporter).wait(gather_s or None)
                continue
            if (jobs := self._exchange(exchange)) is None:
                failures += 1
                pause_s = max(PAUSE_S_MIN, self._client.pause_s(failures))
            else:
                failures, is_empty_wait = 0, not jobs and "wait_ms" in exchange.document
                pause_s = exchange.sent_at + PAUSE_S_MIN - time.monotonic() if is_empty_wait else 0
            if pause_s > 0:
                if is_taker:
                    with dispatch.lock:
                        dispatch.on_taker_away()
                time.sleep(pause_s)

    def _exchange(self, exchange: Exchange[J]) -> Sequence[J] | None:
        """Sends one request, and returns its jobs; None if it has failed."""
        dispatch = self._dispatch
        try:
            transactions = [carried.document for carried in exchange.transactions]
            request = work_request(self._path, exchange.document, partial(self._parse, exchange), transactions)
            jobs, said = self._client.call(request)
        except BaseException as failure:
            with dispatch.lock:
                dispatch.on_failure(exchange, failure, time.monotonic())
                if dispatch.is_over:
                    dispatch.drop_results()
            if not isinstance(failure, Exception):
                raise
            return None
        with dispatch.lock:
            dispatch.on_response(exchange, jobs, said, time.monotonic())
        return jobs

    def _parse(self, exchange: Exchange[J], answer: Answer) -> tuple[Sequence[J], Mapping[str, Any]]:
        said = answer.json
        counts = len(said["results"]), len(said.get("transactions", ()))
        if counts != (len(exchange.results), len(exchange.transactions)):
            raise ValueError("the number of results or transactions differs from that of the request")
        if said["removed"]:
            log.warning("retention has removed %d unfinished jobs of the group %s", said["removed"], self._group)
        return [self._new_job(job) for job in said["jobs"]], said


def _with_own_connections(client: Transport | AsyncTransport) -> Transport:
    """Returns a transport for threads that shares the login, the session and the nodes with a client of either kind."""
    own = Transport.__new__(Transport)
    vars(own).update(vars(client))
    own._connections, own._bulkheads, own._follower, own._prober = Connections(), None, None, Repeater(own._probe)
    return own


def _check_open_files(workers: int) -> None:
    if sys.platform != "win32":
        import resource

        if 0 <= (limit := resource.getrlimit(resource.RLIMIT_NOFILE)[0]) < workers * FILES_PER_WORKER:
            detail = f"{workers} workers need {workers * FILES_PER_WORKER} open files, but the limit is {limit}"
            raise invalid(detail, "raise the limit with `ulimit -n`, or give each worker several streams")
