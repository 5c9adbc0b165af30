#!/usr/bin/env python3
"""Returns after a promotion, a recovery and a restore with all that a client holds. Each item is right, or is refused.

usage: disaster_recovery/returning_clients.py BINARY [--only PART...]
"""

import argparse
import json
import os
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.region_cluster import CHANGE_S, EAST, WEST, RegionCluster
from harness.api_clients import HttpResponse
from harness.cluster import Cluster, wait_until

# The number of shards of each keyspace.
KEYSPACES = {"narrow": 1, "wide": 3}
# With this many partitions, each shard of `wide` has one.
PARTITIONS = 3
HOUR_MS = 3_600_000
# Leases before and after the loss. They are most of the entries, so IDs that began anew would meet.
LEASES = 60


@dataclass
class Site:
    """One keyspace, as the clients of one node see it."""

    cluster: Cluster
    node: int
    keyspace: str

    def send(self, method: str, path: str, body: object = None, **headers: str) -> HttpResponse:
        named = {name.replace("_", "-"): value for name, value in {"Quorate_Timeout_Ms": "20000", **headers}.items()}
        url = f"/v1/keyspaces/{self.keyspace}/{path}"
        return self.cluster.http(self.cluster.root, method, url, body, named, self.node)

    def must(self, method: str, path: str, body: object = None, **headers: str) -> Any:
        response = self.send(method, path, body, **headers)
        assert response.status < 300, f"{method} {self.keyspace}/{path}: {response}"
        return response.json()

    def refuses(self, code: str, method: str, path: str, body: object = None, **headers: str) -> None:
        response = self.send(method, path, body, **headers)
        assert response.headers.get("quorate-error") == code, f"{method} {self.keyspace}/{path}: {response}"

    def wait_served(self) -> None:
        wait_until("all shards serve", lambda: self.send("GET", "keys").status == 200, CHANGE_S)

    def order(self, name: str) -> None:
        """Appends an order to each partition, under idempotency keys."""
        for partition in range(PARTITIONS):
            key = f"{name}-{partition}"
            self.must("POST", f"streams/orders/records?partition={partition}", key.encode(), Idempotency_Key=key)

    def grant_leases(self) -> set[str]:
        return {self.must("POST", "leases", {"ttl_ms": HOUR_MS})["id"] for _ in range(LEASES)}

    def poll(self, member: str) -> Any:
        return self.must("POST", "groups/billing/poll", {"stream": "orders", "member": member, "lease_ms": 600_000})

    def bill(self, delivery: Any) -> HttpResponse:
        at = {"group": "billing", "stream": "orders", "partition": delivery["partition"]}
        commit = {**at, "next": delivery["next"], "stream_id": delivery["stream_id"]}
        compare = {"committed_offset": at, "result": "equal", "value": delivery["committed"]}
        count = {"increment": {"key": "billed", "by": len(delivery["records"])}}
        return self.send("POST", "txn", {"compares": [compare], "then": [count, {"commit_offset": commit}]})

    def count(self, key: str) -> int:
        response = self.send("GET", f"keys/{key}")
        return 0 if response.status == 404 else int(response.body)


