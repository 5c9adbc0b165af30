#!/usr/bin/env python3
"""Moves a node's wall clock by an hour, forwards and back, while the cluster runs. Its monotonic clock stays right.

usage: clock_jump.py BINARY [--seed N]

libfaketime (Debian package `libfaketime`) changes the clock, and the time in the node's own log proves it. The
results of clients must stay linearizable with growing revisions. The jump must cause no election, leases must expire
neither early nor late, and the timestamps in receipts must not follow the jump. Prints `not run` without
libfaketime.
"""

import datetime
import glob
import json
import os
import re
import threading
import time

import harness
from api_clients import Client, key_path
from cluster import Cluster, wait_until
from configuration import timing
from history import History, Register

HOUR_S = 3600
# Most that a hybrid clock may differ from the wall clocks of the majority.
OFF_S_MAX = 61
# Elections begin after 1.5 to 3 s, so that a loaded machine causes none. `STEADY_LEADER` would need longer states.
TIMING = timing(election_min_ms=1500, no_quorum_after_ms=3500)
# Duration of each state. It is longer than every election and no-quorum timeout, and than two of the leases.
STATE_S = 4.0
LEASE_TTL_MS = 2000
# Time by which a lease may live longer, since its expiry must be noticed, proposed and applied.
LEASE_LATE_S = 2.0
LIBRARIES = ["/usr/lib/*/faketime/libfaketimeMT.so.1", "/usr/lib64/faketime/libfaketimeMT.so.1"]


class FakeClock:
    """The wall clock of one process. Its offset is in a file that the process reads repeatedly."""

    def __init__(self, path):
        libraries = [found for pattern in LIBRARIES for found in glob.glob(pattern)]
        if not libraries:
            raise harness.NotRun("libfaketime is not there: apt-get install libfaketime")
        self.library, self.path = libraries[0], path
        self.set(0)

    def set(self, offset_s):
        with open(self.path + ".new", "w", encoding="ascii") as file:
            file.write(f"{offset_s:+d}s\n")
        os.replace(self.path + ".new", self.path)

    def environment(self):
        return {
            "LD_PRELOAD": self.library,
            "FAKETIME_TIMESTAMP_FILE": self.path,
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }


def last_log_time(path):
    """Returns the time of the last line in a node's log, or None."""
    with open(path, encoding="utf-8", errors="replace") as log:
        stamps = re.findall(r"^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)\.\d+Z", log.read(), re.MULTILINE)
    return datetime.datetime.fromisoformat(stamps[-1] + "+00:00").timestamp() if stamps else None


def assert_the_clock_is_faked(servers, node, offset_s):
    """Restarts the node, so that it writes to its log, and checks the time in the log."""
    servers.kill(node)
    servers.start(node).wait_ready()
    seen = last_log_time(servers.log_path(node)) - time.time()
    assert abs(seen - offset_s) < 60, f"node {node} is to be {offset_s} s off, its log is {seen:.0f} s off"


class Load(threading.Thread):
    """A client that writes and reads through one node."""

    def __init__(self, servers, history, process):
        super().__init__(daemon=True)
        self.register = Register(history, process, Client(servers.http_address(process % servers.nodes)))
        self.state = 0
        self.stopping = False
        self.failure = None

    def run(self):
        try:
            turn = 0
            while not self.stopping:
                turn += 1
                key = f"s{self.state}-k{turn % 3}"
                (self.register.write if turn % 2 else self.register.read)(key)
                time.sleep(0.01)
        except Exception as error:
            self.failure = error


