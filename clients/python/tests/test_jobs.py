"""Workers of shared groups, and consumers that several callers share, against a real cluster."""

import asyncio
import contextlib
import json
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any

import pytest
from harness.cluster import wait_until
from scripted import Step, intercept, lose, refuse

from quorate import (
    AsyncClient,
    AsyncJob,
    Client,
    ConflictError,
    DeadlineExceededError,
    FencedError,
    Group,
    InvalidArgumentError,
    Job,
    Keyspace,
    NewRecord,
    NotFoundError,
    Worker,
    txn,
)
from quorate._models.request import Answer
from quorate._transport.http import Message
from quorate._workers.transactions import Gathering

PATIENCE_S = 20


def queue(keyspace: Keyspace, *values: str, name: str = "jobs", **contract: Any) -> Group:
    keyspace.stream(name).create({"backoff_ms": 1, **contract})
    if values:
        keyspace.stream(name).append_many(values)
    return keyspace.group("send/ers")


def counts(group: Group) -> dict[str, int]:
    """Returns the states that have jobs."""
    states, queues = ("waiting", "running", "retrying", "dying", "dead"), group.queues().queues
    return {state: count for state in states if (count := sum(getattr(each, state) for each in queues))}


@contextlib.contextmanager
def running(worker: Worker, handler: Callable[[Job], object], concurrency: int = 1) -> Iterator[None]:
    with ThreadPoolExecutor() as pool:
        run = pool.submit(worker.run, handler, concurrency=concurrency)
        try:
            yield
        finally:
            worker.stop()
        run.result(PATIENCE_S)


class Wire:
    """Records the bodies of all requests of workers. It can lose responses with jobs, or refuse all connections."""

    def __init__(self) -> None:
        self.sent: list[dict[str, Any]] = []
        self.losses, self.is_down = 0, False


@pytest.fixture
def wire(monkeypatch: pytest.MonkeyPatch) -> Wire:
    wire = Wire()

    def watched(request: Message, send: Step) -> Answer:
        if not request.target.endswith("/work"):
            return send()
        wire.sent.append(json.loads(request.body or b""))
        if wire.is_down:
            return refuse()
        response = send()
        if wire.losses and response.json.get("jobs"):
            wire.losses -= 1
            return lose()
        return response

    intercept(monkeypatch, watched)
    return wire


def test_a_return_finishes_and_an_exception_fails(keyspace: Keyspace) -> None:
    queue(keyspace, "urgent", name="first")
    group, seen, errors = queue(keyspace, "flaky", backoff_ms=3_600_000), [], []
    worker = group.worker("first", "jobs", backoff=lambda _: 0, on_error=lambda error, _: errors.append(type(error)))

    def handle(job: Job) -> None:
        seen.append((job.text, job.attempt, job.last_error))
        if job.attempt == 2:
            worker.stop()
        elif job.text == "flaky":
            raise OSError("no route \udcff")

    worker.run(handle)
    assert seen == [("urgent", 1, None), ("flaky", 1, None), ("flaky", 2, "OSError: no route ?")]
    assert (errors, counts(group)) == ([OSError], {})
    assert [each.shared for each in keyspace.groups()] == [True]


def test_finish_travels_with_the_next_take(keyspace: Keyspace, wire: Wire) -> None:
    group = queue(keyspace, "a", "b", "c")
    sums: list[tuple[int | None, bool]] = []

    def handle(job: Job) -> None:
        # The response to the first transaction is lost.
        wire.losses = int(not sums)
        done = job.finish(then=[txn.increment("sent")])
        sums.append((done.answers[0].number, done.receipt.deduplicated))
        with pytest.raises(FencedError) as refused:
            job.finish(then=[txn.increment("sent")])
        assert refused.value.applied == "not_applied"

    errors: list[BaseException] = []
    group.worker("jobs", on_error=lambda error, _: errors.append(error)).run(handle, until_idle=True)
    assert (sums, errors) == ([(1, True), (2, False), (3, False)], [])
    assert (keyspace.get("sent").text, counts(group)) == ("3", {})
    assert len([sent for sent in wire.sent if "transactions" in sent and sent.get("max")]) >= 3


