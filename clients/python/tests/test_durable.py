"""Durable functions against one real node."""

import asyncio
import contextlib
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import binary

from quorate import (
    AsyncClient,
    AsyncKeyspace,
    AsyncRun,
    AsyncStep,
    AsyncTransaction,
    ConflictError,
    Credentials,
    DeadlineExceededError,
    InvalidArgumentError,
    Keyspace,
    NewRun,
    NotFoundError,
    Reject,
    Run,
    RunCancelled,
    RunFailed,
    Step,
    StepFailed,
    Transaction,
    WaitTimeout,
    txn,
)
from quorate.pytest_plugin import quorate_async_keyspace, quorate_keyspace
from quorate.testing import Server

__all__ = ["quorate_async_keyspace", "quorate_keyspace"]
HOUR_S = 3600
PATIENCE_S = 60
UNRENEWED_S = 1800
"""A lease whose first renewal comes after the end of a test, so it cannot bring a cancellation."""


@pytest.fixture(scope="module")
def quorate_server() -> Iterator[Server]:
    with Server(binary()) as server:
        yield server


def test_a_late_signal_and_the_result_show_that_the_run_is_undone(
    quorate_keyspace: Keyspace, quorate_server: Server
) -> None:
    @quorate_keyspace.function("order")
    def order(run: Run, _: None) -> object:
        run.step("reserve", lambda step: None, undo=lambda step: None)
        return run.wait("paid", timeout_s=HOUR_S)

    order.start("noticed")
    order.start("unnoticed")
    quorate_server.run_until_idle(order)
    order.advance_time(HOUR_S)
    order.signal("unnoticed", "paid", 30)
    quorate_server.run_until_idle(order)
    assert order.result("unnoticed") == 30

    assert order.signal("noticed", "paid", 30).state == "failed"
    with pytest.raises(RunFailed, match="resume the run if it has undone no step"):
        order.result("noticed")
    with pytest.raises(ConflictError, match="undone"):
        order.resume("noticed")


def test_a_run_repeats_no_step_across_its_waits(quorate_keyspace: Keyspace, quorate_server: Server) -> None:
    shop, keys = quorate_keyspace, list[str]()

    def charge(step: Step) -> tuple[None, str]:
        keys.append(step.idempotency_key)
        return None, "é"

    @shop.function("order", version=3)
    def order(run: Run, item: str) -> object:
        run.transaction("reserve", lambda tx: tx.increment(item, -1))
        pair = run.step("charge", charge)
        run.progress({"charged": True})
        run.sleep("cool", HOUR_S)
        try:
            address = run.wait("address", timeout_s=HOUR_S)
        except WaitTimeout:
            address = "nowhere"
        run.sleep("pack", HOUR_S)
        return [pair, address, run.key, run.version]

    shop.transaction(lambda tx: tx.start(order, "early", "tea", key="ann"))
    started = shop.transact(then=[txn.start(order, "early", "pen"), txn.start("order", "late", "tea")])
    assert [each.created for each in started.answers] == [False, True]
    assert (order.signal("early", "address", "Oslo").changed, order.signal("early", "address").changed) == (True, False)
    assert quorate_server.run_until_idle(order) == []
    status = order.status("late")
    assert (status.state, status.waits_for, status.progress) == ("waiting", "cool", {"charged": True})
    with pytest.raises(DeadlineExceededError):
        order.result("late", timeout_s=0)
    for _ in range(2):
        assert quorate_server.advance_time(shop, HOUR_S) == 2
        assert quorate_server.run_until_idle(order) == []
    order.signal("late", "address", "too late")
    assert quorate_server.skip_waits(shop) == 1
    order.worker().run_until_idle()

    assert order.results(["early", "late"], 0) == ([[None, "é"], "Oslo", "ann", 3], [[None, "é"], "nowhere", None, 3])
    assert (shop.get("tea").text, len(keys), len(set(keys))) == ("-2", 2, 2)
    assert [step.name for step in order.show("late").steps] == ["reserve", "charge", "cool", "address", "pack"]
    assert [run.id for run in order.list(key="ann")] == ["early"]
    assert [(each.name, each.completed) for each in shop.functions()] == [("order", 2)]
    assert order.start("early", "pen").state == "completed"
    assert order.delete("early").changed
    with pytest.raises(NotFoundError):
        order.result("early")


