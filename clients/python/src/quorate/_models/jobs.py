"""The jobs of shared groups as plain values, with their JSON forms."""

import functools
import inspect
import json
import os
import secrets
import socket
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Literal, cast

from .bytes import to_text
from .errors import Applied, ConflictError, Problem, QuorateError, QuotaExceededError, error, invalid, wrong_type
from .flow import QueueFlow, queue_flow
from .receipt import Receipt
from .request import Answer, Request, as_json, milliseconds
from .streams import Record, UnavailablePartition, field_bytes, record_headers, unavailable_partitions

JOBS_MAX = 1000
"""Most jobs that one request takes, and most results that it has."""
DELAY_S_MAX = 30 * 24 * 3600
"""Longest backoff or snooze."""
ERROR_BYTES_MAX = 512
"""Length of the error that a job keeps."""
Action = Literal["ack", "renew", "release", "snooze", "fail", "reject"]
JobState = Literal["waiting", "running", "retrying", "dying", "dead"]


class TakenJob:
    """A record that is leased to this process, with the state that its worker keeps for it."""

    def __init__(self, group: str, said: Mapping[str, Any]) -> None:
        self.group = group
        self.stream: str = said["stream"]
        self.partition: int = said["partition"]
        self.offset: int = said["offset"]
        self.token: int = said["token"]
        """Fencing token of this attempt."""
        self.attempt: int = said["attempt"]
        """Number of this attempt, from 1."""
        self.last_error: str | None = said["last_error"]
        """The start of the last failed attempt's error."""
        self.timestamp_ms: int = said["timestamp_ms"]
        self.key = None if (key := field_bytes(said, "key")) is None else to_text(key)
        self.value = field_bytes(said, "value")
        """None for a tombstone."""
        self.headers = record_headers(said)
        self._is_cancelled = False
        self._knows_of_cancel = False
        """Whether the handler may have noticed the cancellation, so that its return proves no finished work."""
        self._is_finishing = False
        """Whether the handler waits in `finish`, so that its work is done."""
        self._has_result = False
        """Whether the worker has nothing more to send for the job, not even a renewal."""
        self._unconfirmed: str | None = None
        """The handler's attempt to end the job, if it may have failed. A return must not acknowledge such a job."""
        self._leased_at = 0.0
        self._renewing_since: float | None = None

    @property
    def cancelled(self) -> bool:
        """Whether the handler should end: the lease is lost, or the time limit or the grace period is over. A return
        then no longer finishes the job.
        """
        self._knows_of_cancel |= (is_cancelled := self._is_cancelled)
        return is_cancelled

    @property
    def text(self) -> str:
        """Returns the value as UTF-8 text."""
        if self.value is None:
            raise LookupError("there is no value: the record is a tombstone")
        return self.value.decode()

    def json(self) -> Any:
        """Parses the value as JSON."""
        return json.loads(self.text)

    def __repr__(self) -> str:
        return f"<job {self.stream}/{self.partition}/{self.offset}, attempt {self.attempt}>"

    def _announce_cancel(self) -> None:
        """Wakes a handler that waits for the cancellation."""


def ends_attempt[F: Callable[..., Any]](method: F) -> F:
    """Marks the job at the call, and not when the coroutine starts. A forgotten `await` then acknowledges nothing."""

    @functools.wraps(method)
    def marking(job: TakenJob, *arguments: Any, **options: Any) -> Any:
        job._unconfirmed = method.__name__
        return method(job, *arguments, **options)

    return cast(F, inspect.markcoroutinefunction(marking) if inspect.iscoroutinefunction(method) else marking)


def is_obstacle(failure: BaseException, *, in_finish: bool) -> bool:
    """Returns whether an error is a passing state of the cluster, and no fault of the job. A conflict or a timeout
    counts only in the transaction that finishes the job, since a handler may cause either by itself.
    """
    if not isinstance(failure, QuorateError):
        return False
    if isinstance(failure, ConflictError) or failure.code == "DEADLINE_EXCEEDED":
        return in_finish
    return failure.temporary or isinstance(failure, QuotaExceededError)


@dataclass(frozen=True, slots=True)
class ListedJob(Record):
    """A job in a list."""

    stream: str
    attempts: int
    """Attempts so far."""
    last_error: str | None
    member: str | None
    """The worker of a running job."""
    due_in_ms: int | None
    """The rest of a running job's lease, or of a retrying job's wait."""


@dataclass(frozen=True, slots=True)
class JobPage:
    """A page of the jobs in one state."""

    jobs: tuple[ListedJob, ...]
    next: str | None
    """The `after` of the next page; None on the last page."""
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class JobQueue:
    """The counts of a shared group's jobs in one stream."""

    stream: str
    waiting: int
    running: int
    retrying: int
    dying: int
    """Jobs that have used their last attempt, and whose dead letters are not appended yet."""
    dead: int
    """Jobs that were rejected or have used their last attempt. They stay until they are returned or cancelled."""
    dead_letter: str | None
    removed: int
    """Jobs that retention has removed before they were finished."""
    oldest_age_ms: int
    """Age of the oldest unfinished job, to within ten seconds."""
    wait_ms: int
    """Time for which a ready job has waited for a worker, to within ten seconds."""
    full: bool
    """Whether unfinished jobs make a partition refuse its producers."""
    flow: QueueFlow | None = None
    """The queue's limits, and the reasons why its jobs wait; None from a node of 0.7.0."""


