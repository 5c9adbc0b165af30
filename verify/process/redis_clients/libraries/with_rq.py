"""RQ: the functions for the workers, and the producer's checks."""

import os
import time
from datetime import timedelta
from importlib.metadata import version
from typing import Any

import redis
import rq
from rq.job import Job
from waiting import WAIT_SECONDS, until

JOBS = 30

store = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2 * WAIT_SECONDS)


def square(number: int) -> int:
    store.hincrby("runs", str(number))
    return number * number


def where_and_when() -> tuple[str, float]:
    return os.environ["NODE_NUMBER"], time.time()


def fail(counter: str, times: int) -> int:
    if (attempt := store.incr(counter)) <= times:
        raise ValueError("planned")
    return attempt


def result(job: Job) -> Any:
    """Waits for the job's first result, with a blocking read of its stream."""
    return job.latest_result(timeout=WAIT_SECONDS).return_value


def main() -> None:
    for node in "12":
        assert result(rq.Queue(f"node{node}", connection=store).enqueue("with_rq.where_and_when"))[0] == node
    assert len(rq.Worker.all(connection=store)) == 2

    queue = rq.Queue(connection=store)
    jobs = queue.enqueue_many([queue.prepare_data("with_rq.square", [number]) for number in range(JOBS)])
    assert [result(job) for job in jobs] == [number * number for number in range(JOBS)]
    assert store.hvals("runs") == [b"1"] * JOBS

    # The scheduler rounds times down to seconds.
    sent = int(time.time())
    delayed = queue.enqueue_in(timedelta(seconds=2), "with_rq.where_and_when")
    dependent = queue.enqueue("with_rq.where_and_when", depends_on=delayed)
    assert sent + 2 <= result(delayed)[1] <= result(dependent)[1]

    retried = queue.enqueue("with_rq.fail", "retried", 2, retry=rq.Retry(max=2, interval=[0, 1]))
    failed = queue.enqueue("with_rq.fail", "failed", 1)
    until("the job fails", lambda: failed.id in queue.failed_job_registry)
    queue.failed_job_registry.requeue(failed.id)
    until("both jobs finish", lambda: retried.is_finished and failed.is_finished)
    assert (retried.return_value(), failed.return_value()) == (3, 2)

    brief = queue.enqueue("with_rq.square", 0, result_ttl=1)
    until("the result expires", lambda: not Job.exists(brief.id, connection=store))
    assert (queue.count, store.hget("runs", "0")) == (0, b"2")
    print(f"RQ {version('rq')}: results, scheduler, dependencies, retries, requeuing, expiry of results")


if __name__ == "__main__":
    main()
