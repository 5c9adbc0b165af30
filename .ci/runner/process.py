"""The processes of one running step: their priority, log and time limit, and the verdict of their end."""

import contextlib
import os
import re
import secrets
import signal
import subprocess
import time
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

import tree
from record import StepResult, Verdict
from steps import STEP_PROGRAM, Load, Step

LOGS = Path("target/ci/logs")
# Time in which an interrupted test stops its nodes and removes its mounts and namespaces.
CLEAN_UP_S = 30


class RunningStep:
    def __init__(self, step: Step, needed: Iterable[str]) -> None:
        self.step = step
        self.log = LOGS / f"{step.name}.log"
        self._seed = int(os.environ.get("QUORATE_SEED") or secrets.randbits(31)) if step.draws_seed else 1
        self._began = time.monotonic()
        self._interrupted: float | None = None
        priority = ["nice", "-n", "19"] if step.load is Load.COMPUTES else []
        LOGS.mkdir(parents=True, exist_ok=True)
        with self.log.open("w") as log:
            # A group and not a session: Linux gives each session an equal share, whatever its priority is.
            self._process = subprocess.Popen(
                [*priority, STEP_PROGRAM, step.name, *needed],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, "QUORATE_SEED": str(self._seed)},
                process_group=0,
            )

    def interrupt(self) -> None:
        if self._interrupted is None:
            self._interrupted = time.monotonic()
            self._signal(signal.SIGINT)

    def poll(self, tested: tree.Tree) -> StepResult | None:
        """Enforces the time limit. Returns the result, once, when the step has ended."""
        now = time.monotonic()
        if os.waitid(os.P_PID, self._process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None:
            if now - self._began > self.step.limit_s:
                self.interrupt()
            if self._interrupted is not None and now - self._interrupted > CLEAN_UP_S:
                self._signal(signal.SIGKILL)
            return None
        # This ends what the step left behind. Until its first process is reaped, no other group can have this ID.
        self._signal(signal.SIGKILL)
        _, status, usage = os.wait4(self._process.pid, 0)
        self._process.returncode = os.waitstatus_to_exitcode(status)
        digest = tested.digest_for(self.step)
        return StepResult(
            self.step.name,
            *self._verdict(),
            commit=tested.commit,
            digest=digest if tree.current().digest_for(self.step) == digest else None,
            seed=self._seed,
            ended=datetime.now(UTC).isoformat(timespec="milliseconds"),
            elapsed_s=round(now - self._began),
            cpu_s=round(usage.ru_utime + usage.ru_stime),
        )

    def _verdict(self) -> tuple[Verdict, list[str]]:
        if self._interrupted is not None:
            return Verdict.FAILED, [f"exceeded its time limit of {self.step.limit_s / 60:g} minutes; see {self.log}"]
        if self._process.returncode != 0:
            seed = f" with QUORATE_SEED={self._seed}" if self.step.draws_seed else ""
            return Verdict.FAILED, [f"exit status {self._process.returncode}{seed}; see {self.log}"]
        reasons = re.findall(r"^not run: (.*)", self.log.read_text(errors="replace"), re.MULTILINE)
        return Verdict.NOT_RUN if reasons else Verdict.PASSED, reasons

    def _signal(self, which: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, which)
