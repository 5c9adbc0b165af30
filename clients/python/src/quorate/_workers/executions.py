"""The state of the runs that a function's worker has claimed, and the operations that it has yet to send. Nothing here
waits or sends, and the caller holds `Executions.lock`.

- A run has at most one operation under way, so its commits arrive in order.
- An operation is repeated unchanged until it has a verdict or a refusal, or the job is lost.
- A run without an operation for `POLL_S` sends its late records, and learns of a cancellation.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from quorate._models.errors import FencedError, InvalidArgumentError, QuorateError, error, invalid
from quorate._models.jobs import DELAY_S_MAX, TakenJob, is_obstacle
from quorate._models.request import Answer, as_json, problem
from quorate._models.runs import REQUEST_BYTES_MAX, RUNS_MAX
from quorate._runtime.background import AsyncWakeup, Wakeup

POLL_S = 0.4
"""Interval at which a running step learns of a cancellation. With a tick and a request, that stays below a second."""
TICK_S = 0.2
REPEAT_S_MAX = 1.0
"""Longest pause before an operation is repeated."""
FENCED_S = 1.0
"""Wait of a job that has lost its run. After a restore, the same job claims the run again."""
UNSENT_STEPS_MAX = 127
"""A commit has at most 128 steps, and its last step may be a wait."""
UNSENT_BYTES_MAX = 256 * 1024
"""Size of unsent values from which they are sent at once. A commit then always fits into one transaction."""


class Exit(BaseException):
    """Unwinds a function whose run waits, has ended, or belongs to another worker."""


@dataclass(frozen=True, slots=True)
class Ending:
    """The end of a worker's part in a run: the result of its job, or an error for the job's worker."""

    action: str
    delay_s: float = 0.0
    failure: BaseException | None = None


LOST = Ending("lost")


@dataclass(slots=True, eq=False)
class Operation:
    """An operation on its way to the cluster."""

    execution: Execution
    document: bytes
    commit: Mapping[str, Any] | None
    failures: int = 0
    obstacle: QuorateError | None = None
    """The reason why the operation waits for its repetition."""
    due_at: float = 0.0
    goes_alone: bool = False
    has_conflicted: bool = False
    refusal: QuorateError | None = None


class Execution:
    """One claim of a run."""

    def __init__(self, owner: Executions, job: TakenJob, run_id: str) -> None:
        self._owner, self.job, self.id = owner, job, run_id
        self.claimed: Mapping[str, Any] = {}
        self.records: dict[str, Mapping[str, Any]] = {}
        self.steps: list[dict[str, Any]] = []
        """The records that are not sent yet."""
        self.progress: str | None = None
        self.is_stopping = False
        """Whether only undo steps may still run."""
        self.on_stop: Callable[[], None] | None = None
        """Notifies the running step."""
        self.ending: Ending | None = None
        self.refusal: QuorateError | None = None
        """The error of a refused commit. Records are lost with it, so it fails the run even if it is caught."""
        self.is_sending = False
        self.waiters: list[Wakeup | AsyncWakeup] = []
        """The calls that wait until no operation is under way."""
        self.answered_at = math.inf
        """The end of the last operation. No commit precedes the claim."""
        self._unsent_bytes = self._applied = self._sequence = 0

    def claim(self, version: int) -> Operation:
        """Makes the job the run's owner."""
        return self._send(
            claim={"version": version, "attempt": self.job.attempt, "timestamp_ms": self.job.timestamp_ms}
        )

    def record(self, step: dict[str, Any]) -> bool:
        """Keeps a step for the next commit. Returns whether that commit is due."""
        self.steps.append(step)
        self._unsent_bytes += len(step.get("value", "").encode())
        return len(self.steps) >= UNSENT_STEPS_MAX or self._unsent_bytes >= UNSENT_BYTES_MAX

    def complete(self, step: Mapping[str, Any]) -> None:
        """Notes a step that has had its effect. A node does not send that record back."""
        self.records[step["name"]] = {"state": "completed", "value": step.get("value")}

    def commit(self, last: dict[str, Any] | None = None, **fields: object) -> Operation:
        """Sends the unsent records, with a last step and further fields."""
        if steps := [*self.steps, last] if last else self.steps:
            fields["steps"] = steps
        if self.progress is not None:
            fields["progress"] = self.progress
        self._sequence += bool(fields)
        sent = self._send(
            commit={"after": self._applied, "sequence": self._sequence if fields else self._applied, **fields}
        )
        self.steps, self.progress, self._unsent_bytes = [], None, 0
        return sent

    def end(self, ending: Ending) -> None:
        """Ends the worker's part, unless it has ended."""
        self.ending = self.ending or ending
        self._resume()
        self._notify()

    def on_outcome(self, operation: Operation, said: Mapping[str, Any]) -> None:
        """Records a verdict."""
        verdict, commit = said["verdict"], operation.commit
        if verdict in ("ack", "snooze", "fail"):
            self.end(Ending(verdict, min(said.get("delay_ms", 0) / 1000, DELAY_S_MAX)))
            return
        if verdict not in ("continue", "conflict"):
            unknown = invalid(f"a node has sent the verdict {verdict}", "use the client of the cluster's release")
            self.end(Ending("raise", failure=unknown))
            return
        if commit is not None and verdict == "conflict":
            operation.has_conflicted, self.progress = True, self.progress or commit.get("progress")
        elif commit is not None:
            self._applied = commit["sequence"]
            if "txn" in commit:
                self.complete(commit["steps"][-1])
        self.claimed = said.get("run") or self.claimed
        self.records.update((step["name"], step) for step in said.get("steps", ()))
        if said.get("stopping"):
            self.is_stopping = True
            self._notify()
        if (after := said.get("next")) is not None:
            self._send(steps_after=after)
        else:
            self._resume()

    def on_refusal(self, operation: Operation, refusal: QuorateError) -> None:
        """Records that an operation has had no effect."""
        # A step's own writes can be fenced too. If the run is fenced instead, the commit of that failure shows it.
        if isinstance(refusal, FencedError) and "txn" not in (operation.commit or {}):
            self.end(Ending("snooze", FENCED_S))
        elif operation.commit is None:
            self.end(Ending("raise", failure=refusal))
        else:
            operation.refusal = refusal
            if "txn" not in operation.commit:
                self.refusal = refusal
            self._resume()

    def _send(self, **part: Any) -> Operation:
        document = as_json({"id": self.id, "offset": self.job.offset, "token": self.job.token, **part})
        self.is_sending = True
        self._owner.queue(operation := Operation(self, document, part.get("commit")))
        return operation

    def _resume(self) -> None:
        self.is_sending, self.answered_at = False, time.monotonic()
        while self.waiters:
            self.waiters.pop().set()

    def _notify(self) -> None:
        if self.on_stop is not None:
            self.on_stop()


