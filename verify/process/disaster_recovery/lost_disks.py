#!/usr/bin/env python3
"""Loses several disks, and makes mistakes in their recovery. No acknowledged write may vanish in silence.

usage: disaster_recovery/lost_disks.py BINARY [--keys N] [--only PART...]
"""

import argparse
import json
import shutil
import sys
import time
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import key_path
from harness.cluster import WAIT_S, Cluster, wait_until
from membership.topology_cluster import with_spares

FIVE = (0, 1, 2, 3, 4)
BATCH_KEYS = 100


def destroy(cluster: Cluster, *nodes: int) -> None:
    for node in nodes:
        cluster.kill(node)
        shutil.rmtree(cluster.data_dir(node))


def wait_output(cluster: Cluster, command: str, words: str, at: int = 0) -> None:
    """Waits until a command that changes nothing prints these words."""

    def is_printed() -> bool:
        ran = cluster.run(*command.split(), at=[at])
        return words in ran.stdout + ran.stderr

    wait_until(f"`quorate {command}` prints {words!r}", is_printed, WAIT_S)


def make_plan(cluster: Cluster, survivors: list[int], *flags: str) -> None:
    files = [Path(cluster.folder, f"{node}.json") for node in survivors]
    for node, file in zip(survivors, files, strict=True):
        file.write_text(cluster.cli("recover", "inspect", "--data-dir", str(cluster.data_dir(node))))
    Path(cluster.folder, "plan.json").write_text(cluster.cli("recover", "plan", *map(str, files), *flags))


def apply_plan(cluster: Cluster, node: int, *flags: str) -> None:
    plan, directory = f"{cluster.folder}/plan.json", str(cluster.data_dir(node))
    cluster.cli("recover", "apply", plan, "--data-dir", directory, "--accept-data-loss", *flags)


def majority_of_a_shard(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder, founders=FIVE) as cluster:
        cluster.cli(
            "keyspace", "create", "carts", "--replication=leaderless", "--read=causal", "--replicas=3", "--shards=16"
        )
        wait_output(cluster, "plan --destroy 3,4 --remove 3,4", "needs --accept-data-loss.\nKeyspace carts")
        wait_output(cluster, "plan --lose 3,4", "Shards of carts have no quorum")
        predicted = json.loads(cluster.ask(0, "POST", "/v1/plan", b'{"lose": [3, 4]}')[2])
        assert "carts" in predicted["shard_risks"][0], predicted
        assert "carts" in cluster.ask_json(0, "/v1/cluster", WAIT_S)["tolerance"]["says"]
        destroy(cluster, 3, 4)
        cluster.start(3, 4)
        for node in (3, 4):
            wait_output(cluster, "node list", f"node {node} runs on another disk")
        cluster.cli("node", "remove", "3", "--lost", at=[0])
        for command in ("node list", "status"):
            wait_output(cluster, command, "waits for node 4, which cannot be reached, and is needed for carts")
        assert b'quorate_node_change_waits{peer="4",reason="unreachable"} 1' in cluster.ask(0, "GET", "/metrics")[2]
        for command in ("remove 4 --lost", "replace 4 --new-disk --dry-run", "replace 4 --new-disk"):
            ran = cluster.run("node", *command.split(), at=[0])
            assert ran.returncode != 0 and "carts" in ran.stderr and "--accept-data-loss" in ran.stderr, ran
        accepted = ["node", "replace", "4", "--new-disk", "--accept-data-loss", "--json"]
        assert json.loads(cluster.cli(*accepted, "--dry-run", at=[0]))["keyspaces_at_risk"] == ["carts"]
        assert "carts" not in cluster.cli("lost-writes", at=[0])
        assert json.loads(cluster.cli(*accepted, at=[0]))["keyspaces_at_risk"] == ["carts"]
        wait_output(cluster, "lost-writes --only carts", "writes that a quorum acknowledged may be lost")
        cluster.wait_voters([0, 1, 2, 4])
    return "plans, dry runs and commands name the keyspace, and the accepted loss is listed"


