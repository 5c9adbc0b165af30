"""A transaction as a function. Its reads become compares, and its writes wait in memory. The commit applies the writes
only if all reads are still true, so the function takes effect as if it had run at that instant.
"""

import contextlib
import math
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from quorate import txn
from quorate._models.bytes import Bytes, given_base64, to_bytes, to_text
from quorate._models.delayed import IfWaiting
from quorate._models.errors import (
    InvalidArgumentError,
    QuorateError,
    at_least,
    error,
    flag,
    invalid,
    several,
    whole,
    wrong_type,
)
from quorate._models.footprint import Footprint, KeyRange
from quorate._models.receipt import Receipt
from quorate._models.request import Answer, Request, as_json
from quorate._models.results import Item, item, lease_id
from quorate._models.runs import NamedFunction, function_name
from quorate._models.streams import Delivery, NewRecord

from .groups import Consumer
from .jobs import Job
from .keys import PAGE_KEYS_MAX, Keys
from .leases import Lease

COMPARES_MAX = 1024
"""Most compares or operations that a node accepts in one transaction."""
RANGE_KEYS_MAX = 100_000
"""Most keys that a node compares in ranges."""


@dataclass(frozen=True, slots=True)
class _Replacement:
    """A put, or without a value a delete."""

    value: bytes | None
    ttl_s: float | None = None
    keep_ttl: bool = False
    lease: str | None = None


