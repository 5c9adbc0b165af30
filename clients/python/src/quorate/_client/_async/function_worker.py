"""The worker of a durable function: a job worker for its wakeups, and the senders of its runs' operations."""

import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from quorate._models.errors import QuorateError
from quorate._models.jobs import is_obstacle
from quorate._models.request import Request
from quorate._models.runs import NamedFunction
from quorate._runtime.background import AsyncBackground, AsyncWakeup
from quorate._runtime.waiting import async_pause
from quorate._workers.executions import LOST, REPEAT_S_MAX, TICK_S, Execution, Executions, Operation, outcomes_of

from .jobs import AsyncJob
from .runs import AsyncRun
from .worker import AsyncWorker

SENDERS = 2
"""Requests under way at a time. Further operations wait, and then share a request."""


class AsyncFunctionWorker:
    """Continues the runs of one function. `function.worker` describes the options."""

    def __init__(
        self,
        function: NamedFunction,
        path: str,
        body: Callable[[AsyncRun, Any], object],
        version: int,
        jobs: AsyncWorker,
    ) -> None:
        self._function, self._path, self._body, self._version, self._jobs = function, path, body, version, jobs

    async def run(self, *, concurrency: int = 1, signals: bool = True) -> None:
        """Continues up to `concurrency` runs at once, until the worker is stopped, as a job worker's `run` does. A run
        that waits does not count.
        """
        await self._run(self._jobs, concurrency, signals=signals, until_idle=False)

    async def run_until_idle(self, *, concurrency: int = 1) -> None:
        """Like `run`, but also returns once each run has ended or waits."""
        await self._run(self._jobs, concurrency, signals=False, until_idle=True)

    def stop(self) -> None:
        """Makes `run` claim no more runs, and return after the grace period at the latest. This call does not wait."""
        self._jobs.stop()

    async def _run(self, jobs: AsyncWorker, concurrency: int, *, signals: bool, until_idle: bool) -> int:
        """Returns the number of wakeups."""
        if not await self._declare(jobs):
            return 0
        shift = _Shift(self, jobs)
        try:
            await jobs.run(shift.handle, concurrency=concurrency, signals=signals, until_idle=until_idle)
        finally:
            shift.close()
        return shift.wakeups

    async def _declare(self, jobs: AsyncWorker) -> bool:
        """Creates the function's queue, and outlasts an outage. Returns False after a stop."""
        keyspace = jobs.group.keyspace
        request = Request("PUT", self._path, bool, headers=keyspace.write_headers(), changes=True, repeatable=True)
        while not jobs._is_stopped:
            try:
                return await keyspace.client.call(request)
            except QuorateError as failure:
                if not (failure.temporary or is_obstacle(failure, in_finish=False)):
                    raise
                jobs._on_error(failure, None)
            await async_pause(REPEAT_S_MAX)
        return False


class _Shift:
    """One call of a worker's `run`."""

    def __init__(self, worker: AsyncFunctionWorker, jobs: AsyncWorker) -> None:
        self._worker, self._client = worker, jobs.group.keyspace.client
        self._executions, self._clock, self._is_dozing = Executions(), AsyncWakeup(), False
        self.wakeups = 0
        self._helpers = [AsyncBackground(each, "quorate-runs") for each in (self._keep_time, *[self._send] * SENDERS)]

    async def handle(self, job: AsyncJob) -> None:
        worker, executions = self._worker, self._executions
        try:
            state = Execution(executions, job, job.text)
        except LookupError, UnicodeDecodeError:
            return  # The record names no run.
        with executions.lock:
            self.wakeups += 1
            state.ending = LOST if executions.is_over else None
            executions.running.add(state)
            if self._is_dozing:
                self._is_dozing = False
                self._clock.set()
        try:
            ending = await AsyncRun(worker._function, job, executions, state)._execute(worker._body, worker._version)
        finally:
            with executions.lock:
                executions.running.remove(state)
                state.end(LOST)
        if ending.failure is not None:
            raise ending.failure
        if ending.action == "snooze":
            await job.snooze(ending.delay_s)
        elif ending.action == "fail":
            await job.fail("a step failed", delay_s=ending.delay_s)
        elif ending is LOST:
            # The job's worker then releases the job, and does not finish it.
            job._knows_of_cancel = True

    def close(self) -> None:
        with self._executions.lock:
            self._executions.close()
        self._clock.set()
        for helper in self._helpers:
            helper.cancel()

    async def _keep_time(self) -> None:
        executions = self._executions
        while not executions.is_over:
            with executions.lock:
                executions.tick(time.monotonic())
                self._is_dozing = is_idle = not executions.running
            await self._clock.wait(None if is_idle else TICK_S)

    async def _send(self) -> None:
        executions, wakeup = self._executions, AsyncWakeup()
        while True:
            with executions.lock:
                if executions.is_over:
                    return
                if not (batch := executions.next_batch()):
                    executions.idle_senders.append(wakeup)
            await (self._exchange(batch) if batch else wakeup.wait())

    async def _exchange(self, batch: Sequence[Operation]) -> None:
        executions, body = self._executions, b'{"operations":[%b]}' % b",".join(each.document for each in batch)
        parse = partial(outcomes_of, len(batch))
        request = Request("POST", f"{self._worker._path}/work", parse, body=body, changes=True, repeatable=True)
        try:
            outcomes = await self._client.call(request)
        except Exception as failure:  # noqa: BLE001
            with executions.lock:
                executions.on_failure(batch, failure)
        else:
            with executions.lock:
                executions.on_response(batch, outcomes)
        for operation in batch:
            job = operation.execution.job
            # An operator must learn why a run does not advance, but not at each repetition.
            if operation.obstacle and operation.failures == 1 and isinstance(job, AsyncJob) and job._dispatch:
                with job._dispatch.lock:
                    job._dispatch.report(operation.obstacle, None)
                return
