#!/usr/bin/env python3
"""Compares the replies of the Redis API and of redis-server to random commands: values, types, and the exact text of
errors.

Both get the same commands from a seed, some of them together without waiting. Random results, and results in the
order of a hash table, are compared without their order. Times to live may differ by two seconds. Before the random
commands come commands at the limits of numbers, times and counts, whose replies must be identical in every digit.

Seeds alternate between RESP2 and RESP3, and the second half of them runs with `collections = paged`. Each seed has
small collections, HyperLogLogs, queues, places, large collections and large values. A tenth of the commands runs in
scripts, and keys are dumped and restored in between. The commands for expiring fields are compared with Redis 8.
"""

import os
import random
import re
import shutil
import sys
import tempfile
from contextlib import ExitStack, closing

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))

import commands
import commands_fields
import commands_functions
import commands_large
import commands_ordered
import commands_queues
import commands_scripts
import commands_sketches
import commands_values
import harness
from harness.cluster import Cluster, wait_until
from harness.ports import REDIS
from harness.resp import Connection, Error
from redis_server import RedisServer

REDIS_8 = "target/redis-server-8.8/bin/redis-server"
# Scripts differ from Redis 7.0 here: their errors name a wrong subcommand, and their blocking pops run without waiting.
NOT_SCRIPTED = {"xgroup", "xinfo", *commands_queues.BLOCKING}


def arguments(parser):
    parser.add_argument("--redis-8", default=REDIS_8, help="path of Redis 8")
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument(
        "--operations", type=int, default=2000, help="on small collections in each seed; the other parts scale with it"
    )


def same(command, one, other):
    """Returns whether two replies have the same meaning."""
    wrapped, command = command, commands_scripts.unwrapped(command)
    name = command[0].lower()
    if isinstance(one, Error) or isinstance(other, Error):
        return type(one) is type(other) and one == other
    if name in commands_fields.TIMES and isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(same([name[1:]], *times) for times in zip(one, other, strict=True))
    if name in commands.TIMES and isinstance(one, int) and isinstance(other, int) and min(one, other) > 0:
        unit = 1000 if name.startswith("p") else 1
        return abs(one - other) <= 2 * unit
    if name in commands.WITHOUT_ORDER and isinstance(one, list) and isinstance(other, list):
        width = commands.width(command)
        return grouped(one, width) == grouped(other, width)
    if name == "xinfo":
        return without_times(one) == without_times(other)
    if name == "xpending" and len(command) > 3 and isinstance(one, list) and isinstance(other, list):
        return with_rough_idle_times(one) == with_rough_idle_times(other)
    # A script under RESP3 returns coordinates as fractions.
    if name in commands.FRACTIONS or (name.startswith("geo") and wrapped != command):
        return numbers(one) == numbers(other)
    return one == other


def grouped(items, width):
    return sorted(tuple(items[at : at + width]) for at in range(0, len(items), width))


def numbers(reply):
    """Before Redis 7.2, fractions have more digits than necessary."""
    if isinstance(reply, list):
        return [numbers(item) for item in reply]
    try:
        return float(reply) if isinstance(reply, bytes) else reply
    except ValueError:
        return reply


def without_times(reply, name=None):
    """Returns a reply of XINFO without the times and the numbers that describe Redis' memory."""
    if name in (b"idle", b"seen-time", b"radix-tree-keys", b"radix-tree-nodes"):
        return None
    if isinstance(reply, dict):
        return {field: without_times(value, field) for field, value in reply.items()}
    if not isinstance(reply, list):
        return reply
    if name == b"pending":
        return [[*entry[:-2], entry[-1]] for entry in reply]
    return [without_times(value, field) for field, value in zip([None, *reply], reply, strict=False)]


def with_rough_idle_times(entries):
    """Returns a reply of XPENDING in which an idle time only says whether it is above an hour."""
    return [[entry, owner, idle_ms > 3_600_000, count] for entry, owner, idle_ms, count in entries]


