"""The handle of a durable function: it starts, reads and mends runs, and creates their worker."""

import math
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Self

from quorate._models.errors import Problem, at_least, error, invalid, several, whole
from quorate._models.request import Answer, Request, as_json, milliseconds, segment
from quorate._models.runs import (
    QUEUE_PREFIX,
    REQUEST_BYTES_MAX,
    RUNS_MAX,
    NamedFunction,
    NewRun,
    RunChanged,
    RunDetails,
    RunState,
    RunStatus,
    as_text,
    result_of,
    run_changed,
    run_details,
    run_json,
    run_status,
    wait_ms,
)
from quorate._models.together import fitting
from quorate._runtime.sharing import AsyncSharing
from quorate._transport.trace import trace_header
from quorate._workers.home import AsyncHome

from .function_worker import AsyncFunctionWorker
from .groups import AsyncGroup
from .jobs import AsyncJob
from .keys import AsyncKeys
from .pages import listed
from .runs import AsyncRun

POLL_S_MAX = 30.0
"""Longest wait of one request for results."""
LIST_RUNS = 100
"""Runs on a page of a list."""

type _Ended = tuple[Mapping[str, tuple[RunStatus, str | None]], Sequence[str]]
"""The runs that have ended, with their results, and the IDs without a run."""


class AsyncFunction(NamedFunction):
    """A handle for one durable function. As a decorator, it gets the function's code, which only workers need."""

    def __init__(self, keyspace: AsyncKeys, name: str, version: int) -> None:
        super().__init__(keyspace.name, name)
        if not 0 <= whole("version", version) < 2**32:
            raise invalid(f"version is {version}", "pass an unsigned number of 32 bits")
        self.keyspace, self.version, self.path = keyspace, version, f"{keyspace.path}/functions/{segment(name)}"
        self._body: Callable[[AsyncRun, Any], object] | None = None
        self._starts, self._waits = AsyncSharing(self._start), AsyncSharing(self._results)

    def __call__(self, body: Callable[[AsyncRun, Any], object], /) -> Self:
        """Sets the code, which gets the run and its input, and returns the result."""
        if self._body is not None:
            raise invalid(f"the function {self.name} has its code already", "run it with start(id, input)")
        AsyncHome.check(body, "a run and its input", 2)
        self._body = body
        return self

    def worker(
        self,
        *,
        member: str | None = None,
        lease_s: float = 30.0,
        time_limit_s: float = 1800.0,
        grace_s: float = 25.0,
        on_error: Callable[[BaseException, AsyncJob | None], object] | None = None,
    ) -> AsyncFunctionWorker:
        """Returns a worker, and sends no request. The options are those of `group.worker`. The time limit begins anew
        at each step, and `on_error` also gets the errors of steps and runs.
        """
        if self._body is None:
            raise invalid(f"the function {self.name} has no code", "use its handle as the decorator of a function")
        queue = QUEUE_PREFIX + self.name
        jobs = AsyncGroup(self.keyspace, queue).worker(
            queue, member=member, lease_s=lease_s, time_limit_s=time_limit_s, grace_s=grace_s, on_error=on_error
        )
        return AsyncFunctionWorker(self, self.path, self._body, self.version, jobs)

    async def start(
        self,
        id: str | None = None,
        input: object = None,
        *,
        key: str | None = None,
        deadline_s: float | None = None,
    ) -> RunStatus:
        """Starts a run, or returns the existing run with this ID. Without an ID, the run gets a random ID. `key` is for
        flow control and lists.
        """
        if deadline_s is not None:
            return (await self.start_many([NewRun(id, input, key)], deadline_s=deadline_s))[0]
        started, place = await self._starts.ask(as_json(run_json(NewRun(id, input, key)) | trace_header()))
        return started[place]

    async def start_many(self, runs: Sequence[NewRun], *, deadline_s: float | None = None) -> tuple[RunStatus, ...]:
        """Starts runs, with one round trip for up to 1,000 runs and 2 MiB. After an error, some may have started."""
        traced, deadline = trace_header(), self.keyspace.client.deadline(deadline_s)
        documents = [as_json(run_json(run) | traced) for run in several("runs", runs)]
        started: tuple[RunStatus, ...] = ()
        while rest := documents[len(started) : len(started) + RUNS_MAX]:
            rest = rest[: fitting([*map(len, rest)], REQUEST_BYTES_MAX)]
            started += await self._start(rest, deadline.for_next_request() if started else deadline_s)
        return started

    async def result(self, id: str, timeout_s: float | None = None) -> Any:
        """Waits for a run's end, and returns its result. Raises `RunFailed`, `RunCancelled`, `NotFoundError`, or after
        the timeout `DeadlineExceededError`.
        """
        return (await self.results([id], timeout_s))[0]

    async def results(self, ids: Sequence[str], timeout_s: float | None = None) -> tuple[Any, ...]:
        """Like `result`, for many runs, which share their requests. The results are in the given order."""
        until = math.inf if timeout_s is None else time.monotonic() + at_least(0, "timeout_s", timeout_s)
        ids, found = several("IDs", ids), dict[str, Any]()
        while open_ids := [each for each in dict.fromkeys(ids) if each not in found][:RUNS_MAX]:
            wait_s = max(0.0, min(POLL_S_MAX, until - time.monotonic()))
            if len(open_ids) == 1 and wait_s == POLL_S_MAX:
                (all_ended, all_missing), _ = await self._waits.ask(as_json(open_ids[0]))
            else:
                all_ended, all_missing = await self._results([*map(as_json, open_ids)], wait_s)
            ended = [all_ended[each] for each in open_ids if each in all_ended]
            if missing := [each for each in all_missing if each in open_ids]:
                detail = f"the function {self.name} has no run {missing[0]}"
                raise error(Problem("KEY_NOT_FOUND", "not_applied", detail, "check the ID, or start the run", True))
            found.update((run.id, result_of(run, result)) for run, result in ended)
            if not ended and time.monotonic() >= until:
                detail = f"run {open_ids[0]} of {self.name} has not ended within {timeout_s} s"
                advice = "wait again, and check that a worker runs"
                raise error(Problem("DEADLINE_EXCEEDED", "not_applied", detail, advice, True))
        return tuple(found[each] for each in ids)

    async def status(self, id: str) -> RunStatus:
        """Returns a run's status. Raises `NotFoundError` for an unknown ID."""
        return (await self._page(id, None))[0].run

    async def show(self, id: str) -> RunDetails:
        """Returns a run with its input, its result and all its steps."""
        details, after = await self._page(id, None)
        steps = [*details.steps]
        while after is not None:
            details, after = await self._page(id, after)
            steps += details.steps
        return replace(details, steps=tuple(sorted(steps, key=lambda step: step.number)))

    def list(self, *, state: RunState | None = None, key: str | None = None) -> AsyncIterator[RunStatus]:
        """Iterates over the runs by state, and then from the latest. With `key`, it begins at the latest start."""
        filters = {"state": state, "key": key}
        return listed(self.keyspace.client, f"{self.path}/runs", "runs", run_status, LIST_RUNS, filters)

    async def signal(self, id: str, name: str, value: object = None) -> RunChanged:
        """Gives a run the value for `run.wait(name)`. Only the first signal of a name counts.

        A failed run keeps the signal for a resumption, so check the result's `state` to notice a late signal.
        """
        return await self._change("signal", id=id, name=name, value=as_text(value, "the signal"))

    async def cancel(self, id: str) -> RunChanged:
        """Cancels a run and its descendants. A worker then undoes their steps."""
        return await self._change("cancel", id=id)

    async def resume(self, id: str) -> RunChanged:
        """Repeats the step that has failed a run. Raises `ConflictError` if the run has undone steps."""
        return await self._change("resume", id=id)

    async def delete(self, id: str) -> RunChanged:
        """Deletes an ended run and its descendants, so that its ID can start another run."""
        return await self._change("delete", id=id)

    async def advance_time(self, seconds: float) -> int:
        """For tests: brings the end of each sleep, timeout and backoff nearer. Returns the number of these waits."""
        body = as_json({"by_ms": wait_ms("seconds", seconds)})
        request = self._write("advance", body, lambda answer: int(answer.json["moved"]))
        return await self.keyspace.client.call(replace(request, repeatable=False))

    async def _start(self, documents: Sequence[bytes], deadline_s: float | None = None) -> tuple[RunStatus, ...]:
        request = self._write("start", b'{"runs":[%b]}' % b",".join(documents), _started)
        return await self.keyspace.client.call(request, deadline_s=deadline_s)

    async def _results(self, ids: Sequence[bytes], wait_s: float = POLL_S_MAX) -> _Ended:
        body = b'{"ids":[%b],"wait_ms":%d}' % (b",".join(ids), milliseconds(wait_s))
        request = Request("POST", f"{self.path}/results", _ended, body=body, wait_s=wait_s)
        return await self.keyspace.client.call(request)

    async def _page(self, id: str, after: str | None) -> tuple[RunDetails, str | None]:
        request = Request("GET", f"{self.path}/run", run_details, {"id": id, "after": after})
        return await self.keyspace.client.call(request)

    async def _change(self, verb: str, **document: str) -> RunChanged:
        return await self.keyspace.client.call(self._write(verb, as_json(document), run_changed))

    def _write[T](self, verb: str, body: bytes, parse: Callable[[Answer], T]) -> Request[T]:
        headers = self.keyspace.write_headers()
        return Request("POST", f"{self.path}/{verb}", parse, headers=headers, body=body, changes=True, repeatable=True)


def _started(answer: Answer) -> tuple[RunStatus, ...]:
    receipt = answer.receipt
    return tuple(run_status(each["run"], receipt) for each in answer.json["runs"])


def _ended(answer: Answer) -> _Ended:
    said, receipt = answer.json, answer.receipt
    ended = {each["run"]["id"]: (run_status(each["run"], receipt), each["result"]) for each in said["runs"]}
    return ended, said["missing"]
