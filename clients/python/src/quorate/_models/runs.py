"""The runs of durable functions as plain values, with their errors and JSON forms."""

import json
import re
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any, Literal

from .errors import Problem, QuorateError, at_least, invalid, wrong_type
from .receipt import Receipt
from .request import Answer, milliseconds

QUEUE_PREFIX = "_runs."
"""Beginning of the name of a function's stream of wakeups, and of its workers' group."""
UNDO_PREFIX = "undo:"
RUNS_MAX = 1000
"""Most runs or operations of one request."""
REQUEST_BYTES_MAX = 2 * 1024 * 1024
"""Size at which a request gets no further run or operation. A node accepts four times as much."""
NAME_BYTES_MAX = 128
VALUE_BYTES_MAX = 512 * 1024
"""Size of an input, a signal or a result."""
STEP_BYTES_MAX = 1024 * 1024
PROGRESS_BYTES_MAX = 1024
ATTEMPTS_MAX = 1000
WAIT_S_MAX = 100 * 365 * 24 * 3600
RunState = Literal["queued", "running", "waiting", "completed", "failed", "cancelled"]
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")


class NamedFunction:
    """The part of a function's handle that a start needs."""

    def __init__(self, keyspace: str, name: str) -> None:
        self.name, self._keyspace_name = name, keyspace


@dataclass(frozen=True, slots=True)
class NewRun:
    """A run to start. Without an ID, it gets a random ID."""

    id: str | None = None
    input: Any = None
    key: str | None = None
    """The key for flow control and lists, such as a customer."""


@dataclass(frozen=True, slots=True)
class RunName:
    """The name of a run."""

    function: str
    id: str


@dataclass(frozen=True, slots=True)
class Child(RunName):
    """A run that another run has started."""

    name: str
    """The parent's step."""


@dataclass(frozen=True, slots=True)
class RunStatus(RunName):
    """The status of a run. Its times are in milliseconds since 1970."""

    state: RunState
    key: str | None
    version: int | None
    """The version of the code that began the run; None until a worker begins it."""
    progress: Any
    error: str | None
    failed_step: str | None
    waits_for: str | None
    """The step for which the run waits."""
    due_ms: int | None
    """The end of that wait."""
    cancel_requested: bool
    steps: int
    children: int
    children_ended: int
    children_failed: int
    parent: RunName | None
    created_ms: int | None
    ended_ms: int | None
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class RunStep:
    """A recorded step."""

    name: str
    number: int
    """The step's place in the order of the records, from 0."""
    kind: Literal["step", "transaction", "undo", "sleep", "wait", "child", "gather"]
    state: Literal["waiting", "completed", "failed", "timed_out", "cancelled"]
    value: Any
    error: str | None
    """The error of the last failed attempt."""
    attempts: int
    started_ms: int
    ended_ms: int | None
    child: RunName | None


@dataclass(frozen=True, slots=True)
class RunDetails:
    """A run with its values, and its steps in the order of their records."""

    run: RunStatus
    input: Any
    result: Any
    steps: tuple[RunStep, ...]


@dataclass(frozen=True, slots=True)
class RunChanged:
    """Result of a signal, a cancellation, a resumption or a deletion."""

    changed: bool
    """False if the change was made before, or does not apply to the run's state. A failed run accepts signals."""
    state: RunState | None
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class FunctionInfo:
    """A function, with the number of its runs in each state."""

    name: str
    retention_s: int | None
    queued: int
    running: int
    waiting: int
    overdue: int
    """Waiting runs whose time passed more than a minute ago."""
    completed: int
    failed: int
    cancelled: int
    partial: bool = False
    """Whether the numbers are lower bounds. The next call counts further."""


class StepFailed(Exception):  # noqa: N818
    """The last attempt of a step has failed, or a gathered child has. A replay raises the same error."""

    def __init__(self, step: str, message: str) -> None:
        super().__init__(step, message)
        self.step, self.message = step, message

    def __str__(self) -> str:
        return f"step {self.step}: {self.message}"


class WaitTimeout(StepFailed):
    """A signal has not arrived in time."""


class Reject(Exception):  # noqa: N818
    """A step raises this error to fail without a further attempt."""


class Cancelled(BaseException):
    """The run is cancelled, or has failed before. Only its undo steps can still run."""


class RunError(QuorateError):
    """A run has ended without a result."""

    def __init__(self, problem: Problem, run: RunStatus) -> None:
        super().__init__(problem)
        self.args, self.run = (problem, run), run


class RunFailed(RunError):  # noqa: N818
    """The run has failed. `run.error` has the reason."""


class RunCancelled(RunError):  # noqa: N818
    """The run was cancelled."""


