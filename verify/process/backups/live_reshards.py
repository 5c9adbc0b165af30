#!/usr/bin/env python3
"""A keyspace grows while it serves: no call fails, the books stay exact, and the operator sees the progress.

It needs the Python client and confluent-kafka.
"""

import argparse
import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

from backup_cluster import STEADY_LEADER, BackupSite, last_object

# isort: split
import harness
from books import Books
from disaster_recovery.region_cluster import CHANGE_S, EAST, WEST, RegionCluster, is_far
from disaster_recovery.returning_clients import Site
from harness.cluster import Cluster, wait_until
from harness.held_reshards import (
    OpenTransaction,
    add_standby_node,
    in_pause,
    is_paused,
    job,
    stopped,
    wait_announced,
    wait_job,
)
from harness.request_gate import RequestGate
from http_api.jobs import Queue, text
from parts import WAIT_S, equal
from paused_requests import put
from resharding import contract, held, shards_of
from rewinds import put_keys
from storage.disk_space import DISK_MIB, Disks

PATH = "/v1/keyspaces/default"
RESHARD = "keyspace reshard default"
KEYS = 2000
ROUND_TRIP_MS = 20
# The lease must outlast the steps around the pause on a loaded machine, and a test can hold a pause for only 10 s.
TTL_MS = 7_000
# The nodes' clocks of a shard advance in steps, and a retry's time is rounded.
CLOCK_SLACK_MS = 100
APPEND_SPARE_MIB = 30
PROGRESS = re.compile(r"pass \d+, (\d+ rows? left, )?expected pause \d+\.\d s")
# The fields that released programs read.
PLANNED = "event keyspace shards hash keys bytes idempotency_keys disk_bytes spare_bytes effects obstacles silent_nodes"
RESHARDED = "event keyspace shards hash keys streams idempotency_keys pause_seconds changes"


def reshard_to(cluster: Cluster, shards: int) -> Any:
    report = last_object(cluster.cli(*RESHARD.split(), f"--shards={shards}", "--json", at=EAST))
    # A lost attempt, or a wait of the writes, would be among the changes.
    equal((report["shards"], report["changes"]), (shards, []))
    return report


def growth(options: argparse.Namespace, folder: str, dice: Random) -> str:
    """The standby side is promoted at the end, and must have the same books."""
    settings: Any = {"databases": ["default"], "settings": STEADY_LEADER}
    with RegionCluster(options.binary, folder, lambda *pair: ROUND_TRIP_MS * is_far(*pair), **settings) as cluster:
        reshard_to(cluster, 1)
        cluster.add_standby(WEST, EAST)
        cluster.wait_placed()
        cluster.wait_copied(EAST[0])
        books, pauses = Books(cluster, EAST, dice), []
        with books.running():
            for shards in 4, 24:
                pauses.append(f"{reshard_to(cluster, shards)['pause_seconds']:.1f} s")
                books.wait_progress()
        books.check(EAST)
        cluster.wait_copied(EAST[0])
        for node in EAST:
            cluster.kill(node)
        ran = cluster.recover(WEST[0], EAST, "--accept-data-loss")
        assert ran.returncode == 0, ran
        cluster.wait_ready(WEST, CHANGE_S)
        Site(cluster, WEST[0], "default").wait_served()
        books.check(WEST)
    return f"pauses of {' and '.join(pauses)} under {books.summary()}"


