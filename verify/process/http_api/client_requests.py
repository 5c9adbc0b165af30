#!/usr/bin/env python3
"""Sends the requests that clients build their features on: descending lists, expiries, commits, and long sessions.

usage: http_api/client_requests.py BINARY [--seed N]
"""

import argparse
import itertools
import json
import random
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import HttpResponse, b64
from harness.cluster import Cluster

LEADERLESS = {"replication": "leaderless", "on_partition": "reject", "ack": "all", "read": "causal"}
# A node lacks some shards of the last two keyspaces, and so forwards.
KEYSPACES: dict[str, dict[str, Any]] = {
    "wide": {"shards": 4},
    "placed": {"shards": 3, "placement": "balanced", "replicas": 3, "hash": "slots"},
    "merged": {**LEADERLESS, "shards": 3, "replicas": 2},
}
RAFT = ("default", "wide", "placed")


def send(cluster: Cluster, method: str, path: str, body: object = None, **headers: str) -> HttpResponse:
    named = {name.replace("_", "-"): value for name, value in {"Quorate_Timeout_Ms": "15000", **headers}.items()}
    return cluster.http(cluster.root, method, f"/v1/keyspaces/{path}", body, named)


def must(cluster: Cluster, method: str, path: str, body: object = None, **headers: str) -> Any:
    response = send(cluster, method, path, body, **headers)
    assert response.status < 300, f"{method} {path}: {response}"
    return response.json()


def listed(cluster: Cluster, path: str) -> tuple[list[str], str | None]:
    """Returns the keys and folders of all descending pages, and their digest."""
    names: list[str] = []
    page: Any = {"next": "", "digest": "0"}
    while page["next"] is not None:
        query = f"{path}&descending=true&limit=3" + (page["next"] and f"&cursor={page['next']}")
        page = must(cluster, "GET", query, Quorate_Digest=page.get("digest", "0"))
        keys = [item["key"] for item in page["items"]]
        folders = [folder["prefix"] for folder in page.get("folders", [])]
        names += sorted(keys + folders, reverse=True) if keys and folders else keys + folders
    return names, page.get("digest")


def descending_lists(cluster: Cluster) -> None:
    # The folder `d/b/` has more keys than one read of a page with folders.
    keys = sorted(["d/a", "d/b", "d/b/", "d/c/1", "d/d", "d/e", *(f"d/b/{n:02}" for n in range(36))], reverse=True)
    for name in (*RAFT, "merged"):
        for key in ["c", *keys, "e", "{t}1", "{t}2"]:
            must(cluster, "PUT", f"{name}/keys/{key.replace('{t}', '%7Bt%7D')}", b"1")
        path = f"{name}/keys?prefix=d/"
        assert listed(cluster, path)[0] == keys, name
        assert listed(cluster, f"{path}&start=d/b/35&end=d/e")[0] == ["d/d", "d/c/1", "d/b/35"], name
        assert listed(cluster, f"{path}&delimiter=/")[0] == ["d/e", "d/d", "d/c/", "d/b/", "d/b", "d/a"], name
        assert [key[-1] for key in listed(cluster, f"{name}/keys?prefix=%7Bt%7D")[0]] == ["2", "1"], name
        printed = cluster.cli("list", "d/", "--descending", "--limit", "20", "--json", "--keyspace", name)
        assert [item["key"] for item in json.loads(printed)["items"]] == keys[:20], name
        if name in RAFT:
            changes = [{"delete": {"prefix": "d/b/1"}}, {"put": {"key": "d/z", "value": "2"}}]
            must(cluster, "POST", f"{name}/txn", {"then": changes})
            assert listed(cluster, f"{path}&at={json.loads(printed)['position']}")[0] == keys, name


