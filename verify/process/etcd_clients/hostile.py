#!/usr/bin/env python3
"""Tests that hundreds of hostile connections to the etcd API use bounded memory and time, and harm no client.

hostile.py target/release/quorate [--each 60]

There are many connections of each kind at once: silent ones; some that never complete their first bytes, their header
or their body, but continue slowly; garbage; HTTP/2 that never answers a ping; headers and bodies beyond every limit.
Meanwhile a client puts and reads repeatedly.
"""

import http.client
import json
import os
import selectors
import socket
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import Cluster
from harness.recorded_load import LoadClient, RecordedLoad, slowest_s
from storage.bulk import memory_mib

# Longest time that the server waits for anything: a ping's interval and its response (55 s), or a message (30 s),
# with a margin for a busy machine.
CLOSED_SECONDS_MAX = 80
# Largest memory for one connection: the largest message of the JSON gateway if the connection sends a body, otherwise
# its buffers. The bodies of all clients together take at most 256 MiB.
BODY_KIB_MAX, OTHER_KIB_MAX = 3 * 1024, 64
# Time limit for one put and one read of the other client.
ANSWER_SECONDS_MAX = 5
TRICKLE_SECONDS = 0.5
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SETTINGS = b"\0\0\0\4\0\0\0\0\0"
HEAD = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n"


def kinds(dice):
    """Returns, for each kind, the first bytes, and the bytes that follow repeatedly, slowly or as fast as the server
    reads them.
    """
    body = HEAD + b"Content-Length: 1000000000\r\n\r\n"
    return {
        "says nothing": (b"", b"", True),
        "stops in HTTP/2's first bytes": (PREFACE[:16], b"", True),
        "never ends its head": (HEAD, b"x-a: b\r\n", True),
        "sends no body": (body, b"", True),
        "sends a body of blanks": (body, b" ", True),
        "never ends its body": (body + b'{"key":"', b"a", True),
        "opens a stream of requests and never ends one": (
            b"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n" + b'{"create_',
            b"r",
            True,
        ),
        "sends garbage": (bytes(dice.randrange(256) for _ in range(2_000)), b"", True),
        "greets for TLS": (b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03" + bytes(400), b"", True),
        "sends garbage as HTTP/2": (PREFACE + bytes(dice.randrange(256) for _ in range(2_000)), b"", True),
        "never answers in HTTP/2": (PREFACE + SETTINGS, b"", True),
        "sends a head without end": (HEAD, b"x-large: " + b"a" * 8_000 + b"\r\n", False),
        "sends a body without end": (body + b'{"key":"', b"a" * 65_536, False),
        "sends a frame beyond every limit": (PREFACE + SETTINGS + b"\xff\xff\xff\0\0\0\0\0\1", b"a" * 65_536, False),
    }


class Hostile:
    """One hostile connection."""

    def __init__(self, kind, sent, port):
        self.kind, (self.left, self.more, self.slow) = kind, sent
        self.sock = socket.create_connection(("127.0.0.1", port), timeout=10)
        self.sock.setblocking(False)
        self.began, self.sent_at = time.monotonic(), 0.0

    def wants_to_send(self, now):
        return bool(self.left) or (bool(self.more) and (not self.slow or now - self.sent_at >= TRICKLE_SECONDS))

    def send(self, now):
        if not self.left:
            self.left = self.more
        self.left = self.left[self.sock.send(self.left) :]
        self.sent_at = now

    def is_closed(self):
        """Returns whether the server has closed the connection. Reads any response before that."""
        while self.sock.recv(65_536):
            pass
        return True


def turn(selector, hostile, now):
    """Lets each connection that can continue send its next bytes. Returns those that have ended."""
    for one in hostile:
        events = selectors.EVENT_READ | (selectors.EVENT_WRITE if one.wants_to_send(now) else 0)
        selector.modify(one.sock, events, one)
    ended = []
    for key, events in selector.select(TRICKLE_SECONDS):
        one = key.data
        try:
            if events & selectors.EVENT_WRITE:
                one.send(now)
            if events & selectors.EVENT_READ and one.is_closed():
                ended.append(one)
        except BlockingIOError:
            pass
        except ConnectionError, OSError:
            ended.append(one)
    return ended


class Guest:
    """A normal client that puts and reads a key repeatedly, each time on a new connection."""

    def __init__(self, port):
        self.port = port

    def visits(self) -> LoadClient:
        while True:
            self.once()
            yield "written", None

    def once(self):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=2 * ANSWER_SECONDS_MAX)
        try:
            for path, body in (("put", {"key": "Zm9v", "value": "YmFy"}), ("range", {"key": "Zm9v"})):
                connection.request("POST", f"/v3/kv/{path}", json.dumps(body))
                response = connection.getresponse()
                told = response.read()
                assert response.status == 200, told
            assert json.loads(told)["kvs"][0]["value"] == "YmFy", told
        finally:
            connection.close()


def besiege(pid, port, guest, sent_by_kind, each, may_stay=(), body_kib_max=BODY_KIB_MAX):
    """Opens this number of connections of each kind, while a normal client uses the server. All must end, except for
    kinds that may stay.
    """
    with RecordedLoad(guest.visits(), pause_s=0.1) as load:
        before = peak = memory_mib(pid, "VmRSS")
        selector = selectors.DefaultSelector()
        open_, longest = [], {}
        for kind, sent in sent_by_kind.items():
            for _ in range(each):
                one = Hostile(kind, sent, port)
                selector.register(one.sock, selectors.EVENT_READ, one)
                open_.append(one)
        many, began = len(open_), time.monotonic()
        while any(one.kind not in may_stay for one in open_) and time.monotonic() - began < CLOSED_SECONDS_MAX:
            now = time.monotonic()
            for one in turn(selector, open_, now):
                longest[one.kind] = max(longest.get(one.kind, 0.0), now - one.began)
                selector.unregister(one.sock)
                one.sock.close()
                open_.remove(one)
            peak = max(peak, memory_mib(pid, "VmRSS"))
    slowest = slowest_s(load.operations())
    for kind, seconds in longest.items():
        print(f"      {kind}: ended after at most {seconds:.0f} s", flush=True)
    left = sorted({one.kind for one in open_}.difference(may_stay))
    assert slowest <= ANSWER_SECONDS_MAX, f"the normal client waited {slowest:.1f} s"
    assert not left, f"still open after {CLOSED_SECONDS_MAX} s: {left}"
    most = (each * body_kib_max + many * OTHER_KIB_MAX) // 1024
    assert peak - before <= most, f"{many} connections took {peak - before} MiB, beyond {most}"
    return (
        f"{many} hostile connections ended within {max(longest.values()):.0f} s and took +{peak - before} MiB "
        f"over {before}; "
        f"meanwhile {len(load.operations())} writes and reads, the slowest in {slowest * 1000:.0f} ms"
    )


def hostile(options, scratch, dice):
    with Cluster(options.binary, os.path.join(scratch, "data"), nodes=1) as cluster:
        port = cluster.base + 200
        return besiege(cluster.pids[0], port, Guest(port), kinds(dice), options.each)


def arguments(parser):
    parser.add_argument("--each", type=int, default=60, help="connections of each kind")


if __name__ == "__main__":
    harness.main("hostile", __doc__.split("\n", 1)[0], hostile, arguments)
