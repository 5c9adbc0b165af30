#!/usr/bin/env python3
"""A keyspace gets other shards under its name, and loses nothing: by `quorate keyspace reshard`, and by a restore.

It needs the Python client and confluent-kafka.
"""

import argparse
import contextlib
import http.client
import itertools
import socket
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

from backup_cluster import COMPLETE_NODE, BackupSite, relay_to

# isort: split
from confluent_kafka import TopicCollection

import harness
import rdkafka
from consumers import begin_kafka, continue_kafka, kafka_of
from harness.api_clients import key_path
from harness.cluster import APIS, wait_until
from harness.configuration import as_toml
from harness.held_reshards import is_paused, pause_for_restore
from harness.ports import REDIS_CLUSTER
from interrupted_transactions import resharded_transactions, restored_transactions, unanswered_batch
from parts import WAIT_S, equal
from paused_requests import waiting
from redis_keys import HOUR_MS, READS, fill, has_remaining_time, send
from reshard_examples import examples
from resharding import NAMES, revisions, shards_of
from running_clients import lagging_consumer, missing_topic, recreated_keyspace

PATH = "/v1/keyspaces/default"
RESHARD = "keyspace reshard default"
PARTITIONS = 6
ABANDONED_AFTER_S = 60
# The preface of HTTP/2 and empty settings, with which each gRPC client begins.
GRPC_GREETING = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
ALL_APIS = (*APIS, REDIS_CLUSTER)


class SeededState:
    """Every kind of state in the keyspace `default`, apart from streams."""

    def __init__(self, site: BackupSite, dice: Random) -> None:
        self.site, self.since, admin = site, time.monotonic(), site.cluster.admin
        site.enforce_users()
        self.reader = site.cluster.add_user("reader", [{"action": "read", "keyspace": "default"}])
        fill(site, dice)
        self.replies = send(site, *READS)
        self.leases = [self.grant()]
        keyspace = site.client().keyspace()
        for name in NAMES:
            keyspace.put(f"leased/{name}", "x", lease=self.leases[0])
        self.lock = admin("POST", f"{PATH}/locks/job", {"lease": self.leases[0]})
        self.counted = self.count()
        self.session = site.cluster.http(site.cluster.root, "PUT", key_path("seen"), b"x").headers["quorate-session"]
        self.revisions = revisions(site, "default")

    def grant(self) -> Any:
        return self.site.cluster.admin("POST", f"{PATH}/leases", {"ttl_ms": HOUR_MS})["id"]

    def count(self) -> list[object]:
        """Increments two keys under each of a few idempotency keys, and returns the results."""
        cluster, results = self.site.cluster, []
        for name in NAMES[:8]:
            body = {"then": [{"increment": {"key": key, "by": 1}} for key in (name, "total")]}
            response = cluster.http(cluster.root, "POST", f"{PATH}/txn", body, {"Idempotency-Key": name})
            assert response.status == 200, response.body
            results.append(response.json() | {"receipt": None})
        return results

    def check(self, shards: int) -> None:
        site, cluster = self.site, self.site.cluster
        equal((shards_of(site), self.count(), send(site, *READS)), (shards, self.counted, self.replies))
        # The key of the lock has a tag in several shards.
        kept = {key: revision for key, revision in self.revisions.items() if "job" not in key}
        equal(kept.items() - revisions(site, "default").items(), set())
        has_remaining_time(site, "session", self.since)
        equal(cluster.admin("GET", f"{PATH}/locks/job")["holder"]["token"], self.lock["token"])
        site.client().keyspace().fenced(self.lock["fence"]).put("fenced", "x")
        self.leases += [self.grant() for _ in range(8)]
        equal(len(set(self.leases)), len(self.leases))
        for node in range(cluster.nodes):
            path, headers = f"{key_path('seen')}?read=causal", {"Quorate-Session": self.session}
            equal(cluster.http(self.reader, "GET", path, None, headers, node).body, b"x")
        equal(cluster.http(self.reader, "PUT", key_path("seen"), b"y").status, 403)
        wait_until("the Redis Cluster ports serve all keys", lambda: self.served_at_cluster_ports() == set(NAMES))

    def served_at_cluster_ports(self) -> set[str]:
        cluster, served = self.site.cluster, set()
        for node in range(cluster.nodes):
            with contextlib.closing(cluster.redis(cluster.root, node, at_cluster_port=True)) as connection:
                served |= {name for name in NAMES if connection.one("GET", f"leased/{name}") == b"x"}
        return served

    def end_lease(self) -> None:
        self.site.cluster.admin("DELETE", f"{PATH}/leases/{self.leases[0]}")
        equal([key for key in self.site.keys("default") if key.startswith("leased/") or "job" in key], [])
        with self.site.client().keyspace().lock("job") as lock:
            assert lock.token > self.lock["token"], (lock.token, self.lock)


