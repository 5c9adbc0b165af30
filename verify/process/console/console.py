#!/usr/bin/env python3
"""Drives Chromium through the console's pages, on real clusters.

The test needs playwright from PyPI, Chromium, and axe-core from npm. The part `large` runs only with `--only large`.
"""

import argparse
import importlib
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[1:1] = [str(HERE.parent), str(HERE.parent / "access")]

import harness


def all_parts() -> dict[str, harness.Part]:
    """Collects the `PARTS` of the modules `*_page.py`, and the part `large`."""
    modules = [*sorted(path.stem for path in HERE.glob("*_page.py")), "large_cluster"]
    return {name: part for module in modules for name, part in importlib.import_module(module).PARTS.items()}


def main() -> None:
    try:
        parts = all_parts()
    except ModuleNotFoundError as error:
        if error.name != "playwright":
            raise
        print(harness.not_run_line("console", "playwright is not installed"))
        return

    def add_arguments(parser: argparse.ArgumentParser) -> None:
        parser.add_argument("--screenshots", type=Path, metavar="DIR", help="save a picture of each reviewed view")
        parser.add_argument("--axe", type=Path, metavar="FILE", help="axe.min.js; by default, npm installs it")
        parser.add_argument("--ui", type=Path, metavar="DIR", help="serve /ui from this folder, not from the binary")
        parser.set_defaults(only=[name for name in parts if name != "large"])

    harness.main_of_parts("console", __doc__, parts, add_arguments)


if __name__ == "__main__":
    main()
