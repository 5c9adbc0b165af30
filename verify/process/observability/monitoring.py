#!/usr/bin/env python3
"""Checks the files of packaging/monitoring with promtool, Alertmanager, and a Prometheus that scrapes real nodes.

usage: observability/monitoring.py BINARY [--only PART...]
"""

import argparse
import contextlib
import json
import math
import re
import subprocess
import sys
import time
import urllib.parse
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any

sys.path[1:1] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("", "access")]

import harness
from fixture import with_users
from harness import programs, shapes
from harness.api_clients import b64, exchange
from harness.cluster import Cluster, Timeout, wait_until
from harness.ports import reserve_port
from observability.alertmanager import RULES, notifications
from scripted_issuer import AUDIENCE, Key, ScriptedIssuer

ROOT = Path(__file__).resolve().parents[3]
FILES = ROOT / "packaging/monitoring"
SPACES = "/v1/keyspaces"
NODES = 3
WAIT_S = 60
KAFKA_API_VERSIONS = 18
CONTRACTS = {
    "stock": {"values": "counter", "on_partition": "degrade", "reconcile": "merge"},
    "likes": {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"},
    "flags": {"replication": "paxos"},
    "limited": {"requests_per_s": 1},
}


class Prometheus:
    """Scrapes a cluster each second, as a user with only the permission `monitor`, inside a `with` block."""

    def __init__(self, cluster: Cluster, folder: str) -> None:
        self.address, self.folder = ("127.0.0.1", reserve_port()), Path(folder)
        token = cluster.token_file(cluster.add_user("prometheus", [{"action": "monitor"}]))
        targets = ["{}:{}".format(*cluster.http_address(node)) for node in cluster.running()]
        job = {
            "job_name": "quorate",
            "static_configs": [{"targets": targets}],
            "authorization": {"credentials_file": token},
        }
        settings = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(FILES / "alerts.yml")],
            "scrape_configs": [job],
        }
        (self.folder / "prometheus.yml").write_text(json.dumps(settings))

    def __enter__(self) -> Prometheus:
        command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=samples"]
        command.append("--web.listen-address={}:{}".format(*self.address))
        with (self.folder / "prometheus.log").open("w") as log:
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def is_ready(self) -> bool:
        assert self.process.poll() is None, "Prometheus has ended"
        with contextlib.suppress(OSError):
            return exchange(self.address, "GET", "/-/ready", None, {}).status == 200
        return False

    def ask(self, path: str, **query: str) -> Any:
        response = exchange(self.address, "GET", f"/api/v1/{path}?{urllib.parse.urlencode(query)}", None, {})
        assert response.status == 200, f"{query}: {response.body!r}"
        return response.json()["data"]

    def series(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """The labels and the value of each series whose value is a number."""
        found = [(each["metric"], float(each["value"][1])) for each in self.ask("query", query=expression)["result"]]
        return [(labels, value) for labels, value in found if math.isfinite(value)]

    def rules(self) -> list[Any]:
        return [rule for group in self.ask("rules")["groups"] for rule in group["rules"]]


def prepare(cluster: Cluster, issuer: ScriptedIssuer) -> None:
    """Creates a keyspace of each kind, an issuer, a reservation, a delayed record, a run, and two late groups."""
    for node in range(NODES):
        for name, contract in CONTRACTS.items():
            cluster.admin("PUT", f"{SPACES}/{name}", contract, node)
    assert cluster.root
    connection = ["--endpoints", cluster.endpoint(), "--token-file", cluster.token_file(cluster.root)]
    for line in (
        f"issuer add corp --audience {AUDIENCE} --url {issuer.url}",
        "value incr pen 1000000 --keyspace stock",
        "value reserve pen --node 0 --amount 1000000 --keyspace stock",
        "stream create orders",
        "stream put orders first",
        "stream put orders later --delay-ms 1h",
        "stream read orders --group billing",
        "runs start order 17",
        "runs cancel order 17",
    ):
        programs.prepare([cluster.binary, *line.split(), *connection, "--timeout-ms", "20s"])
    cluster.admin("POST", f"{SPACES}/default/groups/packers/work", {"streams": ["orders"], "max": 1})


def send_load(cluster: Cluster, dice: Random) -> None:
    """Sends one round of requests to each node. Some requests exceed a rate limit, or lack a login."""
    for node in range(NODES):
        key = f"key-{dice.randrange(100)}"
        for keyspace in "default", "likes", "flags", "limited", "limited", "limited":
            cluster.http(cluster.root, "PUT", f"{SPACES}/{keyspace}/keys/{key}", dice.randbytes(100), node=node)
        for login in cluster.root, None:
            cluster.http(login, "GET", f"{SPACES}/default/keys/{key}", node=node)
        cluster.http(cluster.root, "POST", f"{SPACES}/default/streams/orders/records", b"order", node=node)
        cluster.etcd(cluster.root, "kv/range", {"key": b64(key)}, node)
        with contextlib.closing(cluster.kafka(cluster.root, node)) as kafka:
            kafka.ask(KAFKA_API_VERSIONS, 0, b"")
            kafka.fetch("orders")
        with contextlib.closing(cluster.redis(cluster.root, node)) as redis:
            redis.one("GET", key)
    cluster.http(cluster.root, "POST", f"{SPACES}/stock/reservations/pen", {"spend": 1})


def expanded(expression: str) -> str:
    """Replaces the dashboard's variables, as Grafana does if all nodes and keyspaces are selected."""
    values = {"job": "quorate", "instance": ".*", "keyspace": ".*", "__rate_interval": "10s"}
    return re.sub(r"\$(\w+)", lambda variable: values[variable[1]], expression)


def dashboard_faults(prometheus: Prometheus, dashboard: Any) -> Iterator[str]:
    """Each query must return numbers, with the labels that its legend or its variable uses."""
    queries = [
        (f"panel {panel['title']!r}", target["expr"], re.findall(r"{{(\w+)}}", target.get("legendFormat", "")))
        for panel in dashboard["panels"]
        if panel["type"] != "row"
        for target in panel["targets"]
    ]
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            ((selector, label),) = re.findall(r"^label_values\((.*), (\w+)\)$", variable["query"])
            queries.append((f"variable {variable['name']}", selector, [label]))
    for place, expression, wanted in queries:
        series = prometheus.series(expanded(expression))
        if not series:
            yield f"{place} has no data: {expression}"
        elif missing := {label for label in wanted for labels, _ in series if label not in labels}:
            yield f"{place} lacks the labels {missing}: {expression}"


def rule_faults(prometheus: Prometheus) -> Iterator[str]:
    """Each rule must evaluate, and its metrics must exist with the labels that its summary uses. A metric after
    `and on` gives the alert no label, and needs those of the match.
    """
    for rule in prometheus.rules():
        if rule["health"] != "ok":
            yield f"{rule['name']} does not evaluate: {rule.get('lastError')}"
        shown = set(re.findall(r"\$labels\.(\w+)", rule["annotations"]["summary"]))
        for matched, metric in re.findall(r"(?:\band on ?\((.*?)\).*?)?\b(quorate_\w+|up)\b", rule["query"]):
            wanted = set(matched.split(", ")) if matched else shown
            if not any(wanted <= labels.keys() for labels, _ in prometheus.series(metric)):
                yield f"{rule['name']}: no node has {metric} with the labels {wanted}"


def wait_without_faults(load: Callable[[], None], faults: Callable[[], list[str]]) -> None:
    """Sends load until no fault is left, since a rate needs two scrapes."""
    deadline = time.monotonic() + WAIT_S
    while True:
        for _ in range(5):
            load()
        if not (left := faults()):
            return
        if time.monotonic() > deadline:
            raise Timeout("\n".join(left))


def rules(_options: argparse.Namespace, _folder: str, _dice: Random) -> str:
    programs.need("promtool")
    programs.prepare(["promtool", "check", "rules", "--lint-fatal", "alerts.yml"], cwd=FILES)
    programs.prepare(["promtool", "test", "rules", "alerts.test.yml"], cwd=FILES)
    alerts = set(re.findall(r"- alert: (\w+)", (FILES / "alerts.yml").read_text()))
    explained = set(re.findall(r"`(Quorate[A-Z]\w+)`", (ROOT / "docs/operating/observe.md").read_text()))
    assert alerts == explained, f"only in the rules, or only in docs/operating/observe.md: {alerts ^ explained}"
    return f"promtool accepts {len(alerts)} rules and their tests, and the manual explains each alert"


def queries(options: argparse.Namespace, folder: str, dice: Random) -> str:
    programs.need("prometheus")
    dashboard = json.loads((FILES / "dashboard.json").read_text())
    panels = {panel["title"]: panel for panel in dashboard["panels"] if panel["type"] != "row"}
    with (
        ScriptedIssuer(Key(folder)) as issuer,
        with_users(options.binary, folder, NODES) as cluster,
        Prometheus(cluster, folder) as prometheus,
    ):

        def shown(title: str) -> list[float]:
            return [value for _, value in prometheus.series(expanded(panels[title]["targets"][0]["expr"]))]

        def active() -> set[str]:
            return {rule["name"] for rule in prometheus.rules() if rule["alerts"]}

        prepare(cluster, issuer)
        wait_until("Prometheus is ready", prometheus.is_ready, WAIT_S)
        wait_without_faults(
            lambda: send_load(cluster, dice),
            lambda: [*dashboard_faults(prometheus, dashboard), *rule_faults(prometheus)],
        )
        wait_until("a healthy cluster", lambda: shown("Nodes down") == shown("Unavailable shards") == [0], WAIT_S)
        outage = {"QuorateNodeDown", "QuorateNoLeader"}
        wait_until("no alert about an outage", lambda: not outage & active(), WAIT_S)
        cluster.kill(1)
        cluster.kill(2)
        wait_until("the alerts notice the outage", lambda: outage <= active(), WAIT_S)
        wait_until(
            "the outage is shown", lambda: shown("Nodes down") == [2] and shown("Unavailable shards") > [0], WAIT_S
        )
    return f"{len(panels)} panels have data, all metrics of the rules exist, and both show a lost majority"


def grouping(_options: argparse.Namespace, folder: str, _dice: Random) -> str:
    programs.need("amtool")
    programs.prepare(["amtool", "check-config", str(RULES)])

    def on_all(name: str, **labels: str) -> list[dict[str, str]]:
        return [{"alertname": f"Quorate{name}", "instance": instance, **labels} for instance in "ab"]

    lags, refuses = on_all("ReplicaLags"), on_all("RefusesWrites", status="504")
    dead = on_all("NodeDown") + lags + refuses + on_all("NodeChangeStalled") + on_all("TransactionsWait")
    dead += on_all("PlacerBlocked", cause="too_few_zones") + on_all("BackgroundStepFails", step="trim")
    full = on_all("DiskFull") + on_all("DiskShort") + on_all("RefusesWrites", status="507") + lags
    full += on_all("PlacerBlocked", cause="full_target") + on_all("BackgroundStepFails", step="dispatch")
    stopped = on_all("ShardsStopped") + on_all("JobsWait") + on_all("JobsStayDying")
    cases = {
        "dead nodes": (dead, [["NodeDown"]]),
        "partition": (on_all("NoLeader") + on_all("Degraded") + lags + refuses, [["Degraded", "NoLeader"]]),
        "full disks": (full, [["DiskFull"]]),
        "slow link": (on_all("SlowLink") + on_all("ClocksDisagree") + lags + refuses, [["SlowLink"]]),
        "three causes": (dead + full + on_all("ReplicaDiffers"), [["DiskFull"], ["NodeDown"], ["ReplicaDiffers"]]),
        "rate limit": (dead + on_all("RefusesWrites", status="429"), [["NodeDown"], ["RefusesWrites"]]),
        "stopped shards": (stopped + on_all("DeadLetters"), [["DeadLetters"], ["ShardsStopped"]]),
        "a dead node stops no job": (on_all("NodeDown") + on_all("JobsWait"), [["JobsWait"], ["NodeDown"]]),
        "no known cause": (lags, [["ReplicaLags"]]),
    }
    sent = notifications(folder, {name: alerts for name, (alerts, _) in cases.items()})
    for name, (_, expected) in cases.items():
        assert sent[name] == [sorted(names * 2) for names in expected], (name, sent[name])
    return "each cause gives one notification, and mutes neither another cause nor another cluster"


def partial_outage(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    programs.need("prometheus")
    with Cluster(options.binary, folder, shape=shapes.GROWN) as cluster, Prometheus(cluster, folder) as prometheus:

        def alerts() -> list[Any]:
            """Pending alerts count too. The cluster has no backup."""
            found = [alert["labels"] for rule in prometheus.rules() for alert in rule["alerts"]]
            return [labels for labels in found if labels["alertname"] != "QuorateBackupOld"]

        wait_until("Prometheus is ready", prometheus.is_ready, WAIT_S)
        wait_until("all nodes are scraped", lambda: len(prometheus.series("up == 1")) == cluster.nodes, WAIT_S)
        wait_until("the rules have run", lambda: prometheus.series("ALERTS"), WAIT_S)
        wait_until("a sound cluster has no alert", lambda: not alerts(), WAIT_S)
        for node in cluster.majority_of_a_shard():
            cluster.kill(node)
        signs = {"QuorateNodeDown", "QuorateNoLeader", "QuorateShardsStopped"}
        wait_until("the outage is noticed", lambda: signs <= {labels["alertname"] for labels in alerts()}, WAIT_S)
        down = 'ALERTS{alertname="QuorateNodeDown"}'
        wait_until("both nodes are down", lambda: len(prometheus.series(down)) == 2, WAIT_S)
        fired = alerts()
    sent = notifications(folder, {"grown": fired})["grown"]
    assert sent == [["NodeDown", "NodeDown", "ShardsStopped"]], (sent, fired)
    return f"the {len(fired)} alerts of two dead nodes give one notification"


if __name__ == "__main__":
    parts = (rules, queries, grouping, partial_outage)
    harness.main_of_parts("monitoring", __doc__, {part.__name__: part for part in parts})
