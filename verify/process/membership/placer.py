#!/usr/bin/env python3
"""An operator grows, steers and shrinks a cluster with a balanced keyspace, and each command tells the truth."""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import wait_until
from harness.dev_process import DevProcess

ORDERS = "--keyspace orders"


class Operator:
    def __init__(self, cluster: DevProcess) -> None:
        self.cluster = cluster

    def run(self, line: str, code: int = 0, at: int = 0) -> str:
        """Runs a command against one node, checks its exit code, and returns both outputs."""
        endpoint = ["--endpoints", f"127.0.0.1:{self.cluster.base + at}"]
        place = ["--data-dir", self.cluster.folder] if line.startswith("dev ") else endpoint
        ran = subprocess.run([self.cluster.binary, *line.split(), *place], capture_output=True, text=True, timeout=180)
        assert ran.returncode == code, f"{line}: {ran.returncode}\n{ran.stdout}{ran.stderr}"
        return ran.stdout + ran.stderr

    def json(self, line: str, at: int = 0) -> Any:
        return json.loads(self.run(f"{line} --json", at=at))

    def expect(self, line: str, text: str, code: int = 0, at: int = 0) -> None:
        output = self.run(line, code, at)
        assert text in output, f"{line}: no {text!r} in\n{output}"

    def holders(self) -> list[list[int]]:
        shards = self.json(f"placer show --wait {ORDERS}")["shards"]
        return [[replica["node"] for replica in shard["replicas"]] for shard in shards]


def grow(operator: Operator) -> None:
    created = operator.json("keyspace create orders --shards 4 --placement balanced")
    assert created["contract"]["hash"] == "slots", created
    operator.run(f"put k v {ORDERS}")
    operator.run("placer hold")
    operator.expect("dev add --data --count 2", "node 4 is a data node")
    wait_until("a warning of the hold", lambda: "placer: " in operator.run("status"), every=0.5)
    metrics = operator.cluster.ask(0, "GET", "/metrics")[2].decode()
    assert 'quorate_placer_obstacles{cause="held"} 1' in metrics and "\nquorate_placer_held 1" in metrics
    assert operator.holders() == [[0, 1, 2]] * 4
    operator.expect(f"status {ORDERS}", "data nodes 3, 4", at=3)
    operator.run("placer release")
    shares = [(node["zone"], node["replicas"]) for node in operator.json("placer show --wait")["nodes"]]
    assert shares == [("a", 2), ("b", 2), ("c", 4), ("a", 2), ("b", 2)], shares
    operator.expect("events", "node 3 began to copy a shard of orders")
    operator.expect("events", "node 0 erased its replica of a shard of orders")
    series = operator.cluster.ask(0, "GET", "/metrics")[2].decode().splitlines()
    assert sum(line.startswith("quorate_raft_has_leader") and "orders" in line for line in series) == 2
    seen = json.loads(operator.cluster.ask(3, "GET", "/v1/cluster")[2])
    assert [details["failures_tolerated"] for details in seen["keyspace_details"]] == [1, 1], seen["keyspace_details"]


def convert(operator: Operator, scratch: Path) -> None:
    operator.run("keyspace create old --shards 2")
    placed = operator.json("keyspace place old --replicas 5 --wait")
    assert [len(shard["replicas"]) for shard in placed["shards"]] == [5, 5], placed
    file = scratch / "contracts.toml"
    table = '[keyspaces.{}]\nplacement = "balanced"\nshards = {}\nreplicas = {}\n'
    file.write_text(table.format("orders", 4, 3) + table.format("old", 2, 5) + table.format("new", 1, 5))
    operator.expect(f"apply {file} --dry-run", "1 to create, 0 to alter, 0 refused, 2 unchanged")
    operator.expect("plan --remove 4", "would be refused")
    operator.expect("node remove 4", "only 4 nodes would remain", code=1)
    operator.run("keyspace delete old --yes")


