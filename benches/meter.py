"""Measures the rate of a block of work, and the CPU time that some processes spend on it."""

import statistics
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

from harness.cluster import cpu_seconds


@dataclass(frozen=True)
class Cost:
    """The cost of one operation."""

    cpu_us: float
    # Systems that take turns have no rate.
    per_second: float | None
    # The share of the CPU time for each stage, and within it for each function. Only a profiler fills it.
    stages: Mapping[str, Mapping[str, float]] = field(default_factory=dict)


class Meter:
    """Measures its `with` block."""

    def __init__(self, pids: Iterable[int]) -> None:
        self.pids = list(pids)

    def used_s(self) -> float:
        """Returns the processes' CPU time so far."""
        return cpu_seconds(self.pids)

    def __enter__(self) -> Self:
        self.seconds, self._cpu_s = -time.monotonic(), -self.used_s()
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        # A process that has died has no clock, and that error would hide the block's error.
        if not failure:
            self.seconds += time.monotonic()
            self._cpu_s += self.used_s()

    def cost(self, operations: float) -> Cost:
        return Cost(self._cpu_s / operations * 1e6, operations / self.seconds)


type NewMeter = Callable[[Iterable[int]], Meter]


def spread(values: Sequence[float], digits: int) -> str:
    """Returns the median of several rounds with their range, as a table's cell."""
    low, middle, high = (f"{value:,.{digits}f}" for value in (min(values), statistics.median(values), max(values)))
    return middle if low == high else f"{middle} ({low} to {high})"


def median(costs: Sequence[Cost]) -> Cost:
    """Returns the median of each figure, with the last round's stages."""
    rates = [cost.per_second for cost in costs if cost.per_second is not None]
    cpu_us = statistics.median(cost.cpu_us for cost in costs)
    return Cost(cpu_us, statistics.median(rates) if rates else None, costs[-1].stages)
