"""Logins, denials and the calls about users, against a cluster that enforces its users."""

import asyncio
import json
import pathlib
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from conftest import binary
from harness import shapes
from harness.cluster import Cluster

from quorate import (
    AsyncClient,
    Client,
    Credentials,
    Grant,
    InvalidArgumentError,
    PermissionDeniedError,
    ProtectedError,
    Run,
    RunFailed,
    UnauthenticatedError,
    UserLimits,
)
from quorate._models.request import Request
from quorate._transport.credentials import authorization_header

WORD = "pass: wörd 1234"
READ, WRITE = (Grant(action, "default", "keys", prefix="shop/") for action in ("read", "write"))


def logged_in(endpoints: list[str], user: str) -> Client:
    return Client(endpoints, credentials=Credentials(user=user, password=WORD), deadline_s=30)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    # The client under test turns the enforcement on.
    shape = replace(shapes.selected(), enforces_users=False)
    with Cluster(binary(), str(tmp_path_factory.mktemp("access") / "data"), nodes=1, shape=shape) as running:
        yield running


@pytest.fixture(scope="module")
def admin(cluster: Cluster) -> Iterator[Client]:
    endpoints = [cluster.endpoint(cluster.entry_node)]
    # Every node sees this client, which has no login. `enable` lists it once.
    assert all(map(cluster.status, cluster.running()))
    anonymous = [("http", "127.0.0.1")]
    with Client(endpoints, deadline_s=30) as first:
        first.access.add_user("admin", password=WORD, roles=["root"])
    with logged_in(endpoints, "admin") as client:
        enabled = client.access.enable(reject_unknown=True)
        assert (enabled.enforced, enabled.locked_out, enabled.silent) == (True, anonymous, [])
        yield client


def test_a_denial_is_final_ends_a_watch_and_is_audited(admin: Client) -> None:
    admin.access.update_role("shop", grant=[READ, WRITE])
    admin.access.add_user("ann", password=WORD, roles=["shop"])
    assert admin.access.check(READ, user="ann").because == [("shop", READ)]
    with logged_in(admin.endpoints, "ann") as ann:
        revision = ann.keyspace().put("shop/pen", "1").revision
        with pytest.raises(PermissionDeniedError) as denied:
            ann.keyspace().put("bank/pen", "1")
        assert (denied.value.applied, denied.value.problem.attempts) == ("not_applied", 1)
        changes = iter(ann.keyspace().watch("shop/pen", from_revision=revision))
        assert next(changes).revision == revision
        admin.access.update_role("shop", revoke=[READ])
        with pytest.raises(PermissionDeniedError):
            next(changes)
    records: list[dict[str, Any]] = []
    while not any(record["outcome"] == "denied" and "bank/pen" in json.dumps(record) for record in records):
        page = admin.access.audit(len(records), wait_s=30)
        assert page.records
        records += page.records.values()
    assert WORD not in json.dumps(records, ensure_ascii=False)


def test_a_denied_transaction_awaits_its_grant_and_a_denied_step_fails_at_once(admin: Client) -> None:
    queue, effects = "_runs.order", list[str]()
    needs = [Grant(may, "default", kind, name=queue) for may in ("read", "write") for kind in ("streams", "groups")]
    admin.access.update_role("clerks", grant=needs)
    admin.access.add_user("cleo", password=WORD, roles=["clerks"])
    with logged_in(admin.endpoints, "cleo") as cleo:
        shop, wakeups = cleo.keyspace(), admin.keyspace().group(queue)

        @shop.function("order")
        def order(run: Run, kind: str) -> str:
            run.step("mail", lambda _: effects.append(f"mail {kind}"), undo=lambda _: effects.append(f"undo {kind}"))
            if kind == "plain":
                run.step("pay", lambda _: shop.put("shop/paid", "1").revision)
            else:
                run.transaction("pay", lambda tx: tx.put("shop/paid", "1"), attempts=1)
            return "paid"

        for kind in ("plain", "txn"):
            order.start(kind, kind)
        order.worker().run_until_idle()
        with pytest.raises(RunFailed, match="lacks"):
            order.result("plain", 0)
        [waiting] = wakeups.jobs(queue, "retrying").jobs
        assert "shop/paid" in str(waiting.last_error)
        admin.access.update_role("clerks", grant=[READ, WRITE])
        wakeups.run_job(queue, waiting.partition, waiting.offset)
        order.worker().run_until_idle()
        assert (order.result("txn", 0), sorted(effects)) == ("paid", ["mail plain", "mail txn", "undo plain"])


def test_users_roles_and_tokens_are_administered(admin: Client) -> None:
    access, raw = admin.access, Grant("read", "default", "keys", name="\udcff")
    access.update_role("raw", grant=[raw], audit="all")
    access.add_user("bob", password=WORD, certificates=[("http", "bob")])
    access.update_user("bob", add_roles=["raw"], limits=UserLimits(requests_per_s=500), remove_password=True)
    bob = access.user("bob")
    assert (bob.password, bob.certificates, bob.limits.requests_per_s) == (False, [("http", "bob")], 500)
    assert bob in access.users()
    assert (access.role("raw").grants, access.role("raw").users) == ([raw], ["bob"])

    created = access.create_token("bob", label="robot", ttl_s=3600)
    assert access.tokens("bob") == [created.token]
    assert created.secret not in repr(created)

    async def whoami() -> str | None:
        async with AsyncClient(admin.endpoints, credentials=Credentials(token=created.secret)) as robot:
            return (await robot.access.whoami()).user

    assert asyncio.run(whoami()) == "bob"
    access.revoke_token(created.token.id)
    with pytest.raises(UnauthenticatedError):
        asyncio.run(whoami())
    access.remove_role("raw")
    access.remove_user("bob")
    assert "raw" not in [role.name for role in access.roles()]
    assert "bob" not in [user.name for user in access.users()]
    access.configure(stale_s=600)
    assert access.status().stale_s == 600


def test_a_protected_keyspace_is_not_deleted(admin: Client, cluster: Cluster) -> None:
    admin.create_keyspace("books", cluster.shape.contract())
    admin.access.protect("books")
    assert admin.access.protections() == [("books", None)]
    delete = Request("DELETE", "/v1/keyspaces/books", lambda answer: answer.status, changes=True)
    with pytest.raises(ProtectedError):
        admin.call(delete)
    admin.access.unprotect("books")
    assert admin.call(delete) == 200


def test_the_environment_names_a_user_and_a_password(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "password").write_text(f" {WORD}\r\nanother\r\n", encoding="utf-16", newline="")
    monkeypatch.setenv("QUORATE_USER", "ann")
    monkeypatch.setenv("QUORATE_PASSWORD_FILE", str(tmp_path / "password"))
    assert authorization_header(Credentials.from_env()) == {"authorization": "Basic YW5uOiBwYXNzOiB3w7ZyZCAxMjM0"}


@pytest.mark.parametrize(
    "credentials",
    [
        Credentials(user="ann"),
        Credentials(password=WORD),
        Credentials(user="a:b", password=WORD),
        Credentials(user="ann", password=WORD, token=WORD),
        Credentials(user="ann", password=WORD, password_file=__file__),
    ],
)
def test_an_ambiguous_login_is_rejected_without_its_password(credentials: Credentials) -> None:
    with pytest.raises(InvalidArgumentError) as rejected:
        Client(credentials=credentials)
    assert WORD not in f"{rejected.value} {credentials!r}"
