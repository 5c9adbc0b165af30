"""The fixtures and helpers with which a program tests its jobs."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import binary

from quorate import AsyncJob, AsyncKeyspace, Client, InvalidArgumentError, Job, Keyspace, NewRecord, QuorateError, txn
from quorate.pytest_plugin import quorate_async_keyspace, quorate_keyspace
from quorate.testing import Server

__all__ = ["quorate_async_keyspace", "quorate_keyspace"]
HOUR_S = 3600


@pytest.fixture(scope="module")
def quorate_server() -> Iterator[Server]:
    with Server(binary()) as server:
        yield server


def test_workers_feed_each_other_and_waits_are_skipped(quorate_keyspace: Keyspace, quorate_server: Server) -> None:
    shop, sent = quorate_keyspace, []
    for name in ("orders", "mails"):
        shop.stream(name).create({"backoff_ms": 1})

    def order(job: Job) -> None:
        later = NewRecord("later", delay_s=HOUR_S)
        job.finish(then=[txn.append("mails", "now"), txn.append("mails", later), txn.put_delayed("mails", "n", later)])

    def mail(job: Job) -> None:
        if (job.text, job.attempt) == ("now", 1):
            raise OSError("no route")
        sent.append(job.text)

    works = (shop.group("mailers").worker("mails"), mail), (shop.group("clerks").worker("orders"), order)
    shop.stream("orders").append("17")
    assert ([str(each) for each in quorate_server.run_until_idle(*works)], sent) == (["no route"], [])
    assert quorate_server.skip_waits(shop) == 3
    assert (quorate_server.run_until_idle(*works), sorted(sent)) == ([], ["later", "later", "now"])
    assert quorate_server.skip_waits(shop) == 0


@pytest.mark.parametrize("setting", ["rate", "key_rate"])
def test_a_rate_is_awaited_or_named(
    quorate_keyspace: Keyspace, quorate_server: Server, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    mails, mailers, sent = quorate_keyspace.stream("mails"), quorate_keyspace.group("mailers"), list[Job]()
    mails.create({"groups": ["mailers"]})

    def send(count: int, rate: str) -> None:
        limits: dict[str, Any] = {setting: rate}
        mailers.limit("mails", **limits)
        for _ in range(count):
            mails.append(NewRecord("hello", key="ann"))
        quorate_server.run_until_idle((mailers.worker("mails"), sent.append))

    send(3, "1/s")
    assert len(sent) == 3
    monkeypatch.setattr("quorate.testing.RATE_WAIT_S_MAX", 0)
    with pytest.raises(QuorateError, match="a rate still holds back jobs of mails"):
        send(2, "1/60m")


def test_a_rate_is_not_blamed_for_a_paused_key(
    quorate_keyspace: Keyspace, quorate_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    mails, mailers, sent = quorate_keyspace.stream("mails"), quorate_keyspace.group("mailers"), list[Job]()
    mails.create({"groups": ["mailers"]})
    mailers.limit("mails", rate="1/60m")
    mailers.pause("mails", key="ann")
    for key in ("ann", "bob"):
        mails.append(NewRecord(key, key=key))
    monkeypatch.setattr("quorate.testing.RATE_WAIT_S_MAX", 0)
    quorate_server.run_until_idle((mailers.worker("mails"), sent.append))
    assert [job.text for job in sent] == ["bob"]


def test_the_keyspace_for_asyncio_works_in_each_event_loop(
    quorate_async_keyspace: AsyncKeyspace, quorate_server: Server
) -> None:
    shop = quorate_async_keyspace

    async def count(job: AsyncJob) -> None:
        await job.finish(then=[txn.increment("sent")])

    asyncio.run(shop.stream("mails").create())
    asyncio.run(shop.stream("mails").append(NewRecord("later", delay_s=HOUR_S)))
    assert quorate_server.skip_waits(shop) == 1
    assert asyncio.run(quorate_server.async_run_until_idle((shop.group("mailers").worker("mails"), count))) == []
    assert asyncio.run(shop.get("sent")).text == "1"


def fail_check(name: str) -> None:
    if name == "fail":
        pytest.fail("unexpected")
    if name == "raises":
        with pytest.raises(KeyError):
            pass
    if name == "group":
        raise ExceptionGroup("tasks", [AssertionError()])
    assert not name


@pytest.mark.parametrize("name", ["fail", "raises", "group", "assert"])
def test_a_failed_check_in_a_handler_fails_the_test(
    quorate_keyspace: Keyspace, quorate_async_keyspace: AsyncKeyspace, quorate_server: Server, name: str
) -> None:
    async def in_task(job: AsyncJob) -> None:
        fail_check(job.text)

    mails, verdicts = quorate_keyspace.stream("mails"), (pytest.fail.Exception, AssertionError, ExceptionGroup)
    mails.create({"groups": ["a", "b"]})
    mails.append(name)
    with pytest.raises(verdicts):
        quorate_server.run_until_idle((quorate_keyspace.group("a").worker("mails"), lambda job: fail_check(job.text)))
    with pytest.raises(verdicts):
        asyncio.run(quorate_server.async_run_until_idle((quorate_async_keyspace.group("b").worker("mails"), in_task)))


def test_a_failure_without_an_exception_is_returned(quorate_keyspace: Keyspace, quorate_server: Server) -> None:
    quorate_keyspace.stream("mails").create()
    quorate_keyspace.stream("mails").append("a")
    worker = quorate_keyspace.group("mailers").worker("mails")
    [error] = quorate_server.run_until_idle((worker, lambda job: job.finish(when=[txn.exists("none")])))
    assert "did not take effect" in str(error)


def test_the_helpers_leave_other_clusters_alone(quorate_keyspace: Keyspace, quorate_server: Server) -> None:
    with Client() as of_the_program, Server(binary()) as other:
        assert of_the_program.endpoints == quorate_server.client.endpoints
        shop = other.client.keyspace()
        shop.stream("mails").create()
        shop.stream("mails").put_delayed("reminder", NewRecord("later", delay_s=HOUR_S))
        assert quorate_server.skip_waits(shop) == 0
        assert shop.stream("mails").get_delayed("reminder")
        with pytest.raises(InvalidArgumentError, match="test server"):
            quorate_server.run_until_idle((shop.group("mailers").worker("mails"), print))


def test_the_node_gets_no_collector(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTEL_SERVICE_NAME", "shop")
    (program := tmp_path / "node").write_text('#!/bin/sh\necho "service=$OTEL_SERVICE_NAME." >&2')
    program.chmod(0o700)
    with pytest.raises(QuorateError, match=r"service=\."):
        Server(program)


def test_skipped_waits_include_the_snooze_of_a_key(quorate_keyspace: Keyspace, quorate_server: Server) -> None:
    mails, group = quorate_keyspace.stream("mails"), quorate_keyspace.group("mailers")
    mails.create({"groups": [group.name]})
    mails.append_many([NewRecord("a", key="ann"), NewRecord("b", key="ann")])
    group.limit("mails", key_concurrency=2)
    group.take("mails")[0].snooze(HOUR_S, scope="key")
    assert group.take("mails", wait_s=0) == ()
    quorate_server.skip_waits(quorate_keyspace)
    assert sorted(job.text for job in group.take("mails", limit=2)) == ["a", "b"]
