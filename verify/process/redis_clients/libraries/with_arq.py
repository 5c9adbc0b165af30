"""arq: the workers' settings, and the producer's checks. Both workers try to claim each job, with `WATCH`."""

import asyncio
import os
import time
from importlib.metadata import version
from typing import Any

from arq import Retry, create_pool
from arq.connections import RedisSettings
from waiting import WAIT_SECONDS

JOBS = 300


async def square(context: dict[str, Any], number: int) -> int:
    await context["redis"].hincrby("runs", str(number))
    return number * number


async def third_try(context: dict[str, Any]) -> tuple[int, float]:
    if context["job_try"] < 3:
        raise Retry(defer=0.1)
    return context["job_try"], time.time()


async def announce(context: dict[str, Any]) -> None:
    await context["redis"].rpush("workers", os.environ["NODE_NUMBER"])


class WorkerSettings:
    functions = (square, third_try)
    on_startup = announce
    redis_settings = RedisSettings.from_dsn(os.environ["REDIS_URL"])
    poll_delay = 0.05


async def main() -> None:
    store = await create_pool(WorkerSettings.redis_settings)
    assert {(await store.blpop("workers", WAIT_SECONDS))[1] for _ in range(2)} == {b"1", b"2"}

    jobs = [await store.enqueue_job("square", number) for number in range(JOBS)]
    assert [await job.result(WAIT_SECONDS) for job in jobs] == [number * number for number in range(JOBS)]

    sent = time.time()
    attempts = [store.enqueue_job("third_try", _job_id="only", _defer_by=1) for _ in range(5)]
    [accepted] = filter(None, await asyncio.gather(*attempts))
    tries, ended = await accepted.result(WAIT_SECONDS)
    assert tries == 3 and ended >= sent + 1

    # A second claim of a finished job would run it again, or replace its result with a failure.
    assert await store.hvals("runs") == [b"1"] * JOBS
    assert [result.success for result in await store.all_job_results()] == [True] * (JOBS + 1)
    await store.aclose()
    print(f"arq {version('arq')}: results, one run of each job, unique jobs, delays, retries")


if __name__ == "__main__":
    asyncio.run(main())
