#!/usr/bin/env python3
"""One table of handlers' behaviours and of signals, against each client's worker and `quorate stream work`.

usage: table.py BINARY [--only ROW...] [--columns COLUMN...]

`columns.py` describes the program that a further worker needs. The columns of a row run side by side on one node.
"""

import argparse
import contextlib
import random
import sys
import traceback
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Barrier

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

import harness
from harness.cluster import Cluster
from http_api.workers.columns import COLUMNS, Column
from http_api.workers.rows import ROWS
from http_api.workers.stage import Stage

# Further runtimes of the TypeScript client, which run only on request.
RUNTIMES = ("bun", "deno")


def failures_of(row: str, commands: Mapping[Column, Sequence[str]], cluster: Cluster) -> list[str]:
    play, needs = ROWS[row]
    columns = [column for column in commands if not needs & column.lacks]
    together = Barrier(len(columns) or 1)

    def run(column: Column) -> str:
        try:
            with contextlib.closing(Stage(cluster, f"{column.name}-{row}", commands[column], together)) as stage:
                play(stage)
        except Exception:
            together.abort()
            log = Path(cluster.folder, f"{column.name}-{row}.log")
            print(traceback.format_exc(), log.read_text(errors="replace")[-2000:] if log.exists() else "", flush=True)
            return "FAIL"
        return "ok"

    with ThreadPoolExecutor(len(commands)) as pool:
        verdicts = dict(zip(columns, pool.map(run, columns), strict=True))
    print(f"{row:24}", *(f"{column.name}: {verdicts.get(column, '-'):4}" for column in commands), flush=True)
    return [f"{row} in {column.name}" for column, verdict in verdicts.items() if verdict != "ok"]


def test(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    commands = {COLUMNS[name]: COLUMNS[name].build(options, scratch) for name in options.columns}
    with Cluster(options.binary, scratch, nodes=1, apis=(), has_peers=False, users="enforced") as cluster:
        failed = [failure for row in options.only for failure in failures_of(row, commands, cluster)]
    assert not failed, f"failed: {', '.join(failed)}"
    return f"{len(options.only)} rows in {', '.join(options.columns)}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", choices=ROWS, default=list(ROWS))
    usual = [name for name in COLUMNS if name not in RUNTIMES]
    parser.add_argument("--columns", nargs="+", choices=COLUMNS, default=usual)


if __name__ == "__main__":
    harness.main("workers", __doc__, test, add_arguments)
