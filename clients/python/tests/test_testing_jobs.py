"""The fixtures and helpers with which a program tests its jobs."""

import asyncio
from collections.abc import Iterator

import pytest
from conftest import binary

from quorate import AsyncJob, AsyncKeyspace, Job, Keyspace, NewRecord, txn
from quorate.pytest_plugin import quorate_async_keyspace, quorate_keyspace
from quorate.testing import Server, async_run_until_idle, run_until_idle, skip_waits

__all__ = ["quorate_async_keyspace", "quorate_keyspace"]
HOUR_S = 3600


@pytest.fixture(scope="module")
def quorate_server() -> Iterator[Server]:
    with Server(binary()) as server:
        yield server


def test_workers_feed_each_other_and_waits_are_skipped(quorate_keyspace: Keyspace) -> None:
    shop, sent = quorate_keyspace, []
    for name in ("orders", "mails"):
        shop.stream(name).create({"backoff_ms": HOUR_S * 1000})

    def order(job: Job) -> None:
        later = NewRecord("later", delay_s=HOUR_S)
        job.finish(then=[txn.append("mails", "now"), txn.append("mails", later), txn.put_delayed("mails", "n", later)])

    def mail(job: Job) -> None:
        if (job.text, job.attempt) == ("now", 1):
            raise OSError("no route")
        sent.append(job.text)

    works = (shop.group("mailers").worker("mails"), mail), (shop.group("clerks").worker("orders"), order)
    shop.stream("orders").append("17")
    assert ([str(each) for each in run_until_idle(*works)], sent) == (["no route"], [])
    assert skip_waits(shop) == 3
    assert (run_until_idle(*works), sorted(sent)) == ([], ["later", "later", "now"])
    assert skip_waits(shop) == 0


def test_the_keyspace_for_asyncio_works_in_each_event_loop(quorate_async_keyspace: AsyncKeyspace) -> None:
    shop = quorate_async_keyspace

    async def count(job: AsyncJob) -> None:
        await job.finish(then=[txn.increment("sent")])

    asyncio.run(shop.stream("mails").create())
    asyncio.run(shop.stream("mails").append(NewRecord("later", delay_s=HOUR_S)))
    assert skip_waits(shop) == 1
    assert asyncio.run(async_run_until_idle((shop.group("mailers").worker("mails"), count))) == []
    assert asyncio.run(shop.get("sent")).text == "1"
