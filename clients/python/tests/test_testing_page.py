"""Runs the pytest example of the manual's page about testing, as written."""

import pathlib

from conftest import ROOT, binary
from pages import printed, programs


def test_the_example_passes_with_one_shard_and_with_twelve(tmp_path: pathlib.Path) -> None:
    [example] = programs(ROOT / "docs/start/testing.md")
    (tmp_path / "test_example.py").write_text(example, encoding="utf-8")
    assert "2 passed" in printed("-m", "pytest", "-q", cwd=tmp_path, QUORATE_BINARY=binary())