class Holdings:
    """The results of some writes. Each name has a prefix, so that kept and lost writes do not meet."""

    def __init__(self, site: Site, name: str) -> None:
        self.name, self.payment = name, {"then": [{"increment": {"key": f"{name}-paid", "by": 1}}]}
        self.pay(site)
        site.order(name)
        self.lock = site.must("POST", f"locks/{name}", {"ttl_ms": HOUR_MS})
        written = site.send("PUT", f"keys/{name}", b"1")
        self.etag, self.session = written.headers["etag"], written.headers["quorate-session"]
        self.page = site.must("GET", "keys?limit=1&snapshot=true")

    def pay(self, site: Site) -> bool:
        """Returns whether an earlier request has paid."""
        receipt = site.must("POST", "txn", self.payment, Idempotency_Key=self.name)["receipt"]
        return bool(receipt.get("deduplicated"))

    def check(self, site: Site, is_kept: bool, jumps: bool) -> None:
        name, lease = self.name, f"leases/{self.lock['lease']}/keepalive"
        if jumps:
            read = site.send("GET", f"keys/{name}?read=causal", Quorate_Session=self.session)
            hint = json.loads(read.headers["quorate-receipt"]).get("hint", "")
            assert (read.status == 200, not hint.startswith("session_dropped:")) == (is_kept, is_kept), read
        assert (self.pay(site), site.count(f"{name}-paid")) == (is_kept, 1), name
        site.refuses("COMPACTED", "GET", f"keys?cursor={self.page['next']}&at={self.page['position']}")
        site.must("GET", f"keys?cursor={self.page['next']}&snapshot=false")
        watch = site.send("GET", f"watch?prefix=&after={self.page['position']}&for_ms=5000")
        assert b"COMPACTED" in watch.body, watch
        if is_kept:
            site.must("POST", lease)
            site.must("PUT", f"keys/{name}", b"2", If_Match=self.etag, Quorate_Fence=self.lock["fence"])
            return
        site.must("PUT", f"keys/{name}", b"other")
        site.refuses("CONFLICT", "PUT", f"keys/{name}", b"2", If_Match=self.etag)
        successor = site.must("POST", f"locks/{name}", {"ttl_ms": HOUR_MS})
        assert successor["token"] > self.lock["token"], (successor, self.lock)
        site.refuses("FENCED", "PUT", f"keys/{name}", b"2", Quorate_Fence=self.lock["fence"])
        site.refuses("LEASE_NOT_FOUND", "POST", lease)


class Client:
    """A client of one keyspace, with holdings from before and after the last kept write."""

    def __init__(self, cluster: Cluster, keyspace: str) -> None:
        cluster.cli("keyspace", "create", keyspace, f"--shards={KEYSPACES[keyspace]}", "--timeout-ms=60000")
        self.site = Site(cluster, 0, keyspace)
        self.site.must("PUT", "streams/orders", {"partitions": PARTITIONS, "delivery": "exactly_once"})
        self.kept = Holdings(self.site, "kept")

    def write_lost(self) -> None:
        self.lost = Holdings(self.site, "lost")
        self.lost_leases = self.site.grant_leases()
        self.deliveries = [self.site.poll(f"worker-{number}") for number in range(PARTITIONS)]
        assert [len(delivery["records"]) for delivery in self.deliveries] == [2] * PARTITIONS, self.deliveries

    def check(self, cluster: Cluster, node: int, jumps: bool, new_shards: int = 0) -> None:
        site = Site(cluster, node, self.site.keyspace)
        site.wait_served()
        self.kept.check(site, True, jumps)
        self.lost.check(site, False, jumps)
        assert not (shared := self.lost_leases & site.grant_leases()), f"two clients have the leases {shared}"
        if new_shards:
            cluster.cli("keyspace", "reshard", site.keyspace, f"--shards={new_shards}", "--force", at=[node])
            site.wait_served()
        self.check_deliveries(site)

    def check_deliveries(self, site: Site) -> None:
        """Repeats the orders, and commits the deliveries with lost orders. Each order must be billed once."""
        for holdings in self.kept, self.lost:
            site.order(holdings.name)
        for delivery in self.deliveries:
            refusal = site.bill(delivery)
            assert refusal.headers.get("quorate-error") == "FENCED", f"{delivery} got {refusal}"
        while (delivery := site.poll("worker")).get("records") or delivery.get("more"):
            assert not delivery.get("records") or site.bill(delivery).json()["succeeded"], delivery
        assert site.count("billed") == 2 * PARTITIONS, f"{site.count('billed')} orders are billed"


def lose_nodes(
    cluster: RegionCluster, clients: list[Client], lost: Sequence[int], survivors: Sequence[int], new_shards: int = 0
) -> str:
    cluster.links.split(survivors)
    for client in clients:
        client.site.wait_served()
        client.write_lost()
    for node in lost:
        cluster.kill(node)
    ran = cluster.recover(survivors[0], lost, "--accept-data-loss")
    assert ran.returncode == 0, ran
    cluster.wait_ready(survivors, CHANGE_S)
    for client in clients:
        client.check(cluster, survivors[-1], True, new_shards)
    return "kept holdings are right, and lost holdings are refused"


