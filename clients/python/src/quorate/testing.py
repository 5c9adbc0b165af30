"""A throw-away node for the tests of your program, and helpers for its jobs and durable functions.
`quorate.pytest_plugin` has fixtures.
"""

import asyncio
import contextlib
import copy
import json
import math
import os
import pathlib
import secrets
import subprocess
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence, Sized
from typing import Any

from ._client._async.client import AsyncClient, AsyncKeyspace
from ._client._async.function_worker import AsyncFunctionWorker
from ._client._async.functions import AsyncFunction
from ._client._async.jobs import AsyncJob
from ._client._async.worker import AsyncWorker
from ._client._sync.client import Client, Keyspace
from ._client._sync.function_worker import FunctionWorker
from ._client._sync.functions import Function
from ._client._sync.groups import Group
from ._client._sync.jobs import Job
from ._client._sync.worker import Worker
from ._models.errors import error, invalid, unsent
from ._models.jobs import JobQueue
from ._models.request import Request
from ._models.runs import QUEUE_PREFIX, WAIT_S_MAX
from ._runtime.background import INTERRUPTIONS
from ._runtime.process import this_process
from ._runtime.waiting import LOOK_EVERY_S
from ._transport._async.connections import AsyncConnections
from ._transport.credentials import Credentials
from ._workers.home import AsyncHome, Home

START_S_MAX = 30.0
RATE_WAIT_S_MAX = 30.0
ENDLESS_BACKOFF_S = 24 * 3600
"""A backoff that outlasts a test on any machine."""
_KEY_WAITS = ("snooze", "breaker")


