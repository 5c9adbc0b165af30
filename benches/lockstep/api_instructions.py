#!/usr/bin/env python3
"""Counts the instructions of a request on each API, and fails if a count exceeds its budget by more than 3 percent.

One node of a release build runs under callgrind. UPDATE=1 rewrites the budget.
"""

import argparse
import dataclasses
import json
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

BENCHES = Path(__file__).resolve().parents[1]
PROCESS = BENCHES.parent / "verify" / "process"
sys.path[1:1] = map(str, [PROCESS, PROCESS / "redis_clients", PROCESS / "kafka_clients"])

import harness
from connections import WAIT_S
from harness.ports import ETCD, REDIS
from measured import Quorate, idle_rate
from waves import LOADS, Clients, fill

BUDGET = Path(__file__).with_suffix(f".{platform.machine()}.json")
TOLERANCE = 0.03
# A node that waits for a processor skips timers, so the correction for their work must stay a small part of a count.
IDLE_SHARE_MAX = 0.2
KEYS = 1_000
REQUESTS, REDIS_COMMANDS = 1_000, 6_000
# Reads are cheap, so it takes more of them to outweigh periodic work, such as the sampling of the busiest keys.
READS_PER_WRITE = 3
WARM_UP_WAVES = 5
# Timers should cause little work, and the same work in every second.
SETTINGS = "timing.tick_ms = 1000\nlimits.scrub_every_s = 0"
# From 8 KiB on, glibc copies with `rep movsb`. Callgrind counts that once for each byte, ten times as much as a copy
# that is one byte shorter.
VECTOR_COPIES = f"glibc.cpu.x86_rep_movsb_threshold={2**30}"


def under_callgrind(binary: str, scratch: str) -> str:
    """Returns a script that runs the binary under callgrind, which does not count yet.

    On one processor, the node has the same threads on every machine. As a batch job, a thread does not preempt the
    thread that has woken it, so the threads take their turns in much the same order in every run.
    """
    script = Path(scratch, "quorate")
    scheduling = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0))), "chrt", "--batch", "0"]
    command = [*scheduling, sys.executable, str(BENCHES / "callgrind.py"), f"{scratch}/calls", binary]
    variables = f"VALGRIND_OPTS=--instr-atstart=no GLIBC_TUNABLES={VECTOR_COPIES}"
    script.write_text(f'#!/bin/sh\nexport {variables}\nexec {shlex.join(command)} "$@"\n')
    script.chmod(0o700)
    return str(script)


def ask_callgrind(node: Quorate, command: str) -> str:
    line = ["vgdb", f"--pid={node.pids[0]}", "--max-invoke-ms=0", *command.split()]
    return subprocess.run(line, capture_output=True, text=True, check=True, timeout=WAIT_S).stdout


def instructions(node: Quorate) -> int:
    """Returns the instructions of all threads so far, without those of the kernel."""
    status = ask_callgrind(node, "status internal")
    total = sum(map(int, re.findall(r"^events-\d+: (\d+)", status, re.M)))
    assert total, f"callgrind has counted nothing: {status}"
    return total


def count(node: Quorate) -> Iterator[tuple[str, int, float]]:
    """Yields each load's name, the instructions of a request, and the size of the correction relative to them."""
    fill(node, ETCD, KEYS)
    node.create_stream()
    ask_callgrind(node, "instrumentation on")
    node.settle()
    idle_per_s = idle_rate(lambda: instructions(node), sample_s=10)
    for name, full in LOADS.items():
        # With several connections, the scheduler would decide which requests share a batch.
        load = dataclasses.replace(full, connections=1)
        waves = (REDIS_COMMANDS if load.api == REDIS else REQUESTS) // load.wave_size
        waves *= 1 if load.writes else READS_PER_WRITE
        with Clients(node, load, name) as clients:
            clients.run(WARM_UP_WAVES, KEYS)
            before, began = instructions(node), time.monotonic()
            clients.run(waves, KEYS)
            load_s = time.monotonic() - began
            assert not clients.failures, f"{name}: {len(clients.failures)} failed, first {clients.failures[0]}"
            if load.writes:
                node.settle()
            spent = instructions(node) - before - idle_per_s * (time.monotonic() - began)
        yield name, round(spent / (waves * load.wave_size)), idle_per_s * load_s / spent


def check(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    is_update = os.environ.get("UPDATE") == "1"
    update = f"UPDATE=1 {shlex.join([sys.executable, sys.argv[0], options.binary])}"
    if not shutil.which("valgrind"):
        raise harness.NotRun("valgrind is missing (Debian: valgrind)")
    if not BUDGET.exists() and not is_update:
        raise harness.NotRun(f"{platform.machine()} has no budget; write it with {update}")
    budget = json.loads(BUDGET.read_text()) if BUDGET.exists() else {}
    counts, idle_shares = {}, {}
    assert is_update or budget.keys() == LOADS.keys(), f"the budget has other loads; rewrite it with {update}"
    with Quorate("the node", under_callgrind(options.binary, scratch), nodes=1, settings=SETTINGS) as node:
        for name, spent, idle_share in count(node):
            counts[name], idle_shares[name] = spent, idle_share
            change = f"{spent / budget[name] - 1:+.1%} against the budget" if name in budget else "new"
            print(f"{name:14} {spent:8,} instructions, {change} (timers: {idle_share:.0%})", flush=True)
    slow = [name for name, share in idle_shares.items() if share > IDLE_SHARE_MAX]
    if not is_update:
        over = ", ".join(name for name in LOADS if name not in slow and counts[name] > budget[name] * (1 + TOLERANCE))
        assert not over, f"more than {TOLERANCE:.0%} above the budget: {over}. If the rise is intended, run {update}"
    if slow:
        raise harness.NotRun(f"timers exceed {IDLE_SHARE_MAX:.0%} of {', '.join(slow)}; repeat it on a quieter machine")
    if is_update:
        BUDGET.write_text(json.dumps(counts, indent=2) + "\n")
        return f"rewrote {BUDGET.name}"
    return f"{len(counts)} loads keep their budget"


if __name__ == "__main__":
    harness.main("api_instructions", __doc__, check)