class Lease(threading.Thread):
    """A lease granted through a node, with the time at which it expires."""

    def __init__(self, servers, node):
        super().__init__(daemon=True)
        self.servers, self.node, self.lived_s, self.failure = servers, node, None, None
        self.grant_s = None

    def run(self):
        try:
            client = Client(self.servers.http_address(self.node))
            body = json.dumps({"ttl_ms": LEASE_TTL_MS})
            path = "/v1/keyspaces/default/leases"
            sent = time.monotonic()
            status, _, said = client.request("POST", path, body, {"Content-Type": "application/json"})
            granted = time.monotonic()
            self.grant_s = granted - sent
            assert status == 201, said
            lease = json.loads(said)["id"]
            key = f"leased-{lease}"
            status, _, said = client.request("PUT", f"{key_path(key)}?lease={lease}", b"here")
            assert status == 201, said
            wait_until("the lease ends", lambda: client.request("GET", key_path(key))[0] == 404, 30)
            self.lived_s = time.monotonic() - granted
        except Exception as error:
            self.failure = error

    def check(self, where):
        self.join(40)
        if self.failure:
            raise self.failure
        # G-LEASE counts from the time at which the grant was sent.
        early = self.grant_s + self.lived_s < LEASE_TTL_MS / 1000 - 0.01
        late = self.lived_s > LEASE_TTL_MS / 1000 + LEASE_LATE_S
        assert not early and not late, f"{where}: a lease of {LEASE_TTL_MS} ms lived {self.lived_s:.2f} s"
        return self.lived_s


def has_leases(servers):
    status, _, said = servers.ask(0, "POST", "/v1/keyspaces/default/leases", json.dumps({"ttl_ms": 1000}))
    return status == 201, said


def receipt_clock_ms(servers, node):
    """Returns the physical part of the hybrid timestamp in a write's receipt, in milliseconds; None without a
    receipt.
    """
    status, _, said = servers.ask(node, "PUT", key_path("hlc"), b"x")
    assert status in (200, 201), said
    hlc = json.loads(said)["receipt"].get("hlc")
    return None if hlc is None else int(str(hlc).split(".")[0])


def clock_jump(options, scratch, dice):
    clocks = [FakeClock(os.path.join(scratch, f"clock-{node}")) for node in range(3)]
    with Cluster(
        options.binary, scratch, environment=lambda node: clocks[node].environment(), settings=TIMING, apis=()
    ) as servers:
        assert_the_clock_is_faked(servers, 2, 0)
        clocks[2].set(HOUR_S)
        assert_the_clock_is_faked(servers, 2, HOUR_S)
        clocks[2].set(0)
        leases, why_not = has_leases(servers)
        history = History(os.path.join(scratch, "history.jsonl"))
        loads = [Load(servers, history, process) for process in range(6)]
        for load in loads:
            load.start()
        lives, drifts, jumps = [], [], 0
        leader = servers.wait_leader()
        term = servers.ask_json(leader, "/v1/status")["term"]
        follower = (leader + 1) % 3
        for victim in (leader, follower):
            for offset_s in (HOUR_S, -HOUR_S, 0):
                lease = Lease(servers, dice.randrange(3)) if leases else None
                if lease:
                    lease.start()
                    time.sleep(0.5)
                jumps += 1
                for load in loads:
                    load.state = jumps
                clocks[victim].set(offset_s)
                time.sleep(STATE_S)
                if lease:
                    lives.append(lease.check(f"node {victim} at {offset_s:+d} s"))
                clock_ms = receipt_clock_ms(servers, dice.randrange(3))
                if clock_ms is not None:
                    drifts.append(clock_ms / 1000 - time.time())
        for load in loads:
            load.stopping = True
        for load in loads:
            load.join(30)
            if load.failure:
                raise load.failure
        status = servers.ask_json(leader, "/v1/status")
        assert (status["role"], status["term"]) == ("leader", term), f"the jumps cost the leader its office: {status}"
        assert history.counts["unknown"] == history.counts["fail"] == 0, history.said()
        servers.wait_same_hash()
        verdict = history.judge(options)
    said = [f"{jumps} jumps of an hour or two, no election; {history.said()}; linearizable: {verdict}"]
    if lives:
        said.append(f"leases of {LEASE_TTL_MS / 1000:.0f} s lived {min(lives):.2f} to {max(lives):.2f} s")
    else:
        said.append(f"leases not tried: {why_not[:80]!r}")
    assert drifts and max(map(abs, drifts)) <= OFF_S_MAX, f"the receipts' clock was off by {drifts} s"
    said.append(f"receipts' clock was {min(drifts):.1f} to {max(drifts):.1f} s off")
    return "; ".join(said)


if __name__ == "__main__":
    harness.main("clock_jump", __doc__, clock_jump)
