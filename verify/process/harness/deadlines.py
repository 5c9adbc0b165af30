"""Tests wait for a condition with a deadline, never for a fixed time."""

import time
from collections.abc import Callable


class Timeout(Exception):
    """A condition did not become true in time."""


def wait_until[T](what: str, condition: Callable[[], T | None], seconds: float = 30.0, every: float = 0.02) -> T:
    """Polls until `condition()` is truthy, and returns its value."""
    deadline = time.monotonic() + seconds
    while True:
        value = condition()
        if value:
            return value
        if time.monotonic() > deadline:
            raise Timeout(f"{what}: not within {seconds} s")
        time.sleep(every)
