"""Arguments that release 0.3.0 accepted still work, and warn at the caller's line."""

import asyncio
import collections
import contextlib
import io
import tempfile
import uuid
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from quorate import AsyncClient, Client, Keyspace

pytestmark = pytest.mark.filterwarnings("error::DeprecationWarning")


@contextlib.contextmanager
def warns_here(says: str) -> Iterator[None]:
    with pytest.warns(DeprecationWarning, match=says) as caught:
        yield
    assert [each.filename for each in caught if each.category is DeprecationWarning] == [__file__]


def test_a_put_takes_none_and_chunks(keyspace: Keyspace) -> None:
    with tempfile.NamedTemporaryFile() as file:
        file.write(b"a\nb")
        file.seek(0)
        cases: list[tuple[Any, bytes]] = [
            (None, b""),
            ([b"a", b"", bytearray(b"\xff")], b"a\xff"),
            ([], b""),
            ((b"b", b"c"), b"bc"),
            (collections.deque([b"d"]), b"d"),
            (file, b"a\nb"),
        ]
        for value, stored in cases:
            with warns_here("as a value"):
                keyspace.put("k", value)
            assert keyspace.get("k").value == stored


def test_an_awaited_put_takes_none_and_chunks(keyspace: Keyspace) -> None:
    async def chunks() -> AsyncIterator[bytes]:
        yield b"a"
        yield b"b"

    async def put(value: Any) -> None:
        async with AsyncClient(keyspace.client.endpoints) as client:
            await client.keyspace(keyspace.name).put("k", value)

    for value, stored in [(None, b""), (chunks(), b"ab"), ([b"c", b"d"], b"cd")]:
        with warns_here("as a value"):
            asyncio.run(put(value))
        assert keyspace.get("k").value == stored


def test_buffers_and_iterators_do_not_warn(keyspace: Keyspace) -> None:
    values: list[Any] = ["0", b"1", bytearray(b"2"), memoryview(b"3"), io.BytesIO(b"4"), iter([b"5"])]
    for number, value in enumerate(values):
        keyspace.put("k", value)
        assert keyspace.get("k").text == str(number)


def test_any_object_is_a_prefix(keyspace: Keyspace) -> None:
    prefixes: list[Any] = [17, uuid.UUID(int=1)]
    keyspace.put_many({f"{prefix}/a": "" for prefix in prefixes})
    for prefix in prefixes:
        with warns_here("as a prefix"):
            assert [item.key for item in keyspace.scan(prefix)] == [f"{prefix}/a"]


def test_a_text_is_a_list_of_keys(keyspace: Keyspace) -> None:
    with warns_here("each character"):
        assert [entry.key for entry in keyspace.get_many("ab")] == ["a", "b"]


def test_a_malformed_endpoint_beside_a_valid_endpoint_is_left_out() -> None:
    with warns_here("'http://' is not an endpoint"):
        assert Client(["http://", "http://a:1"]).endpoints == ["http://a:1"]
