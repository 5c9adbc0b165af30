#!/usr/bin/env python3
"""Checks that the probes, the status, the metrics and the plans agree with what a partly failed cluster serves.

usage: observability/partial_outage.py BINARY [--only PART...]
"""

import argparse
import json
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import shapes
from harness.cluster import WAIT_S, Cluster, wait_until
from harness.ports import REDIS, REDIS_CLUSTER

ORDERS = ("--keyspace", "orders")


def with_data_nodes(zones: str) -> shapes.Shape:
    return replace(shapes.SMALL, voters=3, data_nodes=2, zones=tuple(zones))


def passes(cluster: Cluster, node: int, probe: str) -> bool:
    return cluster.ask_json(node, probe) is not None


def check_shown_leader(cluster: Cluster) -> None:
    leader = (cluster.wait_leader() + 1) % 3
    cluster.cli("keyspace", "create", "pair", "--shards", "2")
    for shard in "01":
        cluster.cli("shard", "lead", shard, "--node", str(leader), "--keyspace", "pair")

    def is_shown() -> bool:
        rows = [line.split() for line in cluster.run("status", "--keyspace", "pair").stdout.splitlines()]
        return [row[0] for row in rows if row[3:4] == ["leader"]] == [str(leader)]

    wait_until("the table has the leader of the named keyspace", is_shown, WAIT_S, 0.5)


def stopped_shards(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, shape=with_data_nodes(""), apis=()) as cluster:
        check_shown_leader(cluster)
        cluster.cli("keyspace", "create", "orders", "--shards", "10", "--placement", "balanced")
        holders = [{replica["node"] for replica in shard["replicas"]} for shard in cluster.wait_placed()["shards"]]
        stopped = [number for number, nodes in enumerate(holders) if {3, 4} <= nodes]
        survivor = min(holders[stopped[0]])
        cluster.kill(3)
        cluster.kill(4)
        series = f'quorate_shards_stopped{{keyspace="orders"}} {len(stopped)}\n'.encode()

        def is_reported() -> bool:
            assert all(passes(cluster, node, "/servez") for node in range(3))
            gathered = cluster.admin("GET", "/v1/cluster")["health"]["keyspaces"]
            found = [it["shards"] for one in gathered for it in one["problems"] if it["cause"] == "no_quorum"]
            return found == [stopped] and all(series in cluster.ask(node, "GET", "/metrics")[2] for node in range(3))

        wait_until("all nodes report the stopped shards", is_reported, WAIT_S, 0.5)
        shown = cluster.cli("status")
        assert f"{len(stopped)} of 13 shards" in shown and "restore nodes 3, 4" in shown and "yes" not in shown, shown
        ran = cluster.run("status", "--json", *ORDERS)
        health = json.loads(ran.stdout)["health"]
        assert (ran.returncode, health["state"], health["failures_tolerated"]) == (5, "outage", None), ran
        ran = cluster.run("keyspace", "alter", "orders", "--ack=all")
        assert ran.returncode == 4 and "wait for the silent nodes 3" in ran.stderr, ran

        cluster.kill(survivor)
        cluster.start(survivor)
        wait_until("a restarted node takes traffic", lambda: passes(cluster, survivor, "/servez"), WAIT_S, 0.2)
        assert not passes(cluster, survivor, "/readyz") and not passes(cluster, survivor, "/servez?keyspace=missing")
    return "the survivors took traffic, and each view named the stopped shards"


def check_views(cluster: Cluster) -> None:
    def has_failed_slots(node: int) -> bool:
        with closing(cluster.redis(None, node, at_cluster_port=True)) as redis:
            info = set(redis.one("CLUSTER", "INFO").split())
        return {b"cluster_state:ok", b"cluster_slots_ok:8192", b"cluster_slots_fail:8192"} <= info

    wait_until("half of the slots fail", lambda: all(map(has_failed_slots, (0, 1, 3, 5))), WAIT_S, 0.5)
    unled = b"no leader is known for orders (shard 0)"
    wait_until("the probe names the shard", lambda: unled in cluster.ask(3, "GET", "/readyz")[2], WAIT_S, 0.2)
    assert b"orders (shard 0) has no quorum" in cluster.ask(3, "GET", "/readyz")[2]
    for node in (0, 3):
        refused = cluster.run("put", "b", "1", *ORDERS, at=[node])
        assert "replicas are on nodes 2, 3, 4" in refused.stderr, refused
    shown = cluster.cli("status")
    assert shown.count("partly: no leader for 1 of its") == 1 and shown.count("ready, but") == 3, shown
    assert shown.count("suspects node 4") == 1, shown
    wait_until("the placer waits", lambda: "the placer waits" in cluster.cli("placer", "show"), WAIT_S, 0.5)