class Server:
    """Starts one node on a free port of this machine. `binary` is by default `QUORATE_BINARY`, or else `quorate`.

    The end of a `with` block, or `close`, stops the node and removes its data. It also stops if this process dies.
    """

    def __init__(self, binary: str | os.PathLike[str] | None = None) -> None:
        program = os.fspath(binary or os.environ.get("QUORATE_BINARY") or "quorate")
        with contextlib.ExitStack() as cleanup:
            directory = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-test-")))
            try:
                self.endpoint = _launch(program, directory, cleanup)
                """The address of the node's HTTP API."""
            except (OSError, ValueError, LookupError) as failure:
                reason = (directory / "node.log").read_text(errors="replace").strip() or failure
                advice = "install quorate, or name its path in QUORATE_BINARY"
                raise error(unsent("UNAVAILABLE", f"{program} did not start a node: {reason}", advice)) from None
            self.client = cleanup.enter_context(Client(self.endpoint, credentials=Credentials()))
            """A client of the node, which ignores the environment's endpoints and credentials."""
            self._cleanup, self._started_by = cleanup.pop_all(), this_process()

    def keyspace(self, contract: Mapping[str, Any] | None = None) -> Keyspace:
        """Creates an empty keyspace. A node has at most 256, so `delete` those of finished tests."""
        return self.client.keyspace(self.client.create_keyspace(f"test-{secrets.token_hex(8)}", contract).name)

    def async_keyspace(self, keyspace: Keyspace) -> AsyncKeyspace:
        """Returns the keyspace through a client for asyncio, which works in any event loop and needs no closing."""
        client = AsyncClient(self.endpoint, credentials=Credentials(), session=self.client.session)
        # An idle connection would belong to one event loop.
        client._connections = AsyncConnections(keeps_idle=False)
        return client.keyspace(keyspace.name)

    def run_until_idle(
        self, *works: tuple[Worker, Callable[[Job], object]] | Function | FunctionWorker
    ) -> list[BaseException]:
        """Runs each worker with its handler until none has a ready job, also if handlers append jobs for each other.
        Returns the errors of the jobs, but raises a handler's failed assertion. A failed job waits for `skip_waits`,
        whatever its backoff. A durable function, or its worker, needs no handler.

        The call waits for the jobs that a rate holds back, and raises `DeadlineExceededError` after 30 s of that.
        """
        attempts, errors = list[object](), list[BaseException]()
        prepared = [each.worker() if isinstance(each, Function) else each for each in works]
        workers = [each._jobs if isinstance(each, FunctionWorker) else each[0] for each in prepared]
        for pause_s in self._rounds(workers, attempts):
            time.sleep(pause_s)
            for work in prepared:
                if isinstance(work, FunctionWorker):
                    with self._observed(work._jobs, errors) as observed:
                        attempts.extend(range(work._run(observed, 1, signals=False, until_idle=True)))
                    continue
                worker, handler = work
                Home.check(handler)

                def handle(job: Job, handler: Callable[[Job], object] = handler) -> object:
                    attempts.append(job)
                    return handler(job)

                with self._observed(worker, errors) as observed:
                    observed.run(handle, signals=False, until_idle=True)
        return errors

    async def async_run_until_idle(
        self,
        *works: tuple[AsyncWorker, Callable[[AsyncJob], Awaitable[object]]] | AsyncFunction | AsyncFunctionWorker,
    ) -> list[BaseException]:
        """Like `run_until_idle`, for asyncio."""
        attempts, errors = list[object](), list[BaseException]()
        prepared = [each.worker() if isinstance(each, AsyncFunction) else each for each in works]
        workers = [each._jobs if isinstance(each, AsyncFunctionWorker) else each[0] for each in prepared]
        for pause_s in self._rounds(workers, attempts):
            await asyncio.sleep(pause_s)
            for work in prepared:
                if isinstance(work, AsyncFunctionWorker):
                    with self._observed(work._jobs, errors) as observed:
                        attempts.extend(range(await work._run(observed, 1, signals=False, until_idle=True)))
                    continue
                worker, handler = work
                AsyncHome.check(handler)

                def handle(
                    job: AsyncJob, handler: Callable[[AsyncJob], Awaitable[object]] = handler
                ) -> Awaitable[object]:
                    attempts.append(job)
                    return handler(job)

                with self._observed(worker, errors) as observed:
                    await observed.run(handle, signals=False, until_idle=True)
        return errors

    def _rounds(self, workers: Sequence[Worker | AsyncWorker], attempts: Sized) -> Iterator[float]:
        """Yields the pause before each round of the workers. A rate may free a job just after a round, so the last
        round follows the check of the rates.
        """
        is_last, pause_s, deadline = False, 0.0, math.inf
        while True:
            seen = len(attempts)
            yield pause_s
            if len(attempts) > seen:
                is_last, pause_s = False, 0.0
            elif is_last:
                return
            elif (stream := self._held_by_rate(workers)) is None:
                is_last, pause_s = True, 0.0
            else:
                pause_s, deadline = LOOK_EVERY_S, min(deadline, time.monotonic() + RATE_WAIT_S_MAX)
                if time.monotonic() >= deadline:
                    detail = f"a rate still holds back jobs of {stream} after {RATE_WAIT_S_MAX:g} s"
                    raise error(unsent("DEADLINE_EXCEEDED", detail, "raise or unset rate and key_rate in the test"))

    def _held_by_rate(self, workers: Sequence[Worker | AsyncWorker]) -> str | None:
        """Returns a stream of the workers in which jobs wait for a rate."""
        for worker in workers:
            for queue in self.client.keyspace(worker.group.keyspace.name).group(worker.group.name).queues().queues:
                if (flow := queue.flow) and queue.stream in worker.streams and flow.blocked in (None, "rate"):
                    # An empty bucket blocks the queue even if no job is ready. A due retry shows only in its key.
                    is_ready = "worker" in flow.keys or (queue.waiting and (flow.unlabelled or not flow.fair))
                    if "rate" in flow.keys or (flow.blocked and is_ready):
                        return queue.stream
        return None

    @contextlib.contextmanager
    def _observed[W: (Worker, AsyncWorker)](self, worker: W, errors: list[BaseException]) -> Iterator[W]:
        """Gives a copy of the worker that notes its errors. The copy shares the runs, so `worker.stop` reaches it."""
        if set(worker.group.keyspace.client.endpoints) != set(self.client.endpoints):
            raise invalid(
                "the worker's client is not for this test server", "create the worker from the test's keyspace"
            )

        def note(failure: BaseException, job: Any) -> None:
            if job is not None:
                errors.append(failure)
            worker._on_error(failure, job)

        observed = copy.copy(worker)
        observed._on_error, observed._backoff = note, lambda attempt: ENDLESS_BACKOFF_S
        yield observed
        for failure in filter(_is_verdict, errors):
            raise failure

    def skip_waits(self, keyspace: Keyspace | AsyncKeyspace) -> int:
        """Makes all delayed records jobs, and ends each backoff and snooze. Returns the number of these jobs, which are
        then ready. Schedules keep their times: `run_schedule` appends their records. The call also closes the keys'
        breakers, but their pauses and limits stay. It ends the sleeps and timeouts of runs too, and counts them.
        """
        # The given client could be that of a production cluster.
        return self.advance_time(keyspace, WAIT_S_MAX) + _skip_waits(self.client.keyspace(keyspace.name))

    def advance_time(self, keyspace: Keyspace | AsyncKeyspace, seconds: float) -> int:
        """Brings the end of each sleep, timeout and backoff of all runs nearer. Returns the number of these waits."""
        own = self.client.keyspace(keyspace.name)
        queues = [each.name for each in own.streams() if each.name.startswith(QUEUE_PREFIX)]
        return sum(own.function(queue.removeprefix(QUEUE_PREFIX)).advance_time(seconds) for queue in queues)

    def delete(self, keyspace: Keyspace) -> None:
        """Deletes a keyspace with its data."""
        self.client.call(Request("DELETE", keyspace.path, lambda answer: None, changes=True))

    def close(self) -> None:
        """Stops the node, and removes its data. A child of `fork` leaves its parent's node alone."""
        if self._started_by == this_process():
            self._cleanup.close()

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _is_verdict(failure: BaseException) -> bool:
    """Returns whether an error is meant for the test runner. Pytest's own errors are no `Exception`."""
    if isinstance(failure, BaseExceptionGroup):
        return any(map(_is_verdict, failure.exceptions))
    return isinstance(failure, AssertionError) or not isinstance(failure, (Exception, *INTERRUPTIONS))