def typed_replies(connection, together):
    """Returns each command's reply, and the protocol's types in the reply."""
    connection.send(*together)
    replies = []
    for _ in together:
        types = []
        connection.on_type = types.append
        replies.append((connection.read(), b"".join(types)))
    connection.on_type = lambda _: None
    return replies


def shortened(value):
    return re.sub(r"p{100,}", "p..", repr(value))[:1500]


class Comparison:
    """A connection to each server, and the commands that both have run since they were emptied."""

    def __init__(self, ports, protocol):
        self.connections = [Connection(port) for port in ports]
        self.history, self.queued = [], []
        for connection in self.connections:
            connection.one("HELLO", protocol)
        self.check([["FLUSHDB"]])

    def check(self, together, agree=same):
        replies = [typed_replies(connection, together) for connection in self.connections]
        for command, (one, one_types), (other, other_types) in zip(together, *replies, strict=True):
            self.history.append(command)
            compared = [(command, one, other)]
            if command == ["EXEC"] and isinstance(one, list) and isinstance(other, list):
                compared = list(zip(self.queued, one, other, strict=True))
            for each in compared:
                if not agree(*each):
                    self.fail(*each)
            if one_types != other_types:
                self.fail(command, one_types, other_types)
            if one == "QUEUED":
                self.queued.append(command)
            elif command == ["MULTI"]:
                self.queued = []

    def fail(self, command, one, other):
        keys = {word for word in command if isinstance(word, str) and re.fullmatch(r"\w+:\d", word)}
        related = [line for line in self.history if not keys or keys & set(line)][-20:]
        raise AssertionError(
            f"{shortened(command)}\n  redis-server: {shortened(one)}\n  Quorate:      {shortened(other)}\nafter\n"
            + "\n".join(f"  {shortened(line)[:200]}" for line in related)
        )

    def close(self):
        for connection in self.connections:
            connection.close()


def identical(command, one, other):
    # A second may end between the two replies.
    return one == other or (command[0] == "TTL" and abs(one - other) <= 1)


def compare_edges(ports, protocol):
    with closing(Comparison(ports, protocol)) as both:
        edges = commands.EDGES + commands_queues.EDGES + commands_scripts.EDGES + commands_functions.EDGES
        for command in edges + commands_values.MISSES:
            both.check([command], identical)


def exchange_values(ports: list[int]) -> None:
    """Each system counts the other's HyperLogLogs, and refuses the other's dumps."""
    with closing(Connection(ports[0])) as redis, closing(Connection(ports[1])) as quorate:
        for source, target in (quorate, redis), (redis, quorate):
            for size in 0, 500, 5000, 200_000:
                *_, count, value = source.all(
                    ["DEL", "a"], ["PFADD", "a", *range(size)], ["PFCOUNT", "a"], ["GET", "a"]
                )
                replies = target.all(["SET", "a", value], ["PFADD", "a", *range(size)], ["PFCOUNT", "a"])
                assert replies == ["OK", 0, count], (size, count, replies)
            refusal = target.one("RESTORE", "a", 0, source.one("DUMP", "a"), "REPLACE")
            assert refusal.startswith("ERR DUMP payload version or checksum are wrong"), refusal
        assert "quorate migrate" in refusal


