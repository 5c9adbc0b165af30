"""A run as its function sees it. The function replays from the top, and finds its recorded steps by their names.

No step begins before the earlier steps are recorded. The nodes decide about retries, waits and the run's final state.
"""

import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorate._models.errors import (
    InvalidArgumentError,
    PermissionDeniedError,
    QuorateError,
    at_least,
    invalid,
    several,
    whole,
    wrong_type,
)
from quorate._models.jobs import error_text, is_obstacle
from quorate._models.request import milliseconds
from quorate._models.runs import (
    ATTEMPTS_MAX,
    PROGRESS_BYTES_MAX,
    STEP_BYTES_MAX,
    UNDO_PREFIX,
    Cancelled,
    Child,
    NamedFunction,
    Reject,
    StepFailed,
    WaitTimeout,
    as_text,
    from_text,
    function_name,
    step_name,
    wait_ms,
)
from quorate._runtime.background import INTERRUPTIONS, AsyncEvent, AsyncStoppable, AsyncWakeup
from quorate._runtime.waiting import async_pause
from quorate._transport.trace import step_span, trace_document
from quorate._workers.executions import LOST, Ending, Execution, Executions, Exit, Operation
from quorate._workers.home import AsyncHome

from .function_call import AsyncFunctionCall
from .jobs import AsyncJob
from .keys import AsyncKeys
from .transaction import AsyncTransaction

CONFLICTS_S_MAX = 24 * 3600
"""Time for which a step's transaction is repeated after conflicts. The job's time limit usually comes first."""
ERROR_BYTES_MAX = 2048
"""Length of the error that a run or a step keeps."""


@dataclass(frozen=True, slots=True)
class _Plan:
    """A step that runs the program's code."""

    name: str
    kind: str
    function: Callable[[Any], object]
    is_transaction: bool
    attempts: int
    backoff_ms: int
    undone_value: str | None = None

    def record(self, began_at: float, **fields: object) -> dict[str, Any]:
        given = {name: value for name, value in fields.items() if value is not None}
        return {"name": self.name, "kind": self.kind, "duration_ms": milliseconds(time.monotonic() - began_at), **given}


class AsyncStep:
    """One attempt of a step."""

    def __init__(self, run: AsyncRun, plan: _Plan, attempt: int) -> None:
        self._run, self._is_undo, self.name = run, plan.kind == "undo", plan.name
        self.attempt = attempt
        """Number of this attempt, from 1. An attempt that a crash has ended does not count."""
        self.idempotency_key = f"{run._state.claimed['idempotency_prefix']}-{plan.name}"
        """A key for another system. It is the same in all attempts of this step."""
        self.value = from_text(plan.undone_value)
        """In an undo: the value of the undone step."""
        self._event: AsyncEvent | None = None

    @property
    def cancelled(self) -> bool:
        """Whether the step should end: the worker has lost the run, or the run is cancelled and this is no undo."""
        state = self._run._state
        return state.ending is not None or state.job._is_cancelled or (state.is_stopping and not self._is_undo)

    @property
    def cancel_event(self) -> AsyncEvent:
        """An event that is set together with `cancelled`."""
        with self._run._lock:
            self._event = self._event or AsyncEvent()
            if self.cancelled:
                self._event.set()
            return self._event

    def progress(self, value: object) -> None:
        """Sets the run's progress."""
        self._run.progress(value)


