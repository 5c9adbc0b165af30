"""Runs the pytest example of the manual's page about testing, as written."""

import os
import pathlib
import re
import subprocess
import sys

from conftest import ROOT, binary


def test_the_example_passes_with_one_shard_and_with_twelve(tmp_path: pathlib.Path) -> None:
    page = (ROOT / "docs/start/testing.md").read_text(encoding="utf-8")
    [example] = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    (tmp_path / "test_example.py").write_text(example, encoding="utf-8")
    command, environment = [sys.executable, "-m", "pytest", "-q"], os.environ | {"QUORATE_BINARY": binary()}
    ran = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120, check=False
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert "2 passed" in ran.stdout, ran.stdout