def _skip_waits(keyspace: Keyspace) -> int:
    skipped, deadline = 0, keyspace.client.deadline(START_S_MAX)
    for stream in [keyspace.stream(each.name) for each in keyspace.streams()]:
        moved = [each.id for each in list(stream.delayed()) if stream.move_delayed(each.id, delay_s=0).found]
        skipped += 0 if stream.name.startswith(QUEUE_PREFIX) else len(moved)
        # With several shards, a move responds after two seconds even if its named record is not appended yet.
        while moved := [each for each in moved if stream.get_delayed(each)]:
            time.sleep(min(LOOK_EVERY_S, deadline.for_next_request()))
    for group in [keyspace.group(each.name) for each in keyspace.groups() if each.shared]:
        for queue in group.queues().queues:
            _wake_keys(group, queue)
            pages = [group.jobs(queue.stream, "retrying")]
            while pages[-1].next is not None:
                pages.append(group.jobs(queue.stream, "retrying", after=pages[-1].next))
            ready = [group.run_job(job.stream, job.partition, job.offset) for page in pages for job in page.jobs]
            skipped += 0 if queue.stream.startswith(QUEUE_PREFIX) else len(ready)
    return skipped


def _wake_keys(group: Group, queue: JobQueue) -> None:
    if queue.flow is None or queue.flow.keys.keys().isdisjoint(_KEY_WAITS):
        return
    pages = [group.keys(queue.stream)]
    while pages[-1].next is not None:
        pages.append(group.keys(queue.stream, after=pages[-1].next))
    for each in (each for page in pages for each in page.keys):
        if each.key is not None and each.reason in _KEY_WAITS:
            group.resume(queue.stream, key=each.key)


def _launch(program: str, directory: pathlib.Path, cleanup: contextlib.ExitStack) -> str:
    command = [program, "server", f"--data-dir={directory / 'data'}", f"--cluster-id={secrets.token_hex(16)}"]
    command += ["--http=127.0.0.1:0", "--log=warn", "--ready-json", "--exit-on-stdin-close"]
    # The node must not export its spans to the collector of the program's environment.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OTEL_")}
    with open(directory / "node.log", "wb") as log:
        process = subprocess.Popen(  # noqa: S603
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=environment
        )
    cleanup.enter_context(process)
    cleanup.callback(process.kill)
    limit = threading.Timer(START_S_MAX, process.kill)
    limit.start()
    try:
        if not (line := process.stdout and process.stdout.readline()):
            raise ValueError("it did not become ready")
        return str(json.loads(line)["http"])
    finally:
        limit.cancel()