def etcd_ranges(cluster: Cluster) -> None:
    for first in range(0, 1_200, 120):
        puts = [{"request_put": {"key": b64(f"o/{n:04}"), "value": b64("1")}} for n in range(first, first + 120)]
        revision = cluster.etcd(cluster.root, "kv/txn", {"success": puts}).json()["header"]["revision"]
    cluster.etcd(cluster.root, "kv/deleterange", {"key": b64("o/1199")})
    for (at, count), limit in itertools.product([(0, 1_199), (revision, 1_200)], [20, 1_100, 1_200]):
        request = {"key": b64("o/"), "range_end": b64("o0"), "sort_order": "DESCEND", "limit": limit, "revision": at}
        found = cluster.etcd(cluster.root, "kv/range", request).json()
        assert [kv["key"] for kv in found["kvs"]] == [b64(f"o/{n:04}") for n in reversed(range(count))][:limit]
        assert (int(found["count"]), found.get("more", False)) == (count, limit < count), (at, limit)


def expiries(cluster: Cluster) -> None:
    def expiry(name: str, key: str) -> Any:
        return must(cluster, "GET", f"{name}/values/{key}?part=expiry")["expires_ms"]

    for name in RAFT:
        due_ms = time.time() * 1000 + 600_000
        lease = must(cluster, "POST", f"{name}/leases", {"ttl_ms": 600_000})["id"]
        must(cluster, "PUT", f"{name}/keys/timed?ttl_ms=600000", b"1")
        must(cluster, "PUT", f"{name}/keys/leased?lease={lease}", b"1")
        first = expiry(name, "timed")
        puts = [{"put": {"key": key, "value": "2", "keep_ttl": True}} for key in ("timed", "leased", "new")]
        must(cluster, "POST", f"{name}/txn", {"then": puts})
        cluster.cli("put", "timed", "3", "--keep-ttl", "--keyspace", name)
        assert send(cluster, "PUT", f"{name}/keys/timed?keep_ttl=true", b"4", If_None_Match="*").status == 412
        assert (expiry(name, "timed"), expiry(name, "new")) == (first, None), name
        assert all(abs(at_ms - due_ms) < 60_000 for at_ms in (first, expiry(name, "leased"))), name
        must(cluster, "PUT", f"{name}/keys/timed", b"5")
        assert expiry(name, "timed") is None
        assert send(cluster, "GET", f"{name}/values/none?part=expiry").status == 404
    for path in ("wide/keys/a?keep_ttl=true&ttl_ms=9", "merged/keys/a?keep_ttl=true"):
        assert send(cluster, "PUT", path, b"1").status == 422, path


def digests(cluster: Cluster) -> None:
    changes = [("PUT", "outside"), ("PUT", "d/new"), ("PUT", "d/new"), ("DELETE", "d/new")]
    for name, (method, key) in itertools.product(RAFT, changes):
        _, digest = listed(cluster, f"{name}/keys?start=d/b/33&end=d0")
        compares = [{"key": "d/b/33", "range_end": "d0", "target": "digest", "result": "equal", "value": digest}]
        must(cluster, method, f"{name}/keys/{key}")
        for then in ([], [{"increment": {"key": "total", "by": 1}}]):
            response = must(cluster, "POST", f"{name}/txn", {"compares": compares, "then": then})
            assert response["succeeded"] == (key == "outside"), (name, method, key, then)
    assert listed(cluster, "merged/keys?prefix=c")[1] is None
    assert "digest" not in must(cluster, "GET", "wide/keys?prefix=c")


