#!/usr/bin/env python3
"""A keyspace grows while it serves: no call fails, the books stay exact, and the operator sees the progress.

It needs the Python client and confluent-kafka.
"""

import argparse
import json
import os
import re
import subprocess
import time
from random import Random
from typing import Any

from backup_cluster import STEADY_LEADER, BackupSite, Cli, last_object

# isort: split
import harness
from books import Books
from disaster_recovery.region_cluster import CHANGE_S, EAST, WEST, RegionCluster, is_far
from disaster_recovery.returning_clients import Site
from harness.cluster import FLOOR_VERSION, Cluster, wait_until
from harness.request_gate import RequestGate
from http_api.jobs import Queue, text
from parts import WAIT_S, equal
from resharding import contract, held, is_paused, shards_of
from rewinds import put_keys
from storage.disk_space import DISK_MIB, Disks

PATH = "/v1/keyspaces/default"
RESHARD = "keyspace reshard default"
KEYS = 2000
ROUND_TRIP_MS = 20
# The command's attempts with passes.
ATTEMPTS_MAX = 3
# The lease and the running job must outlast the passes on a loaded machine.
TTL_MS = 15_000
# The nodes' clocks of a shard advance in steps, and a retry's time is rounded.
CLOCK_SLACK_MS = 100
APPEND_SPARE_MIB = 30
PROGRESS = re.compile(r"pass \d+, \d+ rows? left, expected pause \d+\.\d s")
# The fields that released programs read.
PLANNED = "event keyspace shards hash keys bytes idempotency_keys disk_bytes spare_bytes effects obstacles silent_nodes"
RESHARDED = "event keyspace shards hash keys streams idempotency_keys pause_seconds changes"


def reshard_to(cluster: Cluster, shards: int) -> Any:
    report = last_object(cluster.cli(*RESHARD.split(), f"--shards={shards}", "--json", at=EAST))
    # A pause for the whole copy would be among the changes.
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


def check_long_pause(site: BackupSite, name: str, shards: int, is_cancelled: bool) -> None:
    """The pause lasts until a lease of another keyspace, with the same time to live, has expired."""
    own, other = (Site(site.cluster, site.node, keyspace) for keyspace in ("default", "other"))
    queue = Queue(own, name, partitions=3)
    queue.add(*"abc")
    finished, forgotten, retried = queue.take(lease_ms=TTL_MS)
    lease = own.must("POST", "leases", {"ttl_ms": TTL_MS})["id"]
    site.client().keyspace().put(name, "x", lease=lease)

    def times_ms() -> list[int]:
        (waiting,) = queue.listed("retrying")
        return [own.must("GET", f"leases/{lease}")["remaining_ms"], waiting["due_in_ms"]]

    with held(site, "prepare", f"--shards {shards}") as reshard:
        began = time.monotonic()
        equal(queue.report(retried, "fail", delay_ms=TTL_MS), "applied")
        before = times_ms()
        reshard.advance("switch")
        served_s = time.monotonic() - began
        other.must("POST", "locks/timer", {"ttl_ms": TTL_MS})
        wait_until("the other lease expires", lambda: not other.must("GET", "keys")["items"], WAIT_S, 0.2)
        assert is_paused(site)
        began = time.monotonic()
        if is_cancelled:
            site.cli.run(f"{RESHARD} --cancel")
        else:
            reshard.finish()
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
        for job in queue.take(wait_ms=500):
            taken_ms[text(job), job["attempt"]] = (served_s + time.monotonic() - began) * 1000
        return len(taken_ms) >= 2

    wait_until("the next attempts", has_both_jobs, WAIT_S)
    equal((set(taken_ms), queue.finish(forgotten)), ({("b", 2), ("c", 2)}, "FENCED"))
    assert taken_ms["c", 2] >= TTL_MS - CLOCK_SLACK_MS, taken_ms
    wait_until("the lease expires", lambda: own.send("GET", f"keys/{name}").status == 404, WAIT_S)


