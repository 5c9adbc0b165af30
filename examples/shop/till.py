"""The till of one site of a shop. It takes orders through a partition, and never confirms more than the shop has."""

import time
from collections.abc import Callable
from typing import Literal

from quorate import ConflictError, Keyspace, ProvisionalError, QuorateError

CONTRACT = {
    "values": "counter",
    "at_least": 0,
    "on_partition": "degrade",
    "degrade_after_ms": 3000,
    "reconcile": "merge",
}
PATIENCE_S = 60.0
"""Time for which a till repeats a request."""

Status = Literal["confirmed", "sold out", "waiting", "cancelled"]


class Till:
    """Sells one product, one piece per order. `home` is the node that holds the site's reservation, if it has one."""

    def __init__(self, stock: Keyspace, product: str, home: str | None = None) -> None:
        self.stock, self.counter = stock, stock.counter(product)
        self.share = self.counter.reservation(home) if home else None
        self.orders: dict[str, Status] = {}
        self.waiting: dict[str, str] = {}
        """The provisional write of each order that waits for its outcome."""

    def sell(self, order: str) -> None:
        """Takes a piece from the site's reservation, or else from the common stock."""
        share = self.share
        try:
            sold = share is not None and taken(lambda: share.spend(1, idempotency_key=f"{order}/share"))
            sold = sold or taken(lambda: self.counter.increment(-1, idempotency_key=order))
            self.orders[order] = "confirmed" if sold else "sold out"
        except ProvisionalError as provisional:
            # The other site may be selling the same piece right now, so the customer gets no promise yet.
            self.orders[order], self.waiting[order] = "waiting", provisional.write.id

    def settle(self) -> None:
        """Confirms or cancels the waiting orders by the outcomes of their writes."""
        for order, write_id in list(self.waiting.items()):
            took_effect = self.stock.provisional.wait(write_id).took_effect
            if took_effect is None:
                return
            self.orders[order] = "confirmed" if took_effect else "cancelled"
            del self.waiting[order]


def taken(take: Callable[[], object]) -> bool:
    """Repeats a write that has an idempotency key until a node decides it. Returns False if no piece is left."""
    until, in_doubt = time.monotonic() + PATIENCE_S, False
    while True:
        try:
            take()
            return True
        except QuorateError as error:
            # A degraded node cannot know whether the majority has applied an earlier attempt.
            in_doubt |= error.applied == "unknown"
            if isinstance(error, ConflictError) and not (in_doubt and error.receipt and error.receipt.degraded):
                return False
            if isinstance(error, ProvisionalError) or time.monotonic() > until:
                raise
            time.sleep(0.1)