def function_keys(cluster: Cluster) -> None:
    never = [{"key": "c", "target": "version", "result": "less", "value": 0}]
    appends = [{"append": {"stream": "log", "partition": n, "value": "1"}} for n in range(4)]
    charges = [{"increment": {"key": f"account/{n}", "by": 1}} for n in range(4)]
    for name in RAFT:
        must(cluster, "PUT", f"{name}/streams/log", {"partitions": 4})
        stream_id = must(cluster, "GET", f"{name}/streams/log/records?partition=1")["stream_id"]
        commit = {"commit_offset": {"group": "g", "stream": "log", "partition": 1, "next": 0, "stream_id": stream_id}}
        bodies: list[Any] = [[], *([one] for one in appends), *([one] for one in charges), [*appends, *charges, commit]]
        path = f"{name}/txn?remember=success"
        for number, then in enumerate(bodies):
            key = f"order-{number}"
            assert not must(cluster, "POST", path, {"compares": never, "then": then}, Idempotency_Key=key)["succeeded"]
            first, again = (must(cluster, "POST", path, {"then": then}, Idempotency_Key=key) for _ in range(2))
            assert [response["receipt"]["deduplicated"] for response in (first, again)] == [False, True], (name, then)
            assert (first["succeeded"], first["responses"]) == (True, again["responses"]), (name, then)
            for other in ({"then": bodies[number - 1]}, {"compares": never}):
                refusal = send(cluster, "POST", path, other, Idempotency_Key=key).json()
                assert refusal.get("code") == "IDEMPOTENCY_KEY_REUSED", (name, then, refusal)
        for n in range(4):
            assert must(cluster, "GET", f"{name}/keys/account/{n}") == 2
            assert len(must(cluster, "GET", f"{name}/streams/log/records?partition={n}")["records"]) == 2
        assert send(cluster, "POST", path, {}).status == 422
        assert send(cluster, "POST", path, {"else": charges}, Idempotency_Key="other").status == 422


def racing_commits(cluster: Cluster) -> None:
    """Of commits into different shards, one digest admits only one, and so does one key, also after a reshard."""

    def winners(query: str, compares: object, **headers: str) -> int:
        def commit(number: int) -> HttpResponse:
            body = {"compares": compares, "then": [{"increment": {"key": f"seat/{number}", "by": 1}}]}
            return send(cluster, "POST", f"race/txn{query}", body, **headers)

        with ThreadPoolExecutor(8) as threads:
            responses = list(threads.map(commit, range(8)))
        assert {response.status for response in responses} <= {200, 422}, responses
        answers = [response.json() for response in responses if response.status == 200]
        return sum(answer["succeeded"] and not answer["receipt"]["deduplicated"] for answer in answers)

    cluster.create_keyspace("race", {"shards": 4})
    for number in range(3):
        _, digest = listed(cluster, "race/keys?prefix=seat/")
        assert winners("", [{"prefix": "seat/", "target": "digest", "result": "equal", "value": digest}]) == 1
        assert winners("?remember=success", [], Idempotency_Key=f"race-{number}") == 1
    cluster.cli("keyspace", "reshard", "race", "--shards", "3", "--timeout-ms", "60s")
    assert winners("?remember=success", [], Idempotency_Key="race-0") == 0


def permissions(cluster: Cluster) -> None:
    """A user needs only the permissions for the keys that a request names."""
    grants = [{"action": action, "keyspace": "default", "prefix": "own/"} for action in ("read", "write")]
    reader, writer = cluster.add_user("reader", grants[:1]), cluster.add_user("writer", grants[1:])
    lease = must(cluster, "POST", "default/leases", {"ttl_ms": 600_000})["id"]
    for key in ("own/a", "other"):
        must(cluster, "PUT", f"default/keys/{key}?lease={lease}")
    digest = {"prefix": "own/", "target": "digest", "result": "equal", "value": "0" * 32}
    for login, method, path, body in [
        (reader, "GET", "values/own/a?part=expiry", None),
        (reader, "GET", "keys?prefix=own/&descending=true", None),
        (reader, "POST", "txn", {"compares": [digest]}),
        (writer, "PUT", "keys/own/a?keep_ttl=true", None),
        (writer, "POST", "txn?remember=success", {"then": [{"put": {"key": "own/b", "value": ""}}]}),
    ]:
        for user in (reader, writer):
            response = cluster.http(user, method, f"/v1/keyspaces/default/{path}", body, {"Idempotency-Key": method})
            assert response.status == (200 if user == login else 403), (user.user, path, response)
    # A reader must not use up a writer's idempotency key.
    response = cluster.http(reader, "POST", "/v1/keyspaces/default/txn?remember=success", {}, {"Idempotency-Key": "a"})
    assert response.status == 403, response


