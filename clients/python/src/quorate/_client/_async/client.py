"""A client and its keyspaces, from which a program gets all other handles."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any, Self

from quorate._models.bytes import Bytes, optional_bytes, to_bytes
from quorate._models.errors import QuorateError, invalid, wrong_type
from quorate._models.request import Answer, Request, Resend, as_json, segment
from quorate._models.results import Entry, KeyspaceInfo, Written
from quorate._models.runs import FunctionInfo, function_list
from quorate._models.streams import GroupInfo, StreamInfo, group_info, stream_info
from quorate._models.together import distinct_keys
from quorate._transport._async.transport import AsyncTransport

from .access import AsyncAccess
from .batches import get_in_steps, put_in_batches
from .cached import AsyncCached
from .election import AsyncElection
from .function_call import AsyncFunctionCall
from .functions import AsyncFunction
from .groups import AsyncGroup
from .keys import AsyncKeys
from .leases import AsyncLease, AsyncLock
from .mirror import AsyncMirror
from .nodes import AsyncClusterNodes
from .pages import listed
from .placer import AsyncPlacer
from .provisional import AsyncDifferences, AsyncProvisionalWrites
from .streams import AsyncStream
from .transaction import AsyncTransaction
from .values import AsyncCounter, AsyncMap, AsyncSet, AsyncSiblings, AsyncSortedSet
from .watch import AsyncWatch


class AsyncClient(AsyncTransport):
    """A client of one cluster. Name several nodes: if a call fails at one node, the client sends it to another.

    `deadline_s` is the time limit of one call with all its attempts. All tasks of the event loop may share a client.
    Without `credentials`, the client uses those that the environment names: see `Credentials.from_env`. With an
    authority or a certificate, an endpoint without a scheme uses HTTPS, and `http://` is refused beyond loopback.
    Without `endpoints`, it uses `QUORATE_ENDPOINTS`, or else `127.0.0.1:7400`. `breaker` turns circuit breakers on, and
    `bulkhead` limits the concurrent calls. With `phases`, receipts state where the time of a request went.
    Reads prefer the working nodes of `zone`, or else of `QUORATE_ZONE`, unless they go to a shard's leader.
    """

    @property
    def nodes(self) -> AsyncClusterNodes:
        """The calls that list and change the cluster's nodes."""
        return AsyncClusterNodes(self)

    @property
    def placer(self) -> AsyncPlacer:
        """The calls that show and steer the placement of shards."""
        return AsyncPlacer(self)

    @property
    def access(self) -> AsyncAccess:
        """The calls about users, roles, tokens, protections and the audit log."""
        return AsyncAccess(self)

    def keyspace(self, name: str = "default", *, resend: Resend = "keyed") -> AsyncKeyspace:
        """Returns a handle for a keyspace. This sends no request. `resend` is for leaderless keyspaces: see there."""
        return AsyncKeyspace(self, name, resend=resend)

    async def create_keyspace(self, name: str, contract: Mapping[str, Any] | None = None) -> KeyspaceInfo:
        """Creates a keyspace. `contract` has the fields that differ from their defaults.

        If the keyspace exists with an equal contract, the call succeeds with `created` False. With another contract
        it is a conflict. A new balanced keyspace gets `hash = slots`, unless the contract names a hash.
        """
        path = f"/v1/keyspaces/{segment(name)}"

        def created(answer: Answer) -> KeyspaceInfo:
            info = _keyspace_info(answer)
            self._key_ttl_s[segment(name)] = info.contract["idempotency_ttl_s"]
            return info

        request = Request("PUT", path, created, body=as_json(dict(contract or {})), changes=True, repeatable=True)
        return await self.call(request)


class AsyncKeyspace(AsyncKeys):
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

    client: AsyncClient

    @property
    def provisional(self) -> AsyncProvisionalWrites:
        """The keyspace's provisional writes and their outcomes."""
        return AsyncProvisionalWrites(self)

    @property
    def differences(self) -> AsyncDifferences:
        """The provisional writes that were not simply applied."""
        return AsyncDifferences(self)

    def cached(self, *, fresh_s: float = 0.0, if_error_s: float = 60.0, entries_max: int = 10_000) -> AsyncCached:
        """Returns a new cache. It serves entries up to the age `fresh_s` without a request, and up to the age
        `if_error_s` as marked fallbacks.
        """
        return AsyncCached(self, fresh_s, if_error_s, entries_max)

    async def get_many(
        self, keys: Sequence[Bytes], *, read: str | None = None, deadline_s: float | None = None
    ) -> tuple[Entry, ...]:
        """Reads keys, each independently, with one round trip for up to 1,024 keys and 4 MiB. The results are in the
        given order, without repeated keys.
        """
        return await get_in_steps(self, distinct_keys(keys), read, self.client.deadline(deadline_s))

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

    def election(self, name: str) -> AsyncElection[Self]:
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

    def lock(self, name: str, *, ttl_s: float = 10.0, wait_s: float = 60.0) -> AsyncLock[Self]:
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

    def function(self, name: str, *, version: int = 1) -> AsyncFunction:
        """Returns a handle for a durable function, and sends no request. A run keeps the `version` that began it."""
        return AsyncFunction(self, name, version)

    async def functions(self) -> tuple[FunctionInfo, ...]:
        """Returns the durable functions with the numbers of their runs, by name."""
        return await self.client.call(Request("GET", f"{self.path}/functions", function_list))


def _keyspace_info(answer: Answer) -> KeyspaceInfo:
    said = answer.json
    return KeyspaceInfo(said["name"], said["version"], said["contract"], said.get("created", False), answer.receipt)