@dataclass(frozen=True, slots=True)
class JobQueues:
    """The counts of a shared group's jobs."""

    queues: tuple[JobQueue, ...]
    unavailable: tuple[UnavailablePartition, ...]
    """The partitions of stopped shards, which the counts lack."""
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class JobChanged:
    """Result of an operator's change of one job."""

    changed: bool
    """False if the job was in no state that the change applies to."""
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class LettersReturned:
    """Result of a return of dead jobs."""

    returned: int
    more: bool
    """Whether the stream has further dead jobs."""
    receipt: Receipt


class StreamOrder:
    """The order in which a worker asks its streams. A job can be snoozed or released for ever, so its stream then comes
    last in the next take.
    """

    def __init__(self, preferred: Sequence[str]) -> None:
        self._preferred, self._present, self._has_yielded = preferred, preferred, False

    def on_result(self, stream: str, action: Action) -> None:
        """Records a result that the worker will send."""
        if action in ("snooze", "release"):
            self._present, self._has_yielded = sorted(self._present, key=stream.__eq__), True

    def for_take(self) -> Sequence[str]:
        """Returns the streams of the next take."""
        self._present, self._has_yielded = self._present if self._has_yielded else self._preferred, False
        return self._present


def process_name() -> str:
    """Returns the default name of a worker."""
    return f"{socket.gethostname()}-{os.getpid()}"


def new_take_id() -> int:
    """Returns the ID of a take. It does not depend on the program's seed, which workers may share."""
    return secrets.randbits(53)


def stream_names(streams: Sequence[str]) -> list[str]:
    """Checks the streams of a worker or a take."""
    if not streams:
        raise invalid("jobs need at least one stream", "pass the stream's name")
    for stream in streams:
        if not isinstance(stream, str):
            raise wrong_type(stream, "str as a stream's name", "pass each name as an argument of its own")
    return list(streams)


def result_json(job: TakenJob, action: Action) -> dict[str, Any]:
    """Returns the document of a result without further fields."""
    return {
        "stream": job.stream,
        "partition": job.partition,
        "offset": job.offset,
        "token": job.token,
        "action": action,
    }


def delay_ms(delay_s: float) -> int:
    """Checks a delay in the client, since a node would refuse the results of other jobs with it."""
    if not 0 <= (delay := milliseconds(delay_s)) <= DELAY_S_MAX * 1000:
        raise invalid(f"a job's delay must be from 0 to {DELAY_S_MAX} s, but is {delay_s}", "pass such a time")
    return delay


def error_text(cause: object, bytes_max: int = ERROR_BYTES_MAX) -> str:
    """Returns the part of an error that a job keeps, as valid UTF-8."""
    if isinstance(cause, BaseException):
        cause = "".join(traceback.format_exception_only(cause)).strip()
    return str(cause).encode(errors="replace")[:bytes_max].decode(errors="ignore")


def work_request[T](
    path: str, document: Mapping[str, Any], parse: Callable[[Answer], T], transactions: Sequence[bytes] = ()
) -> Request[T]:
    """Returns a request with results, encoded transactions or a take. Bulkheads and circuit breakers must not cost a
    job its lease. A job's token is its fence, so the request has no other.
    """
    body = as_json(document)
    if transactions:
        body = b'%b,"transactions":[%b]}' % (body[:-1], b",".join(transactions))
    is_new_take = "take_id" in document and "repeated" not in document
    return Request(
        "POST",
        f"{path}/work",
        parse,
        body=body,
        repeated_body=body[:-1] + b',"repeated":true}' if is_new_take else None,
        changes=True,
        repeatable=True,
        wait_s=max(0, document.get("wait_ms", 0)) / 1000,
        guarded=False,
    )


def refusal(job: TakenJob, action: Action, outcome: str) -> QuorateError | None:
    """Returns the error for the outcome of a result; None if the result has had its effect, or needs none."""
    if outcome == "applied" or (outcome == "finished" and action != "renew"):
        return None
    if outcome in ("fenced", "finished"):
        detail = f"{action} of {job} is refused: the job was finished or cancelled, or has a newer token"
        return job_error("FENCED", detail, "stop working on this attempt")
    if outcome == "no_dead_letter":
        return invalid(f"{job} cannot be rejected: its stream has no dead_letter", "set one in the stream's contract")
    return invalid(f"{action} of {job} is refused: {outcome}", "use the client of the cluster's release")


def job_error(code: str, detail: str, next_step: str, applied: Applied = "not_applied") -> QuorateError:
    """Returns an error that the worker has found itself."""
    return error(Problem(code, applied, detail, next_step, retry_safe=False, attempts=0))


def job_queues(answer: Answer) -> JobQueues:
    """Parses the counts of a group."""
    said = answer.json
    # Nodes of 0.7.0 have neither full queues nor flow control, and lack these fields.
    rows = (
        {"full": False, **queue, "flow": queue.get("flow") and queue_flow(queue["flow"])} for queue in said["queues"]
    )
    queues = tuple(JobQueue(**{field.name: row[field.name] for field in fields(JobQueue)}) for row in rows)
    return JobQueues(queues, unavailable_partitions(said), answer.receipt)


def job_page(answer: Answer) -> JobPage:
    """Parses a list of jobs."""
    said = answer.json
    return JobPage(tuple(map(_listed, said["jobs"])), said["next"], answer.receipt)


def _listed(said: Mapping[str, Any]) -> ListedJob:
    key = field_bytes(said, "key")
    record = {"key": None if key is None else to_text(key), "value": field_bytes(said, "value")}
    known = {**said, **record, "headers": record_headers(said)}
    return ListedJob(**{field.name: known[field.name] for field in fields(ListedJob)})
