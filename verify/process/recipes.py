#!/usr/bin/env python3
"""Replays each page of docs/recipes in a new lab, and checks that the page shows the programs that it runs.

usage: recipes.py BINARY --rust EXAMPLE [--only RECIPE...]

EXAMPLE is the built example `recipes` of the Rust client. With UPDATE=1, the programs are copied into their pages.
docs_commands.py describes the format of the commands.
"""

import argparse
import os
import random
import re
import shlex
import urllib.parse
from functools import partial
from pathlib import Path

import harness
from docs_commands import DEFAULT_PORT, ROOT, blocks, difference, move_ports, pattern
from lab_process import Lab

SOURCES = {"python": "examples/recipes/{}.py", "rust": "shell/client/examples/recipes/{}.rs"}
CARGO_RUN = "cargo run -q -p quorate --example recipes"


def check_code(page: Path) -> None:
    """Each language has one block, which is the whole source file."""
    for language, path in SOURCES.items():
        source = Path(ROOT, path.format(page.stem.replace("-", "_")))
        code, text = source.read_text(encoding="utf-8"), page.read_text(encoding="utf-8")
        [block] = re.finditer(f"```{language}\n(.*?)```", text, re.DOTALL)
        if os.environ.get("UPDATE") == "1":
            page.write_text(text[: block.start(1)] + code + text[block.end(1) :], encoding="utf-8")
        else:
            assert block[1] == code, f"{page} differs from {source}; UPDATE=1 copies the source"


def recipe(page: Path, options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    check_code(page)
    steps = blocks(page)
    for program in ("curl", "python3 examples/recipes/", CARGO_RUN):
        assert any(program in command for _, command, _ in steps), f"{page} does not run {program}"
    with Lab(options.binary, scratch) as lab:
        Path(scratch, "examples").symlink_to(Path(ROOT, "examples"))
        exports = f"export PYTHONPATH={shlex.quote(str(Path(ROOT, 'clients/python/src')))}\n"
        endpoints = [lab.endpoint(node) for node in range(lab.nodes)]
        base = urllib.parse.urlsplit(endpoints[0]).port
        for line, command, expected in steps:
            moved = move_ports(command, len(endpoints), DEFAULT_PORT, base)
            said = lab.shell(exports + moved.replace(CARGO_RUN, shlex.quote(options.rust)))
            assert pattern(expected).fullmatch(said), difference(f"{page}:{line}", command, expected, said)
    return f"{len(steps)} commands print what the page says"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rust", required=True, type=os.path.abspath)


if __name__ == "__main__":
    parts = {page.stem: partial(recipe, page) for page in sorted(Path(ROOT, "docs/recipes").glob("*.md"))}
    harness.main_of_parts("recipes", __doc__, parts, add_arguments)
