#!/usr/bin/env python3
"""Every call of every API needs exactly the permissions of its row. The rows also generate the page of permissions.

Each row's sample goes to a real node: without a login, without each of its permissions, and with similar grants in
place of each permission. These calls must be denied, add no log entry, and return no stored value. The sample then goes
to the node with exactly its permissions, and must pass.
"""

import argparse
import functools
import itertools
import random
from collections.abc import Iterator, Sequence
from pathlib import Path

import fixture  # Extends the search path for the other modules.

# isort: split
import etcd_rows
import harness
import http_rows
import kafka_rows
import mcp_rows
import page
import redis_rows
import wal
from permissions import ROOT_ROLE, Role
from rows import FOREIGN, MARKER, Api, Reply, Row, Shop, contains

APIS = {"http": http_rows.API, "etcd": etcd_rows.API, "redis": redis_rows.API, "kafka": kafka_rows.API}
APIS["mcp"] = mcp_rows.API
PAGE = Path(__file__).resolve().parents[3] / "docs/reference/permissions.md"
# Its audit log records the denials.
SYSTEM_KEYSPACE = "quorate.system"

# The roles of a user. `None` is a client without a login.
Roles = frozenset[Role] | None


def permitted(row: Row) -> list[Roles]:
    """The users who may send the sample. The first user has the first choice of each permission."""
    if not row.needs:
        return [None]
    first = [need.sufficient[0] for need in row.needs]
    others = (replaced(first, at, role) for at, need in enumerate(row.needs) for role in need.sufficient[1:])
    return [frozenset(filter(None, first)), *others]


def denied(row: Row) -> list[Roles]:
    if not row.needs:
        return []
    first = [need.sufficient[0] for need in row.needs]
    lacking = ((at, ((), *need.insufficient)) for at, need in enumerate(row.needs) if need.insufficient)
    return [None, *(replaced(first, at, role) for at, roles in lacking for role in roles)]


def replaced(roles: Sequence[Role], at: int, role: Role) -> frozenset[Role]:
    return frozenset(filter(None, [*roles[:at], role, *roles[at + 1 :]]))


def describe(roles: Roles) -> str:
    if roles is None:
        return "without a login"
    grants = sorted(" ".join(value for _, value in grant) for role in roles for grant in role)
    return f"with [{'; '.join(grants)}]"


def unlisted(row: Row, faults: Sequence[str]) -> Iterator[str]:
    """Compares each fault of a row with grown_exceptions.toml, so that a listed fault hides no other fault."""
    for fault in faults or [""]:
        try:
            with harness.check(row.check_name):
                assert not fault, fault
        except AssertionError as error:
            yield f"{row}: {fault or error}"