class Transaction:
    """One run of the function of `keyspace.transaction`. Reads see the run's own writes, whose revisions are 0."""

    def __init__(
        self, keyspace: Keys, admitted: Callable[[Footprint], contextlib.AbstractContextManager[None]]
    ) -> None:
        self.value: Any = None
        """In the undo of a durable function's transaction: the value of the undone step."""
        self._keyspace = keyspace
        self._admitted = admitted
        self._has_ended = False
        self._failure: QuorateError | None = None
        self._requests = 0
        self._reads: dict[bytes, Item] = {}
        self._listed: list[KeyRange] = []
        self._guards: list[txn.Compare] = []
        self._offset_guards: list[txn.Compare] = []
        self._writes: dict[bytes, _Replacement | int] = {}
        """The change of each key. A number is an increment."""
        self._on_streams: list[txn.Operation] = []

    def get(self, key: Bytes) -> Item:
        """Reads a key. If the key does not exist, `value` is None."""
        self._check()
        if not self._knows(name := to_bytes(key)):
            self._load(name)
        return self._item(name)

    def get_many(self, keys: Sequence[Bytes]) -> tuple[Item, ...]:
        """Reads keys in one request, or in several beyond 4 MiB. Each result has the place of its key."""
        self._check()
        names = [to_bytes(key) for key in several("keys", keys)]
        self._load_many([name for name in dict.fromkeys(names) if not self._knows(name)])
        return tuple(map(self._item, names))

    def expiry(self, key: Bytes) -> float | None:
        """Like the keyspace's `expiry`. It sees the run's own writes, and fails after a put with `ttl_s` or `lease`."""
        self._check()
        if isinstance(write := self._writes.get(name := to_bytes(key)), _Replacement) and not write.keep_ttl:
            if write.ttl_s is None and write.lease is None:
                return None
            detail = "the expiry of the function's own put is not known before the commit"
            raise invalid(detail, "read the expiry before the put")
        if name not in self._reads:
            self._load(name)
        with self._reading(Footprint({name})):
            return self._keyspace.expiry(name, read="strong")

    def list(
        self,
        prefix: Bytes = "",
        *,
        start: Bytes | None = None,
        end: Bytes | None = None,
        limit: int | None = None,
        descending: bool = False,
    ) -> tuple[Item, ...]:
        """Reads the keys with a prefix in order, from `start` and below `end`. A key that another client adds is a
        conflict too, unless it is beyond the `limit`.
        """
        self._check()
        flag("descending", descending)
        keys = KeyRange.of(prefix, start, end)
        count = math.inf if limit is None else at_least(1, "limit", whole("limit", limit))
        if not keys.is_empty and not any(listed.covers(keys) for listed in self._listed):
            deleted = sum(write == _Replacement(None) for name, write in self._writes.items() if name in keys)
            keys = self._load_range(prefix, keys, count + deleted, descending)
        names = sorted((name for name in {*self._reads, *self._writes} if name in keys), reverse=descending)
        return tuple(found for found in map(self._item, names) if found.exists)[:limit]

    def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        ttl_s: float | None = None,
        keep_ttl: bool = False,
        lease: Lease | str | None = None,
    ) -> None:
        """Sets a key at the commit. With `ttl_s` or `lease`, the key is deleted after that time, or with that lease.
        With `keep_ttl`, it keeps its expiry or lease.
        """
        self._check()
        name, write = to_bytes(key), _Replacement(to_bytes(value), ttl_s, keep_ttl, lease_id(lease))
        _operation(name, write)  # An invalid argument fails here, and not at the commit.
        if keep_ttl and isinstance(earlier := self._writes.get(name), _Replacement):
            write = replace(earlier, value=write.value)
        self._writes[name] = write

    def increment(self, key: Bytes, by: int = 1) -> None:
        """Adds to a key's decimal number at the commit. That causes no conflict, unless the run reads the key too."""
        self._check()
        earlier, by = self._writes.get(name := to_bytes(key), 0), whole("by", by)
        if isinstance(earlier, int):
            self._writes[name] = whole("the sum", earlier + by)
        else:
            self._writes[name] = replace(earlier, value=_added(earlier.value, by))

    def delete(self, key: Bytes) -> None:
        """Removes a key at the commit."""
        self._check()
        self._writes[to_bytes(key)] = _Replacement(None)

    def append(self, stream: str, record: NewRecord | Bytes) -> None:
        """Appends a record to a stream at the commit."""
        self._check()
        self._on_streams.append(txn.append(stream, record))

    def put_delayed(self, stream: str, name: str, record: NewRecord, *, if_waiting: IfWaiting = "replace") -> None:
        """Stores a record with `delay_s` or `deliver_at_ms` under a name at the commit."""
        self._check()
        self._on_streams.append(txn.put_delayed(stream, name, record, if_waiting=if_waiting))

    def move_delayed(
        self, stream: str, delayed_id: str, *, deliver_at_ms: int | None = None, delay_s: float | None = None
    ) -> None:
        """Gives a delayed record another time at the commit, if it still waits."""
        self._check()
        self._on_streams.append(txn.move_delayed(stream, delayed_id, deliver_at_ms=deliver_at_ms, delay_s=delay_s))

    def cancel_delayed(self, stream: str, delayed_id: str) -> None:
        """Removes a delayed record at the commit, if it still waits."""
        self._check()
        self._on_streams.append(txn.cancel_delayed(stream, delayed_id))

    def put_schedule(
        self,
        stream: str,
        name: str,
        record: NewRecord | Bytes,
        *,
        every_s: float | None = None,
        cron: str | None = None,
        zone: str | None = None,
    ) -> None:
        """Creates or replaces a schedule at the commit."""
        self._check()
        self._on_streams.append(txn.put_schedule(stream, name, record, every_s=every_s, cron=cron, zone=zone))

    def delete_schedule(self, stream: str, name: str) -> None:
        """Removes a schedule at the commit, if it exists."""
        self._check()
        self._on_streams.append(txn.delete_schedule(stream, name))

    def start(self, function: NamedFunction | str, id: str, input: object = None, *, key: str | None = None) -> None:
        """Starts a run of a durable function at the commit, unless a run with this ID exists."""
        self._check()
        self._on_streams.append(txn.start(function_name(function, self._keyspace.name), id, input, key=key))

    def commit_delivery(self, consumer: Consumer, delivery: Delivery) -> None:
        """Commits polled records with the function's writes, so that they take effect exactly once. If the group's
        offset has moved since the poll, the transaction raises `ConflictError`.
        """
        self._check()
        if not isinstance(consumer, Consumer):
            raise wrong_type(consumer, "a consumer", "pass the consumer that has polled")
        if not isinstance(delivery, Delivery):
            raise wrong_type(delivery, "a Delivery", "commit only if the poll has returned a delivery")
        if consumer.group.keyspace.name != self._keyspace.name:
            raise invalid("the consumer belongs to another keyspace", "run the function in the consumer's keyspace")
        at = (consumer.group.name, delivery.stream, delivery.partition)
        self._offset_guards.append(txn.committed_offset(*at, delivery.committed))
        self._on_streams.append(txn.commit_offset(*at, delivery.next, stream_id=delivery.stream_id))

    def ack(self, job: Job) -> None:
        """Finishes a job with the function's writes, so that they take effect once. If the job is finished, or has a
        newer token, the transaction raises `FencedError`.
        """
        self._check()
        if isinstance(job, Job) and job._group.keyspace.name != self._keyspace.name:
            raise invalid("the job belongs to another keyspace", "run the function in the job's keyspace")
        self._on_streams.append(txn.ack(job))

    @contextlib.contextmanager
    def _reading(self, reads: Footprint) -> Iterator[None]:
        """A failed read has no guard, so it fails the run even if the function catches the error."""
        self._requests += 1
        try:
            with self._admitted(reads):
                yield
        except QuorateError as failure:
            if failure.problem.reason == "leaderless":
                advice = "run the function in a keyspace with replication = raft"
                self._failure = error(replace(failure.problem, next_step=advice))
                raise self._failure from None
            self._failure = failure
            raise

    def _load(self, name: bytes) -> None:
        with self._reading(Footprint({name})):
            entry = self._keyspace.get(name, read="strong")
            _check_final(entry.receipt)
        self._note(entry)

    def _load_many(self, names: Sequence[bytes]) -> None:
        """A node's refusal of a large read has no reason of its own, so each refused chunk is halved."""
        size = COMPARES_MAX
        while chunk := names[:size]:
            body = as_json(txn.document((), [*map(txn.get, chunk)], ()))
            request = Request(
                "POST", f"{self._keyspace.path}/txn", partial(_gets, chunk), {"read": "strong"}, body=body
            )
            with self._reading(Footprint(set(chunk))):
                try:
                    items = self._keyspace.client.call(request)
                except InvalidArgumentError:
                    if (size := len(chunk) // 2) == 0:
                        raise
                    continue
            for found in items:
                self._note(found)
            names = names[size:]

    def _load_range(self, prefix: Bytes, keys: KeyRange, count: float, descending: bool) -> KeyRange:
        """Reads up to `count` keys. Returns the part of the range that is then known and guarded."""
        bounds = {"prefix": to_bytes(prefix), "start": keys.start or None, "end": keys.end or None}
        options = {"values": "true", "read": "strong", "descending": "true" if descending else None}
        items: list[Item] = []
        digest, cursor = "0", None
        while len(items) < count:
            page = {"limit": int(min(PAGE_KEYS_MAX, count - len(items))), "cursor": cursor}
            request = Request(
                "GET", f"{self._keyspace.path}/keys", _page, {**bounds, **options, **page}, {"quorate-digest": digest}
            )
            with self._reading(Footprint(ranges=[keys])):
                found, cursor, digest = self._keyspace.client.call(request)
                items += found
                if len(items) > RANGE_KEYS_MAX:
                    detail = f"a transaction cannot guard more than {RANGE_KEYS_MAX} keys"
                    raise invalid(detail, "pass bounds or a limit")
            if cursor is None:
                break
        if len(items) >= count:
            last = to_bytes(items[-1].key)
            keys = KeyRange(last, keys.end) if descending else KeyRange(keys.start, last + b"\0")
        self._guards.append(_unchanged_range(keys, digest))
        for listed in items:
            self._reads.setdefault(to_bytes(listed.key), listed)
        self._listed.append(keys)
        self._check()
        return keys

    def _knows(self, name: bytes) -> bool:
        return name in self._reads or isinstance(self._writes.get(name), _Replacement)

    def _item(self, name: bytes) -> Item:
        if (write := self._writes.get(name)) is None:
            return self._reads[name]
        stored = self._reads[name].value if name in self._reads else None
        value = _added(stored, write) if isinstance(write, int) else write.value
        return Item(key=to_text(name), value=value, create_revision=0, mod_revision=0, version=0)

    def _note(self, found: Item) -> None:
        if self._reads.setdefault(to_bytes(found.key), found) is found:
            self._guards.append(txn.unchanged(found.key, found.mod_revision))
        self._check()

    def _check(self) -> None:
        if self._has_ended:
            raise invalid("the transaction's function has returned", "use the transaction only in the function")
        if self._failure is None and len(self._guards) > COMPARES_MAX:
            advice = "read fewer keys, or list them: a list needs only one compare"
            self._failure = invalid(f"the transaction's reads need more than {COMPARES_MAX} compares", advice)
        if self._failure is not None:
            raise self._failure

    def _operations(self) -> Sequence[txn.Operation]:
        return [*map(_operation, self._writes, self._writes.values(), strict=True), *self._on_streams]

    def _footprint(self) -> Footprint:
        return Footprint(set(self._reads), self._listed, set(self._writes))


def _operation(name: bytes, write: _Replacement | int) -> txn.Operation:
    if isinstance(write, int):
        return txn.increment(name, write)
    if write.value is None:
        return txn.delete(name)
    return txn.put(name, write.value, lease=write.lease, ttl_s=write.ttl_s, keep_ttl=write.keep_ttl)


def _added(value: bytes | None, by: int) -> bytes:
    if not (number := re.fullmatch(rb"(-?)0*(\d{1,19})", b"0" if value is None else value)):
        raise invalid("an incremented key has no decimal number of 64 bits", "put such a number, or use another key")
    return b"%d" % whole("the sum", int(number[1] + number[2]) + by)


def _unchanged_range(keys: KeyRange, digest: str) -> txn.Compare:
    bounds = {**given_base64("key", keys.start), **given_base64("range_end", keys.end)}
    return txn.Compare({**bounds, "target": "digest", "result": "equal", "value": digest})


def _gets(names: Sequence[bytes], answer: Answer) -> list[Item]:
    _check_final(answer.receipt)
    missing = {"create_revision": 0, "mod_revision": 0, "version": 0}
    results = zip(names, answer.json["responses"], strict=True)
    return [item({**given_base64("key", name), **(said["get"]["item"] or missing)}) for name, said in results]


def _page(answer: Answer) -> tuple[list[Item], str | None, str]:
    _check_final(answer.receipt)
    said = answer.json
    return list(map(item, said["items"])), said["next"], said["digest"]


def _check_final(receipt: Receipt) -> None:
    if receipt.delivered != "linearizable":
        raise invalid(f"a transaction cannot guard a {receipt.delivered} read", "try again once a majority responds")
