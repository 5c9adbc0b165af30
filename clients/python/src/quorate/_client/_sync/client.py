"""A client and its keyspaces, from which a program gets all other handles."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Self

from quorate._models.bytes import Bytes, optional_bytes, to_bytes
from quorate._models.errors import QuorateError, invalid, wrong_type
from quorate._models.request import Answer, Request, Resend, as_json, segment
from quorate._models.results import Entry, KeyspaceInfo, Written
from quorate._models.runs import FunctionInfo, function_list
from quorate._models.streams import GroupInfo, StreamInfo, group_info, stream_info
from quorate._models.together import distinct_keys
from quorate._transport._sync.transport import Transport

from .access import Access
from .batches import get_in_steps, put_in_batches
from .cached import Cached
from .election import Election
from .function_call import FunctionCall
from .functions import Function
from .groups import Group
from .keys import Keys
from .leases import Lease, Lock
from .mirror import Mirror
from .nodes import ClusterNodes
from .pages import listed
from .placer import Placer
from .provisional import Differences, ProvisionalWrites
from .streams import Stream
from .transaction import Transaction
from .values import Counter, Map, Set, Siblings, SortedSet
from .watch import Watch


class Client(Transport):
    """A client of one cluster. Name several nodes: if a call fails at one node, the client sends it to another.

    `deadline_s` is the time limit of one call with all its attempts. All threads of the process may share a client.
    Without `credentials`, the client uses those that the environment names: see `Credentials.from_env`. With an
    authority or a certificate, an endpoint without a scheme uses HTTPS, and `http://` is refused beyond loopback.
    Without `endpoints`, it uses `QUORATE_ENDPOINTS`, or else `127.0.0.1:7400`. `breaker` turns circuit breakers on, and
    `bulkhead` limits the concurrent calls. With `phases`, receipts state where the time of a request went.
    Reads prefer the working nodes of `zone`, or else of `QUORATE_ZONE`, unless they go to a shard's leader.
    """

    @property
    def nodes(self) -> ClusterNodes:
        """The calls that list and change the cluster's nodes."""
        return ClusterNodes(self)

    @property
    def placer(self) -> Placer:
        """The calls that show and steer the placement of shards."""
        return Placer(self)

    @property
    def access(self) -> Access:
        """The calls about users, roles, tokens, protections and the audit log."""
        return Access(self)

    def keyspace(self, name: str = "default", *, resend: Resend = "keyed") -> Keyspace:
        """Returns a handle for a keyspace. This sends no request. `resend` is for leaderless keyspaces: see there."""
        return Keyspace(self, name, resend=resend)

    def create_keyspace(self, name: str, contract: Mapping[str, Any] | None = None) -> KeyspaceInfo:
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
        return self.call(request)


