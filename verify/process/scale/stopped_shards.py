#!/usr/bin/env python3
"""Uses streams, watches, backups and restores while a shard has lost its majority, and then all replicas.

That shard is shard 1 of the keyspace `tail`, and shard 0 of the keyspace `head`. The test needs Kafka's libraries.
"""

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Any

HERE = Path(__file__).resolve().parent
sys.path[1:1] = [str(HERE.parent), str(HERE.parent / "kafka_clients")]

import quorate

import harness
from harness.api_clients import key_path
from harness.cluster import WAIT_S, Cluster, wait_until
from harness.ports import KAFKA
from harness.shapes import Shape
from membership.topology_cluster import FOUNDERS, with_spares
from parts import equal
from rdkafka import Kafka, send

DOOMED, SHARDS = (3, 4, 5), 3
STOPPED = {"head": 0, "tail": 1}
MISSING = {name: [shard] for name, shard in STOPPED.items()}
PARTIAL = {"Quorate-Partial": "true"}
KEYS = [f"key-{number}" for number in range(12)]


class Outage:
    """The cluster, with the stream `orders` and some keys in each keyspace."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # The partition in each keyspace's stopped shard.
        self.lost: dict[str, int] = {}
        for name, shard in STOPPED.items():
            self.cli(f"keyspace create {name} --shards {SHARDS} --placement balanced")
            stream = cluster.admin("PUT", f"/v1/keyspaces/{name}/streams/orders", {"partitions": SHARDS})
            self.lost[name] = (shard - stream["id"]) % SHARDS
            for at in range(SHARDS):
                self.call("POST", f"{name}/streams/orders/records?partition={at}", f"order-{at}")
            for key in KEYS:
                equal(cluster.ask(0, "PUT", key_path(key, name), "x")[0], 201)
        self.cli("placer hold")
        for node in DOOMED:
            cluster.invite(node, "--data")
        cluster.start(*DOOMED).wait_voters(FOUNDERS, data_nodes=DOOMED)
        cluster.wait_ready(DOOMED)
        for source, target in zip(FOUNDERS, DOOMED, strict=True):
            for name, shard in STOPPED.items():
                self.cli(f"shard move {shard} --keyspace {name} --from {source} --to {target}")
            wait_until("the moves end", lambda: not cluster.placer()["moves"], WAIT_S, 0.2)
        self.cli("backup @/whole.qbk --partial")
        self.cli("backup --to @/repository")
        cluster.admin("PUT", "/v1/keyspaces/tail/streams/later", {})

    def words(self, line: str) -> list[str]:
        return line.replace("@", self.cluster.folder).split()

    def cli(self, line: str) -> str:
        return self.cluster.cli(*self.words(line), at=[0])

    def fails(self, line: str, code: int, reason: str) -> str:
        """Returns the output of a command that must fail."""
        ran = self.cluster.run(*self.words(line), at=[0])
        assert ran.returncode == code and reason in ran.stderr, ran
        return ran.stdout

    def call(
        self, method: str, path: str, body: str | None = None, node: int = 0, status: int = 200, partial: bool = False
    ) -> Any:
        response = self.cluster.ask(node, method, f"/v1/keyspaces/{path}", body, PARTIAL if partial else None)
        assert response[0] == status, (path, response)
        return json.loads(response[2])

    def living(self, name: str) -> list[int]:
        return [at for at in range(SHARDS) if at != self.lost[name]]

    def unavailable(self, name: str) -> list[dict[str, object]]:
        return [{"stream": "orders", "partition": self.lost[name], "shard": STOPPED[name]}]


def backups(outage: Outage) -> None:
    """The first backup begins right after the failure, when the nodes still name the former leaders."""
    for destination in "@/rest.qbk", "--to @/repository":
        report = json.loads(outage.cli(f"backup {destination} --partial --json"))
        equal((report["missing_shards"], report["is_reported"]), (MISSING, False))
    assert "a complete backup" in outage.cli("backup --check @/whole.qbk")
    assert "a partial backup" in outage.cli("backup --check @/rest.qbk --partial")
    whole, partial = (each["id"] for each in json.loads(outage.cli("repository list @/repository --json"))["backups"])
    for source in "@/rest.qbk", f"--from @/repository --id {partial}":
        for command in "backup --check", "restore --replace", "restore --dry-run":
            outage.fails(f"{command} {source}", 1, "lacks head (shard 0), tail (shard 1)")
        outage.fails(f"restore {source} --partial --replace", 1, "would delete all keys")
    for selection, chosen in ("", whole), ("--keyspace tail", whole), ("--keyspace default", partial):
        assert chosen in outage.cli(f"restore --from @/repository --dry-run {selection}")
    outage.cli("repository prune @/repository --keep-last 1")
    assert whole in outage.cli("repository list @/repository")


def restores(outage: Outage) -> None:
    def readable(name: str) -> list[str]:
        return [key for key in KEYS if outage.cluster.ask(0, "GET", key_path(key, name))[0] == 200]

    for name in STOPPED:
        outage.cli(f"restore @/rest.qbk --partial --keyspace {name} --as {name}-copy")
        assert 0 < len(readable(name)) < len(KEYS)
        equal(readable(f"{name}-copy"), readable(name))
    equal(
        outage.cli("stream read orders --keyspace tail-copy --values").split(),
        [f"order-{at}" for at in outage.living("tail")],
    )
    for name in STOPPED:
        outage.cli(f"keyspace delete {name}-copy --yes")
    contract = json.dumps(outage.call("GET", "tail")["contract"])
    saved = {"name": "tail", "contract": contract, "nodes": 3, "shards": SHARDS}
    # A stream that the backup lacks keeps the keyspace. Otherwise the restore deletes the keyspace, and needs no shard.
    for streams, status, words in (["orders"], 503, b"shard 1 of"), (["orders", "later"], 200, b""):
        contents = {"keyspaces": [saved | {"streams": dict.fromkeys(streams, "{}")}]}
        response = outage.cluster.http(None, "POST", "/v1/restore/check?backup=ab&replace=true", contents)
        assert response.status == status and words in response.body, response


def polls(outage: Outage) -> None:
    def poll(member: str, status: int = 200, partial: bool = False) -> Any:
        body = json.dumps({"member": member, "stream": "orders", "wait_ms": 200})
        return outage.call("POST", "tail/groups/billing/poll", body, 1, status, partial)

    lacking = outage.unavailable("tail")
    equal(
        sorted((each["partition"], each["unavailable"]) for each in map(poll, "ab")),
        [(at, lacking) for at in outage.living("tail")],
    )
    assert f"partition {outage.lost['tail']} (shard 1)" in poll("c", 503)["detail"]
    equal(poll("c", partial=True)["unavailable"], lacking)
    outage.call("GET", "tail/groups/billing", status=503)
    with closing(quorate.Client(outage.cluster.endpoints(FOUNDERS))) as client:
        group = client.keyspace("tail").group("billing")
        state = group.describe(partial=True)
        equal([(each.partition, each.lag) for each in state.partitions], [(at, 1) for at in outage.living("tail")])
        equal(state.unavailable, (quorate.UnavailablePartition("orders", outage.lost["tail"], 1),))
        equal(group.consumer("orders").poll(wait_s=0, partial=True), None)
    name = f"orders/{outage.lost['tail']}"
    equal(len(outage.fails("stream read orders --group audit --values --keyspace tail", 5, name).split()), SHARDS - 1)
    assert "orders" in outage.fails("stream lag audit --keyspace tail", 5, name)
    outage.cli(f"stream reset audit orders --to latest --partition {outage.living('tail')[0]} --keyspace tail")
    equal(sum("appended" in outage.cli("stream put orders more --keyspace tail") for _ in range(10)), 10)


def lose_last_replica(outage: Outage) -> None:
    equal(json.loads(outage.cli("backup @/copies.qbk --partial --read eventual --json"))["missing_shards"], {})
    outage.cluster.kill(DOOMED[-1])
    equal(json.loads(outage.cli("backup @/copies.qbk --partial --read eventual --json"))["missing_shards"], MISSING)


def reads_and_appends(outage: Outage) -> None:
    """Node 2 has not used the streams before, so it has no routes."""
    for name, shard in STOPPED.items():
        path, living = f"{name}/streams/orders", outage.living(name)
        equal({outage.call("POST", f"{path}/records", "free", 2)["partition"] for _ in range(30)}, set(living))
        outage.call("POST", f"{path}/records?partition={outage.lost[name]}", "refused", 2, 503)
        outage.call("GET", path, status=503)
        shown = outage.call("GET", path, node=2, partial=True)
        equal(
            ([each["partition"] for each in shown["partitions"]], shown["unavailable"]),
            (living, outage.unavailable(name)),
        )
        read = f"stream read orders --keyspace {name} --values"
        equal(outage.fails(read, 5, f"orders/{outage.lost[name]}").count("free"), 30)
        outage.fails(f"{read} --follow --from latest", 5, f"the end of partition {outage.lost[name]} is unknown")
        assert f"order-{living[0]}" in outage.cli(f"{read} --partition {living[0]}")
        for events, status in (
            (f"{path}/records?partition={living[0]}", 200),
            (f"{name}/watch?prefix=key&shard=2", 200),
            (f"{name}/watch?prefix=key&shard={shard}", 503),
        ):
            response = outage.cluster.ask(
                2, "GET", f"/v1/keyspaces/{events}&for_ms=200", None, {"Accept": "text/event-stream"}
            )
            assert response[0] == status and b"event: error" not in response[2], (events, response)


def kafka_without_first_shard(outage: Outage) -> None:
    kafka = Kafka(outage.cluster.address(2, KAFKA))
    equal([at for at, leader in enumerate(kafka.leaders("orders")) if leader >= 0], outage.living("head"))
    producer = kafka.producer({"enable.idempotence": False})
    for at in outage.living("head"):
        send(producer, "orders", [b"produced"], partition=at)
        values = kafka.values("orders", at)
        equal((values[0], values[-1]), (b"order-%d" % at, b"produced"))


def follow_until_return(outage: Outage) -> None:
    cluster = outage.cluster
    ends = [each["high_watermark"] for each in outage.call("GET", "tail/streams/orders", partial=True)["partitions"]]
    line = f"stream read orders --keyspace tail --values --follow --limit {sum(ends) + 1}"
    command = ["timeout", str(WAIT_S), cluster.binary, *line.split(), "--endpoints", cluster.endpoint()]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as reader:
        assert reader.stderr and f"orders/{outage.lost['tail']}" in reader.stderr.readline()
        cluster.start(*DOOMED)
        assert f"order-{outage.lost['tail']}" in reader.communicate()[0]
    equal(reader.returncode, 0)


def backup_without_voters(outage: Outage) -> None:
    outage.cluster.wait_ready(DOOMED)
    for node in FOUNDERS[1:]:
        outage.cluster.kill(node)
    report = json.loads(outage.cli("backup @/data-nodes.qbk --partial --json"))
    equal(report["missing_shards"], {"meta": [0], "default": [0], "head": [1, 2], "tail": [0, 2]})
    assert report["keys"] > 0


STEPS: list[Callable[[Outage], None]] = [
    backups,
    restores,
    polls,
    lose_last_replica,
    reads_and_appends,
    kafka_without_first_shard,
    follow_until_return,
    backup_without_voters,
]


def stopped_shards(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder, 'kafka.keyspace = "head"') as cluster:
        outage = Outage(cluster)
        for node in DOOMED[:-1]:
            cluster.kill(node)
        for step in STEPS:
            print(f"      {step.__name__}", flush=True)
            step(outage)
    return "the other shards are served and saved, and the stopped shards are named"


def held_key(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The shard of a transaction's last key decides it. It stops, so a key of shard 0 stays held."""
    shape = Shape("tail", shards=SHARDS)
    (held, free, *_), (deciding, *_) = ([key for key in KEYS if shape.shard_of(key) == shard] for shard in (0, 1))
    with with_spares(options.binary, folder, databases=["tail"]) as cluster:
        outage, survivor = Outage(cluster), DOOMED[-1]
        lease = cluster.admin("POST", "/v1/keyspaces/tail/leases", {"ttl_ms": 3_600_000, "beside": held})["id"]
        outage.call("PUT", f"tail/keys/{held}?lease={lease}", "x")
        outage.cli(f"shard lead 1 --node {survivor} --keyspace tail")
        outage.cli("placer release")
        wait_until("the survivor leads", lambda: cluster.wait_leader(keyspace="tail", shard=1) == survivor, WAIT_S)
        outage.cli("placer hold")
        outage.call("POST", "tail/txn", json.dumps({"then": [{"delete": {"key": key}} for key in (free, deciding)]}))
        for node in DOOMED[:-1]:
            cluster.kill(node)
        txn = json.dumps({"then": [{"put": {"key": key, "value": "y"}} for key in (held, deciding)]})
        briefly = {"Quorate-Timeout-Ms": "2000"}
        cluster.ask(survivor, "POST", "/v1/keyspaces/tail/txn", txn, briefly)
        assert b"held" in cluster.ask(0, "GET", key_path(held, "tail"), None, briefly)[2]

        began = time.monotonic()
        with closing(cluster.redis(None)) as redis:
            replies = redis.all(*[["INCR", free], ["SET", held, "z"], ["GET", held]] * 20)
            equal(replies[::3], list(range(1, 21)))
            assert all("held" in reply for reply in replies[1::3] + replies[2::3]), replies
            assert "held" in redis.one("EVAL", "return redis.call('GET', KEYS[1])", 1, held)
        report = json.loads(outage.cli("backup @/rest.qbk --partial --keyspace tail --json"))
        equal(report["missing_shards"], {"tail": [1]})
        assert time.monotonic() - began < 55, "the held key has delayed Redis or the backup"
    return "a held key fails a Redis command in the usual time, and does not stall a partial backup"


if __name__ == "__main__":
    harness.main_of_parts("stopped_shards", __doc__, {"outage": stopped_shards, "held_key": held_key})
