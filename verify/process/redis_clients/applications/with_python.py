"""redis-py follows Sentinel to a new master. applications.py describes the arguments."""

import sys
import time

import redis

_, addresses, user, password = sys.argv[1:]
login = {"username": user or None, "password": password or None}
sentinels = [(host, int(port)) for host, port in (address.split(":") for address in addresses.split(","))]
master = redis.Sentinel(sentinels, sentinel_kwargs=login, **login).master_for("mymaster")
assert master.set("python", "before")
print("ready", flush=True)
sys.stdin.read()
deadline = time.monotonic() + 60
while True:
    try:
        assert master.get("python") == b"before"
        break
    except redis.ConnectionError, redis.TimeoutError:
        assert time.monotonic() < deadline, "no new master"
        time.sleep(0.1)
assert master.set("python", "after")
print("continues")
