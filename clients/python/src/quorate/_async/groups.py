"""Consumer groups, and the consumers that poll and commit for them."""

from __future__ import annotations

import time
import uuid
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from .. import txn
from .._process import PerProcess
from .._receipt import Receipt
from .._request import Request, as_json, milliseconds, segment
from .._results import Transacted
from .._streams import Delivery, GroupInfo, Record, group_info, partial_header, polled

if TYPE_CHECKING:
    from .keyspace import AsyncKeyspace


class AsyncGroup:
    """A handle for one consumer group. The first delivery or commit creates the group."""

    def __init__(self, keyspace: AsyncKeyspace, name: str) -> None:
        self.keyspace, self.name = keyspace, name
        self.path = f"{keyspace.path}/groups/{segment(name)}"

    def consumer(self, stream: str, *, member: str | None = None, lease_s: float = 30.0) -> AsyncConsumer:
        """Returns a member of the group. A restarted process with the same `member` need not wait for its old lease."""
        return AsyncConsumer(self, stream, member, lease_s)

    async def describe(self, *, read: str | None = None, partial: bool = False) -> GroupInfo:
        """Returns the committed offset, lag and owner of each partition.

        With `partial`, a shard without a leader is no error, and `unavailable` names its partitions.
        """
        request = Request(
            "GET",
            self.path,
            lambda answer: group_info(answer.json, answer.receipt),
            params={"read": read},
            headers=partial_header(partial),
        )
        return await self.keyspace.client.call(request)

    async def set_offsets(
        self, stream: str, offsets: Mapping[int, int], *, backwards: bool = False, idempotency_key: str | None = None
    ) -> Receipt:
        """Sets the next offset of each given partition, and ends its lease. Only `backwards` allows lower offsets."""
        listed = [{"stream": stream, "partition": partition, "next": offset} for partition, offset in offsets.items()]
        request = Request(
            "PUT",
            f"{self.path}/offsets",
            lambda answer: answer.receipt,
            headers=self.keyspace.write_headers(),
            body=as_json({"offsets": listed, "backwards": backwards}),
            changes=True,
            keyed=True,
            idempotency_key=idempotency_key,
        )
        return await self.keyspace.client.call(request)

    async def delete(self, *, idempotency_key: str | None = None) -> Receipt:
        """Deletes the group with its committed offsets."""
        request = Request(
            "DELETE",
            self.path,
            lambda answer: answer.receipt,
            headers=self.keyspace.write_headers(),
            changes=True,
            keyed=True,
            idempotency_key=idempotency_key,
        )
        return await self.keyspace.client.call(request)


class AsyncConsumer:
    """A member of a group, which processes one delivery at a time. Concurrent tasks need a consumer each.

    A poll leases one partition for `lease_s`. The client does not renew the lease in the background, so the records
    of a stuck consumer go to another member. `commit`, `retry` and `renew` then raise `FencedError`.
    """

    def __init__(self, group: AsyncGroup, stream: str, member: str | None, lease_s: float) -> None:
        self.group, self.stream, self._member, self.lease_s = group, stream, member, lease_s
        self._automatic_member = PerProcess(uuid.uuid4)

    @property
    def member(self) -> str:
        """The member's name. An automatic name differs in each process, since equal names get the same records."""
        return self._member or str(self._automatic_member.get())

    @member.setter
    def member(self, name: str) -> None:
        self._member = name

    async def poll(
        self, *, limit: int = 100, wait_s: float = 5.0, deadline_s: float | None = None, partial: bool = False
    ) -> Delivery | None:
        """Returns records of one partition, or None if none are available within `wait_s`, at most 60 s.

        A poll before the commit returns the same records again, and counts as another attempt. While a shard has no
        leader, the other shards deliver. A poll without records then raises an error, unless `partial` is set.
        """
        client, wait_ms, began = self.group.keyspace.client, milliseconds(wait_s), time.monotonic()
        deadline = client.deadline(deadline_s)
        deadline.at += wait_s
        while True:
            times = {"wait_ms": wait_ms, "lease_ms": milliseconds(self.lease_s)}
            request = Request(
                "POST",
                f"{self.group.path}/poll",
                polled,
                headers=partial_header(partial),
                body=as_json({"stream": self.stream, "member": self.member, "max": limit, **times}),
                changes=True,
                repeatable=True,
                wait_s=max(0, wait_ms) / 1000,
            )
            delivery, more = await client.call(request, deadline_s=deadline_s)
            if not more:
                return delivery
            wait_ms = max(0, milliseconds(began + wait_s - time.monotonic()))
            deadline_s = deadline.for_next_request() - wait_ms / 1000

    async def commit(self, delivery: Delivery, *, through: Record | None = None) -> Receipt:
        """Commits the records, and ends the lease. With `through`, the records after that record stay leased."""
        offset = delivery.next if through is None or through == delivery.records[-1] else through.offset + 1
        return await self._settle(delivery, next=offset)

    async def retry(self, delivery: Delivery, *, after_s: float = 0.0) -> Receipt:
        """Ends the lease. The uncommitted records are delivered again after a pause, and their partition waits."""
        return await self._settle(delivery, retry_in_ms=milliseconds(after_s))

    async def renew(self, delivery: Delivery) -> Receipt:
        """Restarts the lease, for work that takes longer than `lease_s`."""
        return await self._settle(delivery)

    async def transact(
        self,
        delivery: Delivery,
        *,
        when: Sequence[txn.Compare] = (),
        then: Sequence[txn.Operation] = (),
        idempotency_key: str | None = None,
        deadline_s: float | None = None,
    ) -> Transacted:
        """Applies `then` and commits the records in one transaction, so that their effect happens exactly once.

        If `succeeded` is False, nothing changed: the offset had moved, or a compare in `when` did not hold. Poll again
        in that case, and after any error.
        """
        at = (self.group.name, delivery.stream, delivery.partition)
        return await self.group.keyspace.transact(
            when=[*when, txn.committed_offset(*at, delivery.committed)],
            then=[*then, txn.commit_offset(*at, delivery.next, stream_id=delivery.stream_id)],
            idempotency_key=idempotency_key,
            deadline_s=deadline_s,
        )

    async def _settle(self, delivery: Delivery, **change: int) -> Receipt:
        lease = {"stream": delivery.stream, "partition": delivery.partition, "token": delivery.token}
        request = Request(
            "POST",
            f"{self.group.path}/commit",
            lambda answer: answer.receipt,
            headers=self.group.keyspace.write_headers(),
            body=as_json({**lease, **change}),
            changes=True,
            repeatable=True,
        )
        return await self.group.keyspace.client.call(request)