def result_of(run: RunStatus, result: str | None) -> Any:
    """Returns the result of an ended run, or raises its error."""
    if run.state == "completed":
        return from_text(result)
    name = f"run {run.id} of {run.function}"
    if run.state == "cancelled":
        advice = "start a run with another ID"
        raise RunCancelled(Problem("RUN_CANCELLED", "applied", f"{name} was cancelled", advice, False), run)
    advice = "see its steps with `show`; resume the run if it has undone no step, or start a run with another ID"
    raise RunFailed(Problem("RUN_FAILED", "applied", f"{name} has failed: {run.error}", advice, False), run)


def as_text(value: object, role: str, bytes_max: int = VALUE_BYTES_MAX) -> str:
    """Returns a value as JSON text."""
    try:
        size = len((text := json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False)).encode())
    except (TypeError, ValueError, RecursionError) as wrong:
        raise invalid(f"{role} is not JSON: {wrong}", "use None, numbers, str, lists and dicts") from None
    if size > bytes_max:
        raise invalid(f"{role} has {size} bytes, but the limit is {bytes_max}", "store it in a key, and pass the key")
    return text


def from_text(text: str | None) -> Any:
    """Parses a value."""
    return None if text is None else json.loads(text)


def step_name(name: str) -> str:
    """Checks a step's name before the step runs. A node would refuse only its record."""
    if not isinstance(name, str):
        raise wrong_type(name, "str as a step's name", "convert it with str()")
    if _CONTROL.search(name) or not 0 < len(name.encode()) <= NAME_BYTES_MAX or name.startswith(UNDO_PREFIX):
        advice = f"use 1 to {NAME_BYTES_MAX} bytes without control characters that do not begin with {UNDO_PREFIX}"
        raise invalid(f"{name[:NAME_BYTES_MAX]!r} is not a valid name of a step", advice)
    return name


def wait_ms(name: str, seconds: float) -> int:
    """Checks the time of a sleep, a timeout or a backoff."""
    if at_least(0, name, seconds) > WAIT_S_MAX:
        raise invalid(f"{name} is {seconds}, but the limit is 100 years", "pass a shorter time")
    return milliseconds(seconds)


def function_name(function: NamedFunction | str, keyspace: str | None = None) -> str:
    """Returns the name of a function, which must belong to the keyspace."""
    if isinstance(function, str):
        return function
    if not isinstance(function, NamedFunction):
        raise wrong_type(function, "a function's handle or name", "pass the result of keyspace.function")
    if keyspace not in (None, function._keyspace_name):
        raise invalid(f"the function {function.name} belongs to another keyspace", "start it in its own keyspace")
    return function.name


def run_json(run: NewRun) -> dict[str, Any]:
    """Returns the document of a new run."""
    if not isinstance(run, NewRun):
        raise wrong_type(run, "a NewRun", "pass NewRun(id, input)")
    run_id = secrets.token_hex(16) if run.id is None else run.id
    return {"id": run_id, "input": as_text(run.input, "the input"), "key": run.key}


def run_status(said: Mapping[str, Any], receipt: Receipt) -> RunStatus:
    """Parses a status."""
    known = {**said, "progress": _shown(said["progress"]), "parent": _name(said["parent"]), "receipt": receipt}
    return RunStatus(*(known[field.name] for field in fields(RunStatus)))


def run_details(answer: Answer) -> tuple[RunDetails, str | None]:
    """Parses a run with one page of its steps, and returns the `after` of the next page too."""
    said = answer.json
    rows = ({**step, "value": _shown(step["value"]), "child": _name(step["child"])} for step in said["steps"])
    steps = tuple(RunStep(*(row[field.name] for field in fields(RunStep))) for row in rows)
    run = run_status(said["run"], answer.receipt)
    return RunDetails(run, _shown(said["input"]), _shown(said["result"]), steps), said["next"]


def run_changed(answer: Answer) -> RunChanged:
    """Parses the response to a change of a run."""
    said = answer.json
    return RunChanged(said["changed"], said["state"], answer.receipt)


def function_list(answer: Answer) -> tuple[FunctionInfo, ...]:
    """Parses a keyspace's functions."""
    return tuple(FunctionInfo(*(row[each.name] for each in fields(FunctionInfo))) for row in answer.json["functions"])


def _shown(text: str | None) -> Any:
    """The nodes do not parse values. Text that is not JSON must not hide the run that it has failed."""
    try:
        return from_text(text)
    except ValueError:
        return text


def _name(said: Mapping[str, str] | None) -> RunName | None:
    return None if said is None else RunName(said["function"], said["id"])
