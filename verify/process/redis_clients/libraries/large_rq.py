"""RQ's calls that handle many jobs at once. usage: large_rq.py enqueue|empty JOBS"""

import os
import sys

import redis
import rq

BATCH = 1_000


def main(check: str, count: int) -> None:
    store = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=90)
    queue = rq.Queue(connection=store)
    jobs = [queue.prepare_data("with_rq.square", [number]) for number in range(count)]
    batch = count if check == "enqueue" else BATCH
    for first in range(0, count, batch):
        queue.enqueue_many(jobs[first : first + batch])
    assert queue.count == len(store.keys("rq:job:*")) == count
    if check == "empty":
        assert queue.empty() == count
        assert (queue.count, store.keys("rq:job:*")) == (0, [])


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
