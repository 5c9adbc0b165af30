"""Each strategy of the rate limiter `limits`, with clients on all nodes. The argument is `limit` or `reset`."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import limits
from limits.strategies import STRATEGIES, RateLimiter
from waiting import until


def limit(name: str, limiters: list[RateLimiter]) -> None:
    daily, brief = limits.parse("50/day"), limits.parse("1/second")
    with ThreadPoolExecutor(9) as threads:
        admitted = sum(threads.map(lambda limiter: limiter.hit(daily, name), 40 * limiters))
    assert admitted == daily.amount, f"{name} admitted {admitted} requests"
    assert [limiter.get_window_stats(daily, name).remaining for limiter in limiters] == [0] * len(limiters)

    limiters[0].clear(daily, name)
    assert limiters[1].hit(daily, name, cost=daily.amount) and not limiters[2].test(daily, name)

    until("the limit is reached", lambda: not limiters[0].hit(brief, name))
    until("the window passes", lambda: limiters[1].hit(brief, name))


def reset(name: str, limiters: list[RateLimiter]) -> None:
    daily = limits.parse("50/day")
    assert limiters[1].hit(daily, name, cost=daily.amount) and not limiters[0].test(daily, name)
    assert limiters[2].storage.reset() > 0
    assert limiters[0].test(daily, name)


def main() -> None:
    check = {"limit": limit, "reset": reset}[sys.argv[1]]
    storages = [limits.storage.storage_from_string(url) for url in os.environ["REDIS_URLS"].split()]
    for name, strategy in STRATEGIES.items():
        check(name, [strategy(storage) for storage in storages])
    print(f"limits {limits.__version__}: {', '.join(STRATEGIES)}")


if __name__ == "__main__":
    main()
