"""Second forms of a request. A part that the client added itself must never be the reason why a call fails."""

from dataclasses import replace

from ._errors import Problem
from ._leaderless import is_leaderless
from ._request import Request


def is_unknown_parameter(problem: Problem, name: str) -> bool:
    """Returns whether a node of an earlier release has refused this query parameter."""
    return problem.code == "INVALID_ARGUMENT" and problem.detail == f'unknown parameter "{name}"'


def is_key_refused(problem: Problem) -> bool:
    """Returns whether this request alone may succeed without its key. Nodes before 0.6.0 say so only in a sentence."""
    # The keyspace's handle remembers the rejection of a leaderless keyspace, and so must see it.
    if problem.reason is None and not is_leaderless(problem):
        return problem.code in ("INVALID_ARGUMENT", "NO_SPACE") and "idempotency key" in problem.detail
    return problem.reason == "idempotency_key"


def is_reshard(problem: Problem) -> bool:
    """Returns whether a reshard has refused or ended the request. Nodes before 0.6.0 say so only in a sentence."""
    if problem.reason is None and problem.code == "UNAVAILABLE":
        phrases = "is paused while it gets other shards", "got other shards while the request waited"
        return any(phrase in problem.detail for phrase in phrases)
    return problem.reason == "reshard"


def fallback[T](request: Request[T], problem: Problem) -> Request[T] | None:
    """Returns the request to send in place of a failed call; None if no other form helps."""
    if is_unknown_parameter(problem, "snapshot"):
        # Such a node has no transactions across shards.
        return replace(request, params={**request.params, "snapshot": None})
    if is_unknown_parameter(problem, "at"):
        return replace(request, params={**request.params, "at": None, "revision": request.params["at"]})
    is_key_automatic = request.keyed and request.idempotency_key is None
    if is_key_refused(problem) and is_key_automatic and problem.applied == "not_applied":
        # No attempt was applied. Without a key, the write is repeated only after attempts without an effect.
        return replace(request, keyed=False)
    return None