class Trial:
    """The samples of one API on one cluster."""

    def __init__(self, shop: Shop, api: Api, rows: Sequence[Row]) -> None:
        self._shop, self._api, self._rows = shop, api, rows
        self.sent = 0
        # The row whose denied calls were running when an entry was applied, by the entry's node, group and index.
        self._row_of_entry: dict[tuple[int, int, int], Row] = {}
        # Samples share their users, and users share their roles. No grant is ever revoked.
        users = dict.fromkeys(roles for row in rows for roles in permitted(row) + denied(row) if roles is not None)
        names = {role: f"role-{number}" for number, role in enumerate(dict.fromkeys(itertools.chain(*users)))}
        names[ROOT_ROLE] = "root"
        for role in names.keys() - {ROOT_ROLE}:
            shop.cluster.grant(names[role], map(dict, role))
        self._logins: dict[Roles, fixture.Login | None] = {None: None}
        for number, roles in enumerate(users):
            self._logins[roles] = shop.cluster.add_user(f"user-{number}", roles=[names[role] for role in roles])

    def faults(self) -> Iterator[str]:
        """All denied calls come first, so they find the data that they must not change or return."""
        before, of_denials = self._applied(), []
        for row in self._rows:
            of_denials.append(list(self._check_denied(row)))
            after = self._applied()
            for group, (last, node) in after.items():
                first = before[group][0] if group in before else 0
                self._row_of_entry |= {(node, group, index + 1): row for index in range(first, last)}
            before = after
        for row, faults in zip(self._rows, of_denials, strict=True):
            yield from unlisted(row, [*faults, *self._check_permitted(row)])

    def changes(self) -> Iterator[str]:
        """The denied calls' entries in the stopped nodes' logs. State hashes cannot show them: timers change those."""
        logs = [wal.entries(self._shop.cluster.data_dir(node)) for node in range(self._shop.cluster.nodes)]
        for (node, group, index), row in self._row_of_entry.items():
            if not wal.is_of_timer(entry := logs[node][group, index]):
                yield f"{row}: a denied call wrote entry {index} of group {group}: {entry[:100]!r}"

    def _send(self, row: Row, login: fixture.Login | None) -> Reply:
        self.sent += 1
        try:
            return row.send(self._shop, login)
        except Exception as error:
            return Reply(f"no response ({error!r})", False, b"")

    def _check_denied(self, row: Row) -> Iterator[str]:
        for roles in denied(row):
            reply = self._send(row, self._logins[roles])
            if not reply.is_denial:
                yield f"not denied {describe(roles)}: {reply.error or 'success'} {reply.data[:200]!r}"
            if contains(reply.data, MARKER):
                yield f"returns a stored value {describe(roles)}"

    def _check_permitted(self, row: Row) -> Iterator[str]:
        self._api.prepare(self._shop, row)
        first, *others = permitted(row)
        reply = self._send(row, self._logins[first])
        is_expected = reply.error is None if row.error is None else row.error in (reply.error or "")
        if reply.is_denial or not is_expected:
            yield f"{describe(first)}: {reply.error or 'success'}, not {row.error or 'success'}: {reply.data[:300]!r}"
        elif row.reads and not contains(reply.data, MARKER):
            yield f"returns no marker {describe(first)}: {reply.data[:300]!r}"
        if row.filters and contains(reply.data, FOREIGN):
            yield f"lists a foreign name {describe(first)}"
        if row.filters and not contains(self._send(row, self._shop.cluster.root).data, FOREIGN):
            yield "lists no foreign name for root"
        # The first call may have removed what the sample names, so these calls can fail for another reason.
        for roles in others:
            if (reply := self._send(row, self._logins[roles])).is_denial or (reply.error and not reply.data):
                yield f"denied {describe(roles)}: {reply.error} {reply.data[:300]!r}"

    def _applied(self) -> dict[int, tuple[int, int]]:
        """The highest applied index of `meta` and of each shard, with a node that has applied it, by group."""
        replicas = sorted(
            (group["applied_index"], node, group["group"])
            for node in range(self._shop.cluster.nodes)
            for group in self._shop.admin("GET", "/v1/status", node=node)["groups"]
            if group["keyspace"] != SYSTEM_KEYSPACE
        )
        return {group: (index, node) for index, node, group in replicas}


def check_api(api: Api, options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    rows = [row for row in api.rows if options.rows in str(row)]
    for row in api.rows:
        if row not in rows:
            harness.deselect(row.check_name)
    shop = Shop(options.binary, folder, api.etcd_keyspace)
    with shop.cluster:
        shop.stock()
        api.stock(shop)
        calls, covered = api.calls(shop), {row.call for row in api.rows}
        faults = [f"{call}: the call has no row" for call in sorted(calls - covered)]
        faults += [f"{call}: the call does not exist" for call in sorted(covered - calls)]
        trial = Trial(shop, api, rows)
        faults += trial.faults()
    faults += trial.changes()
    assert not faults, "".join([f"{len(faults)} faults", *(f"\nFAIL  {api.title}: {fault}" for fault in faults)])
    return f"{len(calls)} calls, {len(rows)} rows, {trial.sent} requests"


def check_page(options: argparse.Namespace, _folder: str, _dice: random.Random) -> str:
    text = page.text(list(APIS.values()))
    if options.update:
        PAGE.write_text(text)
    assert PAGE.read_text() == text, f"{PAGE.name} differs from the rows: run this test with --only page --update"
    return f"{PAGE.name} has all rows"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rows", default="", metavar="TEXT", help="send only the rows whose name has this text")
    parser.add_argument("--update", action="store_true", help=f"write {PAGE.name} instead of comparing it")


if __name__ == "__main__":
    parts: dict[str, harness.Part] = {name: functools.partial(check_api, api) for name, api in APIS.items()}
    parts["redis_cluster"] = functools.partial(check_api, redis_rows.CLUSTER_API)
    harness.main_of_parts("matrix", __doc__, {"page": check_page, **parts}, add_arguments, small_only=["page"])