def test_the_jobs_of_a_take_share_a_commit(keyspace: Keyspace, wire: Wire, monkeypatch: pytest.MonkeyPatch) -> None:
    # A busy machine must not end the wait.
    monkeypatch.setattr(Gathering, "of", lambda count, _, now: Gathering(count, now + PATIENCE_S))
    group = queue(keyspace, *map(str, range(80)))
    group.worker("jobs").run(lambda job: job.finish(then=[txn.increment("sent")]), concurrency=8, until_idle=True)
    sizes = [len(sent["transactions"]) for sent in wire.sent if "transactions" in sent]
    assert keyspace.get("sent").text == "80"
    assert sizes.count(8) >= 5, sizes


def test_a_slow_job_does_not_hold_back_the_others(keyspace: Keyspace) -> None:
    group, is_finished, waits = queue(keyspace, *map(str, range(12))), threading.Event(), list[bool]()

    def handle(job: Job) -> None:
        if job.text == "6":
            waits.append(is_finished.wait(PATIENCE_S))
        job.finish(then=[txn.increment("sent")])
        if job.text == "11":
            is_finished.set()

    group.worker("jobs").run(handle, concurrency=2, until_idle=True)
    assert (waits, keyspace.get("sent").text) == ([True], "12")


@pytest.mark.parametrize("how", ["finish", "operation", "function"])
def test_a_job_ends_only_with_its_transaction(keyspace: Keyspace, how: str) -> None:
    group, errors, attempts = queue(keyspace, "a"), [], []
    worker = group.worker("jobs", on_error=lambda error, _: errors.append(type(error)))

    def handle(job: Job) -> None:
        attempts.append(job.attempt)
        when, then = [txn.exists("missing")] if job.attempt == 1 else [], [txn.increment("sent")]
        if how == "operation":
            keyspace.transact(when=when, then=[*then, txn.ack(job)])
        elif how == "finish" or when:
            job.finish(when=when, then=then)
        else:
            keyspace.transaction(lambda tx: [tx.increment("sent"), tx.ack(job)])  # type: ignore[func-returns-value]
        if not when:
            worker.stop()

    worker.run(handle)
    assert (attempts, errors, keyspace.get("sent").text, counts(group)) == ([1, 2], [ConflictError], "1", {})


def test_the_calls_of_a_job_and_of_an_operator(keyspace: Keyspace) -> None:
    keyspace.stream("failed").create()
    group = queue(keyspace, dead_letter="failed", attempts_max=5)
    keyspace.stream("jobs").append(NewRecord("7", key="k", headers=[("h", "1")]))
    (first,) = group.take("jobs", member="ann")
    assert (first.key, first.json(), first.headers) == ("k", 7, (("h", b"1"),))
    first.renew()
    assert [job.member for job in group.jobs("jobs", "running").jobs] == ["ann"]
    first.snooze(3600)
    assert group.take("jobs", wait_s=0) == ()
    assert group.run_job("jobs", 0, 0).changed
    (second,) = group.take("jobs")
    with pytest.raises(FencedError):
        first.finish(then=[txn.put("late", "")])
    with pytest.raises(FencedError):
        first.ack()
    second.fail("busy", delay_s=0)
    (third,) = group.take("jobs")
    assert (second.attempt, third.attempt, third.last_error) == (1, 2, "busy")
    third.reject("gone")
    assert counts(group) == {"dead": 1}
    assert [job.text for job in group.jobs("jobs", "dead").jobs] == ["7"]
    with pytest.raises(InvalidArgumentError, match='own stream, "jobs"'):
        group.return_dead_letters("failed")
    assert group.return_dead_letters("jobs").returned == 1
    assert group.cancel_job("jobs", 0, 0).changed
    assert counts(group) == {}


def test_a_dead_job_and_the_finished_jobs_behind_it_are_no_lag(keyspace: Keyspace) -> None:
    group = queue(keyspace, "dead", "finished", "waiting")
    worker = group.worker("jobs")

    def handle(job: Job) -> None:
        if job.text == "dead":
            job.reject("gone")
        elif job.text == "waiting":
            worker.stop()
            job.snooze(3600)

    worker.run(handle)
    assert [(at.committed, at.lag) for at in group.describe().partitions] == [(0, 1)]


