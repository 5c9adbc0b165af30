"""The transactions of `finish` that travel in a worker's requests.

A worker gives each transaction one try. Unless that has an answer, the handler sends the transaction alone, under the
same idempotency key if the outcome is unknown. So all errors, and all retries, are those of an ordinary transaction.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from quorate._models.jobs import TakenJob
from quorate._runtime.background import AsyncWakeup, Wakeup

TRANSACTIONS_MAX = 128
"""Most transactions of one request."""
GATHERED_MAX = TRANSACTIONS_MAX // 2
"""Most results for which a take waits. Further results gain little, and must still fit into the request."""
GATHER_S_MAX = 0.025
"""Longest wait of a take for results. Handlers that do not wait themselves have ended by then."""
CARRIED_BYTES_MAX = 4096
"""Size above which a transaction goes alone. A full request then stays below the 1 MiB that proxies commonly allow."""
REFUSED_S = 60.0
"""Time for which transactions go alone after a refused request. A node of release 0.7.0 refuses all of them."""
LATE_S = 10.0
"""Time for which they go alone after one has run out of time. A held key or a stopped shard delays each request."""


@dataclass(slots=True, eq=False)
class Carried[J: TakenJob]:
    """A transaction on its way to the cluster."""

    job: J
    document: bytes
    """The encoded item of the request's `transactions`."""
    waiter: Wakeup | AsyncWakeup
    answer: Mapping[str, Any] | None = None
    is_open: bool = False
    """Whether a transaction without an answer may have been applied."""


@dataclass(frozen=True, slots=True)
class Gathering:
    """The wait of a take for the results of the last take's jobs.

    A commit costs about the same for few transactions as for many. Without this wait, the handlers divide into groups
    that take turns, each with its own commit.
    """

    count: int = 0
    until: float = -math.inf

    @classmethod
    def of(cls, count: int, sent_at: float, now: float) -> Self:
        """Waits for this many results, but no longer than the last request took."""
        return cls(min(count, GATHERED_MAX), now + min(now - sent_at, GATHER_S_MAX))


@dataclass(slots=True)
class Transactions[J: TakenJob]:
    """The transactions that the next request with results carries."""

    queued: list[Carried[J]] = field(default_factory=list)
    paused_until: float = -math.inf
    """The time until which transactions go alone."""

    def add(self, carried: Carried[J], now: float) -> bool:
        """Queues a transaction. Returns False if it must go alone."""
        is_accepted = len(self.queued) < TRANSACTIONS_MAX and now >= self.paused_until
        if is_accepted:
            self.queued.append(carried)
        return is_accepted

    def withdraw(self, carried: Carried[J]) -> None:
        """Removes the transaction of a cancelled call, unless it was sent."""
        if carried in self.queued:
            self.queued.remove(carried)

    def drain(self) -> list[Carried[J]]:
        """Removes and returns all queued transactions."""
        queued, self.queued = self.queued, []
        return queued
