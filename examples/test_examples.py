"""Each example holds its invariant while nodes are killed, three or five; its check notices when its idea is left out.

The binary is `$QUORATE_BINARY`, and the shape is `$QUORATE_SHAPE`.
"""

import os
import pathlib
import subprocess
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "verify" / "process"))

from harness import shapes

pytest_plugins = ["harness.pytest_harness"]

SHAPE = shapes.selected()
EXAMPLES = {
    "agent": "--without-steps",
    "checkout": "--without-undo",
    "customers": "--without-flow-control",
    "feed": "--without-token",
    "jobs": "--on-redis",
    "lock": "--without-fencing",
    "quotes": "--without-recheck",
    "payments": "--without-keys",
    "orders": "--without-transaction",
    "shop": "--without-reconciliation",
    "webhooks": "--without-transaction",
}


def load(example: str, *more: str) -> subprocess.CompletedProcess[str]:
    program = pathlib.Path(__file__).parent / example / "load.py"
    command = [sys.executable, str(program), "--under-fire", os.environ["QUORATE_BINARY"], *more]
    return subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)


@pytest.mark.parametrize("nodes", [SHAPE.voters] if SHAPE.voters else [3, 5])
@pytest.mark.parametrize("example", EXAMPLES)
def test_the_invariant_holds_under_fire(example: str, nodes: int) -> None:
    ran = load(example, "--seconds=4", f"--nodes={nodes}")
    assert (ran.returncode, ran.stderr) == (0, ""), ran.stdout + ran.stderr
    assert "the invariant holds" in ran.stdout


# The subject of this test is the check, which is the same on every shape.
if SHAPE is shapes.SMALL:

    @pytest.mark.parametrize(("example", "left_out"), EXAMPLES.items())
    def test_the_check_notices_when_it_is_broken(example: str, left_out: str) -> None:
        ran = load(example, "--seconds=3", left_out)
        assert (ran.returncode, ran.stderr) == (1, ""), ran.stdout + ran.stderr
        assert "BROKEN" in ran.stdout
