#!/usr/bin/env python3
"""The cluster runs a reshard by itself: it needs no command and no single node, and ends without remains.

It needs the Python client. The parts about the last release need `--old`, and the part `no_space` needs root.
"""

import argparse
import contextlib
import itertools
import os
import signal
import time
import tomllib
from random import Random

from backup_cluster import MIB, BackupSite, Cli

# isort: split
import harness
from harness.api_clients import Client, key_path
from harness.cluster import FLOOR_VERSION, Cluster, wait_until
from harness.configuration import as_toml
from harness.held_reshards import RESHARD as RESHARD_PATH
from harness.held_reshards import OpenTransaction, is_paused, job, new_shards, wait_job
from harness.history import History, Register
from harness.recorded_load import LoadClient, RecordedLoad
from harness.request_gate import RequestGate
from parts import WAIT_S, equal
from redis_keys import send
from resharding import held, shards_of
from rewinds import put_keys
from storage.disk_space import DISK_MIB, Disks

RESHARD = "keyspace reshard default"
KEYS = 1000
# These keys make the copy long enough for the first kill to fall into it.
ARCHIVE_KEYS = 20_000
REGISTERS, PAUSE_S = 8, 0.01
# Each client has so many acknowledged writes between two events.
WRITES = 10
DATA_MIB = 12
EXPIRING_KEYS = 30
IDEMPOTENCY_KEYS_MAX = 100


def register_client(cluster: Cluster, history: History, node: int) -> LoadClient:
    """Reads and writes at one node, and waits while that node is down."""
    with contextlib.closing(Client(cluster.http_address(node))) as client:
        register = Register(history, node, client)
        for turn in itertools.count():
            outcome, detail = register.operate(f"register-{(turn + node) % REGISTERS}", writes=turn % 3 > 0)
            yield outcome, detail
            if outcome == "failed":
                wait_until(f"node {node} serves", lambda: cluster.is_ready(node), 4 * WAIT_S, 0.1)


def wait_writes(load: RecordedLoad, nodes: range) -> None:
    since = time.monotonic()

    def have_written() -> bool:
        return all(len(load.operations("written", node, since)) >= WRITES for node in nodes)

    wait_until("writes at every node", have_written, WAIT_S)


def kill_node(cluster: Cluster, node: int) -> int:
    """Returns the time of day after the kill, in milliseconds."""
    cluster.kill(node)
    return time.time_ns() // 10**6


def shards_beside_probes(cluster: Cluster) -> bool:
    """Whether the new shards exist. No probe names them, although they begin without leaders."""
    exist = bool(new_shards(cluster))
    for node, probe in itertools.product(cluster.founders, ("/readyz", "/servez")):
        body = cluster.ask(node, "GET", probe)[2]
        assert b"new shard" not in body, body
    return exist


