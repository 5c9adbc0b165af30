"""One call of a transaction's function, with all its runs and commits."""

import contextlib
import inspect
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace

from quorate import txn
from quorate._models.errors import Problem, QuorateError, at_least, error, invalid, unsent
from quorate._models.footprint import Footprint
from quorate._models.request import Answer, Request, as_json, quoted_key
from quorate._runtime.waiting import AsyncSlots, async_pause
from quorate._transport._async.turns import AsyncTurn

from .keys import AsyncKeys
from .transaction import AsyncTransaction


class AsyncFunctionCall:
    """The first run starts at once, since its keys are not known yet. Later runs wait for a turn."""

    def __init__(self, keyspace: AsyncKeys, retry_s: float, idempotency_key: str | None) -> None:
        if idempotency_key is not None:
            quoted_key(idempotency_key)
        self.keyspace, self._key = keyspace, idempotency_key
        self._until = time.monotonic() + at_least(0, "retry_s", retry_s)
        self._turns = keyspace.client.turns(keyspace.name)
        self._turn: AsyncTurn | None = None
        self._runs, self._conflicts, self._has_sent = 0, 0, False
        self._is_in_doubt = False
        """Whether a lost commit may still succeed. The caller's idempotency key does not remember a failed commit."""

    async def run[T](self, function: Callable[[AsyncTransaction], Awaitable[T]]) -> T:
        """Runs the function until its reads hold at its commit."""
        try:
            return await self._repeat(function)
        except QuorateError as failure:
            if self._is_in_doubt and failure.code != "IDEMPOTENCY_KEY_REUSED":
                raise self._advised(replace(failure.problem, applied="unknown")) from None
            raise
        finally:
            self._leave()

    @contextlib.asynccontextmanager
    async def admitted(self, reads: Footprint) -> AsyncIterator[None]:
        """Waits until a request may be sent. Its deadline begins afterwards, so a commit has time for its response."""
        turns, until = self._turns, max(self._until, time.monotonic() + self.keyspace.client.deadline_s)
        is_first, self._has_sent = not self._has_sent, True
        with contextlib.ExitStack() as held:
            if is_first:
                await _take(turns.newcomers, until, held)
                if turns.is_contended(reads):
                    held.close()
                    await _take(turns.contended, until, held)
            await _take(turns.requests, until, held)
            yield

    async def _repeat[T](self, function: Callable[[AsyncTransaction], Awaitable[T]]) -> T:
        while self._turn is None or await self._turns.wait(self._turn, self._until):
            run, self._runs = AsyncTransaction(self.keyspace, self.admitted), self._runs + 1
            try:
                try:
                    result = await function(run)
                finally:
                    run._has_ended = True
            except Exception:
                if run._failure:
                    raise
                # An exception may come from reads that never held together, so it counts only if they still hold.
                if await self._reads_hold(run):
                    await self._refuse_used_key(run)
                    raise
            else:
                if inspect.iscoroutine(result):
                    result.close()
                    raise invalid("the function returned a coroutine, which did not run", "use the client for asyncio")
                if run._failure:
                    raise run._failure
                if not self._has_turn(run):
                    continue
                if await self._commit(run):
                    return result
            self._leave()
            self._conflicts += 1
            if time.monotonic() + (pause_s := self.keyspace.client.pause_s(self._conflicts)) >= self._until:
                break
            await async_pause(pause_s)
            self._join(run)
        detail = f"other writes conflicted with the transaction's reads in each of {self._runs} runs"
        raise error(Problem("CONFLICT", "not_applied", detail, "try again, or read fewer keys that change often", True))

    def _has_turn(self, run: AsyncTransaction) -> bool:
        """Returns whether the run may commit. Otherwise the call is now among the waiters."""
        if self._turn is not None:
            self._turn.footprint = run._footprint()
            return True
        # Without time for another run, the commit is the only chance.
        return not (run._guards and run._writes) or time.monotonic() >= self._until or self._join(run)

    def _join(self, run: AsyncTransaction) -> bool:
        self._turn = AsyncTurn(run._footprint())
        return self._turns.join(self._turn)

    def _leave(self) -> None:
        if self._turn is not None:
            self._turns.leave(self._turn)
            self._turn = None

    async def _commit(self, run: AsyncTransaction) -> bool:
        """Returns whether the reads still held."""
        succeeded = await self._apply(run)
        if not succeeded and run._offset_guards and not await self._hold(run._offset_guards):
            detail = "the group's offset has moved since the poll"
            raise error(Problem("CONFLICT", "not_applied", detail, "poll again", True))
        return succeeded

    async def _apply(self, run: AsyncTransaction) -> bool:
        if not (writes := run._operations()) and self._key is None:
            return await self._reads_hold(run)
        request = self._under_key([*run._guards, *run._offset_guards], writes)
        request = replace(request, left_s_min=self.keyspace.client.deadline_s / 4)
        try:
            succeeded, was_lost = await self._send(
                replace(request, headers=self.keyspace.write_headers(), changes=True, keyed=True)
            )
        except QuorateError as failure:
            raise self._advised(failure.problem) from None
        self._is_in_doubt |= was_lost and self._key is not None
        return succeeded

    async def _reads_hold(self, run: AsyncTransaction) -> bool:
        return (run._requests <= 1 and len(run._guards) <= 1) or await self._hold(run._guards)

    async def _hold(self, guards: Sequence[txn.Compare]) -> bool:
        return (await self._send(replace(self._request(guards, ()), params={"read": "strong"})))[0]

    async def _refuse_used_key(self, run: AsyncTransaction) -> None:
        """The function may have failed only because an earlier call has committed. A false compare uses no key up."""
        if self._key is not None and run._guards:
            never = txn.Compare({**run._guards[0], "target": "version", "result": "less", "value": 0})
            await self._send(self._under_key([never], ()))

    def _request(self, guards: Sequence[txn.Compare], writes: Sequence[txn.Operation]) -> Request[tuple[bool, bool]]:
        return Request("POST", f"{self.keyspace.path}/txn", _verdict, body=as_json(txn.document(guards, writes, ())))

    def _under_key(self, guards: Sequence[txn.Compare], writes: Sequence[txn.Operation]) -> Request[tuple[bool, bool]]:
        params = {"remember": self._key and "success"}
        return replace(self._request(guards, writes), params=params, idempotency_key=self._key)

    async def _send[T](self, request: Request[T]) -> T:
        async with self.admitted(Footprint()):
            return await self.keyspace.client.call(request)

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


async def _take(slots: AsyncSlots, until: float, held: contextlib.ExitStack) -> None:
    if not await slots.acquire(until - time.monotonic()):
        detail = "the function has waited too long behind the other functions of this client"
        raise error(unsent("DEADLINE_EXCEEDED", detail, "run fewer functions at once, or raise retry_s"))
    held.callback(slots.release)


def _verdict(answer: Answer) -> tuple[bool, bool]:
    """Returns whether the compares held, and whether the outcome of an earlier attempt was lost."""
    return bool(answer.json["succeeded"]), answer.earlier != "not_applied"
