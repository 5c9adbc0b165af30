"""Fixtures for pytest. Enable them in `conftest.py` with `pytest_plugins = ["quorate.pytest_plugin"]`."""

from collections.abc import Iterator

import pytest

from ._async.keyspace import AsyncKeyspace
from ._sync.keyspace import Keyspace
from .testing import Server


@pytest.fixture(scope="session")
def quorate_server() -> Iterator[Server]:
    """A throw-away node, which all tests of the session share."""
    with Server() as server:
        yield server


@pytest.fixture
def quorate_keyspace(quorate_server: Server) -> Iterator[Keyspace]:
    """An empty keyspace for this test only."""
    keyspace = quorate_server.keyspace()
    yield keyspace
    quorate_server.delete(keyspace)


@pytest.fixture
def quorate_async_keyspace(quorate_server: Server, quorate_keyspace: Keyspace) -> AsyncKeyspace:
    """The same keyspace for asynchronous tests, with any plugin or with `asyncio.run`."""
    return quorate_server.async_keyspace(quorate_keyspace)
