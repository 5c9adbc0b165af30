"""Parts of backups.py: the state besides keys and records, and backups without a majority."""

import argparse
import hashlib
import json
import re
import secrets
import time
from random import Random

import harness
from backup_cluster import COMPLETE_NODE, BackupSite, Cli
from failures import lost_writes
from failures.degrade_sides import DEGRADE_AFTER_MS_MIN
from harness.api_clients import Login, key_path
from harness.cluster import Cluster, wait_until
from harness.relays import Relays
from parts import WAIT_S, equal

SPACES = "/v1/keyspaces"
DEGRADE = {"on_partition": "degrade", "degrade_after_ms": DEGRADE_AFTER_MS_MIN}
NEAR, FAR = 0, 2


def last_backup_s(site: BackupSite, node: int) -> float:
    metrics = site.cluster.http(site.cluster.root, "GET", "/metrics", node=node).body.decode()
    (value,) = re.findall(r"^quorate_last_backup_timestamp_seconds (\S+)$", metrics, re.MULTILINE)
    return float(value)


def users(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A user with only the permission `backup` takes the backup."""
    password = secrets.token_hex(12)
    with BackupSite(options.binary, folder, "old", nodes=3) as old:
        old.enforce_users()
        old.cluster.create_keyspace("shop")
        nodes = range(old.cluster.nodes)
        old.cluster.grant("clerks", [{"action": "read", "keyspace": "shop", "prefix": "open/"}])
        ann, job = (
            old.cluster.add_user("ann", roles=["clerks"], password=password),
            old.cluster.add_user("job", [{"action": "backup"}]),
        )
        for path in "shop/streams/orders", "shop/protection", "shop/streams/orders/protection":
            old.cluster.admin("PUT", f"{SPACES}/{path}")
        for key in "open/a", "closed/a":
            old.cluster.admin("PUT", f"{SPACES}/shop/keys/{key}", b"value")
        protections = old.cluster.admin("GET", "/v1/protections")["protections"]

        old.cli.using(QUORATE_TOKEN_FILE=old.cluster.token_file(ann)).fails("backup denied.qbk", "quorate role grant")
        cli = old.cli.using(QUORATE_TOKEN_FILE=old.cluster.token_file(job))
        cli.run("backup shop.qbk --keyspace shop")
        equal([last_backup_s(old, node) for node in nodes], [0] * len(nodes))
        began = int(time.time())
        report = cli.json("backup all.qbk")
        equal((report["omitted"], report["is_reported"]), ([], True))
        wait_until("the metric", lambda: all(began <= last_backup_s(old, node) <= time.time() for node in nodes))
        cli.fails("restore all.qbk --keyspace shop --as copy", "quorate role grant")

    with BackupSite(options.binary, folder, "new") as new:
        new.cli.run("restore all.qbk --replace --replace-users" if new.cluster.root else "restore all.qbk")
        new.log_in(old.cluster.root)
        reads = (ann, "open/a"), (ann, "closed/a"), (job, "open/a"), (None, "open/a")
        equal(
            [new.cluster.http(login, "GET", f"{SPACES}/shop/keys/{key}", node=new.node).status for login, key in reads],
            [200, 403, 403, 401],
        )
        new.cluster.redis(Login("ann", password))
        equal(new.cluster.admin("GET", "/v1/protections")["protections"], protections)
        equal(new.cluster.http(new.cluster.root, "DELETE", f"{SPACES}/shop/streams/orders").json()["code"], "PROTECTED")
    return "users, roles, tokens, passwords and protections are restored; only a complete backup sets the metric"


def cut_off_far_node(site: BackupSite, relays: Relays) -> None:
    def is_degraded() -> bool:
        groups = site.cluster.admin("GET", "/v1/status", node=FAR)["groups"]
        return any(group["keyspace"] == "desk" and (group.get("provisional") or {}).get("degraded") for group in groups)

    site.cluster.wait_same_hash("desk")
    wait_until("an earlier degradation has ended", lambda: not is_degraded(), WAIT_S)
    relays.split([FAR])
    wait_until("the node is degraded", is_degraded, WAIT_S)
    site.cluster.wait_ready([NEAR, 1])


def superseded(site: BackupSite, node: int = 0) -> list[tuple[str, str]]:
    items = site.cluster.admin("GET", f"{SPACES}/likes/conflicts", node=node)["items"]
    return [(item["key"], item["value_xxh3_128"]) for item in items]


def partitions(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A first partition leaves a held write and a superseded write. The backup runs during a second partition."""
    relays = Relays()
    with BackupSite(options.binary, folder, "old", nodes=3, relays=relays, settings="") as old:
        contracts: dict[str, dict[str, object]] = {
            "stock": {**DEGRADE, "values": "counter", "reconcile": "merge", "at_least": 0},
            "desk": {**DEGRADE, "reconcile": "hold"},
            "likes": {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"},
        }
        for name, contract in contracts.items():
            old.cluster.create_keyspace(name, contract)
        old.cluster.admin("PUT", "/v1/kafka/users/producer", {"password": secrets.token_hex(12)})
        old.cli.run("value incr pen 100 --keyspace stock")
        old.cluster.admin("POST", f"{SPACES}/stock/reservations/pen", {"reserve": 30}, FAR)
        equal(old.cluster.admin("GET", f"{SPACES}/stock/values/pen")["value"], 70)

        cut_off_far_node(old, relays)
        for node, value in (NEAR, b"near"), (FAR, b"far"):
            old.cluster.admin("PUT", f"{SPACES}/likes/keys/shared", value, node)
            written = old.cluster.admin("PUT", f"{SPACES}/desk/keys/shared", value, node)
        relays.heal()
        old.cluster.wait_ready()
        wait_until(
            "the write is held", lambda: old.cluster.admin("GET", f"{SPACES}/desk/differences")["held"] == 1, WAIT_S
        )
        wait_until("the write is superseded", lambda: all(superseded(old, node) for node in range(3)), WAIT_S)
        conflicts = superseded(old)

        cut_off_far_node(old, relays)
        equal(old.cluster.http(old.cluster.root, "PUT", f"{SPACES}/desk/keys/pending", b"far", node=FAR).status, 202)
        old.cli.run("backup all.qbk")

    with BackupSite(options.binary, folder, "new") as new:
        new.cli.run("restore all.qbk")
        equal(new.cluster.admin("GET", f"{SPACES}/stock/values/pen")["value"], 100)
        equal(superseded(new), conflicts)
        equal(new.keys("desk"), {"shared": b"near", "pending": b"far"})
        new.cli.run(f"provisional apply {written['provisional']['id']} --keyspace desk")
        equal(new.keys("desk")["shared"], b"far")
        assert "producer" in json.dumps(new.cluster.admin("GET", "/v1/kafka/users")), "the Kafka API's user is missing"
        for name, kind in ("desk", "provisional-writes"), ("likes", "superseded-writes"), ("stock", "reservations"):
            line = f"restore all.qbk --keyspace {name} --as {name}-wide --shards 3 --drop idempotency-keys"
            new.cli.fails(line, f"{kind}: 1 ")
            withheld = new.cli.json(f"{line},{kind}")["withheld"]
        equal((new.keys("desk-wide"), new.keys("likes-wide")), ({"shared": b"near"}, new.keys("likes")))
        equal([amount["command"] for amount in withheld], ["quorate value incr pen 30 --keyspace stock-wide"])
        equal(new.cluster.admin("GET", f"{SPACES}/stock-wide/values/pen")["value"], 70)
    return "the reserved counter is 100 again; held, pending and superseded writes and Kafka's users are restored"


def missed_spends(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Nodes 3 and 4 are cut off. Node 3 has a copy of node 4's first spend, and only the dead node 4 has the second."""
    relays, pen = Relays(), f"{SPACES}/stock/reservations/pen"
    with BackupSite(options.binary, folder, "old", nodes=5, relays=relays, settings="") as old:
        for node in range(5):
            old.cluster.admin("PUT", f"{SPACES}/stock", {**DEGRADE, "values": "counter", "reconcile": "merge"}, node)
        old.cli.run("value incr pen 100 --keyspace stock")
        for node, amount in (3, 10), (4, 40):
            old.cluster.admin("POST", pen, {"reserve": amount}, node)
        old.cluster.wait_same_hash("stock")
        relays.split([3, 4])
        first = old.cluster.admin("POST", pen, {"spend": 3}, 4)["provisional"]["id"]
        outcome = f"{SPACES}/stock/provisional/{first}"
        wait_until("the copy", lambda: b'"pending"' in old.cluster.http(None, "GET", outcome, node=3).body, WAIT_S)
        relays.split([4])
        old.cluster.admin("POST", pen, {"spend": 5}, 4)
        old.cluster.kill(4)
        old.cluster.wait_ready(range(3))
        report = json.loads(old.cli.run("backup all.qbk --json", code=1)[0].splitlines()[0])
        equal([each["names"] for each in report["omitted"]], [["node 4"]])
    with BackupSite(options.binary, folder, "new") as new:
        notes = new.cli.run("restore all.qbk")[1]
        equal(new.cluster.admin("GET", f"{SPACES}/stock/values/pen")["value"], 60)
        equal(new.cluster.admin("GET", f"{SPACES}/stock/differences")["differences"], [])
        assert "`quorate value incr pen 37 --keyspace stock`" in notes, notes
    return "the known spend is applied, and the rest of the missed node's reservation stays subtracted"


def lose_writes(cluster: Cluster, relays: Relays) -> None:
    """The leader of shard 0 acknowledges writes while it is cut off, and returns after an election."""
    keyspace = lost_writes.KEYSPACE
    first, *later = [key_path(key, keyspace) for key in map(str, range(99)) if cluster.shape.shard_of(key) == 0][:6]
    # A shard's first write needs a majority.
    cluster.admin("PUT", first, b"kept")
    leader = cluster.wait_leader(keyspace=keyspace)
    relays.split([leader])
    for number, path in enumerate(later):
        equal(cluster.ask(leader, "PUT", path, b"lost", {"Quorate-Request-Id": f"lost-{number}"})[0], 202)
    successor = cluster.wait_leader([node for node in cluster.running() if node != leader], keyspace=keyspace)
    cluster.admin("GET", f"{SPACES}/{keyspace}/keys?read=strong", node=successor)
    relays.heal()


def lost(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    def listed(site: BackupSite) -> list[tuple[str, str, str]]:
        (items,) = wait_until("the list is settled", lambda: lost_writes.settled(site.cluster), WAIT_S)
        return sorted((item["keyspace"], item["key"], item["request_id"]) for item in items)

    relays = Relays()
    with BackupSite(options.binary, folder, "old", nodes=3, relays=relays) as old:
        old.cluster.create_keyspace(lost_writes.KEYSPACE, {"ack": "leader"})
        lose_writes(old.cluster, relays)
        old.cluster.wait_same_hash(lost_writes.KEYSPACE)
        before = wait_until("lost writes are listed", lambda: listed(old), WAIT_S)
        old.cli.run("backup all.qbk")
    with BackupSite(options.binary, folder, "new") as new:
        new.cli.run(new.restore_line("all.qbk"))
        equal(listed(new), before)
    return f"{len(before)} lost writes are still listed"


def open_account(cli: Cli) -> None:
    """Writes a key, and two records of which a group has read the first."""
    cli.run("put account 100")
    for line in "create orders", "put orders first", "read orders --group billing", "put orders second":
        cli.run(f"stream {line}")


def last_node(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "old", nodes=3) as old:

        def files() -> dict[str, bytes]:
            paths = (path for path in old.cluster.data_dir(COMPLETE_NODE).rglob("*") if path.is_file())
            return {str(path): hashlib.sha256(path.read_bytes()).digest() for path in paths}

        open_account(old.cli)
        old.cluster.wait_same_hash()
        for node in set(old.cluster.running()) - {COMPLETE_NODE}:
            old.cluster.kill(node)
        wait_until(
            "the node has no majority",
            lambda: old.cluster.http(None, "GET", "/readyz", node=COMPLETE_NODE).status == 503,
            WAIT_S,
        )
        from_directory = f"backup stopped.qbk --data-dir {old.cluster.data_dir(COMPLETE_NODE)}"
        old.cli.fails(from_directory, str(old.cluster.data_dir(COMPLETE_NODE)))
        reports = [old.cli.json("backup running.qbk --read eventual")]
        old.cluster.kill(COMPLETE_NODE)
        before = files()
        reports.append(old.cli.json(from_directory))
        equal(files(), before)
        assert all(report["may_lack"] and not report["is_reported"] for report in reports), reports
    for name in "running", "stopped":
        with BackupSite(options.binary, folder, name) as new:
            report = new.cli.json(new.restore_line(f"{name}.qbk"))
            assert report["may_lack"], "the restore does not say what may be missing"
            equal(new.keys(), {"account": b"100"})
            equal(new.cli.run("stream read orders --group billing --values")[0], "second\n")
    return "the last node gives a backup while it runs, and after it was killed"


def json_lines(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        cli = site.cli
        for stream in "events", "copy":
            cli.run(f"stream create {stream} --partitions 2")
        for record in (
            "--key ann --header trace=1 'two\nlines' --partition 1",
            "'' --partition 0",
            "--key bo --tombstone",
        ):
            cli.run(f"stream put events {record}")
        site.cluster.admin("POST", f"{SPACES}/default/streams/events/records", bytes(range(256)))
        printed = cli.run("stream read events --json")[0]
        cli.run("stream put copy --file - --format json", stdin=printed)
        equal(printed.count("\n"), 4)
        equal(sorted(cli.run("stream read copy --json")[0].split("\n")), sorted(printed.split("\n")))
    return "a copy through JSON keeps partitions, keys, headers, timestamps, bytes and tombstones"


PARTS: dict[str, harness.Part] = {
    "users": users,
    "partitions": partitions,
    "missed-spends": missed_spends,
    "lost-writes": lost,
    "last-node": last_node,
    "json-lines": json_lines,
}
