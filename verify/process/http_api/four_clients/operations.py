"""Scenarios of a client in operation: load, hung nodes, reshards, renewed tokens and many shards."""

import json
import time
from functools import partial
from http import HTTPStatus
from pathlib import Path

from drivers import Driver
from scenarios import Stage, for_each, transfer

from harness.cluster import wait_until


def burst(stage: Stage) -> None:
    for driver in stage.drivers:
        assert driver("burst", prefix=driver.key(""), accounts=10, count=200) == 200, driver.name
        assert stage.values(driver.key("")) == ["0"] * 10
        commits = sum("/txn" in request for request in driver.proxies.requests)
        assert commits < 400, f"{driver.name} has sent {commits} commits, so its functions take no turns"


def many_watches(stage: Stage) -> None:
    for driver in stage.drivers:
        hold_lock_beside_watches(driver)
        driver.close()


def hold_lock_beside_watches(driver: Driver) -> None:
    driver("lock", name=driver.key("job"), ttl_ms=6000, wait_ms=0)
    driver("watches", prefix=driver.key("{inbox}/"), count=300)
    wait_until("all watches are open", lambda: sum("/watch?" in line for line in driver.proxies.requests) >= 300)
    assert not driver("lost", wait_ms=7000), f"the watches of {driver.name} have cost its lock"
    assert driver("get", key=driver.key("none")) is None


def hung_node(_stage: Stage, driver: Driver) -> None:
    """The deadline leaves no time for a second attempt, and the calls are rare."""
    read = {"key": driver.key("price"), "timeout_ms": 1500}
    driver("get", key=driver.key("price"))
    driver.proxies.hang_next()
    driver.send("get", **read)
    driver.reply()
    for pause_s in 0, 1.5, 6, 0, 0, 0:
        time.sleep(pause_s)
        driver("get", **read)


def problem_response(status: int, reason: str = "other", **problem: str) -> bytes:
    body = json.dumps({**problem, "status": status, "retry_safe": True})
    head = f"content-type: application/problem+json\r\nretry-after: 1\r\ncontent-length: {len(body)}"
    head += f"\r\nquorate-reason: {reason}"
    return f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n{head}\r\n\r\n{body}".encode()


def paused_keyspace(stage: Stage) -> None:
    """The refusals of a reshard's pause need no retry budget."""
    detail = 'keyspace "default" is paused while it gets other shards'
    refusal = problem_response(503, "reshard", code="UNAVAILABLE", applied="not_applied", detail=detail, next_step="")
    for driver in stage.drivers:
        driver("get", key=driver.key("none"))
        driver.proxies.respond(refusal, 3)
        assert driver("puts", prefix=driver.key(""), count=80) == 80, driver.name
        assert stage.values(driver.key("")) == ["1"] * 80


def undone_request(_stage: Stage, driver: Driver) -> None:
    """A restore has undone a part of an earlier request with the key, so no client may advise another repetition."""
    problem = {"code": "IDEMPOTENCY_KEY_REUSED", "applied": "unknown", "next_step": "read the data"}
    respond = partial(driver.proxies.respond, problem_response(422, detail="it may be undone", **problem))

    def check(op: str, **fields: object) -> None:
        driver.send(op, **fields)
        reply = driver.reply()
        respond(0)
        assert [reply.get(field) for field in ("error", "applied", "next")] == [*problem.values()], (op, reply)

    driver("get", key=driver.key("a"))
    respond(60)
    check("put", key=driver.key("a"), value="1")
    driver.proxies.before_commit = partial(respond, 60)
    check("transfer", **transfer(driver), idempotency_key=driver.key("order-17"))


def renewed_token(stage: Stage, driver: Driver) -> None:
    """The driver's user has one token, which is replaced."""
    cluster, inbox = stage.cluster, driver.key("inbox")
    [old] = [token for token in cluster.admin("GET", "/v1/tokens")["tokens"] if token["user"] == driver.name]
    driver("watch", prefix=inbox)
    driver("put", key=inbox, value="1")
    assert driver("changes", count=1) == [[inbox, "1"]]
    new = cluster.admin("POST", "/v1/tokens", {"user": driver.name})
    Path(driver.token_file).write_text(new["secret"])
    cluster.admin("DELETE", f"/v1/tokens/{old['id']}")
    for value in "234":
        driver("put", key=inbox, value=value)
        assert driver("changes", count=1) == [[inbox, value]]
        # A file that is being rewritten leaves the last token in use.
        time.sleep(1.2)
        driver("get", key=inbox)
        Path(driver.token_file).write_text("")


def balanced(stage: Stage, driver: Driver) -> None:
    contract = {"shards": 2, "placement": "balanced"}
    for given in "slots", "xxh3", None:
        name = f"{driver.name}-{given}".lower()
        if given:
            stage.cluster.admin("PUT", f"/v1/keyspaces/{name}", {**contract, "hash": given})
        driver("create", name=name, contract=contract)
        stored = stage.cluster.admin("GET", f"/v1/keyspaces/{name}?read=strong")["contract"]
        assert stored.get("hash", "xxh3") == (given or "slots")
        assert driver.error("create", name=name, contract={**contract, "shards": 3}) == ("CONFLICT", "not_applied")
        stage.cluster.admin("DELETE", f"/v1/keyspaces/{name}")


def long_session(stage: Stage) -> None:
    """With one read, each client inherits a session that fits into no single header of nginx."""
    cluster, names, session = stage.cluster, [f"wide-{number}" for number in range(16)], ""

    def inherit(driver: Driver) -> None:
        assert driver("get", keyspace=names[0], key="legacy") == "1"
        driver("put", keyspace=names[-1], key=driver.key("a"), value="2")
        assert driver("get", keyspace=names[-1], key=driver.key("a"), read="causal") == "2"
        assert driver("get", key=driver.key("none")) is None
        driver("watch", prefix=driver.key(""))
        driver("put", key=driver.key("a"), value="3")
        assert driver("changes", count=1) == [[driver.key("a"), "3"]]

    def extended(session: str, method: str, path: str, body: object = None) -> str:
        headers = {"Quorate-Session": session, "Quorate-Timeout-Ms": "15000"}
        response = cluster.http(cluster.root, method, f"/v1/keyspaces/{path}", body, headers)
        return str(response.json()["receipt"]["session"]) if response.status < 300 else ""

    # Later shards have longer numbers.
    for method in ["PUT", "DELETE"] * 80:
        cluster.admin(method, "/v1/keyspaces/brief", {} if method == "PUT" else None)
    try:
        for name in names:
            cluster.create_keyspace(name, {"shards": 62})
            session = wait_until("all shards have leaders", partial(extended, session, "GET", f"{name}/keys"))
        assert len(extended(session, "PUT", f"{names[0]}/keys/legacy", 1)) > 7000
        stage.each(inherit)
    finally:
        for name in names:
            stage.cluster.admin("DELETE", f"/v1/keyspaces/{name}")


SCENARIOS = {
    **{each.__name__: for_each(each) for each in (hung_node, undone_request, renewed_token, balanced)},
    **{each.__name__: each for each in (burst, many_watches, paused_keyspace, long_session)},
}
