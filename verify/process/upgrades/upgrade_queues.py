#!/usr/bin/env python3
"""Upgrades a cluster with queues one node at a time, finalizes the upgrade, and drains the queues.

usage: upgrades/upgrade_queues.py BINARY --old BINARY [--seed N]

`--old` is the binary of 0.7.0, which stores jobs in every state and dead letters. Producers and workers use a further
queue all the time. Each job must take effect once, unless it was cancelled. All queues exist with one and three shards.
"""

import argparse
import copy
import http.client
import itertools
import os
import sys
import time
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from disaster_recovery.returning_clients import HOUR_MS, PARTITIONS, Site
from harness.cluster import WAIT_S, Cluster, wait_until
from harness.recorded_load import LoadClient, RecordedLoad
from http_api.jobs import Queue, place, sites, text
from http_api.schedules import now_ms
from upgrades.upgrade import NODES, all_know, cluster_versions, finalize, restart, upgrade_of

# The last digit of a busy job's number decides its fate. The other jobs finish at once.
DELAYED, FAILS, SNOOZES, REJECTED = 1, 3, 5, 7
FATES = 10
# Length of a busy job's delay, snooze and longest backoff.
PAUSE_MS = 500
# The jobs of a take whose response was lost run again after this lease.
LEASE_MS = 3000
# Number of jobs that each busy queue must get, and finish, after each step. It includes each fate.
JOBS_PER_STEP = 2 * FATES
BUSY = "busy"


def records(site: Site, stream: str) -> list[str]:
    """Returns the values in all partitions of a stream."""
    values = []
    for partition in range(PARTITIONS):
        position = "earliest"
        while page := site.must("GET", f"streams/{stream}/records?partition={partition}&from={position}")["records"]:
            values += map(text, page)
            position = page[-1]["offset"] + 1
    return sorted(values)


def drain(queue: Queue, expected: list[str]) -> None:
    """Finishes exactly these jobs. Each must then have taken effect once."""
    finished: list[str] = []

    def has_all() -> bool:
        for job in queue.take(wait_ms=200):
            assert queue.finish(job) == "", job
            finished.append(text(job))
        return len(finished) >= len(expected)

    wait_until(f"{queue.name} gives out {expected}", has_all, WAIT_S)
    assert (sorted(finished), queue.take()) == (sorted(expected), []), finished
    assert all(queue.site.count(f"{queue.name}/{name}") == 1 for name in expected), expected


def drain_letters(queue: Queue, expected: list[str]) -> None:
    """Takes the letters as jobs of their own stream. That stream has no group yet."""
    assert records(queue.site, queue.letters) == sorted(expected), records(queue.site, queue.letters)
    letters = copy.copy(queue)
    letters.name = queue.letters
    drain(letters, expected)