def check_long_pause(site: BackupSite, standby: int, name: str, shards: int, is_cancelled: bool) -> None:
    """The pause lasts until a lease of another keyspace, with the same time to live, has expired."""
    own, other = (Site(site.cluster, site.node, keyspace) for keyspace in ("default", "other"))
    queue = Queue(own, name, partitions=3)
    queue.add(*"abc")

    def times_ms() -> list[int]:
        (waiting,) = queue.listed("retrying")
        return [own.must("GET", f"leases/{lease}")["remaining_ms"], waiting["due_in_ms"]]

    with held(site, f"--shards {shards}") as reshard, ThreadPoolExecutor(1) as pool:
        wait_announced(site.cluster)
        began = time.monotonic()
        finished, forgotten, retried = queue.take(lease_ms=TTL_MS)
        lease = own.must("POST", "leases", {"ttl_ms": TTL_MS})["id"]
        site.client().keyspace().put(name, "x", lease=lease)
        equal(queue.report(retried, "fail", delay_ms=TTL_MS), "applied")
        before = times_ms()
        with in_pause(site.cluster, reshard.transaction, [standby]):
            served_s = time.monotonic() - began
            patient = pool.submit(put, site, "patient", WAIT_S)
            other.must("POST", "locks/timer", {"ttl_ms": TTL_MS})
            wait_until("the other lease expires", lambda: not other.must("GET", "keys")["items"], WAIT_S, 0.1)
            assert is_paused(site.cluster) and not patient.done()
            began = time.monotonic()
            if is_cancelled:
                site.cli.run(f"{RESHARD} --cancel")
        equal(patient.result(), ())
    assert served_s * 1000 < TTL_MS, f"the machine is too slow: the pause began after {served_s:.1f} s"
    after = times_ms()
    served_ms = (served_s + time.monotonic() - began) * 1000
    assert served_ms < min(before), f"the machine is too slow: the keyspace has served for {served_ms:.0f} ms"
    for what, old, new in zip(("lease", "retry"), before, after, strict=True):
        assert old - served_ms - CLOCK_SLACK_MS <= new <= TTL_MS, (name, what, old, new, served_ms)
    equal((shards_of(site) == shards, own.send("GET", f"keys/{name}").status), (not is_cancelled, 200))
    equal((queue.finish(finished), own.count(f"{name}/a")), ("", 1))
    # The pause has only postponed the three deadlines.
    taken_ms: dict[tuple[str, int], float] = {}

    def has_both_jobs() -> bool:
        for taken in queue.take(wait_ms=500):
            taken_ms[text(taken), taken["attempt"]] = (served_s + time.monotonic() - began) * 1000
        return len(taken_ms) >= 2

    wait_until("the next attempts", has_both_jobs, WAIT_S)
    equal((set(taken_ms), queue.finish(forgotten)), ({("b", 2), ("c", 2)}, "FENCED"))
    assert taken_ms["c", 2] >= TTL_MS - CLOCK_SLACK_MS, taken_ms
    wait_until("the lease expires", lambda: own.send("GET", f"keys/{name}").status == 404, WAIT_S)


def long_pause(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3, spares=1) as site:
        site.cluster.create_keyspace("other")
        standby = add_standby_node(site.cluster)
        check_long_pause(site, standby, "switched", 3, is_cancelled=False)
        check_long_pause(site, standby, "cancelled", 5, is_cancelled=True)
    return "a lease, a running job and a retry lose no time in a long pause, whether it ends by a switch or not"


def successor(cluster: Cluster, node: int) -> str:
    """Returns the name of the hidden shards."""
    return f"default~{cluster.admin('GET', f'{PATH}/reshard', node=node)['running']['number']}"