def steer(operator: Operator) -> None:
    shard = next(number for number, nodes in enumerate(operator.holders()) if 1 in nodes)
    operator.expect(f"shard move {shard} --from 1 --to 9 {ORDERS}", "node 9", code=1)
    operator.expect(f"shard move {shard} --from 1 --to 4 --wait {ORDERS}", "has moved")
    operator.expect(f"shard move {shard} --from 1 --to 4 --wait {ORDERS}", "nothing to move")
    led = operator.json(f"shard lead {shard} --node 4 {ORDERS}")["shards"][shard]
    assert led["is_pinned"] and led["is_leader_pinned"] and led["preferred_leader"] == 4, led
    assert not operator.json(f"shard unpin {shard} {ORDERS}")["shards"][shard]["is_pinned"]
    operator.expect("plan --remove 4", "The data nodes become 3.")
    operator.expect("dev remove 4", "node 4 is removed")


def lose_nodes(operator: Operator) -> None:
    stopped = [number for number, nodes in enumerate(operator.holders()) if 3 in nodes]
    operator.expect(f"plan --lose-zone a {ORDERS}", "Every shard keeps its majority")
    operator.expect("plan --lose-zone d", "the zones are a, b, c", code=2)
    operator.expect(f"plan --lose 2,3 {ORDERS}", f"stop 2 of 4 shards: {stopped[0]}, {stopped[1]}.")
    assert operator.run(f"get k {ORDERS}", at=3).strip() == "v"
    for node in (2, 3):
        operator.cluster.kill(node)

    def is_as_predicted() -> bool:
        status = operator.json("placer show")
        unled = [shard["shard"] for shard in status["shards"] if shard["leader"] is None]
        return unled == stopped and any(obstacle["cause"] == "no_quorum" for obstacle in status["obstacles"])

    wait_until("the predicted shards stop", is_as_predicted, every=0.5)
    operator.expect(f"status {ORDERS}", "no leader is known for 2 of 4 shards", code=5)


def salvage(operator: Operator, scratch: Path) -> None:
    """Uses the disk of node 3, which is stopped and has two of the four shards."""
    cli, disk = operator.cluster.cli, f"{operator.cluster.folder}/node-3"
    backup, inspection, plan = scratch / "part.qbk", scratch / "3.json", scratch / "plan.json"
    cli("backup", backup, "--data-dir", disk, "--partial")
    checked = cli("backup", backup, "--check")
    assert "only 2 of 4 shards of keyspace orders" in checked and "complete" not in checked, checked
    operator.run("keyspace create kept")
    operator.run("put k kept --keyspace kept")
    for options in ("", ORDERS, f"{ORDERS} --as kept", f"{ORDERS} --as kept --shards 2"):
        operator.expect(f"restore {backup} --replace {options}", "the backup has only 2 of 4 shards", code=1)
    assert operator.run("get k --keyspace kept").strip() == "kept"

    inspection.write_text(cli("recover", "inspect", "--data-dir", disk))
    planned = operator.cluster.run("recover", "plan", inspection, "--lost", "0,1,2")
    assert planned.returncode == 0, planned.stderr
    assert "orders:\n  no survivor has data of 2 of 4 shards" in planned.stderr, planned.stderr
    plan.write_text(planned.stdout)
    refused = operator.cluster.run("recover", "apply", plan, "--data-dir", disk, "--accept-data-loss")
    assert refused.returncode == 2 and "2 of 4 shards of orders" in refused.stderr, refused
    operator.cluster.kill(1)
    operator.expect("node remove 1 --lost", "quorate recover", code=5)


def test(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    with DevProcess(options.binary, f"{scratch}/data", "--no-restart", "--zones=a,b,c") as cluster:
        operator = Operator(cluster)
        grow(operator)
        convert(operator, Path(scratch))
        steer(operator)
        lose_nodes(operator)
        salvage(operator, Path(scratch))
    return "the commands showed and steered each move, and the plan named the shards that stopped"


if __name__ == "__main__":
    harness.main("placer", __doc__, test)