class StoredJobs:
    """The queues that the old release fills, and that nobody uses during the upgrade."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.queue = queue = Queue(site, "stored", partitions=PARTITIONS, backoff_ms=HOUR_MS)
        queue.add("finished", "cancelled", "running", "retrying", "snoozed", "released", "letter", "returned")
        self.jobs = jobs = {text(job): job for job in queue.take()}
        assert queue.finish(jobs["finished"]) == ""
        assert queue.ask("POST", "jobs/cancel", place(jobs["cancelled"]))["changed"]
        assert queue.report(jobs["retrying"], "fail", error="slow") == "applied"
        assert queue.report(jobs["snoozed"], "snooze", delay_ms=HOUR_MS) == "applied"
        assert queue.report(jobs["released"], "release") == "applied"
        assert queue.report(jobs["returned"], "reject") == "applied"
        assert queue.ask("POST", "jobs/return", {"stream": queue.letters})["returned"] == 1
        assert queue.report(jobs["letter"], "reject") == "applied"
        queue.add("waiting")
        for name in "delayed", "withdrawn":
            record = {"value": name, "deliver_at_ms": now_ms() + HOUR_MS}
            site.must("PUT", f"streams/stored/delayed/{name}", {"record": record})
        assert site.must("DELETE", "streams/stored/delayed/withdrawn")["found"]
        assert queue.counts()["dead"] == 1
        self.check_kept()

        # Only a worker's request appends a letter, so a job whose only lease ends stays dying.
        self.dying = Queue(site, "dying", attempts_max=1)
        self.dying.add("dying")
        self.dying.take(lease_ms=100)
        wait_until("a dying job", lambda: self.dying.counts() == {"dying": 1})
        self.unworked = Queue(site, "unworked")
        self.unworked.add("unworked")

    def check_kept(self) -> None:
        """Checks the states and the attempts. The releases differ in whether a letter counts as a dead job."""
        self.site.wait_served()
        queue = self.queue
        assert queue.counts() | {"dead": 0} == {"waiting": 3, "running": 1, "retrying": 2, "dead": 0}, queue.counts()
        assert list(map(text, queue.listed("waiting"))) == ["released", "returned", "waiting"]
        assert list(map(text, queue.listed("running"))) == ["running"]
        failed, snoozed = queue.listed("retrying")
        assert (failed["attempts"], failed["last_error"], snoozed["attempts"]) == (1, "slow", 0), (failed, snoozed)
        assert min(failed["due_in_ms"], snoozed["due_in_ms"]) > HOUR_MS / 4, (failed, snoozed)

    def drain(self) -> None:
        site, queue, jobs = self.site, self.queue, self.jobs
        for name in "stored", "dying", BUSY:
            wait_until(f"the group {name} is declared", lambda: declared(site, name) == [name])
        site.refuses("CONFLICT", "POST", "groups/misspelled/work", {"streams": ["stored"], "max": 1})
        self.check_kept()
        outcomes = [queue.finish(jobs[name]) for name in ("finished", "cancelled", "letter", "running", "running")]
        assert outcomes == ["FENCED", "FENCED", "FENCED", "", "FENCED"], outcomes
        drain(queue, ["released", "returned", "waiting"])
        for name in "retrying", "snoozed":
            assert queue.ask("POST", "jobs/run", place(jobs[name]))["changed"]
        assert site.must("PATCH", "streams/stored/delayed/delayed", {"deliver_at_ms": now_ms()})["found"]
        drain(queue, ["retrying", "snoozed", "delayed"])
        effects = [site.count(f"stored/{name}") for name in ("finished", "running", "cancelled", "withdrawn", "letter")]
        assert (effects, queue.counts()) == ([1, 1, 0, 0, 0], {}), (effects, queue.counts())
        drain_letters(queue, ["letter", "returned"])

        wait_until("a dead job", lambda: self.dying.take() == [] and self.dying.counts() == {"dead": 1})
        assert self.dying.ask("POST", "jobs/return", {"stream": "dying"})["returned"] == 1
        drain(self.dying, ["dying"])
        drain_letters(self.dying, ["dying"])
        drain(self.unworked, ["unworked"])


def declared(site: Site, stream: str) -> Any:
    return site.must("GET", f"streams/{stream}")["contract"].get("groups")


class BusyQueue:
    """A queue whose producer and workers send each request to any node."""

    def __init__(self, site: Site) -> None:
        self.site, self._snoozed = site, set[int]()
        self.queue = Queue(site, BUSY, partitions=PARTITIONS, attempts_max=100, backoff_ms=50, backoff_max_ms=PAUSE_MS)

    def _post(self, dice: Random, path: str, body: object, **headers: str) -> Any:
        """Returns None if the outcome is unknown, or if the request may fail while a node restarts."""
        try:
            response = Site(self.site.cluster, dice.randrange(NODES), self.site.keyspace).send(
                "POST", path, body, **headers
            )
        except OSError, http.client.HTTPException:
            return None
        if response.status < 300:
            return response.json()
        assert response.status in (503, 504) or response.headers["quorate-error"] == "FENCED", (path, response)
        return None

    def produce(self, dice: Random) -> LoadClient:
        for number in itertools.count():
            delay = f"?deliver_at_ms={now_ms() + PAUSE_MS}" if number % FATES == DELAYED else ""
            path, value = f"streams/{BUSY}/records{delay}", str(number)
            wait_until("an append", lambda: self._post(dice, path, value.encode(), Idempotency_Key=value), WAIT_S)
            yield "written", number

    def work(self, dice: Random) -> LoadClient:
        take = {"streams": [BUSY], "max": 5, "lease_ms": LEASE_MS, "wait_ms": PAUSE_MS}
        while True:
            taken = self._post(dice, f"groups/{BUSY}/work", take)
            if not taken or not taken["jobs"]:
                yield ("read" if taken else "failed"), None
                continue
            for job in taken["jobs"]:
                yield ("written" if self._handle(dice, job) else "failed"), int(text(job))

    def _handle(self, dice: Random, job: Any) -> Any:
        number, held = int(text(job)), {**place(job), "token": job["token"]}
        if number % FATES == REJECTED:
            result: dict[str, object] = {"action": "reject"}
        elif number % FATES == FAILS and job["attempt"] == 1:
            result = {"action": "fail"}
        elif number % FATES == SNOOZES and number not in self._snoozed:
            self._snoozed.add(number)
            result = {"action": "snooze", "delay_ms": PAUSE_MS}
        else:
            count = {"increment": {"key": f"{BUSY}/{number}", "by": 1}}
            return self._post(dice, "txn", {"then": [count, {"ack": {"group": BUSY, **held}}]})
        return self._post(dice, f"groups/{BUSY}/work", {"results": [{**held, **result}]})

    def is_idle(self) -> bool:
        delayed = self.site.must("GET", f"streams/{BUSY}").get("delayed") or {}
        return not delayed.get("records") and self.queue.counts().keys() <= {"dead"}

    def check_books(self, produced: list[int], first_after: int) -> None:
        """`first_after` is a job that was appended after the finalization."""
        site, queue = self.site, self.queue
        assert records(site, BUSY) == sorted(map(str, produced))
        effects = {number: site.count(f"{BUSY}/{number}") for number in produced}
        wrong = {number: count for number, count in effects.items() if count != (number % FATES != REJECTED)}
        assert not wrong, f"the effects of jobs in {site.keyspace}: {wrong}"
        # The finalization decides whether a letter replaces its job.
        rejected = [number for number in produced if number % FATES == REJECTED]
        dead = list(map(text, queue.listed("dead")))
        assert {number for number in rejected if number >= first_after} <= set(map(int, dead)) < set(rejected), dead
        assert queue.ask("POST", "jobs/return", {"stream": BUSY})["returned"] == len(dead)
        drain(queue, dead)
        drain_letters(queue, list(map(str, rejected)))
        assert queue.counts() == {}, queue.counts()


def wait_for_jobs(load: RecordedLoad, clients: int) -> None:
    began = time.monotonic()

    def has_worked(client: int) -> bool:
        return len(load.operations("written", client, began)) >= JOBS_PER_STEP

    wait_until("further jobs", lambda: all(map(has_worked, range(clients))), WAIT_S)


def upgrade(options: argparse.Namespace, scratch: str, dice: Random) -> str:
    old, new = os.path.abspath(options.old), options.binary
    with Cluster(old, scratch, apis=[]) as cluster:
        keyspaces = sites(cluster)
        stored, busy = [StoredJobs(site) for site in keyspaces], [BusyQueue(site) for site in keyspaces]
        producers = [queue.produce(Random(dice.random())) for queue in busy]
        workers = [queue.work(Random(dice.random())) for queue in busy * 2]
        with RecordedLoad(*workers) as working:
            with RecordedLoad(*producers, pause_s=0.02) as producing:

                def continues() -> None:
                    wait_for_jobs(producing, len(producers))
                    wait_for_jobs(working, len(workers))

                continues()
                order = dice.sample(range(NODES), NODES)
                for node, binary in [
                    (order[0], new),
                    (order[1], new),
                    (order[0], old),
                    (order[2], new),
                    (order[0], new),
                ]:
                    restart(cluster, node, binary)
                    continues()
                    for jobs in stored:
                        jobs.check_kept()
                newest = upgrade_of(cluster, 0)["members"][0]["newest_version"]
                wait_until("all nodes know the new release of all", lambda: all_know(cluster, newest))
                assert finalize(cluster, order[0])[0] == 200
                wait_until("every node has the new version", lambda: cluster_versions(cluster) == {newest})
                # An append may be under way.
                firsts = [len(producing.details("written", client)) + 1 for client in range(len(busy))]
                continues()
            wait_until("the busy queues are idle", lambda: all(queue.is_idle() for queue in busy), WAIT_S, 0.2)
        for client, (jobs, queue) in enumerate(zip(stored, busy, strict=True)):
            jobs.drain()
            queue.check_books(producing.details("written", client), firsts[client])
            cluster.wait_same_hash(queue.site.keyspace)
    produced, failed = len(producing.operations("written")), len(working.operations("failed"))
    return f"the stored jobs and {produced} further jobs took effect once; {failed} requests of workers failed"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", required=True, help="the binary of release 0.7.0")


if __name__ == "__main__":
    harness.main("upgrade_queues", __doc__, upgrade, arguments)
