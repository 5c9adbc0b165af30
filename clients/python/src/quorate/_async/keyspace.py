"""One keyspace: keys and transactions, and access to typed values, watches, leases, locks and streams."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import get_args

from .._bytes import Bytes, optional_bytes, to_bytes, to_text
from .._errors import QuorateError, at_least, flag, invalid, whole, wrong_type
from .._provisional import Reconcile, final_json
from .._request import Ack, Answer, Request, Resend, as_json, check_keep_ttl, milliseconds, segment
from .._results import Deleted, Done, Entry, Item, Page, Transacted, Written, item
from .._streams import GroupInfo, StreamInfo, group_info, stream_info
from .._together import Follow, Followed, distinct_keys, entry
from .._together import document as pipeline
from ..txn import Compare, Operation, document
from .batches import get_in_steps, put_in_batches, written
from .cached import AsyncCached
from .election import AsyncElection
from .function_call import AsyncFunctionCall
from .groups import AsyncGroup
from .leases import AsyncLease, AsyncLock
from .mirror import AsyncMirror
from .pages import listed
from .provisional import AsyncDifferences, AsyncProvisionalWrites
from .streams import AsyncStream
from .transaction import PAGE_KEYS_MAX, AsyncTransaction
from .values import AsyncCounter, AsyncMap, AsyncSet, AsyncSiblings, AsyncSortedSet
from .watch import AsyncWatch
lazy from .client import AsyncClient


class AsyncKeyspace:
    """A handle for one keyspace. Reads have the freshness of the keyspace's contract, or that given by `read`:
    `strong`, `causal`, `bounded(5s)` or `eventual`.

    Each write has its own idempotency key, so the client can repeat it and it is still applied only once. Pass an
    `idempotency_key` yourself if the caller may repeat the write after this process has ended. With `ack="none"` or
    `"leader"` a write has no key, and the client does not repeat it if a node may have received it.

    Leaderless keyspaces do not store idempotency keys. The client detects this, and then does not repeat a write that
    may have been applied, as with `resend="never"`. With `resend="always"`, it repeats such a write unchanged. Use that
    only where a repeated or late write does no harm, for instance in sets that only grow.

    With `on_partition = degrade`, a write that names neither `ack` nor a condition may raise `ProvisionalError`.
    `reconcile` requests a more cautious rule for such a write than the contract has.
    """

    def __init__(self, client: AsyncClient, name: str, fence: str | None = None, resend: Resend = "keyed") -> None:
        if resend not in get_args(Resend):
            raise invalid(f"resend is {resend!r}", 'pass "keyed", "never" or "always"')
        self.client, self.name, self.fence, self.resend = client, name, fence, resend
        self.path = f"/v1/keyspaces/{segment(name)}"

    @property
    def provisional(self) -> AsyncProvisionalWrites:
        """The keyspace's provisional writes and their outcomes."""
        return AsyncProvisionalWrites(self)

    @property
    def differences(self) -> AsyncDifferences:
        """The provisional writes that were not simply applied."""
        return AsyncDifferences(self)

    def fenced(self, fence: str) -> AsyncKeyspace:
        """Returns the keyspace for a lock holder: every write is rejected once the lock has another holder."""
        if not isinstance(fence, str) or not fence:
            raise invalid("the fence is empty, or is no text", "pass the `fence` of a held lock")
        return AsyncKeyspace(self.client, self.name, fence, self.resend)

    def cached(self, *, fresh_s: float = 0.0, if_error_s: float = 60.0, entries_max: int = 10_000) -> AsyncCached:
        """Returns a new cache. It serves entries up to the age `fresh_s` without a request, and up to the age
        `if_error_s` as marked fallbacks.
        """
        return AsyncCached(self, fresh_s, if_error_s, entries_max)

    async def get(
        self, key: Bytes, *, read: str | None = None, revision: int | None = None, deadline_s: float | None = None
    ) -> Entry:
        """Reads a key, at present or at a past revision. If the key does not exist, `value` is None."""
        request = Request(
            "GET",
            self._key(key),
            lambda answer: _entry(key, answer),
            params={"read": read, "revision": revision},
            absent_is_answer=True,
        )
        return await self.client.call(request, deadline_s=deadline_s)

    async def expiry(self, key: Bytes, *, read: str | None = None, deadline_s: float | None = None) -> float | None:
        """Returns the time at which a key expires, in seconds since 1970 by the cluster's clocks. It is None if the key
        does not expire, or does not exist.
        """
        path, params = f"{self.path}/values/{segment(key)}", {"part": "expiry", "read": read}
        request = Request("GET", path, _expiry, params, absent_is_answer=True)
        return await self.client.call(request, deadline_s=deadline_s)

    async def get_many(
        self, keys: Sequence[Bytes], *, read: str | None = None, deadline_s: float | None = None
    ) -> tuple[Entry, ...]:
        """Reads keys, each independently, with one round trip for up to 1,024 keys and 4 MiB. The results are in the
        given order, without repeated keys.
        """
        return await get_in_steps(self, distinct_keys(keys), read, self.client.deadline(deadline_s))

    async def follow(
        self, keys: Sequence[Bytes], *steps: Follow, read: str | None = None, deadline_s: float | None = None
    ) -> Followed:
        """Reads keys, then the keys named in their values, and so on. This takes one round trip unless the results
        are large.

        `follow(["feed/ann"], Follow("/posts/*", "post/"), Follow("/author", "user/"))`
        """
        if not (first := distinct_keys(keys)):
            return Followed(((),), 0, 0)
        found: list[tuple[Entry, ...]] = []
        saved, trips, rest = 0, 0, pipeline(first, steps)
        deadline = self.client.deadline(deadline_s)
        while rest is not None:
            request = Request(
                "POST",
                f"{self.path}/pipeline",
                lambda answer: answer.json,
                params={"read": read},
                body=as_json(rest),
            )
            said = await self.client.call(request, deadline_s=deadline.for_next_request() if trips else deadline_s)
            found += [tuple(map(entry, step)) for step in said["steps"]]
            saved, trips, rest = saved + said["calls_saved"], trips + 1, said["next"]
        return Followed(tuple(found), trips, saved)

    async def put_many(
        self, values: Mapping[str, Bytes], *, deadline_s: float | None = None
    ) -> tuple[Written | QuorateError, ...]:
        """Sets keys, each independently, with one round trip for up to 128 keys and 2 MiB. Each result has the place of
        its key. If a later round trip fails, the remaining keys have errors as their results.

        If the call raises an error with an unknown outcome, repeating it may write a key twice. `transact` sets all
        keys or none, and can be repeated with its idempotency key.
        """
        if not hasattr(values, "items"):
            raise wrong_type(values, "a mapping of keys to values", "convert it with dict()")
        puts = [(self._key(key), to_bytes(value)) for key, value in values.items()]
        return await put_in_batches(self, puts, self.client.deadline(deadline_s))

    async def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        if_revision: int | None = None,
        lease: AsyncLease | str | None = None,
        ttl_s: float | None = None,
        ack: Ack | None = None,
        reconcile: Reconcile | None = None,
        idempotency_key: str | None = None,
        deadline_s: float | None = None,
        keep_ttl: bool = False,
    ) -> Written:
        """Sets a key. With `if_revision`, it does so only if the key has that revision (0: only if the key does not
        exist). With `ttl_s`, the key is deleted after that time. With `keep_ttl`, it keeps its expiry or lease.
        """
        if flag("keep_ttl", keep_ttl):
            check_keep_ttl(lease, ttl_s)
        if lease is not None and ttl_s is not None:
            raise invalid("a put has both `lease` and `ttl_s`", "pass only one of them")
        request = Request(
            "PUT",
            self._key(key),
            written,
            params={
                "ack": ack,
                "reconcile": reconcile,
                "lease": lease.id if isinstance(lease, AsyncLease) else lease,
                "ttl_ms": None if ttl_s is None else milliseconds(at_least(0, "ttl_s", ttl_s)),
                "keep_ttl": "true" if keep_ttl else None,
            },
            headers={**self.write_headers(), **_condition(if_revision)},
            body=to_bytes(value),
            changes=True,
            keyed=self.resend == "keyed" and ack not in ("none", "leader"),
            repeatable=self.resend == "always",
            idempotency_key=idempotency_key,
        )
        return await self.write(request, deadline_s)

    async def delete(
        self,
        key: Bytes,
        *,
        if_revision: int | None = None,
        ack: Ack | None = None,
        reconcile: Reconcile | None = None,
        idempotency_key: str | None = None,
        deadline_s: float | None = None,
    ) -> Deleted:
        """Removes a key. It is no error if the key does not exist."""
        if if_revision == 0:
            raise invalid("a delete with if_revision=0 has no effect", "pass the key's mod_revision")
        request = Request(
            "DELETE",
            self._key(key),
            _deleted,
            params={"ack": ack, "reconcile": reconcile},
            headers={**self.write_headers(), **_condition(if_revision)},
            changes=True,
            keyed=self.resend == "keyed" and ack not in ("none", "leader"),
            repeatable=self.resend == "always",
            idempotency_key=idempotency_key,
        )
        return await self.write(request, deadline_s)

    async def list(
        self,
        prefix: Bytes = "",
        *,
        start: Bytes | None = None,
        end: Bytes | None = None,
        limit: int = 1000,
        values: bool = True,
        read: str | None = None,
        revision: int | None = None,
        cursor: str | None = None,
        deadline_s: float | None = None,
        at: str | None = None,
        snapshot: bool = True,
        descending: bool = False,
    ) -> Page:
        """Returns one page of keys in order. For the following page, pass `next` as `cursor`, and `position` as `at`.
        With `descending`, the highest key comes first, and `start` is still the lower bound.

        The position of a strong first page is one instant for the whole range. Across shards, that can briefly pause
        writes to the range. With `snapshot=False`, the instant covers only this page.

        A `limit` above 1,000 takes several requests.
        """
        deadline = self.client.deadline(deadline_s)
        is_long = isinstance(limit, int) and limit > PAGE_KEYS_MAX
        params: dict[str, Bytes | int | None] = {
            "prefix": to_bytes(prefix) or None,
            "start": optional_bytes(start),
            "end": optional_bytes(end),
            "values": "true" if flag("values", values) else None,
            "read": read,
            "revision": revision,
            "descending": "true" if flag("descending", descending) else None,
        }
        # Either value requests the position.
        wants_snapshot = "true" if flag("snapshot", snapshot) and read in (None, "strong") else "false"
        begins = (at, revision) == (None, None) and (cursor is None or is_long)
        first = {"limit": PAGE_KEYS_MAX if is_long else limit, "cursor": cursor, "at": at}
        request = Request(
            "GET", f"{self.path}/keys", _page, {**params, **first, "snapshot": wants_snapshot if begins else None}
        )
        page = await self.client.call(request, deadline_s=deadline_s)
        if is_long and begins:
            at = _instant(page)
        while is_long and page.next is not None and (count := min(PAGE_KEYS_MAX, limit - len(page.items))):
            request = replace(request, params={**params, "limit": count, "cursor": page.next, "at": at})
            more = await self.client.call(request, deadline_s=deadline.for_next_request())
            page = replace(page, items=page.items + more.items, next=more.next)
        return page

    async def scan(
        self,
        prefix: Bytes = "",
        *,
        values: bool = True,
        read: str | None = None,
        strict: bool = False,
        descending: bool = False,
    ) -> AsyncIterator[Item]:
        """Iterates over all keys with a prefix, page by page. A strong scan shows one instant, and raises
        `CompactedError` if that instant's history is compacted meanwhile.

        With `strict`, the scan also fails if it is not strong, as with a weaker level or at a degraded node.
        """
        list_page = partial(self.list, prefix, values=values, read=read, descending=descending)
        flag("strict", strict)
        page = await list_page()
        at = _instant(page)
        if strict and page.receipt.delivered != "linearizable":
            raise invalid("the scan cannot show one instant", 'pass read="strong", in a Raft keyspace with a majority')
        while True:
            for found in page.items:
                yield found
            if page.next is None:
                return
            page = await list_page(cursor=page.next, at=at)

    async def transact(
        self,
        *,
        when: Sequence[Compare] = (),
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
        idempotency_key: str | None = None,
        deadline_s: float | None = None,
    ) -> Transacted:
        """Applies `then` if all compares in `when` hold, otherwise `otherwise`, at one instant. See `quorate.txn`."""
        request = Request(
            "POST",
            f"{self.path}/txn",
            _transacted,
            headers=self.write_headers(),
            body=as_json(document(when, then, otherwise)),
            changes=True,
            keyed=True,
            idempotency_key=idempotency_key,
        )
        return await self.client.call(request, deadline_s=deadline_s)

    async def transaction[T](
        self,
        function: Callable[[AsyncTransaction], Awaitable[T]],
        *,
        retry_s: float = 30.0,
        idempotency_key: str | None = None,
    ) -> T:
        """Runs a function as one strictly serializable transaction, and returns its result.

        After a conflict, the function runs again, so it must have no other effects. Conflicts for `retry_s` raise
        `ConflictError`. If the function raises an exception, nothing is written. If the commit's outcome is unknown,
        the function took effect at most once, and is not repeated.

        Of all calls with one `idempotency_key`, only one commits. A later call raises `IdempotencyKeyReusedError`,
        unless its reads and writes are exactly the same.
        """
        return await AsyncFunctionCall(self, retry_s, idempotency_key).run(function)

    def mirror(self, prefix: Bytes = "", *, refresh_s: float = 1.0, patience_s: float = 60.0) -> AsyncMirror:
        """Returns a local copy of the keys with a prefix, which a `with` block keeps current. One strong read in each
        `refresh_s` bounds its staleness. The start of the block waits through an outage for `patience_s`.
        """
        return AsyncMirror(self, prefix, refresh_s, patience_s)

    def election(self, name: str) -> AsyncElection:
        """Returns a handle for an election. This sends no request."""
        return AsyncElection(self, name)

    def watch(
        self,
        key: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        shard: int | None = None,
        from_revision: int | None = None,
        patience_s: float = 60.0,
        after: str | None = None,
    ) -> AsyncWatch:
        """Watches a key, a prefix, or all keys. Every change arrives once and in order, even if the node fails.

        `after` is the position of a page or of another watch. With `"now"`, or without a start, the watch begins with
        the iteration, and not with this call. Changes in different shards have no order among each other.
        """
        if after is not None and from_revision is not None:
            raise invalid("a watch has both `after` and `from_revision`", "pass only one of them")
        keys = {"key": optional_bytes(key), "prefix": optional_bytes(prefix), "shard": shard}
        return AsyncWatch(self, keys, from_revision, patience_s, after)

    def lease(self, ttl_s: float = 10.0, *, keep_alive: bool = True, beside: str | None = None) -> AsyncLease:
        """Returns a lease, which a `with` block keeps alive and then revokes, together with the keys bound to it.

        Without `keep_alive`, call `grant()` on it, for keys that must expire. In a keyspace with several shards, a
        lease is cheapest for the keys in the shard of the key `beside`.
        """
        return AsyncLease(self, ttl_s, beside, keep_alive=keep_alive)

    def lock(self, name: str, *, ttl_s: float = 10.0, wait_s: float = 60.0) -> AsyncLock:
        """Returns a lock that a `with` block holds, after waiting for other holders for `wait_s`."""
        return AsyncLock(self, name, ttl_s, wait_s)

    def counter(self, key: Bytes) -> AsyncCounter:
        """Returns a counter, in a keyspace with `values = counter`.

        In a keyspace of registers, `increment` changes a decimal number, which you read with the keyspace's `get`.
        """
        return AsyncCounter(self, key)

    def set(self, key: Bytes) -> AsyncSet:
        """Returns a set of members, in a keyspace with `values = set`."""
        return AsyncSet(self, key)

    def map(self, key: Bytes) -> AsyncMap:
        """Returns a map of fields, in a keyspace with `values = map`."""
        return AsyncMap(self, key)

    def sorted_set(self, key: Bytes) -> AsyncSortedSet:
        """Returns a set of members with scores, in a keyspace with `values = sorted_set`."""
        return AsyncSortedSet(self, key)

    def siblings(self, key: Bytes) -> AsyncSiblings:
        """Returns the concurrent values of a key, in a keyspace with `values = siblings`."""
        return AsyncSiblings(self, key)

    def stream(self, name: str) -> AsyncStream:
        """Returns a handle for a stream. This sends no request."""
        return AsyncStream(self, name)

    def streams(self) -> AsyncIterator[StreamInfo]:
        """Iterates over the streams, by name."""
        return listed(self.client, f"{self.path}/streams", "streams", stream_info)

    def group(self, name: str) -> AsyncGroup:
        """Returns a handle for a consumer group. This sends no request."""
        return AsyncGroup(self, name)

    def groups(self) -> AsyncIterator[GroupInfo]:
        """Iterates over the consumer groups, by name."""
        return listed(self.client, f"{self.path}/groups", "groups", group_info)

    async def write[T](self, request: Request[T], deadline_s: float | None) -> T:
        """Sends a write of one key. A leaderless keyspace gets it without an automatic idempotency key."""
        if request.keyed and request.idempotency_key is None and self.name not in self.client.leaderless:
            deadline = self.client.deadline(deadline_s)
            try:
                return await self.client.call(request, deadline_s=deadline_s)
            except QuorateError as failure:
                if not self.client.leaderless.learn(self.name, failure):
                    raise
            deadline_s = deadline.for_next_request()
        return await self.client.call(replace(request, keyed=False), deadline_s=deadline_s)

    def write_headers(self) -> dict[str, str | None]:
        """Returns the headers of a write: the fencing token, if there is one."""
        return {"quorate-fence": self.fence}

    def _key(self, key: Bytes) -> str:
        return f"{self.path}/keys/{segment(key)}"