def test_a_failed_run_is_undone_or_resumed(quorate_keyspace: Keyspace, quorate_server: Server) -> None:
    shop, events, is_mended = quorate_keyspace, list[object](), False

    def reserve(tx: Transaction) -> str:
        tx.increment("tea", -1)
        return "tea"

    def ship(step: Step) -> None:
        events.append(step.attempt)
        raise OSError("no route")

    @shop.function("order")
    def order(run: Run, _: None) -> None:
        run.transaction("reserve", reserve, undo=lambda tx: tx.increment(tx.value, 1))
        run.step(
            "charge", lambda step: "payment 7", undo=lambda step: events.append((step.value, shop.get("tea").text))
        )
        run.step("ship", ship, attempts=2, backoff_s=HOUR_S)

    def check(step: Step) -> str:
        if not is_mended:
            raise Reject("no stock")
        return "fine"

    audit = shop.function("audit")(lambda run, _: run.step("check", check))
    order.start("1")
    audit.start("1")
    assert [str(each) for each in quorate_server.run_until_idle(order)] == ["no route"]
    assert (events, order.status("1").state) == ([1], "waiting")
    quorate_server.skip_waits(shop)
    assert [type(each) for each in quorate_server.run_until_idle(order, audit)] == [
        OSError,
        StepFailed,
        Reject,
        StepFailed,
    ]
    assert (events, shop.get("tea").text) == ([1, 2, ("payment 7", "-1")], "0")
    with pytest.raises(RunFailed, match="no route") as failed:
        order.result("1", 0)
    assert failed.value.run.failed_step == "ship"
    with pytest.raises(ConflictError):
        order.resume("1")
    is_mended = True
    assert audit.resume("1").changed
    assert (quorate_server.run_until_idle(audit), audit.result("1", 0)) == ([], "fine")


def test_a_mistake_fails_only_its_own_run(quorate_keyspace: Keyspace, quorate_server: Server) -> None:
    mistakes: dict[str, Any] = {
        "two steps with the name": lambda run: [run.step("a", lambda step: 1) for _ in range(2)],
        "during the step a": lambda run: run.step("a", lambda step: run.sleep("b", 1)),
        "not a valid name": lambda run: run.step("a\n", lambda step: pytest.fail("the step has run")),
        "value is not JSON": lambda run: run.step("a", lambda step: {1}),
        "result has 600002 bytes": lambda run: "x" * 600_000,
        "INVALID_ARGUMENT": lambda run: run.start("a", "no such name").id,
        "Child is not JSON": lambda run: run.start("a", "no such name"),
        "STREAM_NOT_FOUND": lambda run: run.transaction("a", lambda tx: tx.append("none", "x"), attempts=1),
    }
    function = quorate_keyspace.function("mistakes")(lambda run, _: mistakes.get(run.id, lambda run: "fine")(run))
    function.start_many([NewRun(name) for name in (*mistakes, "sound")])
    function.worker(on_error=lambda failure, job: None).run_until_idle(concurrency=8)
    assert function.result("sound", 0) == "fine"
    for name in mistakes:
        assert (status := function.status(name)).state == "failed"
        assert name in str(status.error)
    with pytest.raises(InvalidArgumentError, match="not JSON"):
        function.start("nan", float("nan"))
    with pytest.raises(InvalidArgumentError, match="another keyspace"):
        quorate_server.client.keyspace().transaction(lambda tx: tx.start(function, "elsewhere"))


def test_a_thread_learns_of_a_cancellation(quorate_keyspace: Keyspace) -> None:
    shop, has_begun = quorate_keyspace, threading.Event()

    def book(tx: Transaction) -> None:
        tx.put("seat", "taken")

    def fly(step: Step) -> None:
        has_begun.set()
        shop.put("noticed", str(step.cancel_event.wait(PATIENCE_S)))

    @shop.function("trip")
    def trip(run: Run, _: None) -> None:
        run.transaction("book", book, undo=lambda tx: tx.delete("seat"))
        run.step("fly", fly)
        run.transaction("land", lambda tx: tx.put("landed", "yes"))

    run_id = trip.start().id
    with ThreadPoolExecutor() as pool:
        working = pool.submit(trip.worker(lease_s=UNRENEWED_S).run_until_idle)
        assert has_begun.wait(PATIENCE_S)
        assert trip.cancel(run_id).changed
        with pytest.raises(RunCancelled):
            trip.result(run_id, PATIENCE_S)
        working.result()
    assert [each.value for each in shop.get_many(["noticed", "seat", "landed"])] == [b"True", None, None]


