"""Each value in the manual's tables of contracts is accepted as it is shown."""

import json
import re
from collections.abc import Iterator
from typing import Any

import pytest
from conftest import ROOT, binary
from harness.cluster import Cluster

from quorate import Client, Keyspace

LEADERLESS = {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "eventual"}
DEGRADING = {"on_partition": "degrade", "values": "counter"}
COMPANIONS = dict.fromkeys(["leaderless", "accept", "siblings"], LEADERLESS)
"""The further fields that a value of a keyspace needs. Every rule of `reconcile` needs `DEGRADING`."""


@pytest.fixture(scope="module")
def own(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """Connects to a separate cluster, so that its many keyspaces affect no other test."""
    with Cluster(binary(), str(tmp_path_factory.mktemp("values"))) as running, Client(running.endpoints()) as client:
        yield client


def shown(page: str) -> list[tuple[str, Any]]:
    """Returns the fields and values of a page's table. A row without a field continues the row above."""
    text = (ROOT / "docs" / "concepts" / page).read_text(encoding="utf-8")
    table = text.split("| field | values | default | meaning |\n")[1].split("\n\n")[0]
    found, field = [], ""
    for row in table.splitlines():
        names, values = (re.findall(r"`(.+?)`", cell) for cell in row.split("|")[1:3])
        field = names[0] if names else field
        found += [(field, json.loads(value) if re.match(r"true|false|\[", value) else value) for value in values]
    assert len(found) > 10, f"the table of {page} has another form"
    return found


def test_the_values_of_a_stream(keyspace: Keyspace) -> None:
    for number, (field, value) in enumerate(shown("streams.md")):
        groups = {"groups": "senders"} if "consumed" in str(value) else {}
        stream = keyspace.stream(f"s{number}")
        created = stream.create({field: value, **groups})
        if field == "cleanup":
            assert set(created.contract[field]) == ({value} if isinstance(value, str) else set(value))
            assert stream.alter({field: value}).contract == created.contract


@pytest.mark.parametrize(("field", "value"), shown("contracts.md"))
def test_a_value_of_a_keyspace(own: Client, field: str, value: Any) -> None:
    name = "redis-9" if (field, value) == ("redis_database", True) else re.sub(r"\W", "-", f"{field}-{value}").lower()
    companions = DEGRADING if field == "reconcile" else COMPANIONS.get(value, {})
    created = own.create_keyspace(name, {**companions, field: value})
    assert created.contract.get(field, value) == value


def test_the_levels_of_a_read(keyspace: Keyspace) -> None:
    for level in (value for field, value in shown("contracts.md") if field == "read"):
        assert not keyspace.get("missing", read=level).exists
