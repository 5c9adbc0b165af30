"""The workers of the table.

A worker's program gets the arguments `STREAM LEASE_MS GRACE_MS GATE`, and its endpoints and login from the environment.
It runs one handler at a time for the group `workers` of the keyspace `default`, until a signal stops it. The handler
prints the line `begun BEHAVIOUR ATTEMPT`, and then acts as the job's text says:

- `returns` and `raises` do so at once.
- `exits` ends the handler in the hardest way that its language lets a worker survive.
- `waits` returns once the file GATE exists. It lets other work run, and ends if the worker interrupts it.
- `blocks` does the same, but occupies its thread or event loop.
- `finishes` waits, and then finishes the job in a transaction that increments the key STREAM.
- `child` runs CHILD with `sh -c`, and fails if that does.
- `orphans` leaves CHILD without a parent, and returns.
"""

import argparse
import functools
import shutil
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from http_api import client_copies

HERE = Path(__file__).resolve().parent
# The programs get this text in the variable CHILD. The child inherits their standard output.
CHILD = "echo child $$; exec sleep 600"
# A library leaves the processes of its program alone.
OF_PROGRAMS = frozenset({"orphans"})


@dataclass(frozen=True)
class Column:
    name: str
    # Builds the program in a scratch folder, and returns its command.
    build: Callable[[argparse.Namespace, str], list[str]]
    # The behaviours that the worker's language does not have.
    lacks: frozenset[str] = OF_PROGRAMS


def python(kind: str, _options: argparse.Namespace, _scratch: str) -> list[str]:
    source = client_copies.CLIENTS / "python/src"
    return ["env", f"PYTHONPATH={source}", sys.executable, str(HERE / "python_worker.py"), kind]


@functools.cache
def compiled_typescript(scratch: str) -> str:
    client = client_copies.copy("typescript", scratch)
    shutil.copy(HERE / "typescript/worker.ts", client / "examples")
    client_copies.build_typescript(client)
    return str(client / "dist/examples/worker.js")


def javascript(runtime: str, _options: argparse.Namespace, scratch: str) -> list[str]:
    return [*client_copies.RUNTIMES[runtime], compiled_typescript(scratch)]


def go(_options: argparse.Namespace, scratch: str) -> list[str]:
    program = shutil.copytree(HERE / "go", client_copies.copy("go", scratch) / "worker")
    return ["env", "GORACE=halt_on_error=1 atexit_sleep_ms=0", client_copies.build_go(program)]


def rust_example(name: str, options: argparse.Namespace, _scratch: str) -> list[str]:
    """Finds an example of the Rust client beside the binary, or where Cargo has built it."""
    places = [Path(options.binary).parent / folder / name for folder in ("", "examples")]
    found = [str(place) for place in places if place.is_file()]
    assert found, f"{places[0]} is missing: build it with `cargo build --workspace --example {name}`"
    return found[:1]


def command(options: argparse.Namespace, _scratch: str) -> list[str]:
    return [sys.executable, str(HERE / "command.py"), options.binary]


COLUMNS = {
    column.name: column
    for column in (
        *(Column(f"python-{kind}", functools.partial(python, kind)) for kind in ("threads", "tasks")),
        # Nothing can catch `process.exit`.
        *(
            Column(name, functools.partial(javascript, name), OF_PROGRAMS | {"exits"})
            for name in client_copies.RUNTIMES
        ),
        Column("go", go),
        Column("rust", functools.partial(rust_example, "table_worker")),
        # A program's transaction is a command of its own, which the worker cannot repeat.
        Column("command", command, frozenset({"finishes"})),
    )
}
