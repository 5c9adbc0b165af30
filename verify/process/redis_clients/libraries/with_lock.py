"""The lock of redis-py, with clients on all nodes."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import TestCase

import redis
from redis.exceptions import LockNotOwnedError
from waiting import WAIT_SECONDS

ROUNDS = 20


def count(store: redis.Redis) -> None:
    """Increments a counter in two steps, which loses updates unless the lock excludes other clients."""
    for _ in range(ROUNDS):
        with store.lock("counting", timeout=WAIT_SECONDS, sleep=0.01):
            store.set("counter", int(store.get("counter") or 0) + 1)


def main() -> None:
    stores = [redis.Redis.from_url(url) for url in os.environ["REDIS_URLS"].split()]
    with ThreadPoolExecutor(2 * len(stores)) as threads:
        list(threads.map(count, 2 * stores))
    assert int(stores[0].get("counter")) == 2 * len(stores) * ROUNDS

    first, second = (store.lock("shared", timeout=100, sleep=0.01) for store in stores[:2])
    assert first.acquire() and not second.acquire(blocking=False)
    assert first.extend(100) and 100 < stores[2].ttl("shared") <= 200
    assert first.reacquire() and 0 < stores[2].ttl("shared") <= 100

    shortened = time.monotonic()
    first.extend(0.5, replace_ttl=True)
    assert second.acquire(blocking_timeout=WAIT_SECONDS)
    assert time.monotonic() - shortened >= 0.5, "the lock expired early"
    TestCase().assertRaises(LockNotOwnedError, first.release)
    assert second.owned()
    second.release()
    assert not first.locked()
    print(f"redis-py {redis.__version__}: exclusion, extension, expiry, release by a former owner")


if __name__ == "__main__":
    main()
