"""The signals that stop the workers of the main thread. The program's own handlers still get them."""

import contextlib
import math
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

HANGUP = getattr(signal, "SIGHUP", None)
STOPS = [signal.SIGINT, signal.SIGTERM, *([HANGUP] if HANGUP else [])]
REPEAT_S = 1.0
"""Time within which signals are one request to stop. A launcher passes on a signal that its whole group has got."""

_listeners: list[tuple[int, Callable[[], None]]] = []
"""The function of each worker, with the ID of its process."""
_replaced: dict[int, Any] = {}
_counted_at: dict[int, float] = {}
_forking = threading.local()


@contextlib.contextmanager
def on_termination(listener: Callable[[], None]) -> Iterator[None]:
    """Calls `listener` for each request to stop during a `with` block of the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    if not _listeners:
        _counted_at.clear()
    _listeners.append(entry := (os.getpid(), listener))
    for number in STOPS:
        present = signal.getsignal(number)
        is_default = present in (signal.SIG_DFL, signal.default_int_handler)
        # A handler that was installed outside Python is None, and could not be restored. A program that handles SIGHUP
        # means something else by it, such as a reload.
        if is_default or (number not in _replaced and number != HANGUP and present not in (None, signal.SIG_IGN)):
            _replaced[number] = signal.signal(number, _handle)
    try:
        yield
    finally:
        _listeners.remove(entry)
        if not _listeners:
            _restore()


def was_stopped(failure: BaseException) -> bool:
    """Returns whether an error says that such a signal has ended a child process."""
    return isinstance(failure, subprocess.CalledProcessError) and -failure.returncode in STOPS


def _restore() -> None:
    for number in list(_replaced):
        # A later handler of the program may call ours, which then still needs its predecessor.
        if signal.getsignal(number) is _handle:
            signal.signal(number, _replaced.pop(number))


def _handle(number: int, frame: FrameType | None) -> None:
    listeners, replaced = [listener for pid, listener in _listeners if pid == os.getpid()], _replaced[number]
    if listeners:
        now = time.monotonic()
        if now - _counted_at.get(number, -math.inf) < REPEAT_S:
            return
        is_new = all(now - earlier >= REPEAT_S for earlier in _counted_at.values())
        _counted_at[number] = now
        for listener in listeners if is_new else ():
            listener()
    if callable(replaced):
        if not listeners or replaced is not signal.default_int_handler:
            replaced(number, frame)
    elif not listeners:
        # A later handler of the program has called ours, in a process without a worker.
        signal.signal(number, replaced)
        signal.raise_signal(number)


def _before_fork() -> None:
    # Python would drop a signal that reaches the child before its handlers are restored.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOPS) if _replaced else None


def _after_fork() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _in_child() -> None:
    _restore()
    _after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_in_child)
