"""Consumer groups: the jobs of shared groups, and the consumers that poll and commit for ordered groups."""

import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from types import EllipsisType

from quorate import txn
from quorate._models.bytes import Bytes, given_base64
from quorate._models.errors import FencedError, QuorateError, invalid, several
from quorate._models.flow import (
    Flow,
    FlowLimit,
    JobKeyPage,
    JobRate,
    KeyCancelled,
    KeyLimits,
    WaitReason,
    flow_page,
    key_page,
    rate_json,
)
from quorate._models.jobs import (
    JobChanged,
    JobPage,
    JobQueues,
    JobState,
    LettersReturned,
    job_page,
    job_queues,
    new_take_id,
    process_name,
    result_json,
    stream_names,
    work_request,
)
from quorate._models.receipt import Receipt
from quorate._models.request import Answer, Request, as_json, milliseconds
from quorate._models.results import Transacted
from quorate._models.streams import Delivery, GroupInfo, Record, group_info, partial_header, polled
from quorate._runtime.background import Caller
from quorate._runtime.cleanup import Cleanup, is_cancellation
from quorate._runtime.process import PerProcess
from quorate._workers.members import MemberNames

from .jobs import Job, NamedGroup
from .worker import Worker


class Group(NamedGroup):
    """A handle for one consumer group. Its first use creates the group: `worker` and `take` a shared group, and a
    consumer an ordered group.
    """

    def consumer(self, stream: str, *, member: str | None = None, lease_s: float = 30.0) -> Consumer:
        """Returns a member of the group. A restarted process with the same `member` need not wait for its old lease."""
        return Consumer(self, stream, member, lease_s)

    def worker(
        self,
        *streams: str,
        member: str | None = None,
        lease_s: float = 30.0,
        time_limit_s: float = 1800.0,
        grace_s: float = 25.0,
        backoff: Callable[[int], float] | None = None,
        on_error: Callable[[BaseException, Job | None], object] | None = None,
    ) -> Worker:
        """Returns a worker for the jobs of these streams, and sends no request. The worker prefers the earlier streams,
        but asks a stream last after a snooze or a release of its job.

        The worker renews each lease after a third of `lease_s`, and fails a job after `time_limit_s`. A stop waits for
        the handlers for `grace_s`. `member` is the name in lists of jobs, by default the host and the process.

        `backoff` gets the number of a failed attempt, and returns the seconds until the next attempt. It replaces the
        contract's backoff. `on_error` gets the errors of jobs, and those of requests without a job. By default, they go
        to the logger `quorate.worker`. Neither function may block.
        """
        times = {"lease_s": lease_s, "time_limit_s": time_limit_s, "grace_s": grace_s}
        return Worker(self, streams, member=member, backoff=backoff, on_error=on_error, **times)

    def take(
        self,
        *streams: str,
        limit: int = 1,
        wait_s: float = 5.0,
        lease_s: float = 30.0,
        member: str | None = None,
        deadline_s: float | None = None,
    ) -> tuple[Job, ...]:
        """Takes up to `limit` jobs, or none if no job is ready within `wait_s`, at most 60 s. Without a worker, the
        caller renews and finishes each job.
        """
        lease_ms = milliseconds(lease_s)
        take = {"streams": stream_names(streams), "member": member or process_name(), "max": limit}
        document = {**take, "wait_ms": milliseconds(wait_s), "lease_ms": lease_ms, "take_id": new_take_id()}

        def taken(answer: Answer) -> tuple[Job, ...]:
            return tuple(Job(self, job, lease_ms) for job in answer.json["jobs"])

        def undo() -> None:
            # A repetition returns the jobs of the first request, and this one takes no others.
            again = {**document, "max": 0, "wait_ms": 0, "repeated": True}
            if jobs := client._give_back(work_request(self.path, again, taken)):
                results = {"lease_ms": lease_ms, "results": [result_json(job, "release") for job in jobs]}
                client._give_back(work_request(self.path, results, taken))

        client = self.keyspace.client
        try:
            return client.call(work_request(self.path, document, taken), deadline_s=deadline_s)
        except BaseException as ended:
            if is_cancellation(ended):
                Cleanup(undo).finish()
            raise

    def queues(self) -> JobQueues:
        """Counts the jobs of each stream by their state."""
        return self.keyspace.client.call(Request("GET", f"{self.path}/queues", job_queues))

    def jobs(self, stream: str, state: JobState, *, after: str | None = None, limit: int = 20) -> JobPage:
        """Returns a page of up to 100 jobs in one state. For the following page, pass `next` as `after`."""
        params = {"stream": stream, "state": state, "after": after}
        request = Request("GET", f"{self.path}/jobs", job_page, params={**params, "limit": limit})
        return self.keyspace.client.call(request)

    def run_job(self, stream: str, partition: int, offset: int) -> JobChanged:
        """Ends the wait of a retrying or dying job."""
        return self._change_job("run", stream, partition, offset)

    def cancel_job(self, stream: str, partition: int, offset: int) -> JobChanged:
        """Finishes a job in any state, and fences its worker."""
        return self._change_job("cancel", stream, partition, offset)

    def return_dead_letters(
        self, stream: str, partition: int | None = None, offset: int | None = None
    ) -> LettersReturned:
        """Lets one dead job of `stream` run again in this group, or without a position up to 1,000."""

        def returned(answer: Answer) -> LettersReturned:
            said = answer.json
            return LettersReturned(said["returned"], said["more"], answer.receipt)

        request = Request(
            "POST",
            f"{self.path}/jobs/return",
            returned,
            headers=self.keyspace.write_headers(),
            body=as_json({"stream": stream, "partition": partition, "offset": offset}),
            changes=True,
            repeatable=True,
        )
        return self.keyspace.client.call(request)

    def _change_job(self, change: str, stream: str, partition: int, offset: int) -> JobChanged:
        request = Request(
            "POST",
            f"{self.path}/jobs/{change}",
            lambda answer: JobChanged(answer.json["changed"], answer.receipt),
            headers=self.keyspace.write_headers(),
            body=as_json({"stream": stream, "partition": partition, "offset": offset}),
            changes=True,
            repeatable=True,
        )
        return self.keyspace.client.call(request)

    def limit(
        self,
        stream: str,
        *,
        key: Bytes | EllipsisType = ...,
        fair: bool | None = None,
        concurrency: int | None = None,
        rate: JobRate | str | None = None,
        key_concurrency: int | None = None,
        key_rate: JobRate | str | None = None,
        key_order: bool | None = None,
        key_breaker: int | None = None,
        unset: Sequence[FlowLimit] = (),
    ) -> Receipt:
        """Changes the given settings of the queue in `stream`, for all workers together. `unset` removes limits.

        `concurrency` and `rate` limit the running jobs and the starts of the whole queue. A rate is text such as
        `10/s`, `30/m` or `1/5s`. The settings that begin with `key_` apply to each key, or with `key` to that key
        alone. They need a stream with one partition. `key_order` runs a key's jobs one at a time, by offset.
        `key_breaker` is the number of failures in a row after which only one job of the key probes after each backoff.
        """
        of_queue = {"fair": fair, "concurrency": concurrency, "rate": rate_json(rate)}
        of_keys = {"key_concurrency": key_concurrency, "key_rate": rate_json(key_rate)}
        settings = {**of_queue, **of_keys, "key_order": key_order, "key_breaker": key_breaker}
        given = {name: value for name, value in settings.items() if value is not None}
        return self._set_flow(stream, key, {**given, "unset": several("limits", unset)})

    def pause(self, stream: str, *, key: Bytes | EllipsisType = ...) -> Receipt:
        """Lets no job of the queue start, or no job of one key. Running jobs continue."""
        return self._set_flow(stream, key, {"paused": True})

    def resume(self, stream: str, *, key: Bytes | EllipsisType = ...) -> Receipt:
        """Ends the pause of the queue, or of one key. It also ends that key's snooze, and closes its breaker."""
        return self._set_flow(stream, key, {"paused": False})

    def _set_flow(self, stream: str, key: Bytes | EllipsisType, change: Mapping[str, object]) -> Receipt:
        # None is the key of a job without a key. It is refused, since it must not mean the whole queue.
        named = {} if isinstance(key, EllipsisType) else given_base64("key", key)
        request = Request(
            "PUT",
            f"{self.path}/flow",
            lambda answer: answer.receipt,
            headers=self.keyspace.write_headers(),
            body=as_json({"stream": stream, **named, **change}),
            changes=True,
            keyed=True,
        )
        return self.keyspace.client.call(request)

    def flow(self, stream: str) -> Flow:
        """Returns the settings of the group's queue in `stream`, with all overrides."""
        overrides: dict[str, KeyLimits] = {}
        after: str | None = None
        while True:
            request = Request("GET", f"{self.path}/flow", flow_page, params={"stream": stream, "after": after})
            page, after = self.keyspace.client.call(request)
            overrides |= page.overrides
            if after is None:
                return replace(page, overrides=overrides)

    def keys(
        self,
        stream: str,
        *,
        reason: WaitReason | None = None,
        key: Bytes | None = None,
        after: str | None = None,
        limit: int = 20,
    ) -> JobKeyPage:
        """Returns a page of up to 100 keys, each with the reason why it waits. For the following page, pass `next` as
        `after`. With `reason`, a page may be empty although more pages follow.
        """
        named = {} if key is None else given_base64("key", key)
        params: dict[str, str | int | None] = {"stream": stream, "reason": reason, "after": after, "limit": limit}
        return self.keyspace.client.call(Request("GET", f"{self.path}/keys", key_page, params={**params, **named}))

    def cancel_key(self, stream: str, key: Bytes) -> KeyCancelled:
        """Finishes all jobs of a key that do not run. A running job may fail and retry, so pause the key first. A large
        backlog needs several requests, so some jobs may be cancelled before an error.
        """
        document = {"stream": stream, **given_base64("key", key)}
        request = Request(
            "POST",
            f"{self.path}/keys/cancel",
            lambda answer: (answer.json["cancelled"], answer.json.get("next"), answer.receipt),
            headers=self.keyspace.write_headers(),
            body=as_json(document),
            changes=True,
            repeatable=True,
        )
        total = 0
        while True:
            try:
                cancelled, after, receipt = self.keyspace.client.call(request)
            except QuorateError as failure:
                if total:
                    failure.problem = replace(failure.problem, applied="unknown")
                    failure.args = (failure.problem,)
                raise
            total += cancelled
            if after is None:
                return KeyCancelled(total, receipt)
            request = replace(request, body=as_json({**document, "after": after}))

    def describe(self, *, read: str | None = None, partial: bool = False) -> GroupInfo:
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
        return self.keyspace.client.call(request)

    def set_offsets(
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
        return self.keyspace.client.call(request)

    def delete(self, *, idempotency_key: str | None = None) -> Receipt:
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
        return self.keyspace.client.call(request)


class Consumer:
    """A member of a group, which processes one delivery at a time.

    Concurrent threads may share a consumer. While one of them polls or holds a delivery, the others are further
    members, whose names end in `#2`, `#3` and so on.

    A poll leases one partition for `lease_s`. The client does not renew the lease in the background, so the records
    of a stuck consumer go to another member. `commit`, `retry` and `renew` then raise `FencedError`.
    """

    def __init__(self, group: Group, stream: str, member: str | None, lease_s: float) -> None:
        self.group, self.stream, self._member, self.lease_s = group, stream, member, lease_s
        self._automatic_member = PerProcess(uuid.uuid4)
        self._names = PerProcess(MemberNames)

    @property
    def member(self) -> str:
        """The member's name. An automatic name differs in each process, since equal names get the same records."""
        return self._member or str(self._automatic_member.get())

    @member.setter
    def member(self, name: str) -> None:
        self._member = name

    def poll(
        self, *, limit: int = 100, wait_s: float = 5.0, deadline_s: float | None = None, partial: bool = False
    ) -> Delivery | None:
        """Returns records of one partition, or None if none are available within `wait_s`, at most 60 s.

        If the holder of a delivery polls before the commit, it gets the same records again, which counts as another
        attempt. While a shard has no leader, the other shards deliver. A poll without records then raises an error,
        unless `partial` is set.
        """
        names = self._names.get()
        name = names.begin_poll(Caller())
        try:
            delivery = self._poll(self.member + name.suffix, limit, wait_s, deadline_s, partial)
            names.on_polled(name, delivery)
            return delivery
        finally:
            names.end_poll(name)

    def _poll(self, member: str, limit: int, wait_s: float, deadline_s: float | None, partial: bool) -> Delivery | None:
        client, wait_ms, began = self.group.keyspace.client, milliseconds(wait_s), time.monotonic()
        deadline = client.deadline(deadline_s)
        deadline.at += wait_s
        while True:
            times = {"wait_ms": wait_ms, "lease_ms": milliseconds(self.lease_s)}
            request = Request(
                "POST",
                f"{self.group.path}/poll",
                polled,
                headers={**self.group.keyspace.write_headers(), **partial_header(partial)},
                body=as_json({"stream": self.stream, "member": member, "max": limit, **times}),
                changes=True,
                repeatable=True,
                wait_s=max(0, wait_ms) / 1000,
            )
            delivery, more = client.call(request, deadline_s=deadline_s)
            if not more:
                return delivery
            wait_ms = max(0, milliseconds(began + wait_s - time.monotonic()))
            deadline_s = deadline.for_next_request() - wait_ms / 1000

    def commit(self, delivery: Delivery, *, through: Record | None = None) -> Receipt:
        """Commits the records, and ends the lease. With `through`, the records after that record stay leased."""
        if through is not None and through not in delivery.records:
            raise invalid("`through` is no record of this delivery", "pass one of delivery.records")
        offset = delivery.next if through is None or through == delivery.records[-1] else through.offset + 1
        return self._settle(delivery, next=offset)

    def retry(self, delivery: Delivery, *, after_s: float = 0.0) -> Receipt:
        """Ends the lease. The uncommitted records are delivered again after a pause, and their partition waits."""
        return self._settle(delivery, retry_in_ms=milliseconds(after_s))

    def renew(self, delivery: Delivery) -> Receipt:
        """Restarts the lease, for work that takes longer than `lease_s`."""
        return self._settle(delivery)

    def transact(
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
        done = self.group.keyspace.transact(
            when=[*when, txn.committed_offset(*at, delivery.committed)],
            then=[*then, txn.commit_offset(*at, delivery.next, stream_id=delivery.stream_id)],
            idempotency_key=idempotency_key,
            deadline_s=deadline_s,
        )
        if done.succeeded:
            self._names.get().on_settled(delivery)
        return done

    def _settle(self, delivery: Delivery, **change: int) -> Receipt:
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
        try:
            receipt = self.group.keyspace.client.call(request)
        except FencedError:
            self._names.get().on_settled(delivery)
            raise
        if "retry_in_ms" in change or change.get("next") == delivery.next:
            self._names.get().on_settled(delivery)
        return receipt