def kills(options: argparse.Namespace, folder: str, dice: Random) -> str:
    """Each kill comes between the copy and the pause. The leader of the only old shard is its sender."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cluster, sender = site.cluster, site.cluster.wait_leader()
        survivor = dice.choice(sorted(set(cluster.founders) - {sender}))
        books = Books(cluster, [survivor, *(set(cluster.founders) - {survivor})], dice)
        with books.running():
            with held(site, "--shards 6") as reshard:
                equal(cluster.wait_leader(), sender)
                cluster.kill(sender)
                errors = reshard.finish()[1]
                assert "attempt 1 has failed" in errors and "the copy begins again" in errors, errors
            cluster.start(sender).wait_ready()
            equal(shards_of(site), 6)
            site.cli.run(f"{RESHARD} --shards 1")
            books.wait_progress()

            sender = cluster.wait_leader()
            with held(site, "--shards 6") as reshard:
                hidden = successor(cluster, survivor)

                def receivers() -> set[int]:
                    leaders = (cluster.wait_leader(keyspace=hidden, shard=shard) for shard in range(6))
                    return set(leaders) - {sender, survivor}

                receiver = min(wait_until("a third node leads a new shard", receivers, WAIT_S))
                cluster.kill(receiver)
                errors = reshard.finish()[1]
                assert "begins again" not in errors, errors
            cluster.start(receiver).wait_ready()
            equal(shards_of(site), 6)
        books.check(cluster.founders)
    return f"no call fails when a sender or a receiver is killed: {books.summary()}"


def progress(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3, spares=1) as site:
        cli, cluster, standby = site.cli, site.cluster, add_standby_node(site.cluster)
        put_keys(site, KEYS)
        keys, plan = site.keys(), cli.json(f"{RESHARD} --shards 3 --dry-run")
        equal(set(PLANNED.split()) - plan.keys(), set())
        assert plan["keys"] == KEYS and 0 < plan["estimated_seconds"] < WAIT_S, plan
        cli.fails(f"{RESHARD} --shards 3 --dry-run", "takes roughly", "while the keyspace serves", code=0)
        equal(job(cluster), None)

        transaction = OpenTransaction(cluster)
        cli.run(f"{RESHARD} --shards 3 --detach")
        with stopped(cluster, [standby]):
            copied = wait_job(cluster, "preparing")["progress"]
            assert copied["pass"] > 1 and copied["expected_pause_ms"] > 0, copied
            wait_until("node 0 has the progress", lambda: PROGRESS.search(str(cluster.status(0))), WAIT_S)
            documents = cluster.status(0), cluster.admin("GET", "/v1/cluster")
            assert not is_paused(cluster)
        for document in documents:
            (shown,) = document["reshards"]
            equal((shown["keyspace"], shown["shards"], shown["paused"]), ("default", 3, False))
            said = shown["message"]
            assert PROGRESS.search(said) and "into 3 shards" in said and "default~" not in said, said
            equal(" left" in said, shown["progress"]["rows"] > 0)
        with in_pause(cluster, transaction, [standby]):
            paused = cli.json(f"{RESHARD} --status")["job"]
            assert paused["phase"] == "paused" and "--cancel" not in paused["message"], paused
        output = cli.run(f"{RESHARD} --wait")[0]
        assert re.fullmatch(rf"keyspace default has 3 shards with {KEYS} keys .* pause of [\d.]+ s\n", output), output
        wait_until("the status has no reshard", lambda: not cli.json("status").get("reshards"), WAIT_S)

        # Standard output has nothing but the result.
        result = json.loads(cli.run(f"{RESHARD} --shards 2 --json")[0])
        equal(set(RESHARDED.split()) - result.keys(), set())
        equal([result[field] for field in ("event", "shards", "keys", "changes")], ["resharded", 2, KEYS, []])
        assert 0 < result["pause_seconds"] < result["seconds"], result
        equal(site.keys(), keys)
    return "the job and the status show the passes and the pause, and the JSON keeps its fields"


def pause_limit(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3, spares=1) as site:
        standby = add_standby_node(site.cluster)
        site.cli.run("put kept x")
        with held(site, "--shards 3 --pause-max 3s") as reshard, in_pause(site.cluster, reshard.transaction, [standby]):
            said = reshard.ended(1)[1]
        assert "has lasted longer than --pause-max" in said and "serves its old shards" in said, said
        equal((job(site.cluster)["phase"], site.keys(), shards_of(site)), ("failed", {"kept": b"x"}, 1))
    return "the nodes end a pause at --pause-max, and the keyspace is as before"


def pause_max(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cluster, before = site.cluster, shards_of(site)
        books = Books(cluster, cluster.founders, dice)
        with books.running():
            site.cli.fails(f"{RESHARD} --shards 3 --pause-max 1ms", "would last longer", "allow more than 100 ms")
            site.cli.fails(f"{RESHARD} --shards 3 --pause-max 100ms", "would last longer", "serves its old shards")
            equal((shards_of(site), cluster.admin("GET", f"{PATH}/reshard")["running"]), (before, None))
            books.wait_progress()
            site.cli.run(f"{RESHARD} --shards 3 --pause-max {WAIT_S}s")
            equal(shards_of(site), 3)
        books.check(cluster.founders)
    return "a limit that is too small ends the reshard, and no call fails"


def backups(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Each switch comes before the backup requests the last old shard, which the smaller keyspaces lack."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        put_keys(site, KEYS)
        keys = site.keys()

        def back_up_across(target: str, shards: int) -> tuple[int, str]:
            addresses = map(site.cluster.http_address, range(site.cluster.nodes))
            gate = RequestGate(addresses, f"{PATH}/backup?shard={shards_of(site) - 1}&")
            cli = site.cli.using(QUORATE_ENDPOINTS=",".join(gate.endpoints))
            with cli.started(f"backup {target} --timeout-ms {WAIT_S}s", subprocess.DEVNULL) as command:
                gate.wait_held()
                site.cli.run(f"{RESHARD} --shards {shards}")
                gate.open()
                errors = command.communicate(timeout=2 * WAIT_S)[1]
            return command.returncode, errors

        for target, source, shards in ("4.qbk", "4.qbk", 4), ("--to vault", "--from vault", 2):
            code, errors = back_up_across(target, shards)
            assert code == 0, errors
            site.cli.run(f"restore {source} --keyspace default --as copy-{shards}")
            equal((contract(site, f"copy-{shards}")["shards"], site.keys(f"copy-{shards}")), (shards, keys))
        code, errors = back_up_across("-", 1)
        assert code == 1 and "got other shards during the backup" in errors, (code, errors)
    return "a backup to a file or a repository begins again after a switch, and a backup to a pipe says why it fails"


def short_space(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Each new shard gets all idempotency keys, so that 64 shards need about 60 MiB. That suffices only for puts."""
    disks, line = Disks([f"{folder}/cluster/data/node-0"]), f"{RESHARD} --shards 64"
    try:
        with BackupSite(options.binary, folder, "cluster", 1) as site:
            for number in range(KEYS):
                headers = {"Idempotency-Key": f"request-{number}"}
                equal(site.cluster.ask(site.node, "PUT", f"{PATH}/keys/a", b"x", headers=headers)[0] // 100, 2)
            disks.resize(2 * DISK_MIB)

            def spare_mib() -> int:
                return int(site.cluster.admin("GET", f"{PATH}/reshard")["append_spare_bytes"] >> 20)

            disks.resize(2 * DISK_MIB - wait_until("the node sees its space", spare_mib) + APPEND_SPARE_MIB)
            wait_until("the node sees less space", lambda: spare_mib() <= APPEND_SPARE_MIB)
            equal(site.cli.json(f"{line} --dry-run")["obstacles"], [])
            site.cli.run("stream create jobs")
            site.cli.fails(line, "nothing was changed", "node 0 refuses appends and jobs after", "--force")
            site.cli.run(f"{RESHARD} --shards 2")
    finally:
        disks.unmount()
    return "a reshard that would leave no space for appends needs --force if the keyspace has streams"


if __name__ == "__main__":
    SMALL_ONLY = growth, kills, long_pause, progress, pause_limit, short_space
    PARTS = {part.__name__: part for part in (*SMALL_ONLY, pause_max, backups)}
    harness.main_of_parts("live_reshards", __doc__, PARTS, small_only=[part.__name__ for part in SMALL_ONLY])