def early_start(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder, founders=FIVE) as cluster:
        cluster.cli("put", "key", "old", "--ack", "all")
        cluster.kill(1)
        cluster.kill(2)
        cluster.cli("put", "key", "new")
        cluster.stop()
        make_plan(cluster, [0, 1], "--lost", "2,3,4")
        apply_plan(cluster, 1)
        cluster.start(0, 1)
        wait_output(cluster, "node list", "keep its data directory", at=1)
        assert "keep its data directory" in cluster.run("node", "replace", "0", "--new-disk", at=[1]).stderr
        cluster.kill(0)
        apply_plan(cluster, 0)
        cluster.start(0).wait_ready([0, 1])
        assert cluster.cli("get", "key", at=[1]).strip() == "new"
    return "the survivor with the newest write takes the plan after its start"


def mistaken_recovery(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder) as cluster:
        cluster.cli("put", "key", "old", "--ack", "all")
        cluster.kill(0)
        cluster.cli("put", "key", "new")
        cluster.stop()
        copy = shutil.copytree(cluster.data_dir(0), Path(folder, "copy"))
        make_plan(cluster, [0], "--lost", "1,2")
        apply_plan(cluster, 0)
        cluster.start(0).wait_ready([0])
        mistaken = json.loads(cluster.cli("put", "other", "value", "--json"))["revision"]
        cluster.start(1).wait_exit(1)
        assert "may have the only copy" in cluster.log(1), cluster.last_words(1)
        destroy(cluster, 0)
        shutil.move(copy, cluster.data_dir(0))
        make_plan(cluster, [0, 1, 2], "--undone", "1")
        for node in range(3):
            apply_plan(cluster, node)
        cluster.start(0, 1, 2).wait_ready([0, 1, 2])
        assert cluster.cli("get", "key", at=[0]).strip() == "new"
        assert json.loads(cluster.cli("put", "other", "value", "--json"))["revision"] > mistaken + 1_000_000
    return "a node that had learned of its removal returns with its writes, and no revision repeats"


def two_emptied(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder) as cluster:
        cluster.cli("put", "key", "value")
        destroy(cluster, 1, 2)
        cluster.start(1, 2)
        advice = "use `quorate recover` instead"
        for node, command in ((0, "status"), (1, "status"), (1, "get key")):
            wait_output(cluster, command, advice, at=node)
        assert advice.encode() in cluster.ask(1, "GET", "/readyz")[2]
        ran = cluster.run("node", "replace", "1", "--new-disk", at=[0])
        assert ran.returncode != 0 and "for a majority of the nodes" in ran.stderr and advice in ran.stderr, ran
    return "without a majority of disks, the advice names the recovery, and a replacement says what it waits for"


def after_paxos_move(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with with_spares(options.binary, folder) as cluster:
        cluster.cli("keyspace", "create", "seats", "--replication", "paxos")
        paths = [key_path(str(key), "seats") for key in range(options.keys)]
        for at in range(0, len(paths), BATCH_KEYS):
            requests = [{"method": "PUT", "path": path, "text": "x" * 100} for path in paths[at : at + BATCH_KEYS]]
            answers = json.loads(cluster.ask(0, "POST", "/v1/batch", json.dumps({"requests": requests}))[2])["answers"]
            assert all(answer["status"] < 300 for answer in answers), answers
        began = time.monotonic()
        for node in (3, 4):
            cluster.invite(node)
        cluster.start(3, 4).wait_voters(FIVE)
        seconds, entries = time.monotonic() - began, cluster.ask_json(3, "/v1/status", WAIT_S)["paxos"][0]["last_index"]
        destroy(cluster, 0, 1)
        for path in dice.choices(paths, k=BATCH_KEYS):
            assert cluster.ask(3, "GET", path)[2] == b"x" * 100, path
    return f"two nodes join in {seconds:.1f} s; node 3 logs {entries / len(paths):.1f} entries for each key"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keys", type=int, default=9_500, help="number of the Paxos keys that move")


if __name__ == "__main__":
    PARTS = (majority_of_a_shard, early_start, mistaken_recovery, two_emptied, after_paxos_move)
    harness.main_of_parts("lost_disks", __doc__, {part.__name__: part for part in PARTS}, arguments)
