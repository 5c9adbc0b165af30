#!/usr/bin/env python3
"""Shared groups over HTTP: each action, an operator's changes, and failovers, reshards, restores and promotions.

usage: http_api/jobs.py BINARY [--only PART...]
"""

import argparse
import base64
import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.region_cluster import CHANGE_S, EAST, WEST, RegionCluster
from disaster_recovery.returning_clients import HOUR_MS, KEYSPACES, PARTITIONS, Site
from harness.api_clients import kafka_fields
from harness.cluster import Cluster, wait_until

LEASE_MS = 600_000
# Kafka's numbers of a request and of an error.
DELETE_GROUPS, NON_EMPTY_GROUP = 42, 68


class Queue:
    """A stream with dead letters, and a shared group of the same name."""

    def __init__(self, site: Site, name: str, **contract: object) -> None:
        self.site, self.name, self.letters = site, name, f"{name}-failed"
        site.must("PUT", f"streams/{self.letters}", {"partitions": PARTITIONS})
        site.must("PUT", f"streams/{name}", {"dead_letter": self.letters, "attempts_max": 3, **contract})

    def add(self, *texts: object) -> None:
        for text in texts:
            self.site.must("POST", f"streams/{self.name}/records", str(text).encode())

    def ask(self, method: str, path: str, body: object = None) -> Any:
        return self.site.must(method, f"groups/{self.name}/{path}", body)

    def take(self, count: int = 1000, **fields: object) -> list[Any]:
        jobs = self.ask("POST", "work", {"streams": [self.name], "max": count, "lease_ms": LEASE_MS, **fields})["jobs"]
        return sorted(jobs, key=text)

    def report(self, job: Any, action: str, **fields: object) -> str:
        result = {**place(job), "token": job["token"], "action": action, **fields}
        outcome: str = self.ask("POST", "work", {"results": [result], "lease_ms": LEASE_MS})["results"][0]
        return outcome

    def finish(self, job: Any) -> str:
        """Acknowledges a job in a transaction that counts it. Returns the error's code, if any."""
        ack = {"group": self.name, **place(job), "token": job["token"]}
        count = {"increment": {"key": f"{self.name}/{text(job)}", "by": 1}}
        response = self.site.send("POST", "txn", {"then": [count, {"ack": ack}]})
        assert response.status >= 300 or response.json()["responses"][1] == {"ack": {}}, response
        return response.headers.get("quorate-error", "")

    def counts(self) -> dict[str, int]:
        (queue,) = self.ask("GET", "queues")["queues"]
        states = "waiting", "running", "retrying", "dying", "dead", "removed"
        return {state: queue[state] for state in states if queue[state]}

    def listed(self, state: str) -> list[Any]:
        jobs, after = [], ""
        while after is not None:
            page = self.ask("GET", f"jobs?stream={self.name}&state={state}&limit=2{after and '&after=' + after}")
            jobs, after = jobs + page["jobs"], page["next"]
        return sorted(jobs, key=text)


def text(job: Any) -> str:
    return base64.b64decode(job["value_base64"]).decode()


def texts(jobs: list[Any]) -> str:
    return "".join(map(text, jobs))


def place(job: Any) -> dict[str, Any]:
    return {field: job[field] for field in ("stream", "partition", "offset")}


def sites(cluster: Cluster) -> list[Site]:
    for keyspace, shards in KEYSPACES.items():
        cluster.cli("keyspace", "create", keyspace, f"--shards={shards}", "--timeout-ms=60000")
    return [Site(cluster, cluster.entry_node, keyspace) for keyspace in KEYSPACES]


