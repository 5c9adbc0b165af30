"""A plugin for pytest, with which a release's tests run."""

import os
from pathlib import Path

import quorate

import cluster
import ports

# This is the release's module. Up to 0.4.0 it reserves no ports, so two runs side by side could take the same ports.
cluster.free_base = ports.reserve_nodes  # type: ignore[attr-defined]  # The module is the release's own.


def pytest_collection_finish() -> None:
    """An installed client must not take the place of the client under test."""
    assert Path(quorate.__file__).is_relative_to(os.environ["CLIENT_UNDER_TEST"]), quorate.__file__