def test_children_count_once_and_a_task_is_cancelled(quorate_async_keyspace: AsyncKeyspace) -> None:
    shop, count, has_begun, calls = quorate_async_keyspace, 130, asyncio.Event(), Counter[str]()

    @shop.function("square")
    async def square(run: AsyncRun, number: int) -> int:
        async def add(tx: AsyncTransaction) -> None:
            tx.put("sum", str(int((await tx.get("sum")).value or 0) + number))

        if number % 10 == 0:
            await run.transaction("add", add)
        return number * number

    async def hang(step: AsyncStep) -> None:
        has_begun.set()
        await asyncio.Event().wait()

    @shop.function("all")
    async def parent(run: AsyncRun, _: None) -> None:
        children = [await run.start(f"n{number}", square, number) for number in range(count)]
        squares = await run.gather("squares", children)
        await run.step("note", lambda step: squares, undo=lambda step: calls.update(["undo"]))
        await run.step("hang", hang)

    async def main() -> None:
        await parent.start("1")
        await parent.worker().run_until_idle()
        await square.worker().run_until_idle(concurrency=16)
        working = asyncio.create_task(parent.worker(lease_s=UNRENEWED_S).run_until_idle())
        await has_begun.wait()
        await parent.cancel("1")
        await working
        shown = await parent.show("1")
        assert (shown.run.state, shown.run.children_ended, calls) == ("cancelled", count, {"undo": 1})
        assert [step.value for step in shown.steps if step.name == "note"] == [[n * n for n in range(count)]]
        assert (await shop.get("sum")).text == str(sum(range(0, count, 10)))

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


def test_no_use_of_asyncio_skips_an_undo(quorate_async_keyspace: AsyncKeyspace) -> None:
    shop = quorate_async_keyspace

    async def await_cancelled(step: AsyncStep) -> None:
        (future := asyncio.Future[None]()).cancel()
        await future

    @shop.function("order")
    async def order(run: AsyncRun, _: None) -> None:
        book = run.transaction("book", lambda tx: tx.increment(run.id), undo=lambda tx: tx.increment(run.id, -1))
        if run.id == "begins during":
            await asyncio.gather(book, run.sleep("beside", 1))
        await book
        with contextlib.suppress(InvalidArgumentError, TimeoutError):
            match run.id:
                case "two steps":
                    await run.sleep("book", 1)
                case "during the step w":
                    await asyncio.gather(run.wait("w"), run.sleep("timeout", HOUR_S))
                case "abandoned":
                    await asyncio.wait_for(run.step("slow", lambda step: asyncio.Event().wait()), 0.01)
                case "cancelled task":
                    await run.step("inner", await_cancelled, attempts=1)
                case _:
                    await order.cancel(run.id)
                    async with asyncio.TaskGroup() as group:
                        group.create_task(run.sleep("rest", HOUR_S))

    async def main() -> None:
        causes = "begins during", "two steps", "during the step w", "abandoned", "cancelled task", "was cancelled"
        for cause in causes:
            await order.start(cause)
            await order.worker(on_error=lambda failure, job: None).run_until_idle()
            with pytest.raises((RunFailed, RunCancelled)) as ended:
                await order.result(cause, 0)
            assert (cause in str(ended.value.run.error), (await shop.get(cause)).text) == (True, "0")

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


def test_simultaneous_calls_share_a_request_and_fail_alone(quorate_server: Server) -> None:
    async def main() -> None:
        async with AsyncClient(quorate_server.endpoint, credentials=Credentials()) as client:
            echo = client.keyspace().function("shared")
            first, second = await asyncio.gather(echo.start("1", 1), echo.start("2", 2))
            assert (first.id, second.id) == ("1", "2")
            assert first.receipt is second.receipt
            wrong, third = await asyncio.gather(echo.start("a~b"), echo.start("3", 3), return_exceptions=True)
            assert isinstance(wrong, InvalidArgumentError)
            assert not isinstance(third, BaseException)

            waits = [asyncio.create_task(echo.result(each)) for each in ("1", "absent", "2", "3")]
            with pytest.raises(NotFoundError):
                await waits[1]
            waits[0].cancel()

            @echo
            async def _(_run: AsyncRun, number: int) -> int:
                return number

            await echo.worker().run_until_idle()
            assert await asyncio.gather(*waits[2:]) == [2, 3]

    asyncio.run(main())
