#!/usr/bin/env python3
"""Measures Quorate's durable functions, beside DBOS on PostgreSQL, and Restate.

Prints a Markdown table for each load, which benches/runs/README.md explains. Only one system runs at a time, and each
round begins with empty servers. Ends only processes that it started, by pid.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[1:1] = [str(ROOT / "benches"), str(ROOT / "verify/process")]

from meter import Cost, Meter, spread
from rounds import alternate
from stages import Profiler, report

import engines
import harness

RUST = f"{ROOT}/target/release/examples/runs_load"
STEPS = 3
# The share of a load that runs before the measurement, so that connections are open and code is compiled.
WARM_UP = 0.1

type Costs = tuple[Cost, Cost]
"""The cost of a run for the servers, and for the application's process."""


@dataclass(frozen=True)
class Load:
    function: str
    runs: int
    callers: int
    first_input: int = 0
    """Each further run's input is higher by one. The input of `parent` is the number of its children."""

    def results(self) -> list[int]:
        inputs = range(self.first_input, self.first_input + self.runs)
        if self.function == "parent":
            return [sum(range(1, children + 1)) for children in inputs]
        return [number + (1 if self.function == "one" else STEPS) for number in inputs]

    def warm_up(self) -> Load:
        runs, first_input = max(round(self.runs * WARM_UP), self.callers), round(self.first_input * WARM_UP)
        return replace(self, runs=runs, first_input=first_input)


def loads_of(runs: int, callers: int, children: int) -> dict[str, Load]:
    return {
        "one-step": Load("one", runs, callers),
        "three-steps": Load("three", runs, callers),
        "writes": Load("writes", runs, callers),
        "single": Load("three", max(runs // 25, 1), 1),
        "children": Load("parent", 1, 1, children),
    }


def ask(program: subprocess.Popen[str], load: Load, prefix: str) -> list[int]:
    """Returns the result of each run."""
    assert program.stdin is not None
    assert program.stdout is not None
    print(load.function, load.runs, load.callers, prefix, load.first_input, file=program.stdin, flush=True)
    line = program.stdout.readline()
    assert line, f"{program.args} has ended"
    return json.loads(line)


def measure(program: subprocess.Popen[str], meter: Meter, name: str, load: Load) -> Costs:
    assert ask(program, load.warm_up(), f"warm-{name}") == load.warm_up().results(), "a run has a wrong result"
    with meter as servers, Meter([program.pid]) as application:
        results = ask(program, load, name)
    assert results == load.results(), "a run has a wrong result"
    if load.function == "writes":
        counters = ask(program, replace(load, function="counter"), name)
        assert counters == [STEPS] * load.runs, "a step's write has not taken effect exactly once"
    return servers.cost(load.runs), application.cost(load.runs)


def measure_all(system: str, loads: Mapping[str, Load], given: argparse.Namespace) -> dict[str, Costs]:
    with (
        tempfile.TemporaryDirectory(prefix="quorate-runs-", dir=given.folder) as folder,
        engines.engines_of(given.binary, given.rust)[system](folder) as started,
        engines.running(started.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program,
    ):
        meter = Profiler(started.meter.pids) if given.stages and system.startswith("quorate") else started.meter
        return {name: measure(program, meter, name, load) for name, load in loads.items()}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, help="path of quorate")
    names, loads = list(engines.engines_of("", RUST)), list(loads_of(0, 0, 0))
    parser.add_argument("--systems", nargs="+", choices=names, default=names)
    parser.add_argument("--loads", nargs="+", choices=loads, default=loads)
    parser.add_argument("--rounds", type=int, default=3, help="[%(default)s]")
    parser.add_argument("--runs", type=int, default=5000, help="a twenty-fifth in the load single [%(default)s]")
    parser.add_argument("--callers", type=int, default=engines.CALLERS_MAX, help="at most the default [%(default)s]")
    parser.add_argument("--children", type=int, default=1000, help="[%(default)s]")
    parser.add_argument("--folder", help="on the disk to measure [the temporary folder]")
    parser.add_argument("--rust", type=os.path.abspath, default=RUST, help="the application in Rust [%(default)s]")
    parser.add_argument("--stages", action="store_true", help="profile the nodes of Quorate with perf")
    given = parser.parse_args()
    if min(given.runs, given.callers, given.rounds) < 1 or given.callers > engines.CALLERS_MAX or given.children < 10:
        parser.error(f"a measurement needs a run, a round, ten children, and 1 to {engines.CALLERS_MAX} callers")
    return given


def main() -> None:
    given = arguments()
    if "quorate-rust" in given.systems and not os.path.exists(given.rust):
        raise harness.NotRun(f"{given.rust} is missing: run `cargo build --release -p bench --example runs_load`")
    known = loads_of(given.runs, given.callers, given.children)
    loads = {name: known[name] for name in given.loads}
    results = alternate(given.systems, given.rounds, lambda system: measure_all(system, loads, given))
    for name, load in loads.items():
        size = f"{load.first_input:,}" if load.first_input else f"{load.runs:,} runs, {load.callers:,} at once"
        print(f"\n| {name}: {size} | runs/s | ms for a run | servers' CPU µs | application's CPU µs |")
        print("|---|---:|---:|---:|---:|")
        for system, rounds in results.items():
            servers, application = zip(*(costs[name] for costs in rounds), strict=True)
            rates = [cost.per_second for cost in servers]
            times = [load.callers * 1000 / rate for rate in rates]
            cpu = [spread([cost.cpu_us for cost in costs], 0) for costs in (servers, application)]
            print(f"| `{system}` | {' | '.join([spread(rates, 1), spread(times, 1), *cpu])} |", flush=True)
    last = {f"{system}, {name}": costs[0] for system, rounds in results.items() for name, costs in rounds[-1].items()}
    if profiles := {title: cost for title, cost in last.items() if cost.stages}:
        print(f"\n{report(profiles)}")


if __name__ == "__main__":
    try:
        main()
    except harness.NotRun as reason:
        sys.exit(harness.not_run_line("runs", reason))
