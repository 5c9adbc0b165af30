"""The common part of all tests that run alone: arguments, scratch folder, seed and last line."""

import argparse
import os
import random
import shutil
import sys
import tempfile
import time
import traceback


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
