"""The state of a running worker: its handlers, its jobs, and the results that it has yet to send. Nothing here waits or
sends, time is an argument, and the caller holds `lock`.

- At most `concurrency` handlers run, apart from those that have ignored their time limit.
- Each job that a take may have leased gets a handler or is released, also if the take's response is lost.
- Only one request at a time has results, so the results of a job arrive in order.
- A return acknowledges a job only if the handler has seen no cancellation, and has not tried to end the job otherwise.
- A result is repeated until it is answered, or the run is over. The job's token decides, and not its lease.
- A stop, an outage and a lack of space cost no attempt.

Two senders make the requests. The taker sends results together with its takes. The reporter sends results only while
the taker waits for jobs, or pauses. The transactions of `finish` travel like results.
"""

import math
import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from quorate._models.errors import (
    ConflictError,
    FencedError,
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    QuorateError,
    UnauthenticatedError,
)
from quorate._models.jobs import (
    DELAY_S_MAX,
    JOBS_MAX,
    StreamOrder,
    TakenJob,
    error_text,
    is_obstacle,
    job_error,
    new_take_id,
    refusal,
    result_json,
)
from quorate._models.request import milliseconds
from quorate._models.runs import QUEUE_PREFIX
from quorate._runtime.background import AsyncWakeup, Wakeup
from quorate._runtime.process import this_process

from .home import AsyncHome, Home
from .log import log
from .parts import Exchange, Result, Settings, Slot
from .signals import was_stopped
from .transactions import LATE_S, REFUSED_S, Carried, Gathering, Transactions

WAIT_MS = 10_000
"""Wait of an idle worker's take."""
BUSY_WAIT_MS = 100
"""Wait of a take while a run that ends when it is idle still has handlers."""
SNOOZE_MS = 5000
"""Wait of a job that has met an outage or a lack of space."""
STOP_LAG_S = 0.5
"""Time by which the stop of a whole process may reach a handler or its child process before the worker."""
QUEUED_S_MAX = 1.0
"""Time after which a job without a handler is released. A handler may continue after it has finished its own job."""
CLEANUP_S = 1.0
"""Time in which a handler can end after its time limit or the grace period, before it counts as stuck."""
BLOCKED_SHARE = 0.5
"""Share of the time limit for which one job must have blocked the event loop to excuse the others."""
STUCK_MIN = 16
"""Number of stuck handlers that even a worker with a lower concurrency replaces."""
FLUSH_S = 4.0
"""Time for the last requests of a stop. With the default grace period, a stop fits into Kubernetes' 30 s."""
PERMANENT = (
    ConflictError,
    FencedError,
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    UnauthenticatedError,
)
"""Errors of a request that end the worker. It outlasts all others, such as a full disk."""


