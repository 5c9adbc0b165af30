"""A part of upgrade.py: the Redis keys of an earlier release, before and after the upgrade is finalized."""

import contextlib
import json
import struct
from typing import Any

from harness.api_clients import key_path
from harness.cluster import Cluster, wait_until

HOUR_S = 3600


def reply_to(servers: Cluster, node: int, *command: object) -> Any:
    with contextlib.closing(servers.redis(None, node)) as connection:
        return connection.one(*command)


class RedisKeys:
    """A hash that is larger than a page, and counters with expiries."""

    def __init__(self, servers: Cluster) -> None:
        self.servers, self.steps, self.jobs = servers, 0, 0
        self.fields = {b"field-%d" % number: b"value" for number in range(500)}
        self.expect(0, len(self.fields), "HSET", "hash", *self.flat_fields())
        self.expect(0, 1, "EXPIRE", "hash", HOUR_S)
        self.step(0)

    def flat_fields(self) -> list[bytes]:
        return [part for pair in sorted(self.fields.items()) for part in pair]

    def expect(self, node: int, expected: object, *command: object) -> None:
        reply = reply_to(self.servers, node, *command)
        assert reply == expected, (node, command[:3], reply)

    def stored(self, key: str) -> bytes | None:
        status, _, value = self.servers.ask(0, "GET", key_path(key))
        assert status in (200, 404), value
        return value if status == 200 else None

    def step(self, node: int, is_whole: bool = True) -> None:
        """Changes all keys through one node, and reads them through all nodes. HTTP must get the released encoding."""
        self.expect(node, "OK", "SET", f"counter-{self.steps}", self.steps, "EX", HOUR_S)
        self.steps += 1
        self.fields[b"step-%d" % self.steps] = b"done"
        self.expect(node, 1, "HSET", "hash", f"step-{self.steps}", "done")
        counters = [f"counter-{number}" for number in range(self.steps)]
        for counter in counters:
            self.expect(node, self.steps, "INCR", counter)
        for reader in range(self.servers.nodes):
            self.expect(reader, self.flat_fields(), "HGETALL", "hash")
            left = [reply_to(self.servers, reader, "TTL", key) for key in ("hash", *counters)]
            assert all(HOUR_S / 2 < seconds <= HOUR_S for seconds in left), (reader, left)
        whole = b"\xffqredis\x01h" + b"".join(struct.pack("<I", len(part)) + part for part in self.flat_fields())
        status, _, value = self.servers.ask(0, "GET", key_path("hash"))
        assert value == whole if is_whole else status == 400, (status, value[:200])

    def runs_programs(self) -> None:
        """Sends a transaction with a script through every node, so that each release forwards to the other."""
        for node in range(self.servers.nodes):
            push = ("EVAL", "return redis.call('RPUSH', KEYS[1], 'job')", 1, "jobs")
            with contextlib.closing(self.servers.redis(None, node)) as connection:
                replies = connection.all(("MULTI",), ("INCR", "pushed"), push, ("EXEC",))
            self.jobs += 1
            assert replies[-1] == [self.jobs, self.jobs], (node, replies)

    def request_pages(self, node: int) -> Any:
        body = json.dumps({"collections": "paged"})
        return json.loads(self.servers.ask(node, "PATCH", "/v1/keyspaces/default", body)[2])

    def before_finalization(self, node: int) -> None:
        self.expect(node, "OK", "SET", "brief", "x", "EX", 5)

    def after_finalization(self, node: int) -> None:
        self.step(node)

        # An expiry of the earlier release is a lease, and a put with that lease keeps it.
        def lease() -> str | None:
            return self.servers.ask(node, "GET", key_path("counter-0"))[1].get("quorate-lease")

        wait_until("the expiry is a lease", lease)
        assert self.servers.ask(node, "PUT", f"{key_path('counter-0')}?lease={lease()}", str(self.steps))[0] == 200
        assert self.request_pages(node)["contract"]["collections"] == "paged"
        # A strong read makes each node apply the new contract.
        for reader in range(self.servers.nodes):
            self.servers.ask(reader, "GET", "/v1/keyspaces/default")
        self.step(node, is_whole=False)
        self.expect(node, 1, "RPUSH", "list", "job")
        self.expect(node, 1, "PERSIST", "counter-0")
        self.expect(node, -1, "TTL", "counter-0")
        self.expect(node, 1, "PEXPIRE", "counter-1", 100)
        wait_until("old and new expiries end", lambda: self.stored("brief") is self.stored("counter-1") is None, 60)
