#!/usr/bin/env python3
"""Runs every command of a documentation page against a new cluster, and compares the output with that on the page.

usage: manual/docs_commands.py BINARY [PAGE...]     (default: those of PAGES)

A block marked `console` contains commands, each after `$ `, and the output of each on both streams. A command continues
on the next line after a backslash, or while a single quote is open. `<n>` stands for a number, `<id>` for a word, and
`…` for any text within a line. A line that consists of `…` stands for any number of lines. The commands of a page run
in order, in one folder, against one new cluster, as if it were that of `quorate dev` on its default ports.
"""

import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import alive, wait_until
from harness.dev_process import DevProcess
from harness.ports import ETCD, HTTP, KAFKA, REDIS, reserve_nodes

ROOT = str(Path(__file__).resolve().parents[3])
DEFAULT_PORT = 7400
COMMAND_SECONDS = 60
PAGES = [
    "README.md",
    "docs/concepts/contracts.md",
    "docs/concepts/degrade.md",
    "docs/concepts/durability.md",
    "docs/concepts/idempotency.md",
    "docs/concepts/leaderless.md",
    "docs/concepts/leases-and-locks.md",
    "docs/concepts/modelling.md",
    "docs/concepts/paxos.md",
    "docs/concepts/reads.md",
    "docs/concepts/receipts.md",
    "docs/concepts/streams.md",
    "docs/concepts/transactions.md",
    "docs/concepts/typed-values.md",
    "docs/concepts/watch.md",
    "docs/operating/backup.md",
    "docs/operating/observe.md",
    "docs/operating/scaling.md",
    "docs/reference/etcd.md",
    "docs/reference/flow-control.md",
    "docs/reference/history-format.md",
    "docs/reference/http-api.md",
    "docs/reference/jobs.md",
    "docs/reference/kafka.md",
    "docs/reference/plan.md",
    "docs/reference/redis.md",
    "docs/reference/rewind.md",
    "docs/reference/schedules.md",
    "docs/start/first-application.md",
    "verify/process/manual/contract_sessions.txt",
    "verify/process/manual/history_sessions.txt",
    "verify/process/manual/plan_sessions.txt",
    "verify/process/manual/reference_sessions.txt",
]


def blocks(page, marks=("console",)):
    """Returns every (line number, command, expected lines) in the blocks of a page that have one of these marks."""
    found, inside = [], False
    with open(page, encoding="utf-8") as file:
        for number, line in enumerate(file, 1):
            line = line.rstrip("\n")
            if line.startswith("```"):
                inside = not inside and line.removeprefix("```") in marks
            elif inside and line.startswith("$ "):
                found.append([number, line[2:], []])
            elif inside:
                assert found, f"{page}:{number}: output before a command"
                if found[-1][1].count("'") % 2 or found[-1][1].endswith("\\"):
                    found[-1][1] += "\n" + line
                else:
                    found[-1][2].append(line)
    return found


def pattern(lines):
    """Converts the expected lines to a regular expression."""
    parts = []
    for line in lines:
        if line.strip() == "…":
            parts.append(r"(?:[^\n]*\n)*?")
            continue
        escaped = re.escape(line.rstrip())
        for placeholder, means in [("<n>", r"\d+"), ("<id>", r"[^\s\"]+"), ("…", r"[^\n]*")]:
            escaped = escaped.replace(re.escape(placeholder), means)
        parts.append(escaped + r"[ \t]*\n")
    return re.compile("".join(parts))


def move_ports(text: str, nodes: int, old_base: int, new_base: int) -> str:
    """Replaces the ports of one cluster with those of another, in addresses and in redis-cli's option `-p`."""
    offsets = [api + node for api in (HTTP, ETCD, REDIS, KAFKA) for node in range(nodes)]
    ports = {str(old_base + offset): str(new_base + offset) for offset in offsets}
    return re.sub(r"(127\.0\.0\.1:|-p )(\d+)", lambda found: found[1] + ports.get(found[2], found[2]), text)


def run(command, cluster, folder):
    """Returns the output of a command, with the addresses replaced by those of the page."""
    command = move_ports(command, cluster.nodes, DEFAULT_PORT, cluster.base)
    endpoints = ",".join(cluster.endpoints())
    path = f"{os.path.dirname(cluster.binary)}:{os.environ['PATH']}"
    ran = subprocess.run(
        ["bash", "-c", command],
        cwd=folder,
        timeout=COMMAND_SECONDS,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env={**os.environ, "QUORATE_ENDPOINTS": endpoints, "PATH": path, "NO_COLOR": "1"},
    )
    said = move_ports(ran.stdout, cluster.nodes, cluster.base, DEFAULT_PORT)
    return said if said.endswith("\n") or not said else said + "\n"


def difference(place: str, command: str, expected: list[str], said: str) -> str:
    wanted = "".join(f"    | {line}\n" for line in expected)
    told = "".join(f"    | {line}\n" for line in said.splitlines())
    return f"{place}: $ {command}\n  the page says\n{wanted}  it prints\n{told}"


def replay(page: str, execute: Callable[[str], subprocess.CompletedProcess[str]]) -> int:
    """Runs the steps of a page until one differs. A command must fail if and only if the page shows an error. Returns
    the number of commands.
    """
    found = blocks(os.path.join(ROOT, page))
    assert found, f"{page} has no commands"
    for number, command, expected in found:
        print(f"      {page}:{number}: $ {command.splitlines()[0]}", flush=True)
        ran = execute(command)
        said = "".join(f"{line}\n" for line in ran.stdout.splitlines())
        shows_error = any(line.startswith("error") for line in expected)
        is_right = pattern(expected).fullmatch(said) and shows_error == (ran.returncode != 0)
        assert is_right, difference(f"{page}:{number}", command, expected, said) + f"  and exits with {ran.returncode}"
    return len(found)


def await_exit(pids: list[int]) -> None:
    """Waits until one of these processes has exited. `kill` returns earlier, when a request can still reach it."""
    wait_until("a node has exited", lambda: not all(map(alive, pids)), COMMAND_SECONDS)


def docs_commands(options, scratch, _dice):
    commands, wrong, base = 0, [], reserve_nodes(3)
    for page in options.pages or [os.path.join(ROOT, page) for page in PAGES]:
        name = os.path.relpath(page, ROOT)
        folder = os.path.join(scratch, name.replace("/", "-"))
        os.makedirs(folder)
        found = blocks(page)
        assert found, f"{name} has no commands"
        with DevProcess(options.binary, os.path.join(folder, "data"), base=base) as cluster:
            for number, command, expected in found:
                commands += 1
                pids = list(cluster.pids.values())
                said = run(command, cluster, folder)
                if command.startswith("kill ") and not said.strip():
                    await_exit(pids)
                if not pattern(expected).fullmatch(said):
                    wrong.append(difference(f"{name}:{number}", command, expected, said))
    assert not wrong, f"{len(wrong)} of {commands} commands are not as the page says\n" + "\n".join(wrong)
    return f"{commands} commands print what the page says"


def add_arguments(parser):
    parser.add_argument("pages", nargs="*")


if __name__ == "__main__":
    harness.main("docs_commands", __doc__, docs_commands, add_arguments)
