#!/usr/bin/env python3
"""Tests that a revocation ends open watches, subscriptions and consumers within its bound, also at a cut-off node.

usage: access/revocation.py BINARY [--only PART...]

The test has the needs of teams.py. verify/process/README.md gives the reasons for its limits.
"""

import argparse
import json
import shutil
import time
from contextlib import closing
from random import Random

from fixture import Login  # Extends the search path for the other modules.
from teams_site import Site, succeeded

# isort: split
import harness
from harness import resp
from harness.api_clients import HttpResponse, b64
from harness.cluster import wait_until
from harness.relays import Relays
from parts import WAIT_S, equal
from revocation_listeners import AT_ONE_NODE, KEY, TOPIC, check_ends, fetches, librdkafka, listen, publish

STALE_S, STALE_S_DEFAULT = 5, 10
# Allowance for scheduling, and for the pause before librdkafka connects again.
SLACK_S = 2
KEY_PATH = f"/v1/keyspaces/default/keys/{KEY}"


def while_connected(command: str) -> harness.Part:
    """The command goes to another node than the listeners' node."""

    def part(options: argparse.Namespace, folder: str, _dice: Random) -> str:
        with Site(options.binary, folder, nodes=3) as site:
            site.cluster.grant("shop", site.team_grants("shop"))
            ann, node = site.add_user("ann", roles=["shop"]), site.cluster.wait_leader()
            listeners = listen(site, ann, node, [*AT_ONE_NODE, librdkafka])
            other = (node + 1) % site.cluster.nodes
            succeeded(site.cli(site.owner, f"{command} --endpoints {site.cluster.endpoint(other)}"))
            returned = time.monotonic()
            for each in range(site.cluster.nodes):
                assert site.cluster.http(ann, "PUT", KEY_PATH, b"late", node=each).status in (401, 403)
            publish(site, "after the revocation", other)
            times = check_ends(listeners, returned, SLACK_S)
            equal([each.name for each in listeners if each.has("after the revocation")], [])
        return f"ends after the command's return: {times}"

    return part


def weak_read(site: Site, login: Login | None, node: int) -> HttpResponse:
    """A node serves this read without a majority."""
    return site.cluster.http(login, "GET", f"{KEY_PATH}?read=eventual", node=node)


def remove_without(site: Site, node: int) -> None:
    """Removes the user at the majority. The command must name the node that has not confirmed."""
    others = [each for each in range(site.cluster.nodes) if each != node]
    site.cluster.wait_leader(others)
    endpoints = {"QUORATE_ENDPOINTS": ",".join(map(site.cluster.endpoint, others))}
    succeeded(site.cli(site.owner, "audit --timeout-ms 30000", **endpoints))
    removal = succeeded(site.cli(site.owner, "user remove ann --json --timeout-ms 30000", **endpoints))
    equal(json.loads(removal)["unconfirmed"], [node])


def wait_started(site: Site, login: Login | None, node: int) -> None:
    """`monitor` works at a node without a majority."""

    def answers() -> bool:
        try:
            return site.cluster.http(login, "GET", "/v1/status", node=node).status == 200
        except OSError:
            return False

    wait_until(f"the status of node {node}", answers, WAIT_S)


def check_is_stale(site: Site, login: Login, node: int) -> None:
    response = weak_read(site, login, node)
    assert response.status == 503 and b"stale_s" in response.body, f"a read after stale_s has {response}"


def check_learns_of_removal(site: Site, relays: Relays, login: Login, node: int) -> None:
    relays.heal()
    wait_until("the node serves root again", lambda: weak_read(site, site.owner, node).status == 200, WAIT_S)
    equal(weak_read(site, login, node).status, 401)


