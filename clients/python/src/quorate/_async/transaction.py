"""A transaction as a function. Its reads become compares, and its writes wait in memory. The commit applies the writes
only if all reads are still true, so the function takes effect as if it had run at that instant.
"""

from __future__ import annotations

import contextlib
import inspect
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

from .. import txn
from .._bytes import Bytes, given_base64, to_bytes, to_text
from .._errors import Problem, QuorateError, at_least, error, invalid
from .._receipt import Receipt
from .._request import Request, as_json
from .._results import Item
from .._runtime import async_pause
from .._streams import NewRecord

if TYPE_CHECKING:
    from .keyspace import AsyncKeyspace

T = TypeVar("T")
COMPARES_MAX = 1024
"""Most compares that a node accepts in one transaction."""


class AsyncTransaction:
    """One run of the function of `keyspace.transaction`. Reads see the run's own writes, whose revisions are 0."""

    def __init__(self, keyspace: AsyncKeyspace) -> None:
        self._keyspace, self._has_ended = keyspace, False
        self._failure: QuorateError | None = None
        self._reads: dict[bytes, Item] = {}
        self._listed: set[bytes] = set()
        self._guards: list[txn.Compare] = []
        self._writes: dict[bytes, tuple[Item, txn.Operation]] = {}
        self._appends: list[txn.Operation] = []

    async def get(self, key: Bytes) -> Item:
        """Reads a key. If the key does not exist, `value` is None."""
        self._check()
        if (name := to_bytes(key)) not in self._writes and name not in self._reads:
            with self._reading():
                entry = await self._keyspace.get(name, read="strong")
                _check_final(entry.receipt)
            self._note(entry)
        return self._item(name)

    async def list(self, prefix: Bytes = "") -> tuple[Item, ...]:
        """Reads the keys with a prefix in order, at most 511. A key that another client adds is a conflict too."""
        self._check()
        gap_start = start = to_bytes(prefix)
        cursor = None
        while start not in self._listed:
            with self._reading():
                page = await self._keyspace.list(start, read="strong", cursor=cursor, snapshot=False)
                _check_final(page.receipt)
            # Shards count their revisions separately, so only a compare of each gap finds every new key.
            for item in page.items:
                self._guard_gap(gap_start, to_bytes(item.key))
                self._note(item)
                gap_start = to_bytes(item.key) + b"\0"
            if (cursor := page.next) is None:
                stem = start.rstrip(b"\xff")
                self._guard_gap(gap_start, stem and stem[:-1] + bytes([stem[-1] + 1]))
                self._listed.add(start)
        names = sorted(name for name in {*self._reads, *self._writes} if name.startswith(start))
        return tuple(item for item in map(self._item, names) if item.exists)

    def put(self, key: Bytes, value: Bytes, *, ttl_s: float | None = None) -> None:
        """Sets a key at the commit. With `ttl_s`, the key is deleted after that time."""
        content = to_bytes(value)
        self._write(to_bytes(key), content, txn.put(key, content, ttl_s=ttl_s))

    def delete(self, key: Bytes) -> None:
        """Removes a key at the commit."""
        self._write(to_bytes(key), None, txn.delete(key))

    def append(self, stream: str, record: NewRecord | Bytes) -> None:
        """Appends a record to a stream at the commit."""
        self._check()
        self._appends.append(txn.append(stream, record))

    @contextlib.contextmanager
    def _reading(self) -> Iterator[None]:
        """A failed read has no guard, so it fails the run even if the function catches the error."""
        try:
            yield
        except QuorateError as failure:
            self._failure = failure
            raise

    def _item(self, name: bytes) -> Item:
        return self._writes[name][0] if name in self._writes else self._reads[name]

    def _write(self, name: bytes, value: bytes | None, operation: txn.Operation) -> None:
        self._check()
        self._writes[name] = (
            Item(key=to_text(name), value=value, create_revision=0, mod_revision=0, version=0),
            operation,
        )

    def _note(self, item: Item) -> None:
        if self._reads.setdefault(to_bytes(item.key), item) is item:
            self._guards.append(txn.unchanged(item.key, item.mod_revision))
        self._check()

    def _guard_gap(self, start: bytes, end: bytes) -> None:
        self._guards.append(txn.Compare({**txn.absent(start), **given_base64("range_end", end)}))

    def _check(self) -> None:
        if self._has_ended:
            raise invalid("the transaction's function has returned", "use the transaction only in the function")
        if self._failure is not None:
            raise self._failure
        if len(self._guards) > COMPARES_MAX:
            advice = "read fewer keys: a get needs one compare, and a listed key two"
            raise invalid(f"the transaction's reads need more than {COMPARES_MAX} compares", advice)

    async def _commit(self, *, may_write: bool) -> bool:
        """Returns whether the reads still held."""
        self._check()
        self._has_ended = True
        writes = [*(operation for _, operation in self._writes.values()), *self._appends] if may_write else []
        if not writes:
            return len(self._guards) <= 1 or await self._guards_hold()
        try:
            done = await self._keyspace.transact(when=self._guards, then=writes)
        except QuorateError as failure:
            # The idempotency key is of no use to the caller, since another run may write other values.
            problem = replace(failure.problem, idempotency_key=None)
            if problem.applied != "not_applied":
                advice = "read the keys before you call again: the function took effect at most once"
                problem = replace(problem, retry_safe=False, next_step=advice)
            raise error(problem) from None
        return done.succeeded

    async def _guards_hold(self) -> bool:
        path, body = f"{self._keyspace.path}/txn", as_json(txn.document(self._guards, (), ()))
        request = Request("POST", path, lambda answer: bool(answer.json["succeeded"]), {"read": "strong"}, body=body)
        return await self._keyspace.client.call(request)


async def run_transaction(
    keyspace: AsyncKeyspace, function: Callable[[AsyncTransaction], Awaitable[T]], retry_s: float
) -> T:
    """Runs the function until its reads hold at its commit."""
    until, runs = time.monotonic() + at_least(0, "retry_s", retry_s), 0
    while True:
        transaction, runs = AsyncTransaction(keyspace), runs + 1
        try:
            result = await function(transaction)
        except Exception:
            # An exception may come from reads that never held together, so it counts only if they still hold.
            if transaction._failure or await transaction._commit(may_write=False):
                raise
        else:
            if inspect.iscoroutine(result):
                result.close()
                raise invalid("the function returned a coroutine, which did not run", "use the client for asyncio")
            if await transaction._commit(may_write=True):
                return result
        finally:
            transaction._has_ended = True
        pause_s = keyspace.client.pause_s(runs)
        if time.monotonic() + pause_s >= until:
            detail = f"other writes changed the transaction's reads in each of {runs} runs"
            raise error(
                Problem("CONFLICT", "not_applied", detail, "try again, or read fewer keys that change often", True)
            )
        await async_pause(pause_s)


def _check_final(receipt: Receipt) -> None:
    if receipt.delivered != "linearizable":
        raise invalid(f"a transaction cannot guard a {receipt.delivered} read", "try again once a majority responds")
