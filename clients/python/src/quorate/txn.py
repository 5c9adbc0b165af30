"""Compares and operations of transactions: `keyspace.transact(when=[...], then=[...], otherwise=[...])`."""

from collections.abc import Sequence
from typing import Any, Literal, NewType

from ._models.bytes import Bytes, given_base64, given_value
from ._models.delayed import IfWaiting, checked_name, move_json, put_json, schedule_json
from ._models.errors import flag, several, wrong_type
from ._models.jobs import TakenJob
from ._models.request import check_keep_ttl, milliseconds
from ._models.runs import NamedFunction, NewRun, function_name, run_json
from ._models.streams import NewRecord, record_json

Compare = NewType("Compare", dict[str, Any])
Operation = NewType("Operation", dict[str, Any])
Target = Literal["version", "create_revision", "mod_revision", "value", "number"]
Result = Literal["equal", "not_equal", "greater", "less"]


def compare(key: Bytes, target: Target, result: Result, value: int | Bytes) -> Compare:
    """Compares a field of the key with `value`. The target "value" compares bytes, so "9" is above "100"."""
    field = {"value": value} if isinstance(value, int) else given_base64("value", value)
    return Compare({**given_base64("key", key), "target": target, "result": result, **field})


def absent(key: Bytes) -> Compare:
    """Holds if the key does not exist."""
    return compare(key, "version", "equal", 0)


def exists(key: Bytes) -> Compare:
    """Holds if the key exists."""
    return compare(key, "version", "greater", 0)


def unchanged(key: Bytes, revision: int) -> Compare:
    """Holds if the key was last changed at this revision (0: if it does not exist)."""
    return compare(key, "mod_revision", "equal", revision)


def holds(key: Bytes, value: Bytes) -> Compare:
    """Holds if the key has this value."""
    return compare(key, "value", "equal", value)


def number(key: Bytes, result: Result, value: int) -> Compare:
    """Compares the decimal number in a key. A missing key counts as 0, and any other content fails the transaction."""
    return compare(key, "number", result, value)


def at_least(key: Bytes, least: int) -> Compare:
    """Holds if the key's `number` is `least` or more."""
    return number(key, "greater", least - 1)


def committed_offset(group: str, stream: str, partition: int, value: int, result: Result = "equal") -> Compare:
    """Compares a group's committed offset, which is 0 before the first commit. Not for nested transactions."""
    at = {"group": group, "stream": stream, "partition": partition}
    return Compare({"committed_offset": at, "result": result, "value": value})


def put(
    key: Bytes, value: Bytes, *, lease: str | None = None, ttl_s: float | None = None, keep_ttl: bool = False
) -> Operation:
    """Sets a key. With `ttl_s`, the key is deleted after that time. With `keep_ttl`, it keeps its expiry or lease."""
    bound: dict[str, str | int] = {} if lease is None else {"lease": lease}
    if flag("keep_ttl", keep_ttl):
        check_keep_ttl(lease, ttl_s)
        bound["keep_ttl"] = True
    if ttl_s is not None:
        bound["ttl_ms"] = milliseconds(ttl_s)
    return Operation({"put": {**given_base64("key", key), **given_value(value), **bound}})


def increment(key: Bytes, by: int = 1) -> Operation:
    """Adds to a key with a decimal number. A missing key counts as 0."""
    return Operation({"increment": {**given_base64("key", key), "by": by}})


def get(key: Bytes) -> Operation:
    """Reads a key, including the changes of earlier operations in the transaction."""
    return Operation({"get": given_base64("key", key)})


def list_prefix(prefix: Bytes, *, limit: int = 1000, keys_only: bool = False) -> Operation:
    """Reads the keys with this prefix."""
    return Operation({"range": {**given_base64("prefix", prefix), "limit": limit, "keys_only": keys_only}})


def delete(key: Bytes) -> Operation:
    """Removes a key."""
    return Operation({"delete": given_base64("key", key)})


