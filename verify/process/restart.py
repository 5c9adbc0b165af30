#!/usr/bin/env python3
"""Measures the cost of restarts for clients: of a leader that is asked to stop (SIGTERM), of one that is killed, and
of a node that starts alone.

usage: restart.py BINARY [--seed N] [--rounds N]

A client writes through a node that stays up, while the leader of its keyspace ends. The slowest write is the cost of
the restart. Then all nodes are killed and one starts. Clients that watch and read there must immediately get a
correct response.
"""

import json
import secrets
import signal
import statistics
import threading
import time

import harness
from api_clients import Client, key_path
from cluster import Cluster, wait_until

ROUNDS = 5
# An election takes 400 to 800 ms, or about 360 ms after a lost connection. A transfer of leadership needs three
# messages and a sync.
TRANSFER_MS_MAX = 250


class Writer(threading.Thread):
    """Writes one key repeatedly, and records the time of the slowest write. No write may fail.

    After a leader was killed, the outcome of a write is unknown. With idempotency keys the node repeats the write
    itself.
    """

    def __init__(self, servers, node, with_keys):
        super().__init__(daemon=True)
        self.with_keys = with_keys
        self.client, self.stopping = Client(servers.http_address(node)), False
        self.slowest_ms, self.failure = 0.0, None

    def run(self):
        try:
            while not self.stopping:
                began = time.monotonic()
                headers = {"Idempotency-Key": secrets.token_hex(16)} if self.with_keys else {}
                status, _, said = self.client.request("PUT", key_path("k"), b"x", headers)
                assert status in (200, 201), said
                self.slowest_ms = max(self.slowest_ms, (time.monotonic() - began) * 1000)
        except Exception as error:
            self.failure = error

    def end(self):
        self.stopping = True
        self.join(20)
        if self.failure:
            raise self.failure
        return self.slowest_ms


def slowest_ms(servers, number=None):
    """Returns the slowest write in two seconds. If a signal is given, the leader ends by it in that time, and is
    started again.
    """
    leader = servers.wait_leader()
    writer = Writer(servers, (leader + 1) % 3, with_keys=number == signal.SIGKILL)
    writer.start()
    time.sleep(0.5)
    if number is None:
        time.sleep(1.5)
        return writer.end()
    process = servers.processes[leader]
    process.send_signal(number)
    process.wait(20)
    time.sleep(1.5)
    slowest = writer.end()
    servers.start(leader).wait_ready()
    return slowest


def ask(servers, node, path):
    """Sends a request repeatedly until the node listens on its port again."""

    def answered():
        try:
            return Client(servers.http_address(node)).request("GET", path)
        except OSError:
            return None

    status, headers, body = wait_until("an answer", answered)
    return status, headers.get("quorate-error"), body


def starts_alone(servers, dice):
    """Kills all nodes, starts one of them, and sends requests to it immediately."""
    # The second entry brings the commit index of the first to every disk.
    for key in ("last", "next"):
        status, _, said = Client(servers.http_address(0)).request("PUT", key_path(key) + "?ack=all", b"word")
        assert status in (200, 201), said
    for process in servers.processes:
        process.send_signal(signal.SIGKILL)
        process.wait(20)
    node = dice.randrange(3)
    servers.start(node)
    read = key_path("last") + "?read=eventual"
    # While the node reads its files, it responds with UNAVAILABLE, which is correct and temporary.
    answer = wait_until("a node that runs", lambda: (a := ask(servers, node, read))[1] != "UNAVAILABLE" and a)
    assert answer[0] == 200 and answer[2] == b"word", f"an eventual read at a node that is alone: {answer}"
    status, code, said = ask(servers, node, "/v1/keyspaces/nowhere/keys/k")
    assert code == "NO_QUORUM", f"nobody can know that there is no such keyspace: {status} {said}"
    status, code, said = ask(servers, node, "/v1/keyspaces/default/watch?key=last&for_ms=20000")
    ended = code or json.loads(said.rsplit(b"data: ", 1)[1])["code"]
    assert ended == "NO_QUORUM", f"a watch without a leader: {status} {said}"
    servers.start(*[other for other in range(3) if other != node]).wait_ready()
    status, code, said = ask(servers, node, "/v1/keyspaces/nowhere/keys/k")
    assert code == "KEYSPACE_NOT_FOUND", f"{status} {said}"


def restart(options, scratch, dice):
    with Cluster(options.binary, scratch, apis=()) as servers:
        usual_ms, asked_ms, killed_ms = (
            statistics.median(slowest_ms(servers, number) for _ in range(options.rounds))
            for number in (None, signal.SIGTERM, signal.SIGKILL)
        )
        starts_alone(servers, dice)
    said = (
        f"slowest write, median of {options.rounds}: usually {usual_ms:.0f} ms, "
        f"{asked_ms:.0f} ms when the leader is asked to stop, {killed_ms:.0f} ms when it is killed"
    )
    assert asked_ms - usual_ms <= TRANSFER_MS_MAX, said
    return said


if __name__ == "__main__":
    harness.main("restart", __doc__, restart, lambda parser: parser.add_argument("--rounds", type=int, default=ROUNDS))
