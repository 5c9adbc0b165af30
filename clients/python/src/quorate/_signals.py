"""SIGINT and SIGTERM for the workers that run in the main thread. The program's own handlers still get each signal."""

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

_listeners: list[tuple[int, Callable[[], None]]] = []
"""The function of each worker, with the ID of its process."""
_replaced: dict[int, Any] = {}


@contextlib.contextmanager
def on_termination(listener: Callable[[], None]) -> Iterator[None]:
    """Calls `listener` for each such signal during a `with` block of the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _listeners.append(entry := (os.getpid(), listener))
    for number in (signal.SIGINT, signal.SIGTERM):
        present = signal.getsignal(number)
        is_default = present in (signal.SIG_DFL, signal.default_int_handler)
        # A handler that was installed outside Python is None, and could not be restored.
        if is_default or (number not in _replaced and present not in (None, signal.SIG_IGN)):
            _replaced[number] = signal.signal(number, _handle)
    try:
        yield
    finally:
        _listeners.remove(entry)
        for replaced in () if _listeners else list(_replaced):
            # A later handler of the program may call ours, which then still needs its predecessor.
            if signal.getsignal(replaced) is _handle:
                signal.signal(replaced, _replaced.pop(replaced))


def _handle(number: int, frame: FrameType | None) -> None:
    listeners, replaced = [listener for pid, listener in _listeners if pid == os.getpid()], _replaced[number]
    for listener in listeners:
        listener()
    if callable(replaced):
        if not listeners or replaced is not signal.default_int_handler:
            replaced(number, frame)
    elif not listeners:
        # A child of `fork` has inherited the handler, but no worker.
        signal.signal(number, replaced)
        signal.raise_signal(number)