def balanced_keyspaces(cluster: Cluster) -> None:
    contract = {name: value for name, value in KEYSPACES["placed"].items() if name != "hash"}
    assert must(cluster, "PUT", "placed", contract)["contract"]["hash"] == "slots"
    for other in ({"hash": "xxh3"}, {"shards": 2}):
        assert send(cluster, "PUT", "placed", contract | other).status == 409
    for name, named, stored in ("unnamed", {}, "slots"), ("named", {"hash": "xxh3"}, None):
        assert must(cluster, "PUT", name, contract | named)["contract"].get("hash") == stored
        assert must(cluster, "PUT", name, contract)["contract"].get("hash") == stored
        assert must(cluster, "PUT", name, contract, If_Match="*")["contract"].get("hash") == stored
    # A restore creates a keyspace with the contract of its plan, which must name the backup's hash.
    saved = {"name": "restored", "contract": json.dumps(contract), "nodes": 3, "shards": 3, "streams": {}}
    plan = cluster.http(cluster.root, "POST", "/v1/restore/check?backup=ab", {"keyspaces": [saved]}).json()
    assert plan["keyspaces"][0]["contract"]["hash"] == "xxh3", plan


def positions(token: str) -> dict[str, str]:
    return dict(re.findall(r"(\d+):(\d+)", token))


def long_sessions(cluster: Cluster) -> None:
    token, asks = "", {"Quorate_Session_Changes": "true"}
    for number in range(6):
        cluster.create_keyspace(f"many-{number}", {"shards": 64})
        token = must(cluster, "GET", f"many-{number}/keys", Quorate_Session=token)["receipt"]["session"]
    pieces = {"Quorate_Session": f"{token[:999]}+", "Quorate_Session_2": f"{token[999:1500]}+"}
    assert send(cluster, "PUT", "default/keys/a", b"1", **pieces).status == 400
    put = send(cluster, "PUT", "default/keys/a", b"value", **pieces, Quorate_Session_3=token[1500:], **asks)
    whole, changes = positions(put.json()["receipt"]["session"]), positions(put.headers["quorate-session-changes"])
    assert (len(changes), positions(token) | changes) == (1, whole)
    assert json.loads(put.headers["quorate-receipt"])["session"] == ""
    # A new session inherits all positions that the writer had seen.
    assert positions(send(cluster, "GET", "default/keys/a").headers["quorate-session"]).keys() == whole.keys()
    for path, condition, expected in [
        ("keys/a", {}, (200, "body", b"value")),
        ("keys/a", {"If_None_Match": "*"}, (200, "body-304", b"")),
        ("keys/none", {}, (404, "body", b'{"typ')),
        ("watch?key=a&for_ms=1", {}, (200, "body", b"event")),
    ]:
        got = send(cluster, "GET", f"default/{path}", **asks, **condition)
        line, _, rest = got.body.partition(b"\n")
        assert (got.status, got.headers["quorate-session-changes"], rest[:5]) == expected, got
        assert positions(line.decode()).keys() == whole.keys()
        assert len(str(got.headers)) < 1_500, got.headers


def test(options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    checks = [descending_lists, etcd_ranges, expiries, digests, function_keys, racing_commits, balanced_keyspaces]
    with Cluster(options.binary, f"{scratch}/four", 4) as cluster:
        for name, contract in KEYSPACES.items():
            cluster.create_keyspace(name, contract)
        for check in checks:
            check(cluster)
    with Cluster(options.binary, f"{scratch}/one", 1, users="enforced") as cluster:
        permissions(cluster)
        long_sessions(cluster)
    return f"{len(checks) + 2} checks"


if __name__ == "__main__":
    harness.main("client_requests", __doc__, test)