def restart(site: BackupSite) -> None:
    site.cluster.stop()
    site.cluster.start().wait_ready()


def state(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3, apis=ALL_APIS) as site:
        seeded = SeededState(site, dice)
        for shards in 5, 1, 3:
            site.cli.run(f"{RESHARD} --shards {shards}")
            seeded.check(shards)
        restart(site)
        seeded.check(3)
        seeded.end_lease()
        site.cli.fails("audit", "begin reshard", "switch shards", code=0)
    return "retries, leases, a lock, Redis' keys, grants and a session survive three reshards and a restart"


def restored(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3, apis=ALL_APIS) as site:
        seeded = SeededState(site, dice)
        uncommitted = begin_kafka(kafka_of(site))
        for shards in 5, 2:
            site.cli.run("backup one.qbk --keyspace default")
            site.cli.run("put later x")
            site.cli.fails(f"restore one.qbk --keyspace default --replace --shards {shards}", "ahead of", code=0)
            assert "later" not in site.keys("default")
            seeded.check(shards)
        restart(site)
        seeded.check(2)
        seeded.end_lease()
        continue_kafka(kafka_of(site), uncommitted)
    return "a restore gives `default` other shards, with all its state"


def kafka(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        broker = kafka_of(site)
        topic, ids = broker.create("events", PARTITIONS), set()
        plain, till = broker.producer(), broker.transactional("till")
        with broker.consumer("readers", {"heartbeat.interval.ms": 200}) as consumer:
            joins: list[object] = []
            consumer.subscribe([topic], on_assign=lambda _, partitions: joins.append(partitions))

            def has_joined() -> bool:
                equal(consumer.poll(0.1), None)
                return bool(joins)

            wait_until("the consumer joins", has_joined, WAIT_S)
            for shards in 1, 5, 2:
                site.cli.run(f"{RESHARD} --shards {shards}")
                till.begin_transaction()
                for partition in range(PARTITIONS):
                    for producer in plain, till:
                        rdkafka.send(producer, topic, [b"%d" % shards], partition=partition)
                till.commit_transaction(WAIT_S)
                values = [rdkafka.checked(message).value() for message in consumer.consume(2 * PARTITIONS, WAIT_S)]
                equal(values, [b"%d" % shards] * 2 * PARTITIONS)
                consumer.commit(asynchronous=False)
                ids.add(str(rdkafka.result(broker.admin.describe_topics(TopicCollection([topic]))).topic_id))
        equal((len(ids), broker.values(topic, 1)), (1, [b"1", b"1", b"5", b"5", b"2", b"2"]))
    return "the same producers and consumer continue, and the topic keeps its ID"


def cancelled(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cli, before = site.cli, shards_of(site)
        cli.run("put kept x")
        number = pause_for_restore(site.cluster)
        restart(site)
        wait_until("the pause continues", lambda: is_paused(site.cluster))

        def said(line: str, code: int = 0) -> str:
            site.cluster.admin("PUT", f"{PATH}/reshard?reshard={number}")
            return "".join(cli.run(line, code))

        status = said("status")
        assert "is paused for a reshard" in status and "is served" not in status, status
        assert "A reshard has paused" in said("plan --json")
        assert "~" not in said("keyspace list")
        assert f"into {before + 1} shards is running" in said(f"{RESHARD} --shards {before + 2}", 1)
        equal([cli.json(f"{RESHARD} --cancel")["cancelled"] for _ in range(2)], [True, False])
        equal((site.keys(), shards_of(site)), ({"kept": b"x"}, before))
    return "a pause survives a restart, shows in the status and the plan, and ends by --cancel"


def refusals(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cli, cluster = site.cli, site.cluster
        for flags in "", "--shards 0", "--shards 65", "--shards 2 --cancel":
            cli.run(f"{RESHARD} {flags}", code=2)
        for field, value, advice in ("replication", "paxos", "restore"), ("on_partition", "degrade", "reject"):
            cluster.create_keyspace(value, {field: value})
            cli.fails(f"keyspace reshard {value} --shards 2", advice)
        equal(cli.json(f"{RESHARD} --shards 1")["event"], "unchanged")
        nested = {"then": [{"txn": {"then": [{"put": {"key": key, "value": "1"}} for key in "abcdefgh"]}}]}
        request = cluster.root, "POST", f"{PATH}/txn", nested, {"Idempotency-Key": "nested"}
        equal((first := cluster.http(*request)).status, 200)
        with contextlib.closing(http.client.HTTPConnection(*cluster.http_address(2), WAIT_S)) as watcher:
            watcher.request("GET", f"{PATH}/watch?prefix=")
            equal(watcher.getresponse().status, 200)
            equal(len(cli.json(f"{RESHARD} --shards 2 --dry-run")["obstacles"]), 1)
            cli.fails(f"{RESHARD} --shards 2", "nothing was changed", "1 watcher", "--force")
            equal(cli.json(f"{RESHARD} --shards 2 --force")["event"], "resharded")
        equal(cluster.http(*request).json() | {"receipt": None}, first.json() | {"receipt": None})
        refusal = cluster.http(*request[:-1], {"Idempotency-Key": "new"}).json()
        equal((refusal["code"], refusal["applied"]), ("INVALID_ARGUMENT", "not_applied"))
    return "a watcher without a position needs --force, and keyspaces that cannot pause are refused"


def obstacles(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cli, cluster = site.cli, site.cluster
        with socket.create_connection(cluster.etcd_address(2), WAIT_S) as client:
            client.sendall(GRPC_GREETING)
            assert client.recv(1)
            cli.fails(f"{RESHARD} --shards 2", "nothing was changed", "the etcd API has 1 connection", "--force")
        wait_until("the client has left", lambda: not cli.json(f"{RESHARD} --shards 2 --dry-run")["obstacles"])
        cluster.create_keyspace("shop")
        cli.run("backup empty.qbk --keyspace shop")
        cli.run("put kept x --keyspace shop")
        for nodes in [2], [0, 1]:
            for path in map(cluster.config_path, nodes):
                path.write_text(as_toml(tomllib.loads(path.read_text()) | {"limits": {"disk_free_bytes_min": 2**50}}))
            cluster.stop()
            cluster.start().wait_ready()
            equal(site.keys("shop"), {"kept": b"x"})
            for flag in "", "--force":
                words = "nothing was changed", f"node {nodes[0]} has only", "reserve", "next: free space"
                cli.fails(f"keyspace reshard shop --shards 2 {flag}", *words)
        cli.fails("restore empty.qbk --keyspace shop --replace --shards 2", "nothing was changed", "to spare")
        equal(site.keys("shop"), {"kept": b"x"})
    return "an etcd client or a full disk prevents a reshard, and a restore then deletes nothing"


def abandoned(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A slow restore begins before the killed one, so only its renewals keep it running."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cli, cluster, link = site.cli, site.cluster, relay_to(site.cluster.http_address(site.node))
        cluster.create_keyspace("copy")
        cli.run("put kept x")
        cli.run("backup one.qbk --keyspace default")
        line, link.delay_s = "restore one.qbk --keyspace default --as copy --replace --shards 24", 0.1
        with cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}").started(line) as restore:
            assert restore.stderr and any("is paused" in note for note in restore.stderr)
            link.delay_s = 2
            pause_for_restore(cluster)
            cli.fails(line, "is running", code=4)
            cli.fails("keyspace reshard copy --shards 2", "is running")
            wait_until("the pause ends", lambda: not is_paused(cluster), ABANDONED_AFTER_S + WAIT_S, 0.5)
            equal((site.keys(), restore.poll()), ({"kept": b"x"}, None))
            link.delay_s = 0
            assert restore.wait(WAIT_S) == 0, restore.stderr.read()
        cli.run(f"{RESHARD} --shards 3")
        equal([site.keys(), site.keys("copy")], [{"kept": b"x"}] * 2)
    return "the nodes end a killed restore's pause, and neither they nor other commands end a slow restore"


def stopped_shard(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 5) as site:
        cli, cluster = site.cli, site.cluster

        def send(key: str, stream: str, node: int) -> dict[int, object]:
            """Appends to each partition, alone and in a transaction. Returns the results of those that accept both."""

            def to_partition(partition: int) -> object:
                record = {"partition": partition, "value": key}
                results: list[object] = []
                alone, step = {"records": [record]}, {"append": {"stream": stream, **record}}
                for route, body in (f"streams/{stream}/records/batch", alone), ("txn", {"then": [step]}):
                    headers = {"Idempotency-Key": f"{key}-{stream}-{partition}-{len(results)}"}
                    response = cluster.http(cluster.root, "POST", f"/v1/keyspaces/thin/{route}", body, headers, node)
                    if response.status >= 500:
                        return None
                    assert response.status == 200, response.body
                    results.append(response.json() | {"receipt": None})
                return results

            with ThreadPoolExecutor(PARTITIONS) as pool:
                return {at: results for at, results in enumerate(pool.map(to_partition, range(PARTITIONS))) if results}

        cluster.create_keyspace("thin", {"shards": 2, "placement": "balanced", "replicas": 3})
        cli.run(f"stream create early --keyspace thin --partitions {PARTITIONS}")
        first = send("before", "early", 0)
        cli.run(f"keyspace reshard thin --shards {PARTITIONS}")
        cli.run(f"stream create late --keyspace thin --partitions {PARTITIONS}")
        shards = [shard for shard in cluster.wait_placed()["shards"] if shard["keyspace"] == "thin"]
        hosts = {shard["shard"]: {replica["node"] for replica in shard["replicas"]} for shard in shards}
        equal((len(first), send("before", "early", 0)), (PARTITIONS, first))
        pairs = [set(pair) for nodes in hosts.values() for pair in itertools.combinations(sorted(nodes), 2)]
        stopped = next(pair for pair in pairs if not pair <= hosts[0])
        for node in stopped:
            cluster.kill(node)
        served = [shard for shard, nodes in hosts.items() if not stopped <= nodes]
        for shard in served:
            cluster.wait_leader(keyspace="thin", shard=shard)
        equal({len(send("after", stream, cluster.running()[0])) for stream in ("early", "late")}, {len(served)})
    return "after a reshard, retries get their first responses, and a stopped shard stops no keyed append elsewhere"


def pins(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cli, cluster = site.cli, site.cluster

        def shards() -> list[Any]:
            return [shard for shard in cluster.wait_placed()["shards"] if shard["keyspace"] == "default"]

        def nodes_of(shard: Any) -> set[int]:
            return {replica["node"] for replica in shard["replicas"]}

        def pinned() -> list[object]:
            return [(shard["shard"], nodes_of(shard)) for shard in shards() if shard["is_pinned"]]

        cli.run(f"{RESHARD} --shards 3")
        if cluster.shape.is_balanced:
            # The shard leaves a zone, which the placer would never choose.
            free = min(set(cluster.running()) - nodes_of(shards()[2]))
            cli.run(f"shard move 2 --from {COMPLETE_NODE} --to {free}")
        for shard in 0, 1:
            cli.run(f"shard lead {shard} --node {COMPLETE_NODE}")
        before = pinned()
        equal(len(before), int(cluster.shape.is_balanced))
        cli.run(f"{RESHARD} --shards 4")
        equal(pinned(), before)
        wait_until(
            "the preferred node leads",
            lambda: {cluster.wait_leader(shard=shard) for shard in (0, 1)} == {COMPLETE_NODE},
            2 * WAIT_S,
            0.5,
        )
        assert all(shard["is_leader_pinned"] == (shard["shard"] < 2) for shard in shards())
    return "each new shard keeps the pins of its number"


if __name__ == "__main__":
    PARTS = {
        part.__name__: part
        for part in (
            *(state, restored, kafka, cancelled, abandoned, stopped_shard, pins, refusals, obstacles, examples),
            *(restored_transactions, resharded_transactions, unanswered_batch, waiting),
            *(recreated_keyspace, missing_topic, lagging_consumer),
        )
    }
    harness.main_of_parts(
        "reshards", __doc__, PARTS, small_only=["stopped_shard", "refusals", "obstacles", "unanswered_batch"]
    )
