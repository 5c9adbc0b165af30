"""Lets the calls of one turn of the event loop share a request, which must be safe to repeat."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from quorate._models.errors import InvalidArgumentError

CALLS_MAX = 100
"""Most calls of one request. The end of one run lets all the waits of its request ask again."""
DOCUMENT_BYTES_MAX = 16 * 1024
"""Largest document that shares a request, which then stays below 2 MiB."""


class Sharing[T]:
    """Sends each call alone, since threads have no common turn."""

    def __init__(self, send: Callable[[Sequence[bytes]], T]) -> None:
        self._send = send

    def ask(self, document: bytes) -> tuple[T, int]:
        """Returns the response, and the place of the document in its request."""
        return self._send([document]), 0


class _Batch[T]:
    def __init__(self, send: Callable[[Sequence[bytes]], Awaitable[T]]) -> None:
        self.documents: list[bytes] = []
        self.is_open, self.callers = True, 0
        self.task = asyncio.create_task(self._run(send), name="quorate-shared")
        # The failure of an abandoned request is not worth a log entry.
        self.task.add_done_callback(lambda task: task.cancelled() or task.exception())

    async def _run(self, send: Callable[[Sequence[bytes]], Awaitable[T]]) -> T:
        await asyncio.sleep(0)
        self.is_open = False
        return await send(self.documents)

    def has_room(self) -> bool:
        is_here = self.task.get_loop() is asyncio.get_running_loop()
        return self.is_open and len(self.documents) < CALLS_MAX and is_here and not self.task.done()


class AsyncSharing[T]:
    """Like `Sharing`, but for tasks. A request ends once all its calls are cancelled."""

    def __init__(self, send: Callable[[Sequence[bytes]], Awaitable[T]]) -> None:
        self._send = send
        self._batch: _Batch[T] | None = None

    async def ask(self, document: bytes) -> tuple[T, int]:
        """Returns the response, and the place of the document in its request."""
        if len(document) <= DOCUMENT_BYTES_MAX:
            if self._batch is None or not self._batch.has_room():
                self._batch = _Batch(self._send)
            batch, place = self._batch, len(self._batch.documents)
            batch.documents.append(document)
            batch.callers += 1
            try:
                await asyncio.wait([batch.task])
                return batch.task.result(), place
            except InvalidArgumentError as refusal:
                # The mistake of one call must not fail the other calls.
                if len(batch.documents) == 1 or refusal.applied != "not_applied":
                    raise
            finally:
                batch.callers -= 1
                if not batch.callers:
                    batch.is_open = False
                    batch.task.cancel()
        return await self._send([document]), 0