def takeover(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The command and the leader of `meta` die in the copy. The old shard's leader, its sender, dies after the copy."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cli, cluster, history = site.cli, site.cluster, History(f"{folder}/history.jsonl")
        put_keys(site, ARCHIVE_KEYS)
        archive, transaction = site.keys(), OpenTransaction(cluster)
        clients = (register_client(cluster, history, node) for node in cluster.founders)
        with RecordedLoad(*clients, pause_s=PAUSE_S) as load:
            wait_writes(load, cluster.founders)
            with cli.started(f"{RESHARD} --shards 4"):
                wait_until("the new shards", lambda: shards_beside_probes(cluster), WAIT_S)
            started, first = job(cluster), cluster.wait_leader(keyspace="meta")
            cluster.kill(first)
            cluster.wait_leader(keyspace="meta")
            cluster.start(first).wait_ready()

            wait_job(cluster, "preparing")
            leader = cluster.wait_leader()
            second = leader if leader != first else (first + 1) % cluster.nodes
            killed_ms = kill_node(cluster, second)
            transaction.end()
            done = wait_job(cluster, "done")
            cluster.start(second).wait_ready()
            wait_writes(load, cluster.founders)
        # Each shard has its own revisions. This checker still requires that those of a key grow.
        history.judge_with([options.binary, "check", "--checker=linearizable"])
        equal((done["id"], done["from_shards"], shards_of(site)), (started["id"], 1, 4))
        assert done["ended_ms"] > killed_ms, f"the reshard has ended before the second kill: {done}"
        equal(archive.items() - site.keys().items(), set())

        events = cluster.admin("GET", "/v1/events")["events"]
        assert any(event["kind"] == "reshard" and "completion" in event["message"] for event in events), events
        cluster.stop()
        cluster.start().wait_ready()
        for node in cluster.founders:
            equal(cluster.admin("GET", RESHARD_PATH, node=node)["job"], done)
        equal(cli.json(f"{RESHARD} --status")["job"], done)
        cli.fails(f"{RESHARD} --status", "into 4 shards succeeded", "(ended at 2", code=0)
    return f"done in attempt {done['attempt']} without its command and the nodes {first} and {second}; {history.said()}"


def restarts(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cluster = site.cluster
        put_keys(site, KEYS)
        keys = site.keys()
        with held(site, "--shards 3") as reshard:
            for node in range(cluster.nodes):
                cluster.kill(node)
            cluster.start().wait_ready()
            reshard.transaction.end()
        site.cli.fails(f"{RESHARD} --wait", "the copy begins again", "has 3 shards", code=0)
        equal((job(cluster)["id"], shards_of(site), site.keys()), (reshard.job["id"], 3, keys))
    return "a reshard outlasts the loss of all processes"


def expiries(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The first batches wait for the new shards' elections. A key reports its requested expiry while it is near."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        send(site, *(f"SET key-{number} x EX 3600" for number in range(EXPIRING_KEYS)))
        reads = [f"PEXPIRETIME key-{number}" for number in range(EXPIRING_KEYS)]
        requested = send(site, *reads)
        site.cli.run(f"{RESHARD} --shards 3")
        equal({after - before for before, after in zip(requested, send(site, *reads), strict=True)}, {0})
    return "a reshard postpones no expiry by a second"


def commands(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cli, cluster = site.cli, site.cluster
        cli.fails(f"{RESHARD} --status", "has had no reshard", code=0)
        gate = RequestGate(map(cluster.http_address, cluster.founders), "/reshard/start")
        with cli.using(QUORATE_ENDPOINTS=",".join(gate.endpoints)).started(f"{RESHARD} --shards 2") as starting:
            gate.wait_held()
            starting.send_signal(signal.SIGINT)
            said = starting.communicate(timeout=WAIT_S)[1]
            assert starting.returncode == 1 and "may have begun" in said and "--status" in said, said
        with held(site, "--shards 3") as reshard:
            reshard.command.send_signal(signal.SIGINT)
            said = reshard.ended(1)[1]
            assert "the reshard continues" in said and "--cancel" in said, said
            equal(cli.json(f"{RESHARD} --shards 3 --detach")["job"]["id"], reshard.job["id"])
            cli.fails(f"{RESHARD} --shards 2", "a reshard of keyspace default into 3 shards is running")
            equal(cluster.admin("DELETE", f"{RESHARD_PATH}?reshard={reshard.job['id'] + 10**6}"), {"cancelled": False})
            reshard.transaction.end()
        cli.fails(f"{RESHARD} --wait", "has 3 shards", code=0)
        equal((cli.json(f"{RESHARD} --cancel")["cancelled"], job(cluster)["phase"]), (False, "done"))
    return "Ctrl-C ends only the command, the same command finds the reshard, and another command is refused"


def check_refused(site: BackupSite, flags: str, *words: str) -> None:
    """The preview names the obstacle, and the command refuses before any node has a new shard."""
    earlier, shards = job(site.cluster), shards_of(site)
    obstacles = "; ".join(site.cli.json(f"{RESHARD} {flags} --dry-run")["obstacles"])
    assert all(word in obstacles for word in words), obstacles
    site.cli.fails(f"{RESHARD} {flags}", "nothing was changed", *words)
    equal((job(site.cluster), new_shards(site.cluster), shards_of(site)), (earlier, set(), shards))


def no_space(options: argparse.Namespace, folder: str, dice: Random) -> str:
    disks = Disks([f"{folder}/cluster/data/node-0"])
    try:
        with BackupSite(options.binary, folder, "cluster", 1) as site:
            disks.resize(2 * DISK_MIB)

            def spare_mib() -> int:
                return int(site.cluster.admin("GET", RESHARD_PATH)["spare_bytes"] // MIB)

            wait_until("the node sees its space", lambda: spare_mib() > DISK_MIB)
            site.add_records("orders", DATA_MIB, dice)
            # The node's measure may be older than the appends, which leaves it even less.
            disks.resize(2 * DISK_MIB - spare_mib() + DATA_MIB // 4)
            wait_until("the node sees less space", lambda: spare_mib() < DATA_MIB)
            check_refused(site, "--shards 2", "the new shards need at least", "node 0 has only")
            disks.resize(2 * DISK_MIB)
            wait_until("the node sees its space again", lambda: spare_mib() > DISK_MIB)
            site.cli.run(f"{RESHARD} --shards 2")
    finally:
        disks.unmount()
    return "a reshard that does not fit is refused before it copies, and succeeds on a larger disk"


def restart_with_limit(cluster: Cluster, node: int) -> None:
    path = cluster.config_path(node)
    limits = {"limits": {"idempotency_keys_max": IDEMPOTENCY_KEYS_MAX}}
    path.write_text(as_toml(tomllib.loads(path.read_text()) | limits))
    cluster.crash(node)
    cluster.wait_ready()


def over_limit(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A leader applies its own limit of idempotency keys, and any node may lead a new shard."""
    with BackupSite(options.binary, folder, "cluster", 3) as site:
        cluster, limit = site.cluster, f"limits.idempotency_keys_max is {IDEMPOTENCY_KEYS_MAX}"

        def put_with_keys(prefix: str) -> None:
            for number in range(IDEMPOTENCY_KEYS_MAX * 3 // 2):
                headers = {"Idempotency-Key": f"{prefix}-{number}"}
                equal(cluster.ask(site.node, "PUT", key_path(f"{prefix}-{number}"), b"x", headers)[0], 201)

        put_with_keys("first")
        follower = (cluster.wait_leader() + 1) % cluster.nodes
        restart_with_limit(cluster, follower)
        wait_until("the limit is known", lambda: site.cli.json(f"{RESHARD} --shards 2 --dry-run")["obstacles"])
        check_refused(site, "--shards 2", limit)
        site.cli.fails(f"{RESHARD} --shards 2 --drop idempotency-keys", "has 2 shards", code=0)

        # Each of two shards is below the limit, and only the copy shows that they share no idempotency keys.
        for node in set(cluster.founders) - {follower}:
            restart_with_limit(cluster, node)
        put_with_keys("second")
        keys = site.keys()
        site.cli.fails(f"{RESHARD} --shards 1", "more idempotency keys than limits", "serves its old shards")
        site.cli.fails(f"{RESHARD} --status", "the reshard of keyspace default failed: ", "(ended at 2", code=0)
        site.cli.fails(f"{RESHARD} --wait", "the last reshard ended at 2")

        def problems() -> list[str]:
            events = cluster.admin("GET", "/v1/events")["events"]
            return [event["message"] for event in events if event["kind"] == "reshard" and event["problem"]]

        wait_until("the failure is a problem", problems, WAIT_S)
        assert all("failure of a reshard" in message for message in problems()), problems()
        wait_until("the nodes remove the new shard", lambda: not new_shards(cluster), WAIT_S)
        equal((shards_of(site), site.keys(), job(cluster)["phase"]), (2, keys, "failed"))
    return "a reshard beyond a limit is refused before it copies, or fails as soon as its copy shows the excess"


def stored_mib(cluster: Cluster) -> float:
    """Returns the size of the only node's files. The log is left out, since it keeps its files for further entries."""
    # A checkpoint writes the data that is only in the log.
    cluster.admin("POST", "/v1/defragment")
    size = 0
    for file in cluster.data_dir().rglob("*"):
        # The node may remove the file at this moment.
        with contextlib.suppress(FileNotFoundError):
            size += 0 if file.name.startswith("wal-") else file.stat().st_blocks * 512
    return size / MIB


def freed_space(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", 1) as site:
        cluster = site.cluster
        put_keys(site, KEYS)
        keys, without_records = site.keys(), stored_mib(cluster)
        records = site.add_records("orders", DATA_MIB, dice)

        def wait_copies(what: str, count: int) -> None:
            wait_until(what, lambda: round((stored_mib(cluster) - without_records) / DATA_MIB) == count, WAIT_S, 0.2)

        wait_copies("the files have the records", 1)
        with held(site, "--shards 3") as reshard:
            wait_copies("the files have the copy", 2)
            assert site.cli.json(f"{RESHARD} --cancel")["cancelled"], f"the machine is too slow: {job(cluster)}"
            said = reshard.ended(1)[1]
        wait_copies("the node frees the space", 1)
        assert "was cancelled" in said and "serves its old shards" in said, said
        equal((job(cluster)["phase"], new_shards(cluster), shards_of(site)), ("cancelled", set(), 1))
        assert (site.keys(), site.records("orders")) == (keys, records), "the data differs"
    return f"a cancelled reshard frees its {DATA_MIB} MiB, and the keyspace is as before"


def old_site(options: argparse.Namespace, folder: str, nodes: int) -> BackupSite:
    if not options.old:
        raise harness.NotRun("--old names no binary")
    return BackupSite(options.old, folder, "cluster", nodes)


def upgrade(site: BackupSite, binary: str) -> Cli:
    """Restarts the nodes one by one with this release, and returns its command line. The upgrade is not finalized."""
    site.cluster.binary = binary
    for node in site.cluster.founders:
        site.cluster.kill(node)
        site.cluster.start(node).wait_ready()
    return Cli(binary, site.cli.folder, site.cli.environment)


def finalize(cluster: Cluster) -> None:
    # The nodes must have reported their release first.
    wait_until("the finalization", lambda: cluster.run("upgrade", "finalize").returncode == 0, WAIT_S, 0.5)
    cluster.wait_version(FLOOR_VERSION + 1)


def left_by_old(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The command of the last release is killed in its pause."""
    with old_site(options, folder, 3) as site:
        cluster, old = site.cluster, site.cli
        cluster.wait_version(FLOOR_VERSION)
        put_keys(site, KEYS)
        keys, gate = site.keys(), RequestGate(map(cluster.http_address, cluster.founders), "/reshard/switch")
        with old.using(QUORATE_ENDPOINTS=",".join(gate.endpoints)).started(f"{RESHARD} --shards 3"):
            gate.wait_held()
        new = upgrade(site, options.binary)
        wait_until("the pause continues", lambda: is_paused(cluster))
        finalize(cluster)
        wait_until("the nodes remove the new shards", lambda: not new_shards(cluster), WAIT_S)
        equal((site.keys(), shards_of(site)), (keys, 1))
        old.fails(f"{RESHARD} --shards 3", "use the command line of the nodes' release")
        new.run(f"{RESHARD} --shards 3")
        equal((site.keys(), shards_of(site)), (keys, 3))
    return "the upgraded nodes cancel a reshard of the last release, and refuse that release's command"


def held_version(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with old_site(options, folder, 1) as site:
        cluster, line = site.cluster, f"{RESHARD} --shards 2"
        cluster.wait_version(FLOOR_VERSION)
        site.cli.run("put kept x")
        new = upgrade(site, options.binary)
        new.run("upgrade hold")
        for flags in "", "--dry-run":
            new.fails(f"{line} {flags}", f"the cluster is at {FLOOR_VERSION}", "quorate upgrade finalize")
        equal((job(cluster), new_shards(cluster), shards_of(site)), (None, set(), 1))
        new.run("upgrade hold --undo")
        finalize(cluster)
        new.run(line)
        equal((site.keys(), shards_of(site)), ({"kept": b"x"}, 2))
    return "a reshard is refused with its next step until the upgrade is finalized"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", type=os.path.abspath, help="the binary of the last release")


if __name__ == "__main__":
    SMALL_ONLY = takeover, expiries, no_space, over_limit, freed_space, left_by_old, held_version
    PARTS = {part.__name__: part for part in (*SMALL_ONLY, restarts, commands)}
    harness.main_of_parts("reshard_jobs", __doc__, PARTS, add_arguments, [part.__name__ for part in SMALL_ONLY])
