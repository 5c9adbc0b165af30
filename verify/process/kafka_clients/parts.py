"""Runs the independent parts of a test concurrently, since most of their time is waiting."""

import argparse
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeVar

import harness

# Deadline of every wait. Only a failing test reaches it, so it allows for a heavily loaded machine.
WAIT_S = 60
CONCURRENT_MAX = 8

Target = TypeVar("Target")


def equal(found: object, expected: object) -> None:
    assert found == expected, f"found {found!r:.2000}, expected {expected!r:.2000}"


def start(client: Callable[..., None], argument: object) -> Future[None]:
    """Runs a client on a thread that the test can abandon: some calls of librdkafka ignore their timeout."""
    outcome: Future[None] = Future()

    def work() -> None:
        try:
            client(argument)
            outcome.set_result(None)
        except Exception as error:
            outcome.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    return outcome


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", default=[""], help="run only parts whose names contain one of these words")


def name_of(part: Callable[..., None]) -> str:
    return f"{part.__module__}.{part.__name__}".removeprefix("__main__.")


class Parts:
    """The outcomes of a test's parts. A failed part does not stop the other parts."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._words = options.only
        self._verdicts: list[str] = []
        self._failed: list[str] = []

    def select(self, parts: Iterable[Callable[[Target], None]]) -> list[Callable[[Target], None]]:
        """Returns the parts that `--only` includes."""
        selected = []
        for part in parts:
            if any(word in name_of(part) for word in self._words):
                selected.append(part)
            else:
                harness.deselect(name_of(part))
        return selected

    def run(self, target: Target, parts: Iterable[Callable[[Target], None]]) -> None:
        with ThreadPoolExecutor(CONCURRENT_MAX) as pool:
            list(pool.map(lambda part: self._run_one(target, part), self.select(parts)))

    def _run_one(self, target: Target, part: Callable[[Target], None]) -> None:
        name = name_of(part)
        began = time.monotonic()
        try:
            with harness.check(name) as outcome:
                start(part, target).result(4 * WAIT_S)
        except Exception:
            self._failed.append(name)
            print(f"  FAIL  {name}\n{traceback.format_exc()}", flush=True)
        else:
            self._verdicts.append(outcome.verdict)
            if outcome.verdict == "passed":
                print(f"  ok    {name} [{time.monotonic() - began:.1f} s]\n", end="", flush=True)

    def verdict(self) -> str:
        assert not self._failed, f"failed: {', '.join(self._failed)}"
        assert self._verdicts, "--only matches no part"
        return ", ".join(f"{count} parts {verdict}" for verdict, count in Counter(self._verdicts).items())