class AsyncRun:
    """The first argument of a durable function. Each step has its own name, and its value is JSON.

    Call one method at a time, and none inside a step. Clocks, random numbers and I/O belong inside steps.
    """

    def __init__(self, function: NamedFunction, job: AsyncJob, owner: Executions, state: Execution) -> None:
        self._function, self._job, self._lock, self._state = function, job, owner.lock, state
        self._keyspace = job._group.keyspace
        self.id, self.key = state.id, job.key
        self._seen: set[str] = set()
        self._undos: list[_Plan] = []
        """The undo of each step that has begun, under the step's name. A transaction can commit after its call ends."""
        self._mistake: InvalidArgumentError | None = None
        """A wrong call. A replay might not repeat it, so it fails the run even if it is caught."""
        self._present: str | None = None
        """The step whose call has not returned."""
        self._has_returned = False

    @property
    def version(self) -> int:
        """The declared version of the code that began this run."""
        return int(self._state.claimed["version"])

    @property
    def cancelled(self) -> bool:
        """Whether the next new step raises `Cancelled`."""
        return self._state.is_stopping

    def progress(self, value: object) -> None:
        """Sets the progress in the run's status, within a second. It has at most 1 KiB of JSON."""
        text = as_text(value, "the progress", PROGRESS_BYTES_MAX)
        with self._lock:
            self._state.progress = text

    async def step(
        self,
        name: str,
        function: Callable[[AsyncStep], object],
        *,
        undo: Callable[[AsyncStep], object] | None = None,
        attempts: int = 5,
        backoff_s: float = 1.0,
    ) -> Any:
        """Runs a function at least once, records its value, and returns the recorded value.

        After an exception, the run waits for a growing backoff, and replays. The last attempt, or a `Reject`, raises
        `StepFailed`. If the run later fails or is cancelled, each `undo` runs as a step, in reverse order.
        """
        return await self._step(name, "step", function, undo, attempts, backoff_s)

    async def transaction(
        self,
        name: str,
        function: Callable[[AsyncTransaction], object],
        *,
        undo: Callable[[AsyncTransaction], object] | None = None,
        attempts: int = 5,
        backoff_s: float = 1.0,
    ) -> Any:
        """Like `step`, for a function as in `keyspace.transaction`. Its writes commit with the step's record, so they
        take effect exactly once. The undo finds the step's value in `tx.value`.
        """
        return await self._step(name, "transaction", function, undo, attempts, backoff_s)

    async def sleep(self, name: str, seconds: float) -> None:
        """Continues after this time. The run holds no place in a worker meanwhile."""
        await self._wait(name, "sleep", delay_ms=wait_ms("seconds", seconds))

    async def wait(self, name: str, timeout_s: float | None = None) -> Any:
        """Returns the value of the signal with this name, which may have arrived before. Raises `WaitTimeout`."""
        timeout = {} if timeout_s is None else {"delay_ms": wait_ms("timeout_s", timeout_s)}
        return from_text(await self._wait(name, "wait", **timeout))

    async def start(
        self,
        name: str,
        function: NamedFunction | str,
        input: object = None,
        *,
        key: str | None = None,
    ) -> Child:
        """Starts a run of a function as a child. A cancellation of this run spreads to it."""
        target = function_name(function, self._keyspace.name)
        if not isinstance(key, str | None):
            raise wrong_type(key, "str as a key", "convert it with str()")
        with self._calling(name):
            if (record := self._state.records.get(name)) is None:
                self._check(is_new=True)
                step = {"name": name, "kind": "child", "function": target, "value": as_text(input, "the input")}
                await self._record(step if key is None else {**step, "key": key})
            elif child := record["child"]:
                return Child(child["function"], child["id"], name)
        return Child(target, f"{self.id}~{self._function.name}~{name}", name)

    async def gather(self, name: str, children: Sequence[Child]) -> list[Any]:
        """Returns the results of children, in the given order. The first failed child raises `StepFailed`, and the
        other children continue.
        """
        children = several("children", children)
        if not all(isinstance(child, Child) for child in children):
            raise invalid("gather has an argument that is no child", "pass the results of run.start")
        await self._wait(name, "gather", children=list(dict.fromkeys(child.name for child in children)))
        return [from_text(self._state.records[child.name]["value"]) for child in children]

    @contextlib.contextmanager
    def _calling(self, name: str) -> Iterator[None]:
        self._check()
        with self._lock:
            try:
                self._begin(step_name(name))
            except InvalidArgumentError as mistake:
                self._mistake = self._mistake or mistake
                raise
        try:
            yield
        except INTERRUPTIONS:
            abandoned = invalid(f"the function has abandoned the step {name}", "put the timeout inside the step")
            self._mistake = self._mistake or abandoned
            raise
        finally:
            self._present = None

    def _begin(self, name: str) -> None:
        if self._mistake is not None:
            raise self._mistake
        if self._present is not None or self._has_returned:
            place = "after the function's end" if self._has_returned else f"during the step {self._present}"
            raise invalid(f"the step {name} begins {place}", "run one step at a time, or start children")
        if name in self._seen:
            raise invalid(f"the run has two steps with the name {name}", "add a number to the names in a loop")
        self._seen.add(name)
        self._present = name

    def _check(self, *, is_new: bool = False) -> None:
        """Raises the reason why the function must not continue. `is_new` is for a step that is no undo."""
        state = self._state
        if self._job.cancelled or self._job._dispatch is None:
            state.ending = state.ending or LOST
        if state.ending is not None:
            raise Exit
        if state.refusal is not None:
            raise state.refusal
        if is_new and self._mistake is not None:
            raise self._mistake
        if is_new and state.is_stopping:
            raise Cancelled

    def _is_recorded(self, name: str) -> bool:
        """Returns whether a step is completed. Raises its error if it has failed."""
        match self._state.records.get(name):
            case {"state": "failed", "error": error}:
                raise StepFailed(name, error or "it has failed")
            case {"state": "timed_out"}:
                raise WaitTimeout(name, "its signal has not arrived in time")
            case {"state": "completed"}:
                return True
        return False

    async def _wait(self, name: str, kind: str, **fields: object) -> str | None:
        with self._calling(name):
            if not self._is_recorded(name):
                # A call that races this wait must fail the run now. Once the run waits, that mistake would stay hidden.
                await async_pause(0)
                self._check(is_new=True)
                await self._commit({"name": name, "kind": kind, **fields})
                if not self._is_recorded(name):
                    raise Cancelled
            value: str | None = self._state.records[name]["value"]
            return value

    async def _step(
        self,
        name: str,
        kind: str,
        function: Callable[[Any], object],
        undo: Callable[[Any], object] | None,
        attempts: int,
        backoff_s: float,
    ) -> Any:
        if not callable(function) or not (undo is None or callable(undo)):
            raise invalid("a step or its undo is no function", "pass a function with one parameter, and do not call it")
        if at_least(1, "attempts", whole("attempts", attempts)) > ATTEMPTS_MAX:
            raise invalid(f"attempts is {attempts}, but the limit is {ATTEMPTS_MAX}", "pass a smaller number")
        plan = _Plan(name, kind, function, kind == "transaction", attempts, wait_ms("backoff_s", backoff_s))
        with self._calling(name):
            if undo is not None:
                self._undos.append(replace(plan, kind="undo", function=undo))
            value, is_due = await self._attempt(plan)
            # A refusal of a later step must not drop this record, or a replay would miss the undo.
            if is_due or (undo is not None and self._state.steps):
                await self._commit()
        return from_text(value)

    async def _attempt(self, plan: _Plan) -> tuple[str | None, bool]:
        """Returns a step's value, and whether the unsent records are due."""
        state, is_new = self._state, plan.kind != "undo"
        if self._is_recorded(plan.name):
            return state.records[plan.name]["value"], False
        self._check(is_new=is_new)
        await self._settle()
        self._check(is_new=is_new)
        if (dispatch := self._job._dispatch) is not None:
            with dispatch.lock:
                dispatch.restart_limit(self._job, time.monotonic())
        attempt, began_at = state.records.get(plan.name, {}).get("attempts", 0) + 1, time.monotonic()
        try:
            with step_span(plan.name, self.id, attempt):
                if plan.is_transaction:
                    return await self._transact(plan, began_at), False
                returned = await self._call(plan, AsyncStep(self, plan, attempt))
                value = _value_of(plan, returned)
        except Exception as failure:
            await self._fail(plan, began_at, failure)
            raise Cancelled from failure
        self._check(is_new=is_new and self._has_returned)
        with self._lock:
            state.complete(record := plan.record(began_at, value=value))
            return value, state.record(record)

    async def _call(self, plan: _Plan, step: AsyncStep) -> object:
        async with AsyncStoppable() as stoppable:

            def on_stop() -> None:
                if step.cancelled:
                    stoppable.stop()
                    if step._event is not None:
                        step._event.set()

            self._state.on_stop = on_stop
            try:
                return await AsyncHome.value(plan.function(step))
            finally:
                self._state.on_stop = None

    async def _transact(self, plan: _Plan, began_at: float) -> str | None:
        value: str | None = None

        async def function(tx: AsyncTransaction) -> None:
            nonlocal value
            self._check(is_new=plan.kind != "undo")
            tx.value = from_text(plan.undone_value)
            value = _value_of(plan, await AsyncHome.value(plan.function(tx)))

        async def commit(document: dict[str, Any]) -> bool:
            self._check(is_new=plan.kind != "undo")
            sent = await self._commit(plan.record(began_at, value=value), txn=trace_document(document))
            if isinstance(sent.refusal, InvalidArgumentError):
                raise Reject(sent.refusal) from sent.refusal
            if sent.refusal is not None:
                raise sent.refusal
            return not sent.has_conflicted

        await _StepCall(self._keyspace, commit).run(function)
        return value

    async def _fail(self, plan: _Plan, began_at: float, failure: Exception) -> None:
        """Records a failed attempt, and raises its consequence unless the run is cancelled."""
        self._check(is_new=plan.kind != "undo")
        dispatch, is_denied = self._job._dispatch, isinstance(failure, PermissionDeniedError)
        # As for a job, a stop and an outage cost no attempt. A denied transaction has no effect, and awaits its grant.
        is_excused = is_obstacle(failure, in_finish=False) or (is_denied and plan.is_transaction)
        if dispatch is None or dispatch.signals or is_excused:
            self._state.ending = Ending("raise", failure=failure)
            raise Exit
        attempts, text = 1 if is_denied or isinstance(failure, Reject) else plan.attempts, _text(failure)
        self._report(failure)
        await self._commit(plan.record(began_at, error=text, attempts_max=attempts, delay_ms=plan.backoff_ms))
        self._is_recorded(plan.name)

    def _report(self, failure: BaseException) -> None:
        if (dispatch := self._job._dispatch) is not None:
            failure.add_note(f"in the run {self.id} of the function {self._function.name}")
            with dispatch.lock:
                dispatch.report(failure, self._job)

    async def _record(self, step: dict[str, Any]) -> None:
        with self._lock:
            is_due = self._state.record(step)
        if is_due:
            await self._commit()

    async def _settle(self) -> None:
        """Waits until all steps are recorded."""
        state = self._state
        while state.steps or state.is_sending:
            await self._exchange(lambda: state.commit() if state.steps else None)

    async def _commit(self, last: dict[str, Any] | None = None, **fields: object) -> Operation:
        while True:
            if sent := await self._exchange(lambda: self._state.commit(last, **fields)):
                return sent

    async def _exchange(self, send: Callable[[], Operation | None]) -> Operation | None:
        """Sends an operation and waits for its outcome. If another operation is under way, it waits only for that."""
        state, wakeup, sent = self._state, AsyncWakeup(), None
        self._check()
        with self._lock:
            if not (state.is_sending or state.ending or state.refusal):
                sent = send()
            if must_wait := state.is_sending and not state.ending:
                state.waiters.append(wakeup)
        if must_wait:
            await wakeup.wait()
        self._check()
        return sent

    async def _execute(self, body: Callable[[AsyncRun, Any], object], version: int) -> Ending:
        """Claims the run, and continues it as far as possible."""
        state = self._state
        try:
            await self._exchange(lambda: state.claim(version))
            try:
                try:
                    result = await AsyncHome.value(body(self, from_text(state.claimed["input"])))
                finally:
                    self._has_returned = True
                self._check(is_new=True)
                if self._present is not None:
                    raise invalid(f"the function has returned during the step {self._present}", "wait for each step")
                await self._commit(end=True, result=as_text(result, "the result"))
            except (Exception, Cancelled, BaseExceptionGroup) as failure:  # noqa: BLE001
                await self._undo(failure)
        except BaseException as ended:
            if state.ending is None or isinstance(ended, (*INTERRUPTIONS, GeneratorExit)):
                raise
        unended = "a node has accepted the run's end, but has not finished its job"
        return state.ending or Ending("raise", failure=invalid(unended, "use the client of the cluster's release"))

    async def _undo(self, failure: BaseException) -> None:
        """Records the function's error, undoes its steps, and ends the run."""
        state = self._state
        # A task group wraps the error of its task.
        while isinstance(failure, BaseExceptionGroup) and len(failure.exceptions) == 1:
            failure = failure.exceptions[0]
        with self._lock:
            failure, state.refusal, state.is_stopping = state.refusal or self._mistake or failure, None, True
        # The unsent steps go first, since their refusal must not prevent the error's record.
        with contextlib.suppress(QuorateError):
            await self._settle()
        state.refusal = None
        self._check()
        if is_obstacle(failure, in_finish=False):
            raise failure
        fields = {"error": _text(failure), **({"failed_step": failure.step} if isinstance(failure, StepFailed) else {})}
        if not isinstance(failure, Cancelled):
            self._report(failure)
        undos = [plan for plan in self._undos if state.records.get(plan.name, {}).get("state") == "completed"]
        if undos:
            await self._commit(None, **fields)
        for plan in reversed(undos):
            value = state.records[plan.name]["value"]
            await self._attempt(replace(plan, name=UNDO_PREFIX + plan.name, undone_value=value))
        await self._commit(None, end=True, **fields)


class _StepCall(AsyncFunctionCall):
    """A transaction's function whose commit travels with a step's record."""

    def __init__(self, keyspace: AsyncKeys, commit: Callable[[dict[str, Any]], Awaitable[bool]]) -> None:
        super().__init__(keyspace, CONFLICTS_S_MAX, None)
        self._send_commit = commit

    async def _apply(self, run: AsyncTransaction) -> bool:
        return await self._send_commit({"compares": [*run._guards, *run._offset_guards], "then": run._operations()})


def _value_of(plan: _Plan, returned: object) -> str | None:
    """Returns the value to record. A further attempt would only repeat the effects of a step with a wrong value."""
    try:
        return None if plan.kind == "undo" else as_text(returned, "the step's value", STEP_BYTES_MAX)
    except InvalidArgumentError as wrong:
        raise Reject(wrong) from None


def _text(failure: BaseException) -> str:
    if isinstance(failure, Cancelled):
        return "the run was cancelled"
    is_own = isinstance(failure, StepFailed | Reject)
    return error_text(failure if not is_own else str(failure) or "it was rejected", ERROR_BYTES_MAX)
