"""A job of a shared group, with the calls that end its attempt."""

import time
from collections.abc import Mapping, Sequence
from typing import Any, overload

from .. import txn
from .._background import AsyncEvent, AsyncWakeup
from .._dispatch import Dispatch
from .._jobs import Action, TakenJob, delay_ms, error_text, refusal, result_json, work_request
from .._results import Transacted
lazy from .groups import AsyncGroup


class AsyncJob(TakenJob):
    """One attempt of a job. Each method waits for its confirmation, and raises `FencedError` if the job has a newer
    token.
    """

    def __init__(
        self, group: AsyncGroup, said: Mapping[str, Any], lease_ms: int, dispatch: Dispatch[AsyncJob] | None = None
    ) -> None:
        super().__init__(group.name, said)
        self._group, self._lease_ms, self._dispatch = group, lease_ms, dispatch

    @property
    def cancel_event(self) -> AsyncEvent:
        """An event that is set together with `cancelled`."""
        # Few jobs need the event. `setdefault` is atomic, and each side writes before it reads the other's field.
        event: AsyncEvent = vars(self).setdefault("_cancel_event", AsyncEvent())
        if self.cancelled:
            event.set()
        return event

    @overload
    async def finish(self) -> None: ...

    @overload
    async def finish(
        self, *, when: Sequence[txn.Compare] = (), then: Sequence[txn.Operation] = (), deadline_s: float | None = None
    ) -> Transacted: ...

    async def finish(
        self,
        *,
        when: Sequence[txn.Compare] | None = None,
        then: Sequence[txn.Operation] | None = None,
        deadline_s: float | None = None,
    ) -> Transacted | None:
        """Applies `then` and finishes the job in one transaction, so that the writes take effect once. Without
        arguments, this is `ack`.

        If a compare in `when` does not hold, `succeeded` is False and the job is unfinished. A return of the handler
        then fails the attempt, as it does after an error of this call.
        """
        if when is None and then is None and deadline_s is None:
            await self._send("ack")
            return None
        operations = [*(then or ()), txn.ack(self)]
        done = await self._group.keyspace.transact(when=when or (), then=operations, deadline_s=deadline_s)
        if done.succeeded:
            self._has_result = True
        return done

    async def ack(self) -> None:
        """Finishes the job. It is no error if the job was finished before."""
        await self._send("ack")

    async def renew(self) -> None:
        """Begins the lease anew. A worker does this itself."""
        await self._send("renew")

    async def release(self) -> None:
        """Gives the job back at once, without counting the attempt."""
        await self._send("release")

    async def snooze(self, delay_s: float) -> None:
        """Makes the job wait for up to 30 days, without counting the attempt."""
        await self._send("snooze", delay_ms=delay_ms(delay_s))

    async def fail(self, error: str | BaseException, *, delay_s: float | None = None) -> None:
        """Ends the attempt. `delay_s` replaces the backoff."""
        delay = {} if delay_s is None else {"delay_ms": delay_ms(delay_s)}
        if self._dispatch is not None and not delay:
            with self._dispatch.lock:
                delay = self._dispatch.backoff(self)
        await self._send("fail", error=error_text(error), **delay)

    async def reject(self, error: str | BaseException) -> None:
        """Makes the job dead, whatever attempts it has left."""
        await self._send("reject", error=error_text(error))

    async def _send(self, action: Action, **more: object) -> None:
        document = {**result_json(self, action), **more}
        if action != "renew":
            self._unconfirmed = action
        if (dispatch := self._dispatch) is not None:
            waiter = AsyncWakeup()
            with dispatch.lock:
                result = None if dispatch.is_over else dispatch.submit(self, document, waiter, time.monotonic())
            if result is not None:
                await waiter.wait()
                if result.failure is not None:
                    raise result.failure
                return
        keyspace, alone = self._group.keyspace, {"lease_ms": self._lease_ms, "results": [document]}
        request = work_request(self._group.path, alone, lambda said: said.json["results"][0])
        if failure := refusal(self, action, await keyspace.client.call(request)):
            raise failure

    def _on_cancelled(self) -> None:
        super()._on_cancelled()
        if (event := vars(self).get("_cancel_event")) is not None:
            event.set()
