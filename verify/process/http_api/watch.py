#!/usr/bin/env python3
"""Opens 1,000 watches on one node, one of which never reads. The others must miss nothing, and the node's memory must
stay bounded.

usage: http_api/watch.py BINARY [--seed N] [--watchers N]

All watches are on one follower. 999 of them watch small keys, and the last one watches everything but reads nothing.
A client writes small values with large ones between them, far more than sockets and documented buffers can hold. Each
of the 999 must receive every revision of its keys, once and in order. The node may use at most MEMORY_MAX more memory
than the other follower, which applies the same writes and serves no watch. At the end the last client begins to read.
Whether its connection was kept or was closed for its silence, it resumes from the last ID that it has seen, and must
then have received everything, once and in order.
"""

import itertools
import json
import os
import re
import resource
import selectors
import socket
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import Client, key_path
from harness.cluster import Cluster, wait_until
from harness.recorded_load import LoadClient, RecordedLoad

WRITES = 120
LARGE_BYTES = 1024 * 1024
PAUSE_S = 0.03
# 1,000 connections with their tasks and buffers (about 30 KiB each), and 192 KiB for the one that does not read. The
# rest is for memory that the node's allocator keeps, and for a checkpoint more or less than the other follower has in
# memory.
MEMORY_MAX = 128 * 1024 * 1024
# With the default limits, a checkpoint takes and releases over 100 MiB, at a different moment on each follower. That
# would hide a buffer without a limit, or look like one.
LIMITS = f"""
[limits]
overlay_bytes = {8 * 1024 * 1024}
store_cache_bytes = {8 * 1024 * 1024}
"""
DEADLINE_S = 30
EVENT_ID = re.compile(rb"event: changes\nid: (\d+)\n")


def rss(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as status:
        line = next(line for line in status if line.startswith("VmRSS:"))
    return int(line.split()[1]) * 1024


class Watch:
    """One connection with a watch. Its bytes are split into events as they arrive."""

    def __init__(self, address, query, receive_bytes=None, last_id=None):
        self.socket = socket.socket()
        if receive_bytes:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
        self.socket.connect(address)
        resume = f"Last-Event-ID: {last_id}\r\n" if last_id is not None else ""
        head = f"GET /v1/keyspaces/default/watch?{query} HTTP/1.1\r\nHost: localhost\r\n{resume}\r\n"
        self.socket.sendall(head.encode())
        self.text, self.ids, self.started = b"", [], False

    def read(self):
        """Reads the available bytes. Returns False when the connection has ended."""
        try:
            data = self.socket.recv(1 << 20)
        except ConnectionError:
            return False
        if not data:
            return False
        text = self.text + data
        self.started = self.started or b"event: started\n" in text
        end = text.rfind(b"\n\n") + 2 if b"\n\n" in data or b"\n\n" in text[-len(data) - 1 :] else 0
        whole, self.text = text[:end], text[end:]
        assert b"event: error\n" not in whole, whole[-500:]
        self.ids.extend(int(found) for found in EVENT_ID.findall(whole))
        return True


def write_values(address: tuple[str, int]) -> LoadClient:
    """Writes a small and a large value in turn. The detail is the revision."""
    client, values = Client(address), {"small": b"x" * 100, "large": os.urandom(LARGE_BYTES)}

    def admitted(key: str, value: bytes) -> tuple[int, bytes] | None:
        """The small memtable fills during a slow checkpoint, and the leader then rejects writes with 429."""
        status, _, said = client.request("PUT", key_path(key), value)
        return None if status == 429 else (status, said)

    for number, size in itertools.product(range(WRITES), values):
        key = f"{size}/{number % 10}"
        status, said = wait_until(f"the write of {key} is admitted", lambda: admitted(key, values[size]))
        assert status in (200, 201), said
        yield "written", json.loads(said)["revision"]


def read_all(watches, done):
    """Reads from all connections until `done()`."""
    selector = selectors.DefaultSelector()
    for watch in watches:
        watch.socket.setblocking(False)
        selector.register(watch.socket, selectors.EVENT_READ, watch)
    deadline = time.monotonic() + DEADLINE_S
    while not done():
        assert time.monotonic() < deadline, "the watches did not receive everything in time"
        for key, _ in selector.select(0.1):
            assert key.data.read(), "a watch that reads was closed"
    selector.close()


def catch_up(stalled, address, expected):
    """Lets the silent client read, and resume if necessary. Returns a description of the result."""
    ids, resumed, watch = [], 0, stalled
    deadline = time.monotonic() + DEADLINE_S
    while (ids + watch.ids)[-1:] != expected[-1:]:
        assert time.monotonic() < deadline, "the client that stalled does not get to the end"
        watch.socket.settimeout(DEADLINE_S)
        if not watch.read():
            ids += watch.ids
            resumed += 1
            last = ids[-1] if ids else expected[0] - 1
            watch = Watch(address, "", last_id=last)
    ids += watch.ids
    assert ids == expected, f"the client that stalled received {len(ids)} revisions, not {len(expected)}"
    return "was closed, and resumed" if resumed else "was kept at its position"


def watch(options, scratch, dice):
    # This only raises the limit of this process, as far as the system permits. Each server does the same for itself.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = options.watchers + 200
    if hard != resource.RLIM_INFINITY and hard < wanted:
        raise harness.NotRun(f"{wanted} open files are needed, and {hard} are allowed")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), hard))
    with Cluster(options.binary, scratch, settings=LIMITS, apis=()) as servers:
        leader = servers.wait_leader()
        watched, other = dice.sample([node for node in range(3) if node != leader], 2)
        address = servers.http_address(watched)
        pids = [process.pid for process in servers.processes]
        watches = [Watch(address, "prefix=small/") for _ in range(options.watchers - 1)]
        stalled = Watch(address, "", receive_bytes=4096)
        # A watch that starts after the first write would not receive that write.
        read_all([*watches, stalled], lambda: stalled.started and all(one.started for one in watches))
        most = 0

        def done():
            nonlocal most
            most = max(most, rss(pids[watched]) - rss(pids[other]))
            return not load.is_running() and all(len(one.ids) >= WRITES for one in watches)

        began = time.monotonic()
        with RecordedLoad(write_values(servers.http_address(leader)), pause_s=PAUSE_S) as load:
            read_all(watches, done)
        revisions = load.details("written")
        took = time.monotonic() - began
        for one in watches:
            assert one.ids == revisions[::2], f"a watch received {one.ids}, not {revisions[::2]}"
        how = catch_up(stalled, address, revisions)
        most = max(most, rss(pids[watched]) - rss(pids[other]))
        wait_until("the replica that is watched is ready", lambda: servers.ask(watched, "GET", "/readyz")[0] == 200)
        mib = 1024 * 1024
        said = (
            f"{len(watches)} watches received {WRITES} revisions each in {took:.1f} s, none missed; "
            f"{most / mib:.0f} MiB more memory than without, of {MEMORY_MAX / mib:.0f}; the one that did not read {how}"
        )
        assert most <= MEMORY_MAX, said
    return said


if __name__ == "__main__":
    harness.main("watch", __doc__, watch, lambda parser: parser.add_argument("--watchers", type=int, default=1000))
