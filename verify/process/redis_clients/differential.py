#!/usr/bin/env python3
"""Compares the replies of the Redis API and of redis-server to random commands: values, types, and the exact text of
errors.

Both get the same commands from a seed, some of them together without waiting. Random results, and results in the
order of a hash table, are compared without their order. Times to live may differ by two seconds. Before the random
commands come commands at the limits of numbers, times and counts, whose replies must be identical in every digit.
"""

import os
import random
import shutil
import sys
import tempfile

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))

import commands
import harness
from cluster import Cluster
from redis_server import RedisServer
from resp import Connection, Error

REDIS_PORT_OFFSET = 300


def arguments(parser):
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--operations", type=int, default=2000, help="of each seed")


def same(command, one, other):
    """Returns whether two replies have the same meaning."""
    name = command[0].lower()
    if isinstance(one, Error) or isinstance(other, Error):
        return type(one) is type(other) and one == other
    if name in commands.TIMES and isinstance(one, int) and isinstance(other, int) and min(one, other) > 0:
        unit = 1000 if name.startswith("p") else 1
        return abs(one - other) <= 2 * unit
    if name in commands.WITHOUT_ORDER and isinstance(one, list) and isinstance(other, list):
        width = commands.width(command)
        return grouped(one, width) == grouped(other, width)
    if name in commands.FRACTIONS:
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


def compare_edges(redis, door):
    for command in commands.EDGES:
        one, other = redis.one(*command), door.one(*command)
        # A second may end between the two replies.
        near = command[0] == "TTL" and abs(one - other) <= 1
        if one != other and not near:
            raise AssertionError(
                f"{str(command)[:100]}\n  redis-server: {str(one)[:200]}\n  the door:     {str(other)[:200]}"
            )
    return len(commands.EDGES)


def compare(redis, door, seed, operations):
    dice = random.Random(seed)
    for connection in (redis, door):
        connection.one("FLUSHDB")
    done, history, queued = 0, [], []
    while done < operations:
        if dice.random() < 0.05:
            together = commands.transaction(dice)
        else:
            together = [commands.draw(dice) for _ in range(dice.choice((1, 1, 2, 5, 12)))]
        history += together
        for command, one, other in zip(together, redis.all(*together), door.all(*together), strict=True):
            done += 1
            queued = [*queued, command] if one == "QUEUED" else queued
            if command == ["EXEC"] and isinstance(one, list) and isinstance(other, list):
                agree = len(one) == len(other) and all(map(same, queued, one, other))
            else:
                agree = same(command, one, other)
            queued = [] if command in (["MULTI"], ["EXEC"]) else queued
            if not agree:
                keys = {
                    argument
                    for argument in command
                    if argument in commands.KEYS + commands.NAME_KEYS + commands.FRACTION_KEYS
                }
                told = [line for line in history if not keys or keys & set(line)][-20:]
                lines = "\n".join("  " + " ".join(map(str, line)) for line in told)
                raise AssertionError(
                    f"seed {seed}: {command}\n  redis-server: {one!r}\n  the door:     {other!r}\nafter\n{lines}"
                )
    return done


def run(options, scratch, _dice):
    memory = tempfile.mkdtemp(prefix="quorate-redis-", dir="/dev/shm" if os.path.isdir("/dev/shm") else scratch)
    try:
        with RedisServer(scratch) as port, Cluster(options.binary, memory, nodes=1).start() as cluster:
            redis, door = Connection(port), Connection(cluster.base + REDIS_PORT_OFFSET)
            compare_edges(redis, door)
            done = sum(compare(redis, door, options.seed + step, options.operations) for step in range(options.seeds))
    finally:
        shutil.rmtree(memory, ignore_errors=True)
    return f"{done} random commands of {len(commands.NAMES)} kinds have the same replies"


if __name__ == "__main__":
    harness.main("redis_differential", __doc__, run, arguments)