def long_pause(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        site.cluster.create_keyspace("other")
        check_long_pause(site, "switched", 3, is_cancelled=False)
        check_long_pause(site, "cancelled", 5, is_cancelled=True)
    return "a lease, a running job and a retry lose no time in a long pause, whether it ends by a switch or not"


def successor(cluster: Cluster, node: int) -> str:
    """Returns the name of the hidden shards."""
    return f"default~{cluster.admin('GET', f'{PATH}/reshard', node=node)['running']['number']}"


def kills(options: argparse.Namespace, folder: str, dice: Random) -> str:
    """Each kill comes while the passes repeat. The leader of the only old shard is its sender."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cluster, sender = site.cluster, site.cluster.wait_leader()
        survivor = dice.choice(sorted(set(cluster.founders) - {sender}))
        books = Books(cluster, [survivor, *(set(cluster.founders) - {survivor})], dice)
        with books.running():
            with held(site, "prepare", "--shards 2"):
                abandoned = successor(cluster, survivor)
            books.wait_progress()
            equal(successor(cluster, survivor), abandoned)
            equal(site.cli.json("status")["health"]["state"], "ok")

            with held(site, "prepare", "--shards 6") as reshard:
                first = successor(cluster, survivor)
                equal(cluster.wait_leader(), sender)
                cluster.kill(sender)
                books.wait_progress()
                wait_until("the copy begins again", lambda: is_in_new_passes(cluster, survivor, first), WAIT_S)
                cluster.start(sender).wait_ready()
                errors = reshard.finish()[1]
                assert "attempt 1 of 3" in errors and f"at node {sender}" in errors, errors
                assert "the copy begins again" in errors and "whole copy" not in errors, errors
            equal(shards_of(site), 6)
            site.cli.run(f"{RESHARD} --shards 1")
            books.wait_progress()

            sender = cluster.wait_leader()
            with held(site, "prepare", "--shards 6") as reshard:
                hidden = successor(cluster, survivor)

                def receivers() -> set[int]:
                    leaders = (cluster.wait_leader(keyspace=hidden, shard=shard) for shard in range(6))
                    return set(leaders) - {sender, survivor}

                receiver = min(wait_until("a third node leads a new shard", receivers, WAIT_S))
                cluster.kill(receiver)
                books.wait_progress()
                errors = reshard.finish()[1]
                assert "begins again" not in errors, errors
            cluster.start(receiver).wait_ready()
            equal(shards_of(site), 6)
        books.check(cluster.founders)
    return f"no call fails when the command, a sender or a receiver is killed: {books.summary()}"


def is_in_new_passes(cluster: Cluster, node: int, earlier: str) -> bool:
    """Returns whether another reshard than `earlier` has ended its second pass."""
    running = (cluster.ask_json(node, f"{PATH}/reshard") or {}).get("running")
    is_new = running is not None and f"default~{running['number']}" != earlier
    return is_new and bool(PROGRESS.search(str(cluster.status(node))))


def lose_all_senders(site: BackupSite, code: int) -> str:
    """Restarts all nodes in each attempt with passes, and returns the command's standard error."""
    cluster, hidden = site.cluster, ""
    with held(site, "prepare", "--shards 3") as reshard:

        def has_ended() -> bool:
            return reshard.command.poll() is not None

        for _ in range(ATTEMPTS_MAX):
            wait_until("passes", lambda: has_ended() or is_in_new_passes(cluster, site.node, hidden), 2 * WAIT_S)
            if has_ended():
                break
            hidden = successor(cluster, site.node)
            for node in cluster.founders:
                cluster.crash(node)
            cluster.wait_ready()
        return reshard.finish(code)[1]


def whole_copy(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        put_keys(site, KEYS)
        keys, cli = site.keys(), site.cli
        site.cli = cli.using(TMPDIR=f"{folder}/absent")
        errors = lose_all_senders(site, 1)
        assert "TMPDIR" in errors and "serves its old shards" in errors, errors
        equal((shards_of(site), site.keys()), (1, keys))
        site.cli = cli
        errors = lose_all_senders(site, 0)
        assert "pauses for the whole copy" in errors, errors
        equal((shards_of(site), site.keys()), (3, keys))
    return "a command that keeps losing its senders pauses for the whole copy, which needs a temporary file"


def progress(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        site.cli = site.cli.using(TMPDIR=f"{folder}/absent")
        cli, cluster = site.cli, site.cluster
        put_keys(site, KEYS)
        keys, plan = site.keys(), cli.json(f"{RESHARD} --shards 3 --dry-run")
        equal(set(PLANNED.split()) - plan.keys(), set())
        assert plan["live"] and 0 < plan["estimated_seconds"] < WAIT_S, plan
        cli.fails(f"{RESHARD} --shards 3 --dry-run", "takes roughly", "while the keyspace serves", code=0)

        with held(site, "prepare", "--shards 3") as reshard:
            assert reshard.command.stderr and any(map(PROGRESS.search, reshard.command.stderr))
            said = wait_until("the progress", lambda: PROGRESS.search(cli.run("status")[0]), WAIT_S).string
            assert "into 3 shards" in said and "paused" not in said and "default~" not in said, said
            status = cli.json("status")
            equal((status["health"]["state"], is_paused(site)), ("ok", False))
            # The command may have shown another node's report.
            wait_until("node 0 has the progress", lambda: PROGRESS.search(str(cluster.status(0))), WAIT_S)
            for document in cli.json("status"), cluster.status(0), cluster.admin("GET", "/v1/cluster"):
                (shown,) = document["reshards"]
                equal((shown["keyspace"], shown["shards"], shown["paused"]), ("default", 3, False))
                report = shown["progress"]
                assert report["pass"] > 1 and report["rows_left"] <= report["rows"], shown
                assert report["expected_pause_ms"] > 0, shown
            reshard.advance("switch")
            wait_until("the pause", lambda: cli.json("status")["reshards"][0]["paused"], WAIT_S)
            assert any("pausing keyspace default after pass" in line for line in reshard.command.stderr)
            output = reshard.finish()[0]
        assert re.fullmatch(rf"keyspace default has 3 shards with {KEYS} keys .* pause of [\d.]+ s\n", output), output
        wait_until("the status has no reshard", lambda: not cli.json("status").get("reshards"), WAIT_S)

        # Standard output has nothing but the result.
        result = json.loads(cli.run(f"{RESHARD} --shards 2 --json")[0])
        equal(set(RESHARDED.split()) - result.keys(), set())
        equal([result[field] for field in ("event", "shards", "keys", "changes")], ["resharded", 2, KEYS, []])
        assert 0 < result["pause_seconds"] < result["seconds"], result
        equal(site.keys(), keys)
    return "the command and the status show the passes, the JSON keeps its fields, and no temporary file is needed"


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
    return "a limit that is too small cancels the reshard, and no call fails"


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


def mixed_releases(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Both command lines reshard before, during and after a rolling upgrade."""
    if not options.old:
        raise harness.NotRun("--old names no binary")
    with BackupSite(options.old, folder, "cluster", 3) as site:
        cluster, old = site.cluster, site.cli
        cluster.wait_version(FLOOR_VERSION)
        new = Cli(options.binary, old.folder, old.environment)
        put_keys(site, KEYS)
        keys = site.keys()

        def reshard_by_both() -> None:
            assert new.json(f"{RESHARD} --shards 3 --dry-run")["live"]
            for cli, shards in (new, 3), (old, 2):
                report = cli.json(f"{RESHARD} --shards {shards}")
                equal((set(RESHARDED.split()) - report.keys(), shards_of(site), site.keys()), (set(), shards, keys))

        reshard_by_both()
        cluster.binary = options.binary
        for node in cluster.founders:
            cluster.kill(node)
            cluster.start(node).wait_ready()
            cluster.wait_placed()
            if node == cluster.founders[0]:
                reshard_by_both()
        new.run("upgrade finalize")
        reshard_by_both()
    return "the command lines of both releases reshard nodes of either release, and a mixed cluster"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", type=os.path.abspath, help="the binary of the last release")


if __name__ == "__main__":
    SMALL_ONLY = growth, kills, whole_copy, short_space, mixed_releases
    PARTS = {part.__name__: part for part in (*SMALL_ONLY, long_pause, progress, pause_max, backups)}
    harness.main_of_parts("live_reshards", __doc__, PARTS, add_arguments, [part.__name__ for part in SMALL_ONLY])