class Executions:
    """The claimed runs of one worker."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.running: set[Execution] = set()
        self.idle_senders: list[Wakeup | AsyncWakeup] = []
        self.is_over = False
        self._queued: deque[Operation] = deque()
        self._paused: list[Operation] = []

    def queue(self, operation: Operation) -> None:
        """Adds an operation to the next request."""
        # A sender that is awake takes the operations that follow the first one too.
        if not self._queued and self.idle_senders:
            self.idle_senders.pop().set()
        operation.obstacle = None
        self._queued.append(operation)

    def next_batch(self) -> list[Operation]:
        """Removes and returns the operations of one request."""
        batch, size = list[Operation](), 0
        while self._queued and len(batch) < RUNS_MAX:
            size += len((operation := self._queued[0]).document)
            if batch and (size > REQUEST_BYTES_MAX or operation.goes_alone or batch[0].goes_alone):
                break
            if self._queued.popleft().execution.ending is None:
                batch.append(operation)
        if self._queued and self.idle_senders:
            self.idle_senders.pop().set()
        return batch

    def on_response(self, batch: Sequence[Operation], outcomes: Sequence[Mapping[str, Any] | QuorateError]) -> None:
        """Records the outcomes of a request."""
        for operation, outcome in zip(batch, outcomes, strict=True):
            if not isinstance(outcome, QuorateError):
                operation.execution.on_outcome(operation, outcome)
            elif _may_pass(outcome):
                self._pause(operation, outcome)
            else:
                operation.execution.on_refusal(operation, outcome)

    def on_failure(self, batch: Sequence[Operation], failure: Exception) -> None:
        """Records that a whole request has failed."""
        for operation in batch:
            if isinstance(failure, QuorateError) and _may_pass(failure):
                self._pause(operation, failure)
            elif not isinstance(failure, InvalidArgumentError) or failure.code != "INVALID_ARGUMENT":
                # A missing permission is no fault of the run, so only its job fails.
                operation.execution.end(Ending("raise", failure=failure))
            elif len(batch) > 1:
                # One malformed operation must not fail the other runs.
                operation.goes_alone = True
                self.queue(operation)
            else:
                operation.execution.on_refusal(operation, failure)

    def tick(self, now: float) -> None:
        """Repeats failed operations, and lets the quiet runs commit."""
        paused, self._paused = self._paused, []
        for operation in paused:
            (self.queue if operation.due_at <= now else self._paused.append)(operation)
        for execution in self.running:
            if execution.job._is_cancelled:
                execution.end(LOST)
            elif not (execution.ending or execution.is_sending) and now >= execution.answered_at + POLL_S:
                execution.commit()

    def close(self) -> None:
        """Ends all waits."""
        self.is_over = True
        for execution in self.running:
            execution.end(LOST)
        while self.idle_senders:
            self.idle_senders.pop().set()

    def _pause(self, operation: Operation, obstacle: QuorateError) -> None:
        operation.obstacle = obstacle
        operation.due_at = time.monotonic() + min(REPEAT_S_MAX, TICK_S * operation.failures)
        operation.failures += 1
        self._paused.append(operation)


def _may_pass(failure: QuorateError) -> bool:
    return failure.applied != "not_applied" or is_obstacle(failure, in_finish=True)


def outcomes_of(count: int, answer: Answer) -> list[Mapping[str, Any] | QuorateError]:
    """Parses the response to a request with this number of operations."""
    outcomes = answer.json["outcomes"]
    if len(outcomes) != count or not all("problem" in each or "verdict" in each for each in outcomes):
        raise ValueError("an operation has no outcome")
    return [error(problem(each["problem"])) if "problem" in each else each for each in outcomes]