def test_a_rejected_job_is_dead_without_a_dead_letter_stream(keyspace: Keyspace) -> None:
    group = queue(keyspace, "a")
    worker = group.worker("jobs")

    def handle(job: Job) -> None:
        worker.stop()
        job.reject("gone")

    worker.run(handle)
    assert counts(group) == {"dead": 1}
    assert [group.return_dead_letters("jobs", 0, 0).returned for _ in range(2)] == [1, 0]
    assert [(job.offset, job.attempt, job.last_error) for job in group.take("jobs")] == [(0, 1, "gone")]


def test_a_lease_is_renewed_until_it_is_lost(keyspace: Keyspace, wire: Wire) -> None:
    group, errors = queue(keyspace, "a"), SimpleQueue[BaseException]()
    worker, jobs = group.worker("jobs", lease_s=1.5, on_error=lambda error, _: errors.put(error)), SimpleQueue[Job]()

    def handle(job: Job) -> None:
        jobs.put(job)
        job.cancel_event.wait(PATIENCE_S)

    with running(worker, handle):
        job = jobs.get(timeout=PATIENCE_S)
        wait_until("four renewals", lambda: sum("results" in body for body in wire.sent) >= 4)
        assert not job.cancelled
        group.cancel_job("jobs", 0, 0)
        assert isinstance(errors.get(timeout=PATIENCE_S), FencedError)
        assert job.cancel_event.is_set()


def test_a_worker_outlasts_an_outage(keyspace: Keyspace, wire: Wire) -> None:
    group, attempts, outages = queue(keyspace, "a"), SimpleQueue[int](), list[Job]()

    def handle(job: Job) -> None:
        if not outages:
            outages.append(job)
            wire.is_down = True
            job.cancel_event.wait(PATIENCE_S)
            wire.is_down = False
        attempts.put(job.attempt)

    with running(group.worker("jobs", lease_s=1, on_error=lambda *_: None), handle):
        assert [attempts.get(timeout=PATIENCE_S) for _ in range(2)] == [1, 1]
    assert counts(group) == {}


def test_a_lost_take_costs_no_attempt(keyspace: Keyspace, wire: Wire) -> None:
    group, attempts = queue(keyspace, "a", "b"), SimpleQueue[int]()
    wire.losses = 2
    with running(group.worker("jobs"), lambda job: attempts.put(job.attempt), concurrency=2):
        assert [attempts.get(timeout=PATIENCE_S) for _ in range(2)] == [1, 1]
    assert [(body["take_id"], body.get("repeated")) for body in wire.sent[:3]] == [
        (wire.sent[0]["take_id"], repeated) for repeated in (None, True, True)
    ]


def test_a_stop_ends_a_waiting_take(keyspace: Keyspace, wire: Wire) -> None:
    group = queue(keyspace)
    with running(group.worker("jobs"), lambda _: None):
        wait_until("the worker waits", lambda: wire.sent)
    assert [(body["max"], body.get("repeated")) for body in wire.sent] == [(1, None), (0, True)]
    keyspace.stream("jobs").append("a")
    assert [job.attempt for job in group.take("jobs")] == [1]


def test_stuck_threads_are_replaced_up_to_a_limit(keyspace: Keyspace) -> None:
    group, end = queue(keyspace, *"x" * 40, backoff_ms=3_600_000), threading.Event()
    try:
        with pytest.raises(DeadlineExceededError, match="handlers still run"):
            group.worker("jobs", time_limit_s=0.05, on_error=lambda *_: None).run(lambda _: end.wait(), concurrency=9)
    finally:
        end.set()
    failed = group.jobs("jobs", "retrying", limit=100).jobs
    assert len(failed) >= 17
    assert {job.last_error for job in failed} == {"the handler has exceeded its time limit of 0.05 s"}


