"""Streams: ordered logs of records, in partitions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal

from .._bytes import Bytes
from .._errors import Problem, error
from .._receipt import Receipt
from .._request import Answer, Request, as_json, milliseconds, segment
from .._streams import (
    Appended,
    NewRecord,
    Record,
    RecordPage,
    StreamInfo,
    Trimmed,
    appended,
    partial_header,
    record_json,
    record_page,
    stream_info,
)

if TYPE_CHECKING:
    from .keyspace import Keyspace

FOLLOW_WAIT_S = 5.0
"""Wait of each read that follows a partition. It bounds the time for which a failed node goes unnoticed."""
Start = int | Literal["earliest", "latest"] | datetime
"""An offset, an end of the partition, or the first record with at least this timestamp."""


class Stream:
    """A handle for one stream. Each append has an idempotency key, so a retry appends nothing twice."""

    def __init__(self, keyspace: Keyspace, name: str) -> None:
        self.keyspace, self.name = keyspace, name
        self._path = f"{keyspace.path}/streams/{segment(name)}"

    def create(self, contract: Mapping[str, Any] | None = None) -> StreamInfo:
        """Creates the stream. `contract` has the fields that differ from their defaults.

        The call also succeeds if the stream exists with an equal contract. With another contract it is a conflict.
        """
        request = Request(
            "PUT",
            self._path,
            _info,
            headers=self.keyspace.write_headers(),
            body=as_json(dict(contract or {})),
            changes=True,
            repeatable=True,
        )
        return self.keyspace.client.call(request)

    def describe(self, *, read: str | None = None, partial: bool = False) -> StreamInfo:
        """Returns the contract, and the offsets and size of each partition.

        With `partial`, a shard without a leader is no error, and `unavailable` names its partitions.
        """
        request = Request("GET", self._path, _info, params={"read": read}, headers=partial_header(partial))
        return self.keyspace.client.call(request)

    def alter(
        self, changes: Mapping[str, Any], *, if_version: int | None = None, idempotency_key: str | None = None
    ) -> StreamInfo:
        """Changes fields of the contract. With `if_version`, it does so only if the contract has that version."""
        request = Request(
            "PATCH",
            self._path,
            _info,
            headers=self._condition(if_version),
            body=as_json(dict(changes)),
            changes=True,
            keyed=True,
            idempotency_key=idempotency_key,
        )
        return self.keyspace.client.call(request)

    def delete(self, *, if_version: int | None = None, idempotency_key: str | None = None) -> Receipt:
        """Deletes the stream with its records and committed offsets."""
        request = Request(
            "DELETE",
            self._path,
            lambda answer: answer.receipt,
            headers=self._condition(if_version),
            changes=True,
            keyed=True,
            idempotency_key=idempotency_key,
        )
        return self.keyspace.client.call(request)

    def trim(self, partition: int = 0, *, before: int) -> Trimmed:
        """Removes the records below an offset."""
        request = Request(
            "POST",
            f"{self._path}/trim",
            lambda answer: Trimmed(answer.json["start"], answer.receipt),
            headers=self.keyspace.write_headers(),
            body=as_json({"partition": partition, "before": before}),
            changes=True,
            repeatable=True,
        )
        return self.keyspace.client.call(request)

    def append(
        self, record: NewRecord | Bytes, *, idempotency_key: str | None = None, deadline_s: float | None = None
    ) -> Appended:
        """Appends a record, or a value without a key."""
        (position,) = self.append_many([record], idempotency_key=idempotency_key, deadline_s=deadline_s)
        return position

    def append_many(
        self,
        records: Sequence[NewRecord | Bytes],
        *,
        idempotency_key: str | None = None,
        deadline_s: float | None = None,
    ) -> tuple[Appended, ...]:
        """Appends up to 256 records, all or none. Each result has the place of its record."""
        request = Request(
            "POST",
            f"{self._path}/records/batch",
            appended,
            headers=self.keyspace.write_headers(),
            body=as_json({"records": list(map(record_json, records))}),
            changes=True,
            keyed=True,
            idempotency_key=idempotency_key,
        )
        return self.keyspace.client.call(request, deadline_s=deadline_s)

    def read(
        self,
        partition: int = 0,
        *,
        start: Start = "earliest",
        limit: int = 100,
        wait_s: float = 0.0,
        read: str | None = None,
        deadline_s: float | None = None,
    ) -> RecordPage:
        """Returns one page of records. At the end of the partition it waits for up to `wait_s`, at most 60 s.

        An offset below the log start offset raises `CompactedError`.
        """
        request = Request(
            "GET",
            f"{self._path}/records",
            record_page,
            params={
                "partition": partition,
                "from": f"time:{milliseconds(start.timestamp())}" if isinstance(start, datetime) else start,
                "max": limit,
                "wait_ms": milliseconds(wait_s),
                "read": read,
            },
            wait_s=wait_s,
        )
        return self.keyspace.client.call(request, deadline_s=deadline_s)

    def scan(
        self, partition: int = 0, *, start: Start = "earliest", follow: bool = False, read: str | None = None
    ) -> Iterator[Record]:
        """Iterates over a partition's records, once each and in order. With `follow` it then waits for new records.

        After a temporary error, continue at the last record's offset plus one.
        """
        # The first read does not wait: its retry would otherwise skip records by resolving "latest" again.
        page = self.read(partition, start=start, read=read)
        end, stream_id = page.high_watermark, page.stream_id
        while page.stream_id == stream_id:
            for record in page.records:
                yield record
            # Reads make no progress at an open Kafka transaction.
            if not follow and (page.next >= end or page.next == start):
                return
            start = page.next
            page = self.read(partition, start=start, wait_s=FOLLOW_WAIT_S if follow else 0.0, read=read)
        detail = f"stream {self.name!r} was deleted and created again"
        raise error(Problem("STREAM_NOT_FOUND", "not_applied", detail, "read the new stream from earliest", False))

    def _condition(self, version: int | None) -> dict[str, str | None]:
        return {**self.keyspace.write_headers(), "if-match": None if version is None else f'"{version}"'}


def _info(answer: Answer) -> StreamInfo:
    return stream_info(answer.json, answer.receipt)