def _condition(revision: int | None) -> dict[str, str | None]:
    if revision is None:
        return {}
    at_least(0, "if_revision", whole("if_revision", revision))
    return {"if-match": f'"{revision}"'} if revision > 0 else {"if-none-match": "*"}


def _entry(key: Bytes, answer: Answer) -> Entry:
    names = ("create_revision", "mod_revision", "version")
    exists = answer.status != 404
    said = {name: int(answer.headers[f"quorate-{name.replace('_', '-')}"]) if exists else 0 for name in names}
    return Entry(key=to_text(to_bytes(key)), value=answer.body if exists else None, receipt=answer.receipt, **said)


def _expiry(answer: Answer) -> float | None:
    expires_ms = None if answer.status == 404 else answer.json["expires_ms"]
    return None if expires_ms is None else float(expires_ms) / 1000


def _page(answer: Answer) -> Page:
    said = answer.json
    return Page(tuple(map(item, said["items"])), said["next"], answer.receipt, said.get("position"))


def _instant(page: Page) -> str | None:
    """Returns the position for the pages after a strong page."""
    return page.position if page.receipt.delivered == "linearizable" else None


def _deleted(answer: Answer) -> Deleted:
    said = final_json(answer)
    return Deleted(said["revision"], said.get("existed"), answer.receipt)


def _transacted(answer: Answer) -> Transacted:
    said, receipt = answer.json, answer.receipt
    answers = tuple(Done.parse(done) for done in said["responses"])
    return Transacted(said["succeeded"], said["revision"], answers, receipt)
