"""The common part of all tests that run alone: arguments, scratch folder, seed and last line."""

import argparse
import os
import random
import shutil
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Mapping
from pathlib import Path

Part = Callable[[argparse.Namespace, str, random.Random], str]
# Number of lines that a failed part prints of each log.
LOG_LINES = 15


class NotRun(Exception):
    """The machine does not permit the test. The message says what is missing."""


def main(name, description, test, add_arguments=None):
    """Runs `test(options, scratch, dice)`, which returns its measurements. Never returns.

    Exit code 0: the test passed, or printed `not run: ...`. Exit code 1: the test failed; the seed is printed and the
    files are kept.
    """
    parser = argparse.ArgumentParser(prog=name, description=description)
    parser.add_argument("binary")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    if add_arguments:
        add_arguments(parser)
    options = parser.parse_args()
    options.binary = os.path.abspath(options.binary)
    print(f"{name}: seed {options.seed}", flush=True)
    scratch = tempfile.mkdtemp(prefix=f"quorate-{name}-")
    began = time.monotonic()
    try:
        said = test(options, scratch, random.Random(options.seed))
    except NotRun as reason:
        print(f"not run: {name}: {reason}", flush=True)
    except Exception:
        traceback.print_exc()
        print(f"FAIL  {name} (seed {options.seed}; files kept in {scratch})", flush=True)
        sys.exit(1)
    else:
        print(f"ok    {name}: {said} [{time.monotonic() - began:.1f} s]", flush=True)
    shutil.rmtree(scratch, ignore_errors=True)
    sys.exit(0)


def main_of_parts(
    name: str,
    description: str,
    parts: Mapping[str, Part],
    add_arguments: Callable[[argparse.ArgumentParser], None] | None = None,
) -> None:
    """Like `main`, for independent parts that `--only` selects. A failed part prints the end of each of its logs, and
    does not stop the other parts.
    """

    def arguments(parser: argparse.ArgumentParser) -> None:
        parser.add_argument("--only", nargs="+", choices=list(parts), default=list(parts), help="run only these parts")
        if add_arguments:
            add_arguments(parser)

    def test(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
        passed, failed = [], []
        for part in options.only:
            folder, began = Path(scratch, part), time.monotonic()
            folder.mkdir()
            try:
                said = parts[part](options, str(folder), random.Random(options.seed))
            except NotRun as reason:
                print(f"not run: {part}: {reason}", flush=True)
            except Exception:
                failed.append(part)
                for log in sorted(folder.glob("*.log")):
                    print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-LOG_LINES:], sep="\n")
                print(f"{traceback.format_exc()}FAIL  {part}; repeat it with --only {part} --seed {options.seed}")
            else:
                passed.append(part)
                print(f"ok    {part}: {said} [{time.monotonic() - began:.1f} s]", flush=True)
                shutil.rmtree(folder, ignore_errors=True)
        assert not failed, f"failed parts: {', '.join(failed)}"
        if not passed:
            raise NotRun("no part can run on this machine")
        return ", ".join(passed)

    main(name, description, test, arguments)
