#!/usr/bin/env python3
"""Replays each file of recipe_sessions/ in a new lab, and checks that the manual shows the programs as they are.

usage: manual/recipes.py BINARY --rust EXAMPLE [--only RECIPE...] [--shape grown]

EXAMPLE is the built example `recipes` of the Rust client. A page shows a program in the block below a line
`<!-- program: PATH -->`, and UPDATE=1 copies the program into that block.
docs_commands.py describes the format of the commands. A lab has only the small shape. On another shape, the sessions
run on a cluster, and this test carries out their `quorate lab` commands.
"""

import argparse
import contextlib
import os
import random
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import shapes
from harness.cluster import Cluster, wait_until
from harness.lab_process import Lab
from harness.machines import AS_TERMINAL, COMMAND_SECONDS
from harness.relays import Relays
from http_api import client_copies
from http_api.client_copies import CLIENTS
from manual.docs_commands import DEFAULT_PORT, ROOT, blocks, difference, move_ports, pattern

SESSIONS = "verify/process/manual/recipe_sessions"
SHOWN_PROGRAM = re.compile(r"(<!-- program: (\S+) -->\n+```\w+\n).*?(?=```)", re.DOTALL)
# The programs that follow a recipe's own program in its session.
FURTHER_PROGRAMS = {"jobs": ("reminders",)}
CARGO_RUN = "cargo run -q -p quorate --example recipes"
PAGE_NODES = 3
EXPORTS = f"export PYTHONPATH={shlex.quote(str(Path(ROOT, 'clients/python/src')))}\n"
# The HTTP port of node 0, and a function that runs a command and returns its output.
Terminal = tuple[int, Callable[[str], str]]


def programs_of(name: str) -> tuple[str, ...]:
    return name, *FURTHER_PROGRAMS.get(name, ())


def shown(_options: argparse.Namespace, _scratch: str, _dice: random.Random) -> str:
    count = 0
    for page in Path(ROOT, "docs").rglob("*.md"):
        text = page.read_text(encoding="utf-8")
        current, programs = SHOWN_PROGRAM.subn(lambda found: found[1] + Path(ROOT, found[2]).read_text(), text)
        count += programs
        if current != text:
            assert os.environ.get("UPDATE") == "1", f"{page} differs from a program; UPDATE=1 copies the source"
            page.write_text(current, encoding="utf-8")
    assert count, "no page shows a program"
    return f"the manual shows {count} programs as they are"


@contextlib.contextmanager
def in_lab(binary: str, scratch: str) -> Iterator[Terminal]:
    with Lab(binary, scratch, PAGE_NODES) as lab:
        yield lab.base, lambda command: lab.shell(EXPORTS + command)


def lab_command(cluster: Cluster, relays: Relays, arguments: str) -> str:
    """Carries out a command of `quorate lab`, and returns the lab's words for it."""

    def has_settled(node: int) -> bool:
        status = cluster.status(node)
        if not (status and status["ready"]):
            return False
        states = filter(None, (group.get("provisional") for group in status["groups"]))
        return not any(state["degraded"] or state["pending"] for state in states)

    def is_degraded(node: int, keyspace: str) -> bool:
        return any(replica["provisional"]["degraded"] for _, replica in cluster.replicas(keyspace, [node]))

    match arguments.split():
        case ["cut", node]:
            relays.split([int(node)])
            others = ", ".join(str(other) for other in cluster.founders if other != int(node))
            return f"fault 1: node {node} is cut off from nodes {others}"
        case ["heal"]:
            relays.heal()
            return f"healed; {lab_command(cluster, relays, 'wait')}"
        case ["wait"]:
            for each in cluster.admin("GET", "/v1/keyspaces")["keyspaces"]:
                cluster.wait_same_hash(each["name"])
            wait_until("the cluster settles", lambda: all(map(has_settled, range(cluster.nodes))), 60, 0.1)
            return "the cluster has settled"
        case ["wait", "--degraded", node, "--keyspace", keyspace]:
            wait_until(f"node {node} degrades", lambda: is_degraded(int(node), keyspace), 60, 0.1)
            return f"node {node} serves {keyspace} degraded"
        case ["url", "leader", "--keyspace", keyspace]:
            return cluster.endpoint(cluster.wait_leader(keyspace=keyspace))
    raise AssertionError(f"`quorate lab {arguments}` needs a case in `lab_command`")


@contextlib.contextmanager
def on_cluster(binary: str, scratch: str) -> Iterator[Terminal]:
    relays = Relays()
    with Cluster(binary, scratch, relays=relays) as cluster:
        Path(scratch, "quorate").symlink_to(binary)
        environment = {"PATH": f"{scratch}:{os.environ['PATH']}", **cluster.client_environment()}

        def as_echo(found: re.Match[str]) -> str:
            return shlex.join(["echo", lab_command(cluster, relays, found[1])])

        def shell(command: str) -> str:
            words = ["sh", "-c", EXPORTS + re.sub(r"quorate lab ([^)]+)", as_echo, command)]
            ran = subprocess.run(words, cwd=scratch, env=environment, timeout=COMMAND_SECONDS, **AS_TERMINAL)
            return "".join(f"{line}\n" for line in ran.stdout.splitlines())

        yield cluster.base, shell


def build_programs(
    name: str, rust: str, scratch: str, clients: Path = CLIENTS, examples: Path = CLIENTS
) -> dict[str, str]:
    """Returns the page's command for each compiled program, with the command that runs this test's build."""
    built = {CARGO_RUN: shlex.quote(rust)}
    if (examples / "go/examples" / name).exists():
        # A released client's own source was written for the types of an earlier Node.js.
        flags = [] if clients == CLIENTS else ["--noCheck"]
        client_copies.build_typescript(client_copies.copy("typescript", scratch, clients, examples), *flags)
        go_examples = client_copies.copy("go", scratch, clients, examples) / "examples"
        for program in programs_of(name):
            node = f"node clients/typescript/dist/examples/{program}.js"
            go = client_copies.build_go(go_examples / program)
            built |= {node: node, f"go -C clients/go run ./examples/{program}": shlex.quote(go)}
    return built


def recipe(page: Path, options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    steps, built = blocks(page), build_programs(page.stem, options.rust, scratch)
    for program in ("curl", "python3 examples/recipes/", *built):
        assert any(program in command for _, command, _ in steps), f"{page} does not run {program}"
    with (in_lab if options.shape is shapes.SMALL else on_cluster)(options.binary, scratch) as (base, shell):
        Path(scratch, "examples").symlink_to(Path(ROOT, "examples"))
        for line, command, expected in steps:
            moved = move_ports(command, PAGE_NODES, DEFAULT_PORT, base)
            for written, program in built.items():
                moved = moved.replace(written, program)
            said = shell(moved)
            if options.shape.shards > 1:
                # Each shard counts its own revisions.
                expected = [re.sub(r"^written at revision \d+", "written at revision <n>", each) for each in expected]
            assert pattern(expected).fullmatch(said), difference(f"{page}:{line}", command, expected, said)
    return f"{len(steps)} commands print what the page says"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rust", required=True, type=os.path.abspath)


if __name__ == "__main__":
    parts = {page.stem: partial(recipe, page) for page in sorted(Path(ROOT, SESSIONS).glob("*.txt"))}
    harness.main_of_parts("recipes", __doc__, {"shown": shown, **parts}, add_arguments)
