"""Results of calls. All are plain values, and `receipt` has the guarantees of each."""

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from .bytes import to_text
from .errors import QuorateError
from .receipt import Receipt

_ON_STREAMS = (
    "append",
    "commit_offset",
    "ack",
    "put_delayed",
    "move_delayed",
    "cancel_delayed",
    "put_schedule",
    "delete_schedule",
    "start",
)
_OPERATIONS = ("put", "increment", "get", "range", "delete", "txn", *_ON_STREAMS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """Content of a key at a revision."""

    value: bytes | None
    """The value; None if only keys were requested, or if the key does not exist."""
    create_revision: int
    mod_revision: int
    """Revision of the last change. `if_revision` compares this revision. It is 0 for a provisional value."""
    version: int
    """Number of changes since the key was created."""

    @property
    def text(self) -> str:
        """Returns the value as UTF-8 text."""
        return self._some().decode()

    def json(self) -> Any:
        """Parses the value as JSON."""
        return json.loads(self._some())

    def _some(self) -> bytes:
        if self.value is None:
            raise LookupError("there is no value: the key does not exist, or only keys were requested")
        return self.value


@dataclass(frozen=True, slots=True, kw_only=True)
class Item(Version):
    """A key with its content."""

    key: str
    """The key as text. Bytes that are not UTF-8 are escaped like in Python's file names (`surrogateescape`), so that
    the key can be sent back.
    """

    @property
    def exists(self) -> bool:
        """Whether the key exists."""
        return self.value is not None or self.version > 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry(Item):
    """Result of reading one key. If the key does not exist, `value` is None and the revisions are 0. The receipt
    covers that too.
    """

    receipt: Receipt


@dataclass(frozen=True, slots=True)
class Aged:
    """Result of a read through a cache."""

    entry: Entry
    """The entry, with the receipt of the read that fetched it."""
    age_s: float | None
    """Upper bound of the entry's age; None if it is unknown. Such entries are not cached."""
    degraded: QuorateError | None
    """The reason why this is a fallback; None for a regular result."""


@dataclass(frozen=True, slots=True)
class Concurrent:
    """The concurrent values of a key, oldest first, and the context with which a write replaces them."""

    values: tuple[str, ...]
    context: str | None


def version(said: Mapping[str, Any]) -> Version:
    """Parses the server's JSON."""
    return Version(**_version(said))


def item(said: Mapping[str, Any]) -> Item:
    """Parses the server's JSON."""
    return Item(key=to_text(base64.b64decode(said["key_base64"])), **_version(said))


def _version(said: Mapping[str, Any]) -> dict[str, Any]:
    value = said.get("value_base64")
    return {
        "value": None if value is None else base64.b64decode(value),
        **{name: said[name] for name in ("create_revision", "mod_revision", "version")},
    }


@dataclass(frozen=True, slots=True)
class Result[T]:
    """Content of a typed value, or the result of an operation on it."""

    value: T
    revision: int
    """The value's revision; 0 if the key does not exist, or if the value is provisional."""
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class Written:
    """Result of a write. With `ack="none"` or `"leader"` the write is only accepted, and has no revision yet."""

    revision: int | None
    create_revision: int | None
    version: int | None
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class Deleted:
    """Result of a removal. The key may not have existed."""

    revision: int | None
    existed: bool | None
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class Page:
    """Some keys, read at one moment."""

    items: tuple[Item, ...]
    next: str | None
    """The cursor of the next page; None after the last page."""
    receipt: Receipt
    position: str | None = None
    """The state that the page shows, with one revision for each shard. Pass it as `at` to read further pages of that
    state, and as `after` to watch the later changes.
    """


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election, with the value that it publishes."""

    value: bytes
    token: int
    """The fencing token: greater than that of every leader before."""
    mod_revision: int
    receipt: Receipt

    @property
    def text(self) -> str:
        """Returns the value as UTF-8 text."""
        return self.value.decode()


@dataclass(frozen=True, slots=True)
class Done:
    """Result of one operation in a transaction. The operation decides which fields are set."""

    operation: str
    create_revision: int | None = None
    version: int | None = None
    number: int | None = None
    """For `increment`: the new number."""
    found: Version | None = None
    """For `get`: the key's content."""
    items: tuple[Item, ...] = ()
    """For `range`: the keys found."""
    next_key: str | None = None
    """For `range`: the first key of the next page."""
    deleted: int = 0
    """For `delete`: the number of removed keys."""
    succeeded: bool | None = None
    """For a nested transaction: whether its compares held. `answers` has its results."""
    answers: tuple[Done, ...] = ()
    partition: int | None = None
    offset: int | None = None
    """For `append`: the record's offset in `partition`; None if the record is delayed."""
    mod_revision: int | None = field(default=None, compare=False)
    """For an operation that changed a key: that key's new revision, also with several shards."""
    delayed_id: str | None = field(default=None, compare=False)
    """For the `append` of a delayed record: the ID by which it is moved or cancelled."""
    was_waiting: bool | None = None
    """For an operation on a delayed record or a schedule: whether that existed before."""
    created: bool | None = None
    """For `start`: False if a run with this ID existed."""

    @classmethod
    def parse(cls, said: Mapping[str, Any]) -> Done:
        """Parses the server's JSON: an object with a field that names the operation. An unknown operation has only
        its name, since its fields may have other meanings.
        """
        operation = max(said, key=_OPERATIONS.__contains__)
        done = said[operation] if operation in _OPERATIONS else {}
        found, next_key = done.get("item"), done.get("next_base64")
        return cls(
            operation=operation,
            create_revision=done.get("create_revision"),
            version=done.get("version"),
            number=done.get("value"),
            found=None if found is None else version(found),
            items=tuple(map(item, done.get("items", ()))),
            next_key=None if next_key is None else to_text(base64.b64decode(next_key)),
            deleted=done.get("deleted", 0),
            succeeded=done.get("succeeded"),
            answers=tuple(cls.parse(nested) for nested in done.get("responses", ())),
            partition=done.get("partition"),
            offset=done.get("offset"),
            mod_revision=done.get("mod_revision"),
            delayed_id=done.get("delayed_id"),
            was_waiting=done.get("found"),
            created=done.get("created"),
        )


@dataclass(frozen=True, slots=True)
class Transacted:
    """Result of a transaction. `succeeded` says whether the branch `then` was applied, or the other one."""

    succeeded: bool
    revision: int
    """With keys in several shards, this is a placeholder: use the `mod_revision` of each answer."""
    answers: tuple[Done, ...]
    """The results of that branch's operations, in order."""
    receipt: Receipt


@dataclass(frozen=True, slots=True)
class Event:
    """The change of one key at a revision."""

    kind: Literal["put", "delete"]
    key: str
    now: Version | None
    """The key's new content; None if it was deleted, or if `kind` is of a later release."""
    prev_revision: int
    """Revision of the key's previous version; 0 if there was none."""


@dataclass(frozen=True, slots=True)
class Change:
    """Everything that one revision changed in the watched keys."""

    revision: int
    events: tuple[Event, ...]
    shard: int | None = None
    """The shard of `revision`, in a watch that began after a position."""

    @classmethod
    def parse(cls, said: Mapping[str, Any]) -> Change:
        """Parses the server's JSON."""
        return cls(said["revision"], tuple(map(_event, said["events"])), said.get("shard"))


def _event(said: Mapping[str, Any]) -> Event:
    now = version(said) if said["type"] == "put" else None
    return Event(said["type"], to_text(base64.b64decode(said["key_base64"])), now, said["prev_revision"])


@dataclass(frozen=True, slots=True)
class KeyspaceInfo:
    """A keyspace with its contract."""

    name: str
    version: int
    contract: Mapping[str, Any]
    created: bool
    receipt: Receipt


class LeaseWithId:
    """The part of a lease that a write needs."""

    id: str


def lease_id(lease: LeaseWithId | str | None) -> str | None:
    """Returns the ID of a lease that an argument names."""
    return lease.id if isinstance(lease, LeaseWithId) else lease
