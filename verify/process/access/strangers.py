#!/usr/bin/env python3
"""Tests the defaults that keep strangers out: behind a local proxy, on a network without TLS, and beside a lease.

usage: access/strangers.py BINARY [--only PART...]
"""

import argparse
import base64
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from random import Random

from fixture import Login, with_users

# isort: split
import harness
from harness import namespaces
from harness.api_clients import (
    SASL_AUTHENTICATE,
    SASL_HANDSHAKE,
    WAIT_S,
    b64,
    exchange,
    kafka_bytes,
    kafka_fields,
    key_path,
)
from harness.cluster import Cluster

FORWARDING_HEADERS = {
    "Forwarded": "for=192.0.2.7",
    "Via": "1.1 proxy",
    "X-Real-IP": "192.0.2.7",
    # A proxy's client can forge the value.
    "X-Forwarded-For": "127.0.0.1",
    "X-Forwarded-Proto": "https",
}


def statuses(cluster: Cluster, headers: dict[str, str]) -> list[int]:
    """Returns the statuses of anonymous reads at the HTTP and etcd APIs."""
    ranged = exchange(cluster.etcd_address(), "POST", "/v3/kv/range", {"key": b64("k")}, headers)
    return [cluster.http(None, "GET", key_path("k"), headers=headers).status, ranged.status]


def status_of_http_1_0(cluster: Cluster) -> int:
    with socket.create_connection(cluster.http_address(), WAIT_S) as connection, connection.makefile("rb") as reader:
        connection.sendall(f"GET {key_path('k')} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n".encode())
        return int(reader.readline().split()[1])


def proxy(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    # As in etcd, a call without a user has the status 400.
    for name, settings, expected in (("default", "", [401, 400]), ("open", "allow_anonymous = true", [200, 200])):
        with with_users(options.binary, f"{folder}/{name}", enforced=False, settings=settings) as cluster:
            cluster.admin("PUT", key_path("k"), b"v")
            for header, value in FORWARDING_HEADERS.items():
                found = statuses(cluster, {header: value})
                assert found == expected, f"a proxy's client gets {found} with {header}"
                assert cluster.http(cluster.root, "GET", key_path("k"), headers={header: value}).status == 200
                assert cluster.http(None, "GET", "/readyz", headers={header: value}).status == 200
            assert status_of_http_1_0(cluster) == expected[0]
            assert statuses(cluster, {}) == [200, 200]
    return "a proxy's clients need a login or allow_anonymous"


def refusals(cluster: Cluster, login: Login) -> dict[str, str]:
    """Returns each kind of login with the text of its refusal, which is empty after a success."""
    basic = {"Authorization": f"Basic {base64.b64encode(f'{login.user}:{login.token}'.encode()).decode()}"}
    responses = {
        "HTTP Bearer": cluster.http(login, "GET", "/v1/whoami"),
        "HTTP Basic": cluster.http(None, "GET", "/v1/whoami", headers=basic),
        "etcd": cluster.etcd(None, "auth/authenticate", {"name": login.user, "password": login.token}),
    }
    found = {name: "" if it.status == 200 else it.body.decode() for name, it in responses.items()}
    with closing(cluster.redis(None)) as redis:
        found["Redis"] = str(redis.one("AUTH", login.user, login.token)).removeprefix("OK")
    with closing(cluster.kafka(None)) as kafka:
        kafka.ask(SASL_HANDSHAKE, 1, kafka_fields("PLAIN"))
        response = kafka.ask(SASL_AUTHENTICATE, 0, kafka_bytes(f"\0{login.user}\0{login.token}".encode()))
        found["Kafka"] = "" if response[:2] == b"\0\0" else repr(response)
    return found


def refusals_from_afar(binary: str, folder: str, settings: str) -> list[dict[str, str]]:
    """Returns the refusals of a right and of a wrong secret, sent from another address than loopback."""

    def in_namespace(network: namespaces.Network) -> list[dict[str, str]]:
        namespaces.enter(network.name(0))
        with with_users(binary, folder, settings=settings) as cluster:
            assert cluster.root and not any(refusals(cluster, cluster.root).values())
            route = f"route replace local 127.0.0.1 dev lo table local src {network.address(0)}"
            namespaces.run_ip("-n", network.name(0), *route.split())
            right = refusals(cluster, cluster.root)
            session = cluster.etcd(cluster.root, "kv/range", {"key": b64("k")})
            assert (session.status == 200) == (not right["etcd"]), session
            return [right, refusals(cluster, Login("admin", "wrong"))]

    network = namespaces.Network(1)
    try:
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(in_namespace, network).result()
    finally:
        network.remove()


def clear_text(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    for found in refusals_from_afar(options.binary, f"{folder}/default", ""):
        assert all("allow_plaintext" in text for text in found.values()), f"a secret needs no TLS: {found}"
    right, wrong = refusals_from_afar(options.binary, f"{folder}/allowed", "allow_plaintext = true")
    assert not any(right.values()) and all(wrong.values()), (right, wrong)
    return "every API refuses a secret in clear text, and names the setting that admits it"


def leases(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_users(options.binary, folder) as cluster:
        path = "/v1/keyspaces/default/leases"
        ann, bob = (
            cluster.add_user(name, [{"action": "write", "keyspace": "default", "prefix": f"{name}/"}])
            for name in ("ann", "bob")
        )

        def uses(login: Login, lease: str) -> list[int]:
            """Returns the statuses of a renewal, of the binding of a key, and of a revocation."""
            calls = [
                ("POST", f"{path}/{lease}/keepalive"),
                ("PUT", f"{key_path(f'{login.user}/{lease}')}?lease={lease}"),
                ("DELETE", f"{path}/{lease}"),
            ]
            return [cluster.http(login, *call).status for call in calls]

        def grant(login: Login | None, **fields: str) -> str:
            return str(cluster.http(login, "POST", path, {"ttl_ms": 600_000, **fields}).json()["id"])

        own, of_root, shared = grant(ann), grant(cluster.root), grant(cluster.root, id="a1")
        found = [uses(bob, own), uses(bob, of_root)]
        assert found == [[403] * 3] * 2, f"another user's lease without keys: {found}"
        renewal = cluster.etcd(bob, "lease/keepalive", {"ID": str(int(own, 16))})
        assert b"permission denied" in renewal.body, renewal
        assert cluster.http(ann, "PUT", f"{key_path('ann/first')}?lease={shared}").status == 201
        assert uses(bob, shared) == [403] * 3, "a lease without an owner has another user's key"
        assert cluster.http(cluster.root, "POST", f"{path}/{own}/keepalive").status == 200
        assert [uses(ann, own), uses(ann, shared)] == [[200, 201, 200]] * 2
    return "a user can neither renew, capture nor revoke another user's lease"


if __name__ == "__main__":
    parts = {"proxy": proxy, "clear-text": clear_text, "leases": leases}
    # The part `proxy` is about a cluster that does not enforce users.
    harness.main_of_parts("strangers", __doc__, parts, small_only=["proxy"])
