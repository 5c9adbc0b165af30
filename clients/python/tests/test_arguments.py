"""Endpoints in each form, and arguments of the wrong type."""

import datetime
import decimal
import io
import uuid
from collections.abc import Callable
from typing import Any

import pytest

from quorate import (
    BreakerPolicy,
    BulkheadPolicy,
    Client,
    FencedError,
    InvalidArgumentError,
    Keyspace,
    NewRecord,
    RetryPolicy,
    tuple_key,
    txn,
)


@pytest.mark.parametrize("named", ["http://ann:SECRET@a:1", "ftp://ann:SECRET@a:1", "ann:SECRET,x@a:1"])
def test_an_endpoint_with_a_password_is_refused_and_not_shown(named: str) -> None:
    with pytest.raises(InvalidArgumentError) as refused:
        Client(named)
    assert "SECRET" not in str(refused.value)


def test_the_environment_names_the_default_endpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORATE_ENDPOINTS", "http://a:1,b:2")
    assert Client().endpoints == ["http://a:1", "http://b:2"]
    assert Client("c:3").endpoints == ["http://c:3"]
    monkeypatch.setenv("QUORATE_ENDPOINTS", "")
    assert Client().endpoints == ["http://127.0.0.1:7400"]


@pytest.mark.parametrize("named", ["a:1, https://b/,[::1]:3,", ["a:1,https://b", "[::1]:3"]])
def test_endpoints_may_have_commas_and_no_scheme(named: str | list[str]) -> None:
    client = Client(named)
    assert client.endpoints == ["http://a:1", "https://b", "http://[::1]:3"]
    assert client.keyspace().counter("n").reservation("a:1").endpoint == "http://a:1"


@pytest.mark.parametrize(
    "named", ["", [], ",", "redis://a:1", "a:port", "a:70000", "http://", 7400, [("a", 1)], b"a", "a:1,http://"]
)
def test_a_malformed_endpoint_is_rejected(named: Any) -> None:
    with pytest.raises(InvalidArgumentError, match="endpoint"):
        Client(named)


@pytest.mark.parametrize(
    ("call", "says"),
    [
        (lambda keys: keys.put("k", 5), "str or bytes, but got int"),
        (lambda keys: keys.put("k", ["a", 1]), "got list"),
        (lambda keys: keys.put("k", None), "got NoneType"),
        (lambda keys: keys.put("k", {b"a", b"b"}), "got set"),
        (lambda keys: keys.put("k", "v", if_revision=-1), "if_revision"),
        (lambda keys: keys.put("k", "v", if_revision=False), "if_revision"),
        (lambda keys: keys.delete("k", if_revision=0), "no effect"),
        (lambda keys: next(keys.scan(0)), "got int"),
        (lambda keys: next(keys.scan(None)), "got NoneType"),
        (lambda keys: next(keys.scan(values="no")), "values"),
        (lambda keys: keys.list(end=5), "got int"),
        (lambda keys: keys.watch(prefix=0), "got int"),
        (lambda keys: keys.get_many("ab"), "list of keys"),
        (lambda keys: keys.follow("ab"), "list of keys"),
        (lambda keys: keys.fenced(None), "fence"),
        (lambda keys: keys.lease(keep_alive="no"), "keep_alive"),
        (lambda keys: keys.set("k").has(1), "got int"),
        (lambda keys: keys.sorted_set("k").get(descending="no"), "descending"),
        (lambda keys: keys.stream("s").append(None), "got NoneType"),
        (lambda keys: keys.stream("s").append_many("ab"), "list of records"),
        (lambda keys: keys.stream("s").append(NewRecord("v", headers=["id"])), "pair"),  # type: ignore[list-item]
        (lambda keys: keys.transact(when="", then=[txn.delete("k")]), "list of compares"),
        (lambda keys: keys.client.keyspace(resend="once"), "resend"),
        (lambda keys: keys.client.nodes.promote("1/remove?"), "node"),
        (lambda keys: keys.client.access.update_user("ann", remove_owner="no"), "remove_owner"),
        (lambda keys: keys.put(None, "v"), "got NoneType"),
        (lambda keys: keys.put("k", {"a": 1}), "got dict"),
        (lambda keys: keys.put("k", "\ud800"), "UTF-8"),
        (lambda keys: keys.put("k", "v", idempotency_key=uuid.UUID(int=1)), "got UUID"),
        (lambda keys: keys.put("k", "v", if_revision="1"), "if_revision"),
        (lambda keys: keys.put("k", "v", ttl_s=datetime.timedelta(1)), "ttl_s"),
        (lambda keys: keys.put("k", "v", ttl_s=float("inf")), "finite"),
        (lambda keys: keys.put("k", "v", ttl_s=1, lease="1f"), "both"),
        (lambda keys: keys.put_many([("k", "v")]), "mapping"),
        (lambda keys: keys.get(17), "got int"),
        (lambda keys: keys.get("k", deadline_s="1"), "deadline_s"),
        (lambda keys: keys.get_many(b"key"), "list of keys"),
        (lambda keys: keys.set("k").add(["a"]), "got list"),
        (lambda keys: keys.counter("k").increment(decimal.Decimal(1)), "Decimal"),
        (lambda keys: keys.stream("s").append(1.5), "got float"),
        (lambda keys: keys.transact(then=[txn.put]), "function"),
        (lambda keys: keys.cached(entries_max=0), "entries_max"),
        (lambda keys: keys.fenced("lock\n:1").put("k", "v"), "quorate-fence"),
        (lambda keys: keys.transaction(lambda tx: tx.list(limit=0)), "limit"),
        (lambda keys: keys.transaction(lambda tx: tx.increment("k", 0.5)), "got float"),
        (lambda _: tuple_key("a", True), "got bool"),
        (lambda _: tuple_key(2**63), "64 bits"),
        (lambda _: RetryPolicy(budget_burst=-1), "budget_burst"),
        (lambda _: BulkheadPolicy(running_max=0), "running_max"),
        (lambda _: BreakerPolicy(probes=0), "probes"),
    ],
)
def test_a_wrong_argument_gets_the_clients_error(call: Callable[[Any], object], says: str, client: Client) -> None:
    with pytest.raises(InvalidArgumentError, match=says) as wrong:
        call(client.keyspace())
    assert (wrong.value.applied, wrong.value.problem.attempts) == ("not_applied", 0)


def test_buffers_files_and_iterators_are_values(keyspace: Keyspace) -> None:
    values: list[Any] = ["0", b"1", bytearray(b"2"), memoryview(b"3"), io.BytesIO(b"4"), iter([b"5"])]
    for number, value in enumerate(values):
        keyspace.put("k", value)
        assert keyspace.get("k").text == str(number)


def test_headers_may_be_a_dict(keyspace: Keyspace) -> None:
    stream = keyspace.stream("s")
    stream.create()
    stream.append(NewRecord("v", headers={"id": "17"}))
    assert stream.read().records[0].headers == (("id", b"17"),)


def test_a_fenced_handle_takes_jobs_and_fences_their_writes(keyspace: Keyspace) -> None:
    keyspace.stream("s").create()
    keyspace.stream("s").append("v")
    with keyspace.lock("l") as lock:
        (job,) = lock.keyspace.group("g").take("s", wait_s=20)
        job.renew()
    with pytest.raises(FencedError):
        job.finish(then=[txn.put("k", "v")])
