"""The table's worker in Python. usage: python_worker.py threads|tasks STREAM LEASE_MS GRACE_MS GATE"""

import asyncio
import os
import subprocess
import sys
import time
from typing import Any

from quorate import AsyncClient, AsyncJob, Client, Job, txn

KIND, STREAM, LEASE_MS, GRACE_MS, GATE = sys.argv[1:]
TIMES: dict[str, Any] = {"lease_s": int(LEASE_MS) / 1000, "grace_s": int(GRACE_MS) / 1000}
LOOK_S = 0.05


def is_open() -> bool:
    return os.path.exists(GATE)


def run_child() -> None:
    subprocess.run(["sh", "-c", os.environ["CHILD"]], check=True)


def begin(job: Job | AsyncJob) -> None:
    print("begun", job.text, job.attempt, flush=True)
    if job.text == "raises":
        raise ValueError("a bad job")
    if job.text == "exits":
        sys.exit(2)
    while job.text == "blocks" and not is_open():
        time.sleep(LOOK_S)


def in_thread(job: Job) -> None:
    begin(job)
    while job.text in ("waits", "finishes") and not is_open():
        if job.cancel_event.wait(LOOK_S):
            return
    if job.text == "finishes":
        job.finish(then=[txn.increment(STREAM)])
    if job.text == "child":
        run_child()


async def in_task(job: AsyncJob) -> None:
    begin(job)
    while job.text in ("waits", "finishes") and not is_open():  # noqa: ASYNC110
        await asyncio.sleep(LOOK_S)
    if job.text == "finishes":
        await job.finish(then=[txn.increment(STREAM)])
    if job.text == "child":
        await asyncio.to_thread(run_child)


async def serve() -> None:
    async with AsyncClient() as client:
        await client.keyspace().group("workers").worker(STREAM, **TIMES).run(in_task)


if KIND == "tasks":
    asyncio.run(serve())
else:
    Client().keyspace().group("workers").worker(STREAM, **TIMES).run(in_thread)
