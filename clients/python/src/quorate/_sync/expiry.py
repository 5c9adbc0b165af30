"""Puts with a time to live. The node gives the key a deadline.

Release 0.4.0 gave the key its own lease instead. That form stays for older clusters, and under the caller's idempotency
key, whose first request that release may have sent.
"""

import contextlib
import hashlib
from dataclasses import replace

from .._bytes import Bytes, member, to_bytes
from .._errors import ConflictError, QuorateError, at_least, error, invalid
from .._fallback import is_unknown_parameter
from .._request import AUTOMATIC_KEY_PREFIX, Request, as_json, automatic_key, milliseconds, quoted_key, segment
from .._results import Written
from .._transport import Deadline
lazy from .keyspace import Keyspace


def put_expiring(keyspace: Keyspace, key: Bytes, put: Request[Written], ttl_s: float, deadline: Deadline) -> Written:
    """Sends a put so that its key expires. The value never exists without its expiry."""
    if put.params["lease"] is not None:
        raise invalid("a put has both `lease` and `ttl_s`", "pass only one of them")
    at_least(0, "ttl_s", ttl_s)
    if keyspace.name not in keyspace.client.leaderless:
        try:
            return _put_keyed(keyspace, key, put, ttl_s, deadline)
        except QuorateError as failure:
            if not keyspace.client.leaderless.learn(keyspace.name, failure):
                raise
    operations = [{"set": {"value": member(put.body or b"")}}, {"expire": {"ttl_ms": milliseconds(ttl_s)}}]
    path, body = f"{keyspace.path}/values/{segment(key)}", as_json({"operations": operations})
    return keyspace.write(replace(put, method="POST", path=path, body=body), deadline.for_next_request())


def _put_keyed(keyspace: Keyspace, key: Bytes, put: Request[Written], ttl_s: float, deadline: Deadline) -> Written:
    once = automatic_key() if put.idempotency_key is None else put.idempotency_key
    if not str(once).startswith(AUTOMATIC_KEY_PREFIX):
        return _put_leased(keyspace, key, put, once, ttl_s, deadline)
    timed = replace(put, params={**put.params, "ttl_ms": milliseconds(ttl_s)}, idempotency_key=once)
    try:
        return keyspace.client.call(timed, deadline_s=deadline.left_s)
    except QuorateError as failure:
        # An automatic key counts as reused if the caller repeats a call that needed a lease.
        needs_lease = (
            failure.code in ("UNSUPPORTED_VERSION", "IDEMPOTENCY_KEY_REUSED") and failure.applied == "not_applied"
        )
        # While a node lacks the parameter, the cluster's version lets no other node apply it either.
        if not (needs_lease or is_unknown_parameter(failure.problem, "ttl_ms")):
            raise
    # Both forms have the same idempotency key, so at most one is applied.
    return _put_leased(keyspace, key, put, once, ttl_s, deadline)


def _put_leased(
    keyspace: Keyspace, key: Bytes, put: Request[Written], once: str, ttl_s: float, deadline: Deadline
) -> Written:
    # A repeated put must name the same lease, so the grant's idempotency key follows from that of the put.
    digest = hashlib.sha256(quoted_key(once).encode()).hexdigest()[:32]
    lease = keyspace.lease(ttl_s, keep_alive=False, beside=to_bytes(key).decode(errors="replace"))
    try:
        lease.grant(idempotency_key=f"{once[:200]}:{digest}", deadline_s=deadline.left_s)
    except QuorateError as failure:
        advice = failure.next_step if failure.applied == "not_applied" else "repeat the call"
        raise error(replace(failure.problem, applied="not_applied", next_step=advice, idempotency_key=once)) from None
    leased = replace(put, params={**put.params, "lease": lease.id}, idempotency_key=once)
    try:
        return keyspace.client.call(leased, deadline_s=deadline.for_next_request())
    except ConflictError as conflict:
        # With the caller's idempotency key, another call may use the same lease.
        if put.idempotency_key is None and conflict.applied == "not_applied":
            with contextlib.suppress(QuorateError):
                lease.revoke(deadline_s=deadline.for_next_request())
        raise
