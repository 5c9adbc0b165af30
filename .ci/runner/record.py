"""The record of verdicts: a local file with one line of JSON for each step that ended."""

import dataclasses
import json
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from steps import Step
from tree import Tree

FILE = Path("target/ci/record.jsonl")


class Verdict(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    # Nothing failed, but the machine did not permit a part of the step.
    NOT_RUN = "not run"


@dataclass(frozen=True)
class StepResult:
    step: str
    verdict: Verdict
    reasons: list[str]
    commit: str
    # None if files changed after the run began. The step may then have tested a mixture.
    digest: str | None
    seed: int
    ended: str
    elapsed_s: int
    cpu_s: int


class Record:
    def __init__(self) -> None:
        self._results: list[StepResult] = []
        for line in FILE.read_text(errors="replace").splitlines() if FILE.exists() else []:
            try:
                fields = json.loads(line)
                self._results.append(StepResult(**{**fields, "verdict": Verdict(fields["verdict"])}))
            except ValueError, TypeError, KeyError:
                # The end of a machine can tear a line. Its step then runs again.
                continue

    def add(self, result: StepResult) -> None:
        self._results.append(result)
        FILE.parent.mkdir(parents=True, exist_ok=True)
        with FILE.open("a") as file:
            # The line break comes first, so that a torn line does not swallow this one.
            file.write("\n" + json.dumps(dataclasses.asdict(result)))

    def last(self, step: Step, tree: Tree | None = None) -> StepResult | None:
        """Returns the step's last result on this tree, or on any tree."""
        results = (result for result in reversed(self._results) if result.step == step.name)
        return next((result for result in results if tree is None or result.digest == tree.digest_for(step)), None)

    def verdict(self, step: Step, tree: Tree) -> Verdict | None:
        result = self.last(step, tree)
        return result.verdict if result else None