def check_actions(site: Site) -> None:
    queue = Queue(site, "actions", backoff_ms=HOUR_MS)
    queue.add(*"abcdefg")
    a, b, c, d, e, f = jobs = queue.take(6, take_id=7, member="first")
    assert queue.take(0, take_id=7, member="first", repeated=True) == jobs and texts(jobs) == "abcdef"
    assert [queue.report(b, "ack"), queue.report(b, "ack"), queue.report(a, "renew")] == [
        "applied",
        "finished",
        "applied",
    ]
    assert (queue.report({**a, "token": a["token"] + 1}, "ack"), queue.report({**a, "offset": 6}, "ack")) == (
        "fenced",
    ) * 2
    for _ in range(2):
        assert queue.report(c, "release") == queue.report(d, "snooze", delay_ms=HOUR_MS) == "applied"
        assert queue.report(e, "fail", error="é" * 300) == "applied"
    assert (queue.report(f, "reject", error="bad"), queue.report(d, "renew")) == ("applied", "fenced")
    assert queue.counts() == {"waiting": 2, "running": 1, "retrying": 2, "dead": 1}
    snoozed, failed = queue.listed("retrying")
    assert (snoozed["attempts"], failed["attempts"], failed["last_error"]) == (0, 1, "é" * 256)
    assert HOUR_MS * 0.45 < failed["due_in_ms"] <= HOUR_MS, failed
    assert (texts(queue.listed("waiting")), queue.listed("running")[0]["member"]) == ("cg", "first")
    assert [(text(job), job["last_error"]) for job in queue.listed("dead")] == [("f", "bad")]
    again, g = queue.take()
    assert (text(again), again["attempt"], queue.report(c, "ack"), queue.finish(c)) == ("c", 1, "fenced", "FENCED")
    assert [queue.finish(again), queue.finish(again), site.count("actions/c")] == ["", "FENCED", 1]
    assert site.must("GET", "groups/actions")["partitions"][0]["committed"] == 0
    assert (queue.report(a, "ack"), queue.report(g, "ack")) == ("applied",) * 2
    assert site.must("GET", "groups/actions")["partitions"][0]["committed"] == d["offset"]


def check_attempts(site: Site) -> None:
    queue = Queue(site, "attempts", backoff_ms=0, partitions=PARTITIONS)
    queue.add("a")
    for attempt in 1, 2, 3:
        (job,) = queue.take(lease_ms=100, wait_ms=20_000)
        assert (job["attempt"], job["last_error"] is None) == (attempt, attempt == 1), job
    wait_until("the dead letter", lambda: queue.take(wait_ms=200) == [] and queue.counts() == {"dead": 1})
    assert queue.listed("dead")[0]["attempts"] == 3
    site.refuses("INVALID_ARGUMENT", "POST", "groups/attempts/jobs/return", {"stream": queue.letters})
    returns = [queue.ask("POST", "jobs/return", {"stream": queue.name})["returned"] for _ in range(2)]
    assert (returns, queue.counts()) == ([1, 0], {"waiting": 1})
    assert [(text(job), job["attempt"], job["headers"]) for job in queue.take()] == [("a", 1, [])]
    assert queue.ask("POST", "jobs/return", place(job))["returned"] == 0


def check_mending(site: Site) -> None:
    queue = Queue(site, "mending", backoff_ms=HOUR_MS)
    queue.add(*"abcdef")
    a, b = queue.take(2)
    queue.report(a, "fail")

    def changes(change: str, job: Any) -> list[bool]:
        return [queue.ask("POST", f"jobs/{change}", place(job))["changed"] for _ in range(2)]

    assert changes("run", a) == changes("cancel", b) == changes("cancel", {**b, "offset": 4}) == [True, False]
    assert (changes("cancel", {**b, "offset": 6}), queue.finish(b)) == ([False, False], "FENCED")
    (a,) = queue.take(1)
    site.must("POST", "streams/mending/trim", {"partition": 0, "before": 3})
    assert (queue.counts(), texts(queue.listed("waiting"))) == ({"waiting": 2, "running": 1, "removed": 1}, "df")
    (trimmed,) = queue.ask("GET", "jobs?stream=mending&state=running")["jobs"]
    assert (place(trimmed), trimmed["value_base64"], changes("cancel", a)) == (place(a), None, [True, False])
    d, f = queue.take()
    assert (queue.report(f, "ack"), queue.counts()) == ("applied", {"running": 1, "removed": 1})
    offsets = [{"stream": "mending", "partition": 0, "next": 3}]
    queue.ask("PUT", "offsets", {"offsets": offsets})
    assert (queue.take(), queue.report(d, "renew")) == ([], "applied")
    queue.ask("PUT", "offsets", {"offsets": offsets, "backwards": True})
    assert (queue.report(d, "ack"), [job["attempt"] for job in queue.take()]) == ("fenced", [1, 1, 1])
    site.refuses("CONFLICT", "DELETE", "groups/mending", None)
    site.must("PATCH", "streams/mending", {"groups": []})
    site.must("DELETE", "groups/mending")
    site.must("PATCH", "streams/mending", {"groups": ["mending"]})
    assert (queue.report(d, "ack"), texts(queue.take())) == ("fenced", "def")