class Keyspace(Keys):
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

    client: Client

    @property
    def provisional(self) -> ProvisionalWrites:
        """The keyspace's provisional writes and their outcomes."""
        return ProvisionalWrites(self)

    @property
    def differences(self) -> Differences:
        """The provisional writes that were not simply applied."""
        return Differences(self)

    def cached(self, *, fresh_s: float = 0.0, if_error_s: float = 60.0, entries_max: int = 10_000) -> Cached:
        """Returns a new cache. It serves entries up to the age `fresh_s` without a request, and up to the age
        `if_error_s` as marked fallbacks.
        """
        return Cached(self, fresh_s, if_error_s, entries_max)

    def get_many(
        self, keys: Sequence[Bytes], *, read: str | None = None, deadline_s: float | None = None
    ) -> tuple[Entry, ...]:
        """Reads keys, each independently, with one round trip for up to 1,024 keys and 4 MiB. The results are in the
        given order, without repeated keys.
        """
        return get_in_steps(self, distinct_keys(keys), read, self.client.deadline(deadline_s))

    def put_many(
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
        return put_in_batches(self, puts, self.client.deadline(deadline_s))

    def transaction[T](
        self,
        function: Callable[[Transaction], T],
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
        return FunctionCall(self, retry_s, idempotency_key).run(function)

    def mirror(self, prefix: Bytes = "", *, refresh_s: float = 1.0, patience_s: float = 60.0) -> Mirror:
        """Returns a local copy of the keys with a prefix, which a `with` block keeps current. One strong read in each
        `refresh_s` bounds its staleness. The start of the block waits through an outage for `patience_s`.
        """
        return Mirror(self, prefix, refresh_s, patience_s)

    def election(self, name: str) -> Election[Self]:
        """Returns a handle for an election. This sends no request."""
        return Election(self, name)

    def watch(
        self,
        key: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        shard: int | None = None,
        from_revision: int | None = None,
        patience_s: float = 60.0,
        after: str | None = None,
    ) -> Watch:
        """Watches a key, a prefix, or all keys. Every change arrives once and in order, even if the node fails.

        `after` is the position of a page or of another watch. With `"now"`, or without a start, the watch begins with
        the iteration, and not with this call. Changes in different shards have no order among each other.
        """
        if after is not None and from_revision is not None:
            raise invalid("a watch has both `after` and `from_revision`", "pass only one of them")
        keys = {"key": optional_bytes(key), "prefix": optional_bytes(prefix), "shard": shard}
        return Watch(self, keys, from_revision, patience_s, after)

    def lease(self, ttl_s: float = 10.0, *, keep_alive: bool = True, beside: str | None = None) -> Lease:
        """Returns a lease, which a `with` block keeps alive and then revokes, together with the keys bound to it.

        Without `keep_alive`, call `grant()` on it, for keys that must expire. In a keyspace with several shards, a
        lease is cheapest for the keys in the shard of the key `beside`.
        """
        return Lease(self, ttl_s, beside, keep_alive=keep_alive)

    def lock(self, name: str, *, ttl_s: float = 10.0, wait_s: float = 60.0) -> Lock[Self]:
        """Returns a lock that a `with` block holds, after waiting for other holders for `wait_s`."""
        return Lock(self, name, ttl_s, wait_s)

    def counter(self, key: Bytes) -> Counter:
        """Returns a counter, in a keyspace with `values = counter`.

        In a keyspace of registers, `increment` changes a decimal number, which you read with the keyspace's `get`.
        """
        return Counter(self, key)

    def set(self, key: Bytes) -> Set:
        """Returns a set of members, in a keyspace with `values = set`."""
        return Set(self, key)

    def map(self, key: Bytes) -> Map:
        """Returns a map of fields, in a keyspace with `values = map`."""
        return Map(self, key)

    def sorted_set(self, key: Bytes) -> SortedSet:
        """Returns a set of members with scores, in a keyspace with `values = sorted_set`."""
        return SortedSet(self, key)

    def siblings(self, key: Bytes) -> Siblings:
        """Returns the concurrent values of a key, in a keyspace with `values = siblings`."""
        return Siblings(self, key)

    def stream(self, name: str) -> Stream:
        """Returns a handle for a stream. This sends no request."""
        return Stream(self, name)

    def streams(self) -> Iterator[StreamInfo]:
        """Iterates over the streams, by name."""
        return listed(self.client, f"{self.path}/streams", "streams", stream_info)

    def group(self, name: str) -> Group:
        """Returns a handle for a consumer group. This sends no request."""
        return Group(self, name)

    def groups(self) -> Iterator[GroupInfo]:
        """Iterates over the consumer groups, by name."""
        return listed(self.client, f"{self.path}/groups", "groups", group_info)

    def function(self, name: str, *, version: int = 1) -> Function:
        """Returns a handle for a durable function, and sends no request. A run keeps the `version` that began it."""
        return Function(self, name, version)

    def functions(self) -> tuple[FunctionInfo, ...]:
        """Returns the durable functions with the numbers of their runs, by name."""
        return self.client.call(Request("GET", f"{self.path}/functions", function_list))


def _keyspace_info(answer: Answer) -> KeyspaceInfo:
    said = answer.json
    return KeyspaceInfo(said["name"], said["version"], said["contract"], said.get("created", False), answer.receipt)
