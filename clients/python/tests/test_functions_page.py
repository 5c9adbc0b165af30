"""Runs the programs of the manual's page about durable functions, as written."""

import os
import pathlib
import re
import subprocess
import sys

from conftest import ROOT, binary
from harness.dev_process import DevProcess

PAGE = (ROOT / "docs/reference/functions.md").read_text(encoding="utf-8")
PROGRAM, TEST = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)


def printed(*arguments: str, **variables: str) -> str:
    command, environment = [sys.executable, *arguments], os.environ | variables
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def test_the_order_is_shipped(tmp_path: pathlib.Path) -> None:
    with DevProcess(binary(), str(tmp_path / "data"), nodes=1) as dev:
        assert printed("-c", PROGRAM, QUORATE_ENDPOINTS=dev.endpoint()) == "tea to Oslo\n"


def test_the_test_passes(tmp_path: pathlib.Path) -> None:
    (file := tmp_path / "test_example.py").write_text(TEST, encoding="utf-8")
    assert "1 passed" in printed("-m", "pytest", "-q", str(file), QUORATE_BINARY=binary())
