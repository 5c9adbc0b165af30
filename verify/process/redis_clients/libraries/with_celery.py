"""Celery with Redis as its broker and result backend: the tasks for the workers, and the producer's checks."""

import os
import time
import zlib

import celery
import redis
from waiting import WAIT_SECONDS, until

URL = os.environ["REDIS_URL"]
JOBS = 100
LARGE_BYTES = 3_000_000

app = celery.Celery("with_celery", broker=URL, backend=URL)
app.conf.task_acks_late = True
store = redis.Redis.from_url(URL)


@app.task
def square(number: int) -> int:
    store.hincrby("runs", str(number))
    return number * number


@app.task
def reverse(text: str) -> str:
    return text[::-1]


@app.task
def checksum(texts: list[str]) -> int:
    return zlib.crc32("".join(texts).encode())


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task
def where_and_when() -> tuple[str, float]:
    return os.environ["NODE_NUMBER"], time.time()


@app.task(bind=True, autoretry_for=(ValueError,), max_retries=2, default_retry_delay=0.2)
def fail(task: celery.Task, times: int) -> int:
    if task.request.retries < times:
        raise ValueError("planned")
    return task.request.retries


def main() -> None:
    until("both workers answer a broadcast", lambda: len(app.control.ping(limit=2)) == 2)
    for node in "12":
        app.control.add_consumer(f"node{node}", destination=[f"node{node}@test"])
        assert where_and_when.apply_async(queue=f"node{node}").get(WAIT_SECONDS)[0] == node

    results = [square.apply_async([number], priority=number % 10) for number in range(JOBS)]
    assert [result.get(WAIT_SECONDS) for result in results] == [number * number for number in range(JOBS)]
    assert store.hvals("runs") == [b"1"] * JOBS

    large = os.urandom(LARGE_BYTES // 2).hex()
    assert reverse.delay(large).get(WAIT_SECONDS) == large[::-1]
    # A chord collects its results as the members of a sorted set. One message then has them all, in base64.
    texts = large, "short", large[:1_800_000]
    chord = celery.chord([reverse.s(text) for text in texts], checksum.s())
    assert chord.delay().get(WAIT_SECONDS) == checksum([text[::-1] for text in texts])

    sent = time.time()
    assert where_and_when.apply_async(countdown=1).get(WAIT_SECONDS)[1] >= sent + 1
    assert fail.delay(2).get(WAIT_SECONDS) == 2
    assert isinstance(fail.delay(3).get(WAIT_SECONDS, propagate=False), ValueError)

    workflow = celery.chord([square.s(number) for number in range(5)], total.s()) | square.s()
    assert workflow.delay().get(WAIT_SECONDS) == 900
    until("all messages are acknowledged", lambda: not store.exists("celery", "unacked", "unacked_index"))
    print(f"Celery {celery.__version__}: results and chords of 3 MB, routing, countdown, retries, remote control")


if __name__ == "__main__":
    main()