class Dispatch[J: TakenJob]:
    """The state of one run. The supervisor is the caller of `run`, which reports errors. The handlers run in `home`,
    and `start` there starts the thread or task of a slot.
    """

    def __init__(
        self,
        settings: Settings,
        lock: threading.Lock,
        supervisor: Wakeup | AsyncWakeup,
        home: Home | AsyncHome,
        start: Callable[[Slot[J]], None],
    ) -> None:
        self.settings, self.lock, self._supervisor, self._start = settings, lock, supervisor, start
        self._home, self._soon, self._streams = home, home.soon, StreamOrder(settings.streams)
        self.taker, self.reporter, self.clock = Wakeup(), Wakeup(), Wakeup()
        self.process = this_process()
        self.wants_stop, self.signals, self.interruptions = False, 0, 0
        """The requests to stop. They are set without the lock, which a signal handler must not take."""
        self.is_stalled = False
        """Whether jobs have found no handler since the supervisor last ran. Its event loop may be blocked."""
        self.is_dozing = False
        """Whether the clock has no time limit to apply, so that a new job must wake it."""
        self.errors: list[tuple[BaseException, J | None]] = []
        """The errors that the supervisor has yet to report."""
        self.fatal: Exception | None = None
        """The error with which the run ends."""
        self.take_waits = self.is_over = False
        self._slots: set[Slot[J]] = set()
        self._idle: list[Slot[J]] = []
        self._running: dict[J, Slot[J]] = {}
        self._stuck: set[Slot[J]] = set()
        self._queued: deque[tuple[J, float]] = deque()
        """The jobs without a handler, each with the time of its release."""
        self._orphans: deque[tuple[J, BaseException, float]] = deque()
        """The jobs whose handlers a stop may have ended, each with the time at which it fails without a stop."""
        self._results: list[Result[J]] = []
        self._transactions = Transactions[J]()
        self._gathering = Gathering()
        self._results_are_sent = self._take_is_sent = self._taker_is_away = self._has_backlog = False
        self._reporter_sends = False
        self._lost_take: int | None = None
        """ID of a take with an unknown outcome."""
        self._stopped_at = self._grace_until = math.inf

    @property
    def is_stopping(self) -> bool:
        """Whether the worker takes no more jobs."""
        return self._stopped_at < math.inf

    # The handlers.

    def next_job(self, slot: Slot[J], now: float) -> J | None:
        """Gives the slot a job. Without a job, the slot ends if it is retired, and otherwise waits for its wakeup."""
        if slot.is_retired:
            return None
        if not self._queued:
            self._idle.append(slot)
            return None
        job = slot.job = self._queued.popleft()[0]
        self._running[job], slot.limit_at = slot, now + self.settings.time_limit_s
        return job

    def on_handled(self, slot: Slot[J], job: J, failure: BaseException | None, now: float) -> None:
        """Records that a handler has returned, or has raised an exception."""
        slot.job = None
        self._running.pop(job, None)
        self._soon(self.taker.set)
        if job._has_result:
            return
        if failure is not None:
            self._on_raised(job, failure, now)
        elif job._knows_of_cancel:
            self._release(job)
        elif job._unconfirmed is None:
            self._end(job, result_json(job, "ack"))
        else:
            # The cluster knows whether the job is finished. This result has no effect on a finished job.
            detail = f"the handler has returned, but {job._unconfirmed} did not take effect"
            advice = "await each call of the job, and call ack() if the job is done nevertheless"
            self._fail(job, detail).report = job_error("CONFLICT", detail, advice)

    def _on_raised(self, job: J, failure: BaseException, now: float) -> None:
        if job._knows_of_cancel or self.signals:
            self._release(job)
        elif is_obstacle(failure, in_finish=job._unconfirmed is not None):
            self._snooze(job)
        elif isinstance(failure, PermissionDeniedError) and not job.stream.startswith(QUEUE_PREFIX):
            # Further attempts would only repeat the job's outside effects. A replay repeats no recorded step.
            self._end(job, {**result_json(job, "reject"), "error": error_text(failure)})
        elif was_stopped(failure):
            self._orphans.append((job, failure, now + STOP_LAG_S))
        else:
            self._fail(job, failure)

    def on_slot_ended(self, slot: Slot[J], cause: BaseException | None, now: float) -> None:
        """Records the end of a slot's thread or task. `cause` has ended its handler, such as a cancellation."""
        self._slots.discard(slot)
        self._stuck.discard(slot)
        if slot in self._idle:
            self._idle.remove(slot)
        if (job := slot.job) is not None:
            self._running.pop(job, None)
            if job._knows_of_cancel and not job._has_result:
                self._release(job)
            elif cause is not None and not job._has_result:
                # The end of an event loop cancels all tasks.
                self._orphans.append((job, cause, now + STOP_LAG_S))
        self.clock.set()
        self.taker.set()

    def restart_limit(self, job: J, now: float) -> None:
        """Begins a job's time limit anew."""
        if (slot := self._running.get(job)) is not None:
            slot.limit_at = now + self.settings.time_limit_s

    def on_exit(self, job: J, cause: object) -> None:
        """Records that a job is ending the process."""
        if not job._has_result:
            self._fail(job, cause)

    def submit(self, job: J, document: dict[str, Any], waiter: Wakeup | AsyncWakeup) -> Result[J]:
        """Queues a result for whose outcome the handler waits."""
        result = Result(job, document, waiter, job._has_result)
        job._has_result |= document["action"] != "renew"
        return self._queue(result)

    def carry(self, carried: Carried[J], now: float) -> bool:
        """Queues a transaction for whose outcome the handler waits. Returns False if it must go alone."""
        if self.is_over or not self._transactions.add(carried, now):
            return False
        self._soon(self._wake_sender)
        return True

    def withdraw(self, carried: Carried[J]) -> None:
        """Records that a handler no longer waits for its transaction, which must not be sent from now on."""
        self._transactions.withdraw(carried)

    def _pause_transactions(self, until: float) -> None:
        self._transactions.paused_until = until
        self._hand_back(self._transactions.drain(), are_open=False)

    def _hand_back(self, transactions: Sequence[Carried[J]], *, are_open: bool) -> None:
        for carried in transactions:
            carried.is_open = are_open
            self._soon(carried.waiter.set)

    def _staff(self) -> None:
        """Finds a slot for each queued job."""
        for _ in range(min(len(self._queued), self.settings.concurrency - len(self._running))):
            if self._idle:
                self._soon(self._idle.pop().wake)
            elif len(self._slots) < self.settings.concurrency:
                self._slots.add(slot := Slot[J]())
                try:
                    self._soon(partial(self._start, slot))
                except RuntimeError as refusal:
                    # The system has no further thread. The job goes to a running handler, or is released.
                    self._slots.discard(slot)
                    self.report(refusal, None)
                    return

    def _queue(self, result: Result[J]) -> Result[J]:
        # The tasks that end in one turn of the event loop share a request.
        self._results.append(result)
        self._streams.on_result(result.job.stream, result.document["action"])
        self._soon(self._wake_sender)
        return result

    def _wake_sender(self) -> None:
        (self.reporter if self._taker_is_away else self.taker).set()

    def _end(self, job: J, document: dict[str, Any]) -> Result[J]:
        job._has_result = True
        return self._queue(Result(job, document))

    def _release(self, job: J) -> None:
        self._end(job, result_json(job, "release"))

    def _snooze(self, job: J) -> None:
        self._end(job, {**result_json(job, "snooze"), "delay_ms": SNOOZE_MS})

    def _fail(self, job: J, cause: object) -> Result[J]:
        return self._end(job, {**result_json(job, "fail"), "error": error_text(cause), **self.backoff(job)})

    def backoff(self, job: J) -> dict[str, int]:
        """Returns the delay of a failed attempt. Without a working function, the contract's backoff applies."""
        if self.settings.backoff is None:
            return {}
        try:
            return {"delay_ms": milliseconds(min(max(self.settings.backoff(job.attempt), 0), DELAY_S_MAX))}
        except Exception as failure:  # noqa: BLE001
            self.report(failure, job)
            return {}

    def _cancel(self, job: J) -> None:
        job._is_cancelled = True
        self._soon(job._announce_cancel)
        if slot := self._running.get(job):
            slot.is_retired = True
            self._soon(partial(_cancel_runner, slot, job))

    def report(self, failure: BaseException, job: J | None) -> None:
        """Passes an error to the supervisor."""
        self.errors.append((failure, job))
        self.wake_supervisor()

    def wake_supervisor(self) -> None:
        """Ends the supervisor's wait."""
        self._soon(self._supervisor.set)

    # The senders.

    @property
    def _unsent(self) -> int:
        return len(self._results) + len(self._transactions.queued)

    def gather_s(self, now: float) -> float:
        """Returns the time for which the taker still waits for further results."""
        if self._unsent >= self._gathering.count or now >= self._gathering.until:
            self._gathering = Gathering()
        return max(0, self._gathering.until - now)

    def next_exchange(self, is_taker: bool, now: float) -> Exchange[J] | None:
        """Returns a sender's next request; None if the sender must wait for its wakeup."""
        if is_taker:
            self._taker_is_away = False
        elif not self._taker_is_away:
            return None
        results = [] if self._results_are_sent else self._results[:JOBS_MAX]
        transactions = [] if self._results_are_sent else self._transactions.drain()
        take = self._next_take(results, transactions) if is_taker else {}
        if not results and not transactions and not take:
            return None
        document = {"member": self.settings.member, "lease_ms": milliseconds(self.settings.lease_s), **take}
        if results or transactions:
            self._reporter_sends = not is_taker
            del self._results[: len(results)]
            self._results_are_sent, document["results"] = True, [result.document for result in results]
        # A request with results is answered at once, so only a request without any proves that no job is ready.
        is_alone = not (results or transactions or self._is_busy)
        is_last = self.settings.until_idle and bool(take.get("max")) and is_alone and "repeated" not in take
        return Exchange(document, results, transactions, now, is_last)

    @property
    def _is_busy(self) -> bool:
        return bool(self._running or self._queued or self._orphans or self._results or self._reporter_sends)

    def _next_take(self, results: list[Result[J]], transactions: list[Carried[J]]) -> dict[str, Any]:
        ending = {result.job for result in results if result.job._has_result and result.job in self._running}
        ending.update(carried.job for carried in transactions if carried.job in self._running)
        free = self.settings.concurrency - len(self._running) - len(self._queued) + len(ending)
        count = 0 if self.is_stopping or self.wants_stop or self.is_stalled else max(0, min(free, JOBS_MAX))
        take: dict[str, Any] = {"max": count, "take_id": self._lost_take}
        if self._lost_take is not None:
            take["repeated"] = True
        elif count:
            take["take_id"] = new_take_id()
        else:
            return {}
        take["streams"], self._take_is_sent = self._streams.for_take(), True
        # After a full take, the next one is likely to return at once. Results then wait for the take after it.
        until_idle = self.settings.until_idle
        if count and not (results or transactions or self._has_backlog) and (self._is_busy or not until_idle):
            take["wait_ms"], self.take_waits = BUSY_WAIT_MS if until_idle else WAIT_MS, True
            self.on_taker_away()
        return take

    def on_taker_away(self) -> None:
        """Leaves the results to the reporter until the taker's next request."""
        self._taker_is_away = True
        if self._results or self._transactions.queued:
            self.reporter.set()

    def on_response(self, exchange: Exchange[J], jobs: Sequence[J], said: Mapping[str, Any], now: float) -> None:
        """Records the response to a request."""
        self._on_exchanged(exchange)
        for result, outcome in zip(exchange.results, said["results"], strict=True):
            self._on_outcome(result, outcome, exchange.sent_at)
        for carried, outcome in zip(exchange.transactions, said.get("transactions", ()), strict=True):
            carried.answer, problem = outcome.get("answer"), outcome.get("problem", {})
            self._hand_back([carried], are_open=problem.get("applied") != "not_applied")
            if problem.get("code") == "DEADLINE_EXCEEDED":
                self._pause_transactions(now + LATE_S)
        if "take_id" not in exchange.document:
            return
        self._lost_take, self._has_backlog = None, len(jobs) >= exchange.document["max"]
        if self._has_backlog and exchange.transactions:
            self._gathering = Gathering.of(self._unsent + len(jobs), exchange.sent_at, now)
        # The lease began at an unknown time of the wait. After a long wait, a renewal is due at once.
        leased_at = max(exchange.sent_at, now - self.settings.lease_s / 3)
        release_at = now + min(QUEUED_S_MAX, self.settings.lease_s / 3)
        for job in jobs:
            job._leased_at = leased_at
            if self.is_stopping:
                self._release(job)
            else:
                self._queued.append((job, release_at))
        if jobs and self.is_dozing:
            self.clock.set()
        if exchange.is_last and not jobs:
            self.stop(now)
        self._staff()

    def _on_outcome(self, result: Result[J], outcome: str, sent_at: float) -> None:
        job, action = result.job, result.document["action"]
        if action == "renew":
            job._renewing_since = None
            if outcome == "applied":
                job._leased_at = max(job._leased_at, sent_at)
        failure = None if outcome == "applied" else refusal(job, action, outcome)
        if result.waiter is not None:
            if isinstance(failure, FencedError):
                job._is_cancelled = True
                self._soon(job._announce_cancel)
            self._resolve(result, failure)
        elif failure is None:
            if outcome == "applied" and result.report:
                self.report(result.report, job)
        elif action == "ack":
            self.report(failure, job)
        elif action == "renew" and not job._has_result:
            job._has_result = True
            # The handler's own transaction may have finished the job.
            if outcome != "finished" or not job._unconfirmed:
                self._cancel(job)
                self.report(failure, job)

    def _resolve(self, result: Result[J], failure: Exception | None) -> None:
        if result.waiter is None:
            return
        if isinstance(failure, FencedError):
            result.job._has_result = True
        elif failure is not None and result.document["action"] != "renew":
            result.job._has_result = result.had_result
        result.failure = failure
        self._soon(result.waiter.set)

    def on_failure(self, exchange: Exchange[J], failure: BaseException, now: float) -> None:
        """Records that a request has failed, or was interrupted."""
        self._on_exchanged(exchange)
        is_take, is_known = "take_id" in exchange.document, isinstance(failure, QuorateError)
        is_open = not (isinstance(failure, QuorateError) and failure.applied == "not_applied")
        if is_take and is_open:
            self._lost_take = exchange.document["take_id"]
        self._hand_back(exchange.transactions, are_open=is_open)
        # The transactions may have been the only reason for a refusal.
        if is_refused := bool(exchange.transactions) and isinstance(failure, InvalidArgumentError):
            self._pause_transactions(now + REFUSED_S)
        if is_refused or not isinstance(failure, Exception):
            self._results[:0] = exchange.results
            return
        is_permanent = isinstance(failure, PERMANENT) or not is_known
        if is_permanent:
            self._lost_take = None
            self.abort(failure, now)
        else:
            self.report(failure, None)
        repeated = []
        for result in exchange.results:
            is_obsolete = result.document["action"] == "renew" and result.job._has_result
            # The take may have been the only reason for a refusal.
            if is_obsolete or (is_permanent and not is_take):
                result.job._renewing_since = None
                self._resolve(result, failure)
            else:
                repeated.append(result)
        self._results[:0] = repeated

    def _on_exchanged(self, exchange: Exchange[J]) -> None:
        if "take_id" in exchange.document:
            self._take_is_sent = self.take_waits = False
        if exchange.results or exchange.transactions:
            self._results_are_sent = self._reporter_sends = False
            self.taker.set()

    # The clock.

    def stop(self, now: float) -> None:
        """Takes no more jobs, and begins the grace period."""
        if not self.is_stopping:
            self._stopped_at, self._grace_until = now, now + self.settings.grace_s
            while self._queued:
                self._release(self._queued.popleft()[0])
            self.clock.set()

    def abort(self, failure: Exception, now: float) -> None:
        """Stops, and makes the run end with an error."""
        self.fatal = self.fatal or failure
        self.stop(now)

    def tick(self, now: float) -> bool:
        """Applies all time limits, so that no job needs a timer. Returns False once the run can end."""
        if self.wants_stop or self.interruptions:
            self.stop(now)
        # `asyncio.run` turns SIGINT into a cancellation, so the two counts do not add up.
        if max(self.interruptions, self.signals) > 1:
            self.stop(now)
            self._grace_until = min(self._grace_until, now)
        while self._orphans and (self.is_stopping or self._orphans[0][2] <= now):
            job, cause, _ = self._orphans.popleft()
            if job._has_result:
                continue
            if self.is_stopping:
                self._release(job)
            else:
                self._fail(job, cause)
                if not was_stopped(cause):
                    self.report(cause, job)
        while self._queued and self._queued[0][1] <= now:
            self._release(self._queued.popleft()[0])
            self.is_stalled = True
            self.wake_supervisor()
        blocker = self._home.blocker(self.settings.time_limit_s * BLOCKED_SHARE) if self._running else None
        for job, slot in list(self._running.items()):
            if now >= slot.stuck_at:
                self._replace(job, slot, now)
            elif slot.stuck_at == math.inf and now >= min(slot.limit_at, self._grace_until):
                self._interrupt(job, slot, blocker, now)
            elif not job._has_result:
                self._keep_lease(job, now)
        self._staff()
        if self._results or self._transactions.queued:
            self._wake_sender()
        self.is_dozing = not self._is_busy
        if self.is_over:
            return False
        if not self.is_stopping or self._running:
            return True
        if self._results or self._results_are_sent:
            return now < self._grace_until + FLUSH_S
        return (self._take_is_sent or self._lost_take is not None) and now < self._stopped_at + FLUSH_S

    def _keep_lease(self, job: J, now: float) -> None:
        lease_s = self.settings.lease_s
        if job._renewing_since is None:
            if now >= job._leased_at + lease_s / 3:
                job._renewing_since = now
                self._queue(Result(job, result_json(job, "renew")))
            return
        # After a pause of the whole process, the renewal gets time to show that the token is still valid.
        is_late = now >= max(job._leased_at + lease_s, job._renewing_since + lease_s / 3)
        if is_late and not job._is_cancelled and not job._is_finishing:
            self._cancel(job)
            detail = f"the lease of {job} was not renewed within {lease_s:g} s"
            self.report(job_error("FENCED", detail, "check the nodes with quorate status"), job)

    def _interrupt(self, job: J, slot: Slot[J], blocker: TakenJob | None, now: float) -> None:
        slot.stuck_at = now + CLEANUP_S
        if now >= slot.limit_at and blocker in (None, job):
            if blocker is job:
                # `on_error` needs the event loop.
                log.error("%r blocks the event loop beyond its time limit, so the worker takes no jobs", job)
            detail = f"the handler has exceeded its time limit of {self.settings.time_limit_s:g} s"
            self.report(job_error("DEADLINE_EXCEEDED", detail, "give its calls timeouts, or raise time_limit_s"), job)
            if job._is_finishing and not job._has_result:
                self._snooze(job)
            elif not job._has_result:
                self._fail(job, detail)
        elif not job._has_result:
            self._release(job)
        self._cancel(job)

    def _replace(self, job: J, slot: Slot[J], now: float) -> None:
        """Gives the place of a stuck handler to a new thread or task. Only a restart frees too many of them."""
        del self._running[job]
        self._slots.discard(slot)
        self._stuck.add(slot)
        self.taker.set()
        if len(self._stuck) > max(self.settings.concurrency, STUCK_MIN) and not self.is_stopping:
            detail = f"{len(self._stuck)} handlers still run after their time limit"
            advice = "restart the process, and give their calls timeouts"
            self.abort(job_error("DEADLINE_EXCEEDED", detail, advice), now)

    def close(self) -> None:
        """Ends the run. The leases of its remaining jobs expire."""
        self.is_over = True
        for job in self._running:
            job._has_result = True
            self._cancel(job)
        for slot in self._slots:
            slot.is_retired = True
            self._soon(slot.wake)
        self.drop_results()
        self.taker.set()
        self.reporter.set()

    def drop_results(self) -> None:
        """Ends the waits for the results that a closed run no longer sends."""
        for result in self._results:
            detail = f"the worker has stopped before the result of {result.job} was confirmed"
            advice = "none: an unfinished job runs again after its lease"
            self._resolve(result, job_error("UNAVAILABLE", detail, advice, "unknown"))
        self._results.clear()
        self._hand_back(self._transactions.drain(), are_open=False)


def _cancel_runner[J: TakenJob](slot: Slot[J], job: J) -> None:
    if slot.job is job and slot.runner is not None:
        job._knows_of_cancel |= slot.runner.cancel()
