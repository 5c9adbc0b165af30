#!/usr/bin/env python3
"""Takes the README's screenshot: the Lab page while five nodes are split into two and three.

usage: screenshot.py BINARY [--output FILE] [--ui DIR]
"""

import argparse
import sys
from pathlib import Path
from random import Random

HERE = Path(__file__).resolve().parent
sys.path.insert(1, str(HERE.parent))

from playwright.sync_api import expect

import harness
from browser import WIDE, open_console
from cluster import wait_until
from lab_page import expect_minority, heading
from lab_process import WAIT_S, Lab

# The rows show one minute, whose second half is the partition.
HALF_MS = 31_000


def screenshot(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with Lab(options.binary, scratch, nodes=5) as lab:
        wait_until("half a minute without faults", lambda: lab.state()["now_ms"] > HALF_MS, WAIT_S, every=1)
        # The leaders stay on the majority side, so no election interrupts its rows.
        leaders = {row["leader"] for row in lab.state()["keyspaces"]}
        first, second = [node for node in range(lab.nodes) if node not in leaders][:2]
        lab.quorate(f"lab cut {first},{second}")
        until_ms = lab.state()["now_ms"] + HALF_MS
        wait_until("half a minute of the partition", lambda: lab.state()["now_ms"] > until_ms, WAIT_S, every=1)
        with open_console(options, lab.url) as tab:
            tab.go("lab")
            expect(heading(tab, "The network is split")).to_be_visible()
            expect(heading(tab, "Lessons")).to_be_visible()
            expect_minority(tab, first)
            height = tab.page.evaluate("document.documentElement.scrollHeight")
            tab.page.set_viewport_size({"width": WIDE, "height": height})
            tab.page.screenshot(path=options.output)
    return f"wrote {options.output}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--output", type=Path, metavar="FILE", default=HERE.parents[2] / "docs/operating/lab.png")
    parser.add_argument("--ui", type=Path, metavar="DIR", help="serve /ui from this folder, not from the binary")
    parser.set_defaults(screenshots=None)


if __name__ == "__main__":
    harness.main("screenshot", __doc__, screenshot, add_arguments)