def check_kinds(site: Site) -> None:
    urgent, other = Queue(site, "urgent"), Queue(site, "other")
    urgent.add("b")
    other.add("a", "c")
    site.refuses("INVALID_ARGUMENT", "POST", "groups/urgent/work", {"streams": ["urgent"]})
    assert texts(urgent.take(2, streams=["urgent", "other"])) == "ab"
    poll = {"stream": "other", "member": "one"}
    site.refuses("CONFLICT", "POST", "groups/urgent/poll", poll)
    assert len(other.ask("POST", "poll", poll)["records"]) == 2
    site.refuses("CONFLICT", "POST", "groups/other/work", {"streams": ["other"], "max": 1})
    shared = {group["name"]: group.get("shared", False) for group in site.must("GET", "groups")["groups"]}
    assert (shared["urgent"], shared["other"]) == (True, False)


def check_idle_workers(site: Site) -> None:
    queue = Queue(site, "idle", partitions=PARTITIONS)
    with ThreadPoolExecutor(20) as pool:
        takes = [pool.submit(queue.take, 1, wait_ms=30_000) for _ in range(20)]
        queue.add(*range(20))
        assert sorted(int(texts(take.result())) for take in takes) == list(range(20))


def check_full(site: Site) -> None:
    queue = Queue(site, "full", groups=["full"], retention_bytes=1000)
    queue.add("x" * 2000)
    wait_until("the full queue", lambda: queue.ask("GET", "queues")["queues"][0]["full"])
    site.refuses("QUOTA_EXCEEDED", "POST", "streams/full/records", b"late")
    (job,) = queue.take()
    assert queue.report(job, "ack") == "applied"
    wait_until("the open queue", lambda: not queue.ask("GET", "queues")["queues"][0]["full"])
    queue.add("late")


def check_kafka(cluster: Cluster) -> None:
    queue = Queue(Site(cluster, cluster.entry_node, "default"), "guarded")
    queue.add("a")
    queue.take()
    connection = cluster.kafka(cluster.root, cluster.wait_leader())
    response = connection.ask(DELETE_GROUPS, 0, kafka_fields([queue.name]))
    connection.close()
    assert (int.from_bytes(response[-2:], "big"), queue.counts()) == (NON_EMPTY_GROUP, {"running": 1})


def work(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder) as cluster:
        for site in sites(cluster):
            for check in check_actions, check_attempts, check_mending, check_kinds, check_idle_workers, check_full:
                check(site)
        check_kafka(cluster)
        for keyspace in KEYSPACES:
            cluster.wait_same_hash(keyspace)
    return "each action, the backoff, dead letters, an operator's changes and idle workers, with one and three shards"