def test_a_job_does_not_wait_for_a_handler_that_continues(keyspace: Keyspace) -> None:
    group, finished, end = queue(keyspace, "a", "b"), threading.Event(), threading.Event()

    def handle(job: Job) -> None:
        job.finish()
        finished.set()
        end.wait(PATIENCE_S)

    with running(group.worker("jobs"), handle):
        assert finished.wait(PATIENCE_S)
        assert [(job.text, job.attempt) for job in group.take("jobs", wait_s=PATIENCE_S)] == [("b", 1)]
        end.set()


def test_a_permanent_error_ends_the_run(keyspace: Keyspace) -> None:
    group = queue(keyspace, "a")
    with pytest.raises(NotFoundError):
        keyspace.group("other").worker("missing").run(print)
    assert group.consumer("jobs").poll()
    with pytest.raises(ConflictError):
        group.worker("jobs").run(print)


def test_sigterm_releases_the_jobs_after_the_grace_period(keyspace: Keyspace, endpoints: list[str]) -> None:
    group = queue(keyspace, "a")
    program = f"""if True:
        import quorate, time
        group = quorate.Client({endpoints}).keyspace({keyspace.name!r}).group({group.name!r})
        group.worker("jobs", grace_s=0.1).run(lambda job: print(job.text, flush=True) or time.sleep(60), concurrency=2)
    """
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "a\n"
        process.send_signal(signal.SIGTERM)
        assert process.wait(PATIENCE_S) == 0
    assert [job.attempt for job in group.take("jobs", wait_s=0)] == [1]


def test_tasks_share_requests(keyspace: Keyspace, endpoints: list[str], wire: Wire) -> None:
    group, done = queue(keyspace, *map(str, range(200))), list[int]()

    async def work() -> None:
        async with AsyncClient(endpoints) as client:
            worker = client.keyspace(keyspace.name).group(group.name).worker("jobs")

            async def handle(job: AsyncJob) -> None:
                await job.finish()
                done.append(job.json())
                if len(done) == 200:
                    worker.stop()

            await worker.run(handle, concurrency=50)
            assert len(asyncio.all_tasks()) <= 2

    asyncio.run(asyncio.wait_for(work(), PATIENCE_S))
    assert (sorted(done), counts(group)) == (list(range(200)), {})
    assert len(wire.sent) <= 10


def test_a_task_is_cancelled_at_its_limit_and_at_a_stop(keyspace: Keyspace, endpoints: list[str]) -> None:
    group, cancelled = queue(keyspace, "a"), []

    async def work() -> None:
        again = asyncio.Event()

        async def handle(job: AsyncJob) -> None:
            if job.attempt == 2:
                again.set()
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.append(job.cancel_event.is_set())

        async with AsyncClient(endpoints) as client:
            shared = client.keyspace(keyspace.name).group(group.name)
            worker = shared.worker("jobs", time_limit_s=0.5, grace_s=0, on_error=lambda *_: None)
            run = asyncio.create_task(worker.run(handle, concurrency=2))
            await again.wait()
            run.cancel()
            with pytest.raises(asyncio.CancelledError):
                await run

    asyncio.run(asyncio.wait_for(work(), PATIENCE_S))
    (job,) = group.take("jobs", wait_s=0)
    assert (cancelled, job.attempt) == ([True, True], 2)


def test_wrong_arguments_of_a_worker() -> None:
    group = Client("127.0.0.1:1").keyspace().group("g")
    wrong: list[Callable[[], object]] = [
        group.worker,
        lambda: group.worker(["jobs"]),  # type: ignore[arg-type]
        lambda: group.worker("jobs", lease_s=0),
        lambda: group.worker("jobs").run(print, concurrency=0),
    ]
    for call in wrong:
        with pytest.raises(InvalidArgumentError):
            call()


def test_only_the_holder_of_a_delivery_repeats_it(keyspace: Keyspace) -> None:
    keyspace.stream("jobs").create()
    keyspace.stream("jobs").append("a")
    consumer = keyspace.group("ordered").consumer("jobs", member="ann")

    def attempt() -> int | None:
        delivery = consumer.poll(wait_s=0)
        return None if delivery is None else delivery.attempt

    with ThreadPoolExecutor(1) as holder:
        assert holder.submit(attempt).result() == 1
        assert attempt() is None
        assert holder.submit(attempt).result() == 2
    assert attempt() == 3, "the holder has ended"
