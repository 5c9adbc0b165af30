"""One call of a transaction's function, with all its runs and commits."""

import contextlib
import inspect
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from quorate import txn
from quorate._models.errors import Problem, QuorateError, at_least, error, invalid, unsent
from quorate._models.footprint import Footprint
from quorate._models.request import Answer, Request, as_json, quoted_key
from quorate._runtime.waiting import Slots, pause
from quorate._transport._sync.turns import Turn

from .keys import Keys
from .transaction import Transaction


class FunctionCall:
    """The first run starts at once, since its keys are not known yet. Later runs wait for a turn."""

    def __init__(self, keyspace: Keys, retry_s: float, idempotency_key: str | None) -> None:
        if idempotency_key is not None:
            quoted_key(idempotency_key)
        self.keyspace, self._key = keyspace, idempotency_key
        self._until = time.monotonic() + at_least(0, "retry_s", retry_s)
        self._turns = keyspace.client.turns(keyspace.name)
        self._turn: Turn | None = None
        self._runs, self._conflicts, self._has_sent = 0, 0, False
        self._is_in_doubt = False
        """Whether a lost commit may still succeed. The caller's idempotency key does not remember a failed commit."""

    def run[T](self, function: Callable[[Transaction], T]) -> T:
        """Runs the function until its reads hold at its commit."""
        try:
            return self._repeat(function)
        except QuorateError as failure:
            if self._is_in_doubt and failure.code != "IDEMPOTENCY_KEY_REUSED":
                raise self._advised(replace(failure.problem, applied="unknown")) from None
            raise
        finally:
            self._leave()

    @contextlib.contextmanager
    def admitted(self, reads: Footprint) -> Iterator[None]:
        """Waits until a request may be sent. Its deadline begins afterwards, so a commit has time for its response."""
        turns, until = self._turns, max(self._until, time.monotonic() + self.keyspace.client.deadline_s)
        is_first, self._has_sent = not self._has_sent, True
        with contextlib.ExitStack() as held:
            if is_first:
                _take(turns.newcomers, until, held)
                if turns.is_contended(reads):
                    held.close()
                    _take(turns.contended, until, held)
            _take(turns.requests, until, held)
            yield

    def _repeat[T](self, function: Callable[[Transaction], T]) -> T:
        while self._turn is None or self._turns.wait(self._turn, self._until):
            run, self._runs = Transaction(self.keyspace, self.admitted), self._runs + 1
            try:
                try:
                    result = function(run)
                finally:
                    run._has_ended = True
            except Exception:
                if run._failure:
                    raise
                # An exception may come from reads that never held together, so it counts only if they still hold.
                if self._reads_hold(run):
                    self._refuse_used_key(run)
                    raise
            else:
                if inspect.iscoroutine(result):
                    result.close()
                    raise invalid("the function returned a coroutine, which did not run", "use the client for asyncio")
                if run._failure:
                    raise run._failure
                if not self._has_turn(run):
                    continue
                if self._commit(run):
                    return result
            self._leave()
            self._conflicts += 1
            if time.monotonic() + (pause_s := self.keyspace.client.pause_s(self._conflicts)) >= self._until:
                break
            pause(pause_s)
            self._join(run)
        detail = f"other writes conflicted with the transaction's reads in each of {self._runs} runs"
        raise error(Problem("CONFLICT", "not_applied", detail, "try again, or read fewer keys that change often", True))

    def _has_turn(self, run: Transaction) -> bool:
        """Returns whether the run may commit. Otherwise the call is now among the waiters."""
        if self._turn is not None:
            self._turn.footprint = run._footprint()
            return True
        # Without time for another run, the commit is the only chance.
        return not (run._guards and run._writes) or time.monotonic() >= self._until or self._join(run)

    def _join(self, run: Transaction) -> bool:
        self._turn = Turn(run._footprint())
        return self._turns.join(self._turn)

    def _leave(self) -> None:
        if self._turn is not None:
            self._turns.leave(self._turn)
            self._turn = None

    def _commit(self, run: Transaction) -> bool:
        """Returns whether the reads still held."""
        succeeded = self._apply(run)
        if not succeeded and run._offset_guards and not self._hold(run._offset_guards):
            detail = "the group's offset has moved since the poll"
            raise error(Problem("CONFLICT", "not_applied", detail, "poll again", True))
        return succeeded

    def _apply(self, run: Transaction) -> bool:
        if not (writes := run._operations()) and self._key is None:
            return self._reads_hold(run)
        request = self._under_key([*run._guards, *run._offset_guards], writes)
        request = replace(request, left_s_min=self.keyspace.client.deadline_s / 4)
        try:
            succeeded, was_lost = self._send(
                replace(request, headers=self.keyspace.write_headers(), changes=True, keyed=True)
            )
        except QuorateError as failure:
            raise self._advised(failure.problem) from None
        self._is_in_doubt |= was_lost and self._key is not None
        return succeeded

    def _reads_hold(self, run: Transaction) -> bool:
        return (run._requests <= 1 and len(run._guards) <= 1) or self._hold(run._guards)

    def _hold(self, guards: Sequence[txn.Compare]) -> bool:
        return (self._send(replace(self._request(guards, ()), params={"read": "strong"})))[0]

    def _refuse_used_key(self, run: Transaction) -> None:
        """The function may have failed only because an earlier call has committed. A false compare uses no key up."""
        if self._key is not None and run._guards:
            never = txn.Compare({**run._guards[0], "target": "version", "result": "less", "value": 0})
            self._send(self._under_key([never], ()))

    def _request(self, guards: Sequence[txn.Compare], writes: Sequence[txn.Operation]) -> Request[tuple[bool, bool]]:
        return Request("POST", f"{self.keyspace.path}/txn", _verdict, body=as_json(txn.document(guards, writes, ())))

    def _under_key(self, guards: Sequence[txn.Compare], writes: Sequence[txn.Operation]) -> Request[tuple[bool, bool]]:
        params = {"remember": self._key and "success"}
        return replace(self._request(guards, writes), params=params, idempotency_key=self._key)

    def _send[T](self, request: Request[T]) -> T:
        with self.admitted(Footprint()):
            return self.keyspace.client.call(request)

    def _advised(self, problem: Problem) -> QuorateError:
        """An automatic idempotency key is of no use to the caller, since another run may write other values."""
        if problem.applied != "not_applied" and problem.code != "IDEMPOTENCY_KEY_REUSED":
            first = (
                f"call again with idempotency_key={self._key!r}" if self._key else "read the keys before you call again"
            )
            advice = f"{first}: the function took effect at most once"
            problem = replace(problem, retry_safe=self._key is not None, next_step=advice)
        elif problem.code == "INVALID_ARGUMENT" and problem.reason == "idempotency_key" and problem.receipt:
            # Only a commit that has run has a receipt: its results were too long for the key.
            advice = "write fewer keys in one function, or call it without an idempotency key"
            problem = replace(problem, next_step=advice)
        return error(replace(problem, idempotency_key=self._key))


def _take(slots: Slots, until: float, held: contextlib.ExitStack) -> None:
    if not slots.acquire(until - time.monotonic()):
        detail = "the function has waited too long behind the other functions of this client"
        raise error(unsent("DEADLINE_EXCEEDED", detail, "run fewer functions at once, or raise retry_s"))
    held.callback(slots.release)


def _verdict(answer: Answer) -> tuple[bool, bool]:
    """Returns whether the compares held, and whether the outcome of an earlier attempt was lost."""
    return bool(answer.json["succeeded"]), answer.earlier != "not_applied"