def prepare(site: Site) -> Callable[[Site], None]:
    """Leaves a job in each state, and returns the check that a later cluster has them."""
    queue = Queue(site, "kept", partitions=PARTITIONS, backoff_ms=HOUR_MS)
    queue.add(*"abcde")
    running, done, failed, dead, released = queue.take()
    queue.add("f")
    assert queue.finish(done) == ""
    queue.report(failed, "fail", error="slow")
    queue.report(dead, "reject")
    queue.report(released, "release")

    def check(later: Site) -> None:
        queue.site = later
        later.wait_served()
        assert queue.counts() == {"waiting": 2, "running": 1, "retrying": 1, "dead": 1}, queue.counts()
        (waits,) = queue.listed("retrying")
        assert (text(waits), waits["attempts"], waits["last_error"]) == ("c", 1, "slow")
        assert waits["due_in_ms"] > HOUR_MS * 0.4, waits
        queue.add("g")
        taken: list[Any] = []
        wait_until("the waiting jobs", lambda: taken.extend(queue.take()) or len(taken) >= 3)
        assert (texts(sorted(taken, key=text)), queue.take()) == ("efg", [])
        assert [queue.finish(job) for job in (done, released, running)] == ["FENCED", "FENCED", ""]
        assert queue.ask("POST", "jobs/return", {"stream": queue.name})["returned"] == 1
        assert (texts(queue.take()), later.count("kept/b")) == ("d", 1)
        assert queue.counts() == {"running": 4, "retrying": 1}, queue.counts()

    return check


def failover(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder) as cluster:
        checks = {site.keyspace: prepare(site) for site in sites(cluster)}
        for node in cluster.running():
            cluster.kill(node)
        cluster.start(1, 2).wait_ready([1, 2])
        for keyspace, check in checks.items():
            check(Site(cluster, 1, keyspace))
    return "all jobs keep their states, attempts and tokens"


def reshard(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, 1) as cluster:
        for site in sites(cluster):
            check = prepare(site)
            cluster.cli("keyspace", "reshard", site.keyspace, "--shards=2")
            check(site)
    return "all jobs keep their states, attempts and tokens"


def restore(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    backup = os.path.join(folder, "backup.qbk")
    with Cluster(options.binary, os.path.join(folder, "old"), 1) as cluster:
        checks = {site.keyspace: prepare(site) for site in sites(cluster)}
        cluster.cli("backup", backup)
    with Cluster(options.binary, os.path.join(folder, "new"), 1) as cluster:
        cluster.cli("restore", backup)
        for keyspace, check in checks.items():
            check(Site(cluster, 0, keyspace))
    return "all jobs keep their states, attempts and tokens"


def promotion(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with RegionCluster(options.binary, folder, lambda _one, _other: 0) as cluster:
        cluster.add_standby(WEST, EAST)
        all_sites = sites(cluster)
        checks = {site.keyspace: prepare(site) for site in all_sites}
        queues = [Queue(site, "lost", partitions=PARTITIONS) for site in all_sites]
        cluster.wait_copied(EAST[0])
        cluster.links.split(WEST)
        lost = []
        for queue in queues:
            queue.site.wait_served()
            queue.add("a")
            lost += queue.take()
        for node in EAST:
            cluster.kill(node)
        ran = cluster.recover(WEST[0], EAST, "--accept-data-loss")
        assert ran.returncode == 0, ran
        cluster.wait_ready(WEST, CHANGE_S)
        for queue, job in zip(queues, lost, strict=True):
            queue.site = Site(cluster, WEST[0], queue.site.keyspace)
            checks[queue.site.keyspace](queue.site)
            queue.add("b")
            assert (texts(queue.take(wait_ms=5000)), queue.finish(job)) == ("b", "FENCED")
            assert (queue.report(job, "ack"), queue.counts()) == ("fenced", {"running": 1})
    return "kept jobs keep their states, and the tokens of lost jobs finish nothing"


if __name__ == "__main__":
    PARTS = {part.__name__: part for part in (work, failover, reshard, restore, promotion)}
    harness.main_of_parts("jobs", __doc__, PARTS, small_only=[name for name in PARTS if name != "work"])
