"""A plugin for pytest, with which a release's tests run."""

import os
from pathlib import Path

import quorate


def pytest_collection_finish() -> None:
    """An installed client must not take the place of the client under test."""
    assert Path(quorate.__file__).is_relative_to(os.environ["CLIENT_UNDER_TEST"]), quorate.__file__
