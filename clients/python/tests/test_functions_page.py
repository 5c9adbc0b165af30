"""Runs the programs of the manual's page about durable functions, as written."""

import pathlib

from conftest import ROOT, binary
from harness.dev_process import DevProcess
from pages import printed, programs

PROGRAM, TEST = programs(ROOT / "docs/reference/functions.md")


def test_the_order_is_shipped(tmp_path: pathlib.Path) -> None:
    with DevProcess(binary(), str(tmp_path / "data"), nodes=1) as dev:
        assert printed("-c", PROGRAM, QUORATE_ENDPOINTS=dev.endpoint()) == "tea to Oslo\n"


def test_the_test_passes(tmp_path: pathlib.Path) -> None:
    (file := tmp_path / "test_example.py").write_text(TEST, encoding="utf-8")
    assert "1 passed" in printed("-m", "pytest", "-q", str(file), QUORATE_BINARY=binary())
