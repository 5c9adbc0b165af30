"""redis-py's client-side cache, at the URL in the first argument."""

import sys
import time

import redis
from redis.cache import CacheConfig

cached = redis.Redis.from_url(sys.argv[1], protocol=3, cache_config=CacheConfig())
other = redis.Redis.from_url(sys.argv[1])

for number in range(20):
    cached.set("key", number)
    assert [cached.get("key") for _ in range(5)] == [b"%d" % number] * 5
assert other.info("stats")["keyspace_hits"] == 20

other.delete("key")
deadline = time.monotonic() + 5
while cached.get("key") is not None:
    assert time.monotonic() < deadline, "the cache is stale"