def check_removals(cluster: Cluster) -> None:
    for removal, planned, expected in (
        ("5", "--remove 5", "may wait for nodes 2 and 4"),
        ("4 --lost", "--remove 4 --destroy 4", "will wait until these stopped shards have a quorum: orders (shard 0)"),
    ):
        warnings = json.loads(cluster.cli("node", "remove", *removal.split(), "--dry-run", "--json"))["warnings"]
        plan = cluster.cli("plan", *planned.split())
        assert expected in " ".join(warnings) and all(warning in plan for warning in warnings), (warnings, plan)
        assert "Shards of orders have no quorum" not in plan, plan
    cluster.cli("node", "remove", "5")
    wait_until("node 5 leaves", lambda: b"is leaving" in cluster.ask(5, "GET", "/readyz")[2], WAIT_S, 0.2)
    assert passes(cluster, 5, "/servez")
    assert cluster.cli("status").count("waits for node 2") == 1


def advice(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    shape = replace(with_data_nodes("abc"), data_nodes=3)
    with Cluster(options.binary, folder, shape=shape, apis=(REDIS, REDIS_CLUSTER), databases=["orders"]) as cluster:
        cluster.cli("keyspace", "create", "orders", "--shards", "2", "--placement", "balanced")
        for shard, wanted in enumerate(((3, 4, 2), (0, 1, 5))):
            for node in wanted:
                # The other node of the zone may have the replica. Either way, the move pins the shard.
                move = ("--from", str((node + 3) % 6), "--to", str(node), "--wait")
                cluster.cli("shard", "move", str(shard), *move, *ORDERS)
        cluster.wait_placed()
        cluster.kill(2)
        cluster.kill(4)
        check_views(cluster)
        check_removals(cluster)
        command = [options.binary, "backup", f"{folder}/all.qbk", "--endpoints", cluster.endpoint(0)]
        ran = subprocess.run(command, check=False, capture_output=True, text=True, timeout=110)
        assert ran.returncode == 5 and "for about 60 s" in ran.stderr and "no leader after 60 s" in ran.stderr, ran
    return "errors, plans and dry runs named the stopped shard, and a backup gave up in time"


def zone_of_the_voters(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, shape=with_data_nodes("ababc"), users="enforced", apis=()) as cluster:
        cluster.cli("keyspace", "place", "default", "--replicas", "3", "--wait")
        warning = "the loss of zone a would stop shards of default, meta"
        assert warning in cluster.cli("status")
        for zone, is_vital in (("b", True), ("c", False)):
            updated = cluster.run("node", "update", "2", "--zone", zone, "--dry-run")
            assert updated.returncode == 0 and ("the loss of zone" in updated.stderr) == is_vital, updated
            successor = ("--with", "5", "--peer", "127.0.0.1:1", "--zone", zone)
            checked = json.loads(cluster.cli("node", "replace", "2", *successor, "--dry-run", "--json"))
            assert bool(checked["warnings"]) == is_vital, checked
        contracts = Path(folder, "contracts.toml")
        contracts.write_text("[keyspaces.new]\n")
        assert "zone a would stop shards of meta, new" in cluster.run("apply", contracts, "--dry-run").stderr
        plan = json.loads(cluster.cli("plan", "--lose-zone", "a", "--json"))["keyspaces"][0]["plan"]
        predicted = {answer["asked"]: answer.get("code") for answer in plan["nodes"][-1]["answers"]}
        assert predicted["write ack=quorum"] == "NO_QUORUM" and predicted["read eventual"] is None, plan

        cluster.cli("put", "kept", "1", "--ack", "all")
        cluster.kill(0)
        cluster.kill(2)
        wait_until("writes stop", lambda: b"NO_QUORUM" in cluster.put(4, "k", b"", 1000)[2], WAIT_S, 0.5)
        assert cluster.cli("get", "kept", "--read", "eventual", at=[4]).strip() == "1"
        wait_until("the cause is named", lambda: "confirms the users" in cluster.run("status").stdout, WAIT_S, 0.5)
        assert cluster.run("status").returncode == 5 and not passes(cluster, 4, "/servez")
    return "dry runs warned of the voters' zone, and its loss stopped writes as planned"


def restart_alone(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, 5, shape=shapes.SMALL, apis=()) as cluster:
        contract = ("--replication=leaderless", "--on-partition=accept", "--read=eventual", "--ack=leader")
        cluster.cli("keyspace", "create", "carts", *contract)
        cluster.cli("put", "k", "v", "--keyspace", "carts", "--ack", "all")
        cluster.stop()
        cluster.start(0)

        def has_waited() -> bool:
            assert not passes(cluster, 0, "/servez"), "a node without peers cannot know that it has caught up"
            status = cluster.status(0)
            return bool(status and status["uptime_ms"] > 2 * status["timing"]["no_quorum_after_ms"])

        wait_until("the elections are overdue", has_waited, WAIT_S, 0.2)
        cluster.start(1)
        wait_until("a peer confirms that no node leads", lambda: passes(cluster, 0, "/servez"), WAIT_S, 0.2)
        assert not passes(cluster, 0, "/servez?keyspace=default")
    return "a restarted node took traffic only once a peer knew no leader either"


if __name__ == "__main__":
    parts = (stopped_shards, advice, zone_of_the_voters, restart_alone)
    harness.main_of_parts("partial_outage", __doc__, {part.__name__: part for part in parts})