def cut_off(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    relays = Relays()
    with Site(options.binary, folder, nodes=3, relays=relays, settings="") as site:
        ann = site.add_user("ann", site.team_grants("shop"))
        succeeded(site.cli(site.owner, f"access set --stale-s {STALE_S}"))
        node = site.cluster.wait_leader(shard=options.shape.shard_of(KEY))
        listeners = listen(site, ann, node, AT_ONE_NODE)
        relays.split({node})
        cut = time.monotonic()
        equal(weak_read(site, ann, node).body, site.value.encode())
        remove_without(site, node)
        times = check_ends(listeners, cut, STALE_S + SLACK_S)
        check_is_stale(site, ann, node)
        wait_started(site, site.owner, node)
        check_learns_of_removal(site, relays, ann, node)
    return f"ends after the cut: {times}"


def by_default(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Only a keyspace whose contract serves during a partition keeps its clients for longer."""
    relays, available = Relays(), "/v1/keyspaces/site/keys/k?read=eventual"
    with Site(options.binary, folder, nodes=3, relays=relays, settings="") as site:
        ann = site.add_user("ann", site.team_grants("shop"))
        with harness.check("degrade") as degrade:
            site.cluster.create_keyspace("site", {"on_partition": "degrade"})
        node = site.cluster.wait_leader(shard=options.shape.shard_of(KEY))
        # A consumer keeps its connection, which may also serve the other keyspace, and gets an error for each fetch.
        listeners = listen(site, ann, node, [each for each in AT_ONE_NODE if each is not fetches])
        consumer = site.cluster.kafka(ann, node)
        relays.split({node})
        cut = time.monotonic()
        remove_without(site, node)
        times = check_ends(listeners, cut, STALE_S_DEFAULT + SLACK_S)
        check_is_stale(site, ann, node)
        with closing(consumer):
            assert consumer.fetch(TOPIC)[18 + len(TOPIC) :][:2] != b"\0\0", "a fetch has no error"
        if degrade.verdict == "passed":
            equal(site.cluster.http(site.owner, "GET", available, node=node).json()["code"], "KEY_NOT_FOUND")
        check_learns_of_removal(site, relays, ann, node)
    return f"ends after the cut: {times}"


def restarted(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A restart must not renew the time for which a cut-off node uses its copy of the users."""
    relays = Relays()
    with Site(options.binary, folder, nodes=3, relays=relays, settings="") as site:
        ann, node = site.add_user("ann", site.team_grants("shop")), site.cluster.nodes - 1
        succeeded(site.cli(site.owner, f"access set --stale-s {STALE_S}"))
        site.cluster.admin("PUT", KEY_PATH, site.value.encode())
        wait_until("a read at the node", lambda: weak_read(site, ann, node).status == 200, WAIT_S)
        # The node's own disk must have the settings, which an orderly stop ensures.
        site.cluster.processes[node].terminate()
        equal(site.cluster.processes[node].wait(WAIT_S), 0)
        relays.split({node})
        stopped = time.monotonic()
        remove_without(site, node)
        wait_until("stale_s has passed", lambda: time.monotonic() > stopped + STALE_S, WAIT_S)
        site.cluster.start(node)
        wait_started(site, site.owner, node)
        check_is_stale(site, ann, node)
        site.cluster.kill(node)
        site.cluster.start(node)
        wait_started(site, site.owner, node)
        check_is_stale(site, ann, node)
        check_learns_of_removal(site, relays, ann, node)
    return "a cut-off node rejects the user after an orderly restart and after a kill"


def emptied_disk(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A node without data cannot know that access control is enforced."""
    relays = Relays()
    with Site(options.binary, folder, nodes=3, relays=relays, settings="") as site:
        node = 2
        site.cluster.admin("PUT", KEY_PATH, site.value.encode())
        site.cluster.kill(node)
        shutil.rmtree(site.cluster.data_dir(node))
        relays.split({node})
        site.cluster.start(node)
        wait_started(site, None, node)
        serializable = {"key": b64(KEY), "serializable": True}
        with closing(site.cluster.redis(None, node)) as connection:
            is_admitted = {
                "SUBSCRIBE": not isinstance(connection.one("SUBSCRIBE", "news"), resp.Error),
                "the ledger": site.cluster.http(None, "GET", "/v1/ledger", node=node).status == 200,
                "a read": weak_read(site, None, node).status in (200, 404),
                "etcd's range": site.cluster.etcd(None, "kv/range", serializable, node).status == 200,
            }
        admitted = [name for name, is_so in is_admitted.items() if is_so]
        assert not admitted, f"a node with an emptied disk admits an anonymous client: {', '.join(admitted)}"
        site.cluster.kill(node)
    return "a node with an emptied disk serves only its status"


def recreated(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Site(options.binary, folder) as site:
        old = site.add_user("ann", site.team_grants("shop"))
        once = {"Idempotency-Key": "order-17"}
        equal(site.cluster.http(old, "PUT", KEY_PATH, site.value.encode(), once).status, 201)
        succeeded(site.cli(site.owner, "user remove ann"))
        new = site.add_user("ann", site.team_grants("shop"))
        equal(weak_read(site, new, site.node).status, 200)
        status = site.cluster.http(new, "PUT", KEY_PATH, site.value.encode(), once).status
        assert status == 200, f"a new user gets the response of a removed user: {status}"
        status = weak_read(site, old, site.node).status
        assert status == 401, f"the token of a removed user logs a new user in: {status}"
        assert site.cluster.etcd(old, "kv/range", {"key": b64(KEY)}).status == 401
        assert "WRONGPASS" in site.redis_cli(old, f"GET {KEY}")
    return "a new user of the same name gets neither the old token nor the old responses"


def descendants(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Site(options.binary, folder) as site:
        cluster = site.cluster
        first = site.add_user("ann", site.team_grants("shop"))

        def create(by: Login | None) -> tuple[Login, int]:
            created = cluster.http(by, "POST", "/v1/tokens", {"user": "ann"}).json()
            return Login("ann", created["secret"]), created["token"]["id"]

        def are_valid(*logins: Login) -> list[bool]:
            basic = [{"Authorization": f"Basic {b64(f'{login.user}:{login.token}')}"} for login in logins]
            return [cluster.http(None, "GET", "/v1/whoami", headers=headers).status == 200 for headers in basic]

        leaked, leaked_id = create(site.owner)
        child, _ = create(leaked)
        grandchild, _ = create(child)
        password = Login("ann", "a password of the thief")
        equal(cluster.http(grandchild, "PATCH", "/v1/users/ann", {"password": password.token}).status, 200)
        equal(are_valid(child, grandchild, password), [True] * 3)
        cluster.admin("DELETE", f"/v1/tokens/{leaked_id}")
        found = are_valid(first, child, grandchild, password)
        assert found == [True, False, False, False], f"a credential outlives the token that created it: {found}"

        old, old_id = create(site.owner)
        (successor, _), (sibling, _) = create(old), create(old)
        equal(cluster.http(successor, "DELETE", f"/v1/tokens/{old_id}").status, 200)
        equal(are_valid(old, successor, sibling), [False, True, False])
        with closing(cluster.redis(site.owner)) as connection:
            equal(connection.one("ACL", "SETUSER", "ann", "reset", "on"), "OK")
        equal(are_valid(first, successor), [False, False])
    return "a revocation ends the token's descendants, a rotation does not, and Redis' reset ends all tokens"


PARTS: dict[str, harness.Part] = {
    "removed-user": while_connected("user remove ann"),
    "revoked-role": while_connected("user revoke ann shop"),
    "cut-off": cut_off,
    "by-default": by_default,
    "restarted": restarted,
    "emptied-disk": emptied_disk,
    "recreated": recreated,
    "descendants": descendants,
}

if __name__ == "__main__":
    harness.main_of_parts("revocation", __doc__, PARTS)
