"""Arguments that the annotations exclude, but that release 0.3.0 accepted. They work as they did, with a warning."""

import inspect
import warnings
from collections.abc import AsyncIterable, Iterable, Iterator
from typing import Any

from ._bytes import Bytes, to_bytes


def warn(usage: str, next_step: str) -> None:
    """Warns at the first caller outside this package. Python shows or hides a warning by that caller's module."""
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_globals.get("__name__", "").startswith(f"{__package__}."):
        frame, level = frame.f_back, level + 1
    warnings.warn(f"{usage} is deprecated; {next_step}", DeprecationWarning, stacklevel=level)


def is_chunks(value: object) -> bool:
    """Returns whether a value is a collection of chunks that `to_bytes` does not take."""
    return not _is_bytes(value) and isinstance(value, Iterable | AsyncIterable) and not isinstance(value, dict)


def prefix_bytes(prefix: Bytes | None) -> bytes | None:
    """Converts the prefix of a listing; None lists all keys. Any other object, such as a UUID, stands for its text."""
    if prefix is not None and not _is_bytes(prefix):
        warn(f"{type(prefix).__name__} as a prefix", "convert it with str()")
        prefix = str(prefix or "")
    return None if prefix is None else to_bytes(prefix) or None


def _is_bytes(value: Any) -> bool:
    if isinstance(value, str | bytes | Iterator):
        return True
    try:
        memoryview(value)
    except TypeError:
        return False
    return True