def compare_fields(ports: list[int], seed: int, operations: int) -> int:
    dice = random.Random(seed)
    with closing(Comparison(ports, 2 + seed % 2)) as both:
        for command in commands_fields.EDGES:
            both.check([command], identical)
        for _ in range(operations // 4):
            together = [commands.draw(dice, commands_fields.GROUPS) for _ in range(dice.choice((1, 2, 9)))]
            both.check([["MULTI"], *together, ["EXEC"]] if dice.random() < 0.1 else together)
        return len(both.history)


def replies_after_wake(port, protocol, setup, blocking, waking):
    """Blocks the commands one after another, and returns their replies."""
    with ExitStack() as stack:
        main, *waiters = (stack.enter_context(closing(Connection(port))) for _ in range(1 + len(blocking)))
        main.all(["FLUSHDB"], *setup)
        for count, (waiter, command) in enumerate(zip(waiters, blocking, strict=True), 1):
            waiter.one("HELLO", protocol)
            waiter.send(command)
            line = b"\nblocked_clients:%d\r" % count
            wait_until(f"{command} blocks", lambda line=line: line in main.one("INFO", "clients"))
        main.all(*waking)
        return [waiter.read() for waiter in waiters]


def compare_wakes(ports, protocol):
    for case in commands_queues.WAKES:
        one, other = (replies_after_wake(port, protocol, *case) for port in ports)
        assert one == other, f"{case}\n  redis-server: {one}\n  Quorate:      {other}"


def compare_random(both, dice, groups, operations):
    def next_command():
        command = commands.draw(dice, groups)
        keys = [word for word in command if isinstance(word, str) and re.fullmatch(r"\w+:\d", word)]
        if keys and dice.random() < 0.03:
            return commands_scripts.restored(dice, keys[0])
        is_scripted = dice.random() < 0.1 and command[0].lower() not in NOT_SCRIPTED
        return commands_scripts.wrapped(dice, command) if is_scripted else command

    end = len(both.history) + operations
    while len(both.history) < end:
        if dice.random() < 0.05:
            both.check(commands.transaction(dice, next_command))
        else:
            both.check([next_command() for _ in range(dice.choice((1, 1, 2, 5, 12)))])


def compare_seed(ports, seed, operations):
    dice = random.Random(seed)
    with closing(Comparison(ports, 2 + seed % 2)) as both:
        both.check(commands_scripts.SETUP)
        compare_random(both, dice, [(1, commands.STRINGS), (6, commands.BITS)], operations // 2)
        compare_random(both, dice, commands.GROUPS, operations)
        compare_random(both, dice, commands_sketches.GROUPS, operations // 4)
        compare_random(both, dice, commands_queues.GROUPS, 2 * operations)
        compare_random(both, dice, commands.GROUPS + commands_queues.GROUPS[:2], operations // 2)
        both.check(commands_large.SETUP)
        compare_random(both, dice, commands_large.GROUPS, operations // 4)
        both.check(commands_large.FINAL)
        both.check(commands_ordered.SETUP)
        compare_random(both, dice, commands_ordered.GROUPS, operations // 2)
        for _ in range(operations // 20):
            both.check([commands.draw(dice, commands_values.GROUPS)])
        both.check(commands_values.FINAL)
        return len(both.history)


def run(options, scratch, _dice):
    memory = tempfile.mkdtemp(prefix="quorate-redis-", dir="/dev/shm" if os.path.isdir("/dev/shm") else scratch)
    done = 0
    try:
        with (
            RedisServer(scratch) as port,
            RedisServer(scratch, program=options.redis_8) as port_of_8,
            Cluster(options.binary, memory, nodes=1) as cluster,
        ):
            ports = [port, cluster.port(0, REDIS)]
            with closing(Connection(port)) as redis:
                # Redis notices the timeouts of blocked clients at this rate.
                redis.one("CONFIG", "SET", "hz", 500)
            exchange_values(ports)
            for protocol in (2, 3):
                compare_edges(ports, protocol)
                compare_wakes(ports, protocol)
            for step in range(options.seeds):
                if step == options.seeds // 2:
                    cluster.cli("keyspace", "alter", "default", "--collections", "paged")
                done += compare_seed(ports, options.seed + step, options.operations)
                done += compare_fields([port_of_8, ports[1]], options.seed + step, options.operations)
    finally:
        shutil.rmtree(memory, ignore_errors=True)
    groups = commands.GROUPS + commands_queues.GROUPS + commands_sketches.GROUPS + commands_ordered.GROUPS
    names = {name for _, group in groups + commands_fields.GROUPS for name in group}
    return f"{done} commands of {len(names)} kinds, alone and in scripts, have the same replies"


if __name__ == "__main__":
    harness.main("redis_differential", __doc__, run, arguments)