def promotion(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with RegionCluster(options.binary, folder, lambda _one, _other: 0) as cluster:
        cluster.add_standby(WEST, EAST)
        clients = [Client(cluster, keyspace) for keyspace in KEYSPACES]
        cluster.wait_copied(EAST[0])
        return lose_nodes(cluster, clients, EAST, WEST)


def recovery(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A reshard lies between the recovery and the commits of the deliveries."""
    with RegionCluster(options.binary, folder, lambda _one, _other: 0) as cluster:
        clients = [Client(cluster, keyspace) for keyspace in KEYSPACES]
        for keyspace in KEYSPACES:
            # The survivor has applied each entry that its strong list reflects.
            Site(cluster, EAST[2], keyspace).must("GET", "keys")
        return lose_nodes(cluster, clients, EAST[:2], EAST[2:], new_shards=2)


def restore(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    backup = os.path.join(folder, "backup.qbk")
    with Cluster(options.binary, os.path.join(folder, "old"), 1) as cluster:
        clients = [Client(cluster, keyspace) for keyspace in KEYSPACES]
        cluster.cli("backup", backup)
        for client in clients:
            client.write_lost()
    with Cluster(options.binary, os.path.join(folder, "new"), 1) as cluster:
        cluster.cli("restore", backup)
        for client in clients:
            client.check(cluster, 0, False)
    with Cluster(options.binary, os.path.join(folder, "resharded"), 1) as cluster:
        for client in clients:
            cluster.cli("restore", backup, f"--keyspace={client.site.keyspace}", "--shards=2")
            client.check_deliveries(Site(cluster, 0, client.site.keyspace))
    return "kept holdings are right, and lost holdings are refused, also with other shards"


def restore_without_raft(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The holdings that have no log entry: the idempotency keys of Paxos keys, and a cursor of provisional outcomes."""
    backup = os.path.join(folder, "backup.qbk")

    def outcomes(cluster: Cluster, after: str) -> bytes:
        return Site(cluster, 0, "shop").send("GET", f"outcomes?after={after}&for_ms=1500").body

    def write_provisional(cluster: Cluster, key: str) -> None:
        for node in 1, 2:
            cluster.kill(node)
        site = Site(cluster, 0, "shop")
        wait_until("a provisional write", lambda: site.send("PUT", f"keys/{key}", b"1").status == 202, CHANGE_S)
        cluster.start(1, 2).wait_ready()
        wait_until("its outcome", lambda: b"event: outcome" in outcomes(cluster, "0"))

    with Cluster(options.binary, os.path.join(folder, "old")) as cluster:
        cluster.cli("keyspace", "create", "seats", "--replication=paxos")
        cluster.cli("keyspace", "create", "shop", "--on-partition=degrade", "--degrade-after-ms=3000")
        seats = Site(cluster, 0, "seats")
        seats.must("PUT", "keys/1", b"ann", Idempotency_Key="first")
        seats.must("PUT", "keys/1", b"bob")
        revision = seats.must("PUT", "keys/2", b"eve", Idempotency_Key="deleted")["revision"]
        seats.must("DELETE", "keys/2")
        cluster.cli("backup", backup)
        seats.must("PUT", "keys/3", b"joe", Idempotency_Key="lost")
        write_provisional(cluster, "lost")
        cursor = re.findall(rb"^id: ?(\S+)", outcomes(cluster, "0"), re.MULTILINE)[-1].decode()
    with Cluster(options.binary, os.path.join(folder, "new")) as cluster:
        cluster.cli("restore", backup)
        seats = Site(cluster, 0, "seats")
        for key, value, name in ("1", b"ann", "first"), ("2", b"eve", "deleted"):
            refusal = seats.send("PUT", f"keys/{key}", value, Idempotency_Key=name).json()
            assert (refusal["code"], refusal["applied"]) == ("IDEMPOTENCY_KEY_REUSED", "unknown"), refusal
        assert (seats.send("GET", "keys/1").body, seats.send("GET", "keys/2").status) == (b"bob", 404)
        assert seats.must("PUT", "keys/2", b"new")["revision"] > revision + 1
        seats.must("PUT", "keys/3", b"joe", Idempotency_Key="lost")
        write_provisional(cluster, "later")
        assert b"COMPACTED" in outcomes(cluster, cursor), "the cursor has skipped an outcome"
    return "retries of restored Paxos writes, and an earlier cursor of outcomes, are refused"


if __name__ == "__main__":
    PARTS = {part.__name__: part for part in (promotion, recovery, restore, restore_without_raft)}
    harness.main_of_parts("returning_clients", __doc__, PARTS, small_only=PARTS)
