"""What the runner prints."""

import dataclasses
import json
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

from record import Record, StepResult, Verdict
from steps import Step
from tree import Tree

# Number of lines that a failed step prints of its log.
LOG_LINES = 200
MISSING = "missing"


def steps(all_steps: Iterable[Step]) -> None:
    print(f"{'tier':6} {'step':18} {'load':8} {'limit':>7}")
    for step in all_steps:
        print(f"{step.tier:6} {step.name:18} {step.load:8} {step.limit_s / 60:3g} min  {step.title}")


def started(step: Step, at_s: float) -> None:
    print(f"[{at_s:5.0f} s] {'started':8} {step.name}: {step.title}", flush=True)


def progress(step: Step, log: Path, at_s: float) -> None:
    last_line = log.read_text(errors="replace").strip().rpartition("\n")[2].strip()
    print(f"[{at_s:5.0f} s] {'running':8} {step.name}: {last_line:.80}", flush=True)


def ended(result: StepResult, log: Path, at_s: float, left: int) -> None:
    if result.verdict is Verdict.FAILED:
        print(f"--- the end of {log}", *log.read_text(errors="replace").splitlines()[-LOG_LINES:], "---", sep="\n")
    print(f"[{at_s:5.0f} s] {result.verdict:8} {result.step} in {result.elapsed_s} s; {left} left", flush=True)


def times(results: Sequence[StepResult], elapsed_s: float) -> None:
    """Prints the results of one run, with its builds."""
    print(f"\n{'elapsed':>8} {'CPU':>8}")
    for result in sorted(results, key=lambda result: (result.verdict is not Verdict.PASSED, -result.cpu_s)):
        print(_row(result))
    print(f"{elapsed_s:6.0f} s {sum(result.cpu_s for result in results):6} s  this run")


def status(chosen: Sequence[Step], record: Record, tree: Tree, as_json: bool) -> None:
    """Prints each step's result on this tree, or else its last result on another tree."""
    for step in chosen:
        verdict, result = record.verdict(step, tree), record.last(step, tree) or record.last(step)
        if as_json:
            last = dataclasses.asdict(result) if result else None
            print(json.dumps({"step": step.name, "verdict": verdict or MISSING, "last": last}))
        elif result and verdict:
            print(_row(result))
        else:
            earlier = f": {result.verdict} on other files, at {result.commit}" if result else ""
            print(f"{'':17}  {MISSING:8} {step.name}{earlier}")


def totals(verdicts: dict[str, Verdict | None]) -> None:
    counts = Counter(verdict or MISSING for verdict in verdicts.values())
    print(f"\n{len(verdicts)} steps:", ", ".join(f"{count} {verdict}" for verdict, count in counts.items()))
    if rest := [name for name, verdict in verdicts.items() if verdict is not Verdict.PASSED]:
        print("The rest, also on another machine: .ci/run", *rest)


def _row(result: StepResult) -> str:
    notes = [*result.reasons, *([] if result.digest else ["files changed during the run"])]
    row = f"{result.elapsed_s:6} s {result.cpu_s:6} s  {result.verdict:8} {result.step}"
    return f"{row}: {'; '.join(notes)}" if notes else row