def delete_prefix(prefix: Bytes) -> Operation:
    """Removes the keys with this prefix."""
    return Operation({"delete": given_base64("prefix", prefix)})


def append(stream: str, record: NewRecord | Bytes) -> Operation:
    """Appends a record, or a value without a key. Not for nested transactions."""
    return Operation({"append": {"stream": stream, **record_json(record)}})


def put_delayed(stream: str, name: str, record: NewRecord, *, if_waiting: IfWaiting = "replace") -> Operation:
    """Stores a record with `delay_s` or `deliver_at_ms` under a name. Not for nested transactions."""
    return Operation({"put_delayed": {"stream": stream, "name": checked_name(name), **put_json(record, if_waiting)}})


def move_delayed(
    stream: str, delayed_id: str, *, deliver_at_ms: int | None = None, delay_s: float | None = None
) -> Operation:
    """Gives a delayed record another time. A missing record is no error. Not for nested transactions."""
    return Operation(
        {"move_delayed": {"stream": stream, "id": checked_name(delayed_id), **move_json(deliver_at_ms, delay_s)}}
    )


def cancel_delayed(stream: str, delayed_id: str) -> Operation:
    """Removes a delayed record. A missing record is no error. Not for nested transactions."""
    return Operation({"cancel_delayed": {"stream": stream, "id": checked_name(delayed_id)}})


def put_schedule(
    stream: str,
    name: str,
    record: NewRecord | Bytes,
    *,
    every_s: float | None = None,
    cron: str | None = None,
    zone: str | None = None,
) -> Operation:
    """Creates or replaces a schedule, like a stream's `put_schedule`. Not for nested transactions."""
    schedule = schedule_json(record, every_s, cron, zone)
    return Operation({"put_schedule": {"stream": stream, "name": checked_name(name), **schedule}})


def delete_schedule(stream: str, name: str) -> Operation:
    """Removes a schedule. A missing schedule is no error. Not for nested transactions."""
    return Operation({"delete_schedule": {"stream": stream, "name": checked_name(name)}})


def start(function: NamedFunction | str, id: str, input: object = None, *, key: str | None = None) -> Operation:
    """Starts a run of a durable function, unless a run with this ID exists. Not for nested transactions."""
    return Operation({"start": {"function": function_name(function), "run": run_json(NewRun(id, input, key))}})


def commit_offset(group: str, stream: str, partition: int, offset: int, *, stream_id: int | None) -> Operation:
    """Commits the offset of the next record that the group has to process. Not for nested transactions.

    `stream_id` is that of the delivery or the page. It raises `FencedError` if the stream was created again since.
    """
    commit = {"group": group, "stream": stream, "partition": partition, "next": offset}
    return Operation({"commit_offset": commit if stream_id is None else {**commit, "stream_id": stream_id}})


def ack(job: TakenJob) -> Operation:
    """Finishes a job. The transaction raises `FencedError` if the job is finished, or has a newer token. Not for nested
    transactions.

    From this call on, a return of the job's handler fails the attempt, unless the job was finished.
    """
    if not isinstance(job, TakenJob):
        raise wrong_type(job, "a job", "pass a job of a worker or of `take`")
    job._unconfirmed = "the transaction that finishes the job"
    place = {"stream": job.stream, "partition": job.partition, "offset": job.offset}
    return Operation({"ack": {"group": job.group, **place, "token": job.token}})


def nested(
    when: Sequence[Compare] = (), then: Sequence[Operation] = (), otherwise: Sequence[Operation] = ()
) -> Operation:
    """A nested transaction. Its compares see the state before the whole transaction."""
    return Operation({"txn": document(when, then, otherwise)})


def document(when: Sequence[Compare], then: Sequence[Operation], otherwise: Sequence[Operation]) -> dict[str, Any]:
    """Returns the document that the server accepts."""
    return {
        "compares": several("compares", when),
        "then": several("operations", then),
        "else": several("operations", otherwise),
    }
