#!/usr/bin/env python3
"""Every call of every API needs exactly the permissions of its row. The rows also generate the page of permissions.

Each row's sample goes to a real node: without a login, without each of its permissions, and with similar grants in
place of each permission. These calls must be denied, change nothing, and return no stored value. The sample then goes
to the node with exactly its permissions, and must pass.
"""

import argparse
import functools
import itertools
import json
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
from permissions import GROUP, ROOT_ROLE, STREAM, Role
from rows import DEFAULT, FOREIGN, MARKER, Api, Reply, Row, Shop, contains

APIS = {"http": http_rows.API, "etcd": etcd_rows.API, "redis": redis_rows.API, "kafka": kafka_rows.API}
APIS["mcp"] = mcp_rows.API
PAGE = Path(__file__).resolve().parents[3] / "docs/reference/permissions.md"
# Its audit log records the denials.
SYSTEM_KEYSPACE = "quorate.system"
# A shard's clock changes its state hash too: each second in the first 10 s of a term, and then every 10 s. The denied
# calls of a row are therefore repeated if only a hash has changed, and must leave all hashes unchanged in one round.
ROUNDS_MAX = 12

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


class Trial:
    """The samples of one API on one node."""

    def __init__(self, shop: Shop, api: Api, rows: Sequence[Row]) -> None:
        self._shop, self._api, self._rows = shop, api, rows
        self.sent = 0
        # Samples share their users, and users share their roles. No grant is ever revoked.
        users = dict.fromkeys(roles for row in rows for roles in permitted(row) + denied(row) if roles is not None)
        names = {role: f"role-{number}" for number, role in enumerate(dict.fromkeys(itertools.chain(*users)))}
        names[ROOT_ROLE] = "root"
        for role in names.keys() - {ROOT_ROLE}:
            shop.grant(names[role], map(dict, role))
        self._logins: dict[Roles, fixture.Login | None] = {None: None}
        for number, roles in enumerate(users):
            self._logins[roles] = shop.add_user(f"user-{number}", roles=[names[role] for role in roles])

    def faults(self) -> Iterator[str]:
        """All denied calls come first, so they find the data that they must not change or return."""
        content = self._content()
        for row in self._rows:
            for _ in range(ROUNDS_MAX):
                before, faults = self._hashes(), list(self._check_denied(row))
                is_same = self._hashes() == before
                if not is_same and (now := self._content()) != content:
                    faults += [f"a denied call changed {part}" for part in now if now[part] != content[part]]
                    content = now
                if is_same or faults:
                    break
            else:
                faults.append("denied calls change a state hash")
            yield from (f"{row}: {fault}" for fault in faults)
        for row in self._rows:
            yield from (f"{row}: {fault}" for fault in self._check_permitted(row))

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
        if row.filters and not contains(self._send(row, self._shop.root).data, FOREIGN):
            yield "lists no foreign name for root"
        # The first call may have removed what the sample names, so these calls can fail for another reason.
        for roles in others:
            if (reply := self._send(row, self._logins[roles])).is_denial or not reply.data:
                yield f"denied {describe(roles)}: {reply.error} {reply.data[:300]!r}"

    def _groups(self) -> list[dict[str, object]]:
        groups = self._shop.admin("GET", "/v1/status")["groups"]
        return [group for group in groups if group["keyspace"] != SYSTEM_KEYSPACE]

    def _hashes(self) -> list[object]:
        """The state hashes of `meta` and of all keyspaces."""
        return [group["state_hash"] for group in self._groups()]

    def _content(self) -> dict[str, object]:
        """The parts of the state that no clock changes."""
        content: dict[str, object] = {"a revision": [group["revision"] for group in self._groups()]}
        for path in "leases", "streams", f"streams/{STREAM}", "groups", f"groups/{GROUP}":
            response = self._shop.http(self._shop.root, "GET", f"{DEFAULT}/{path}")
            content[path] = json.loads(response.body, object_hook=without_times)
        return content


def without_times(fields: dict[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if name != "receipt" and not name.endswith("_ms")}


def check_api(api: Api, options: argparse.Namespace, folder: str, _dice: random.Random) -> str:
    rows = [row for row in api.rows if options.rows in str(row)]
    with Shop(options.binary, folder) as shop:
        shop.stock()
        api.stock(shop)
        calls, covered = api.calls(shop), {row.call for row in api.rows}
        faults = [f"{call}: the call has no row" for call in sorted(calls - covered)]
        faults += [f"{call}: the call does not exist" for call in sorted(covered - calls)]
        trial = Trial(shop, api, rows)
        faults += trial.faults()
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
    harness.main_of_parts("matrix", __doc__, {"page": check_page, **parts}, add_arguments)
