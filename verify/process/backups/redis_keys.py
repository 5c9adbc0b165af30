"""Parts of backups.py: Redis keys with pages and deadlines in backups, exports and rewinds."""

import argparse
import contextlib
import json
import os
import subprocess
import time
from pathlib import Path
from random import Random
from typing import Any

import harness
from backup_cluster import COMPLETE_NODE, BackupSite, relay_to
from harness import etcd_servers, resp
from harness.cluster import wait_until
from parts import WAIT_S, equal

DATABASES = ("default", "sharded")
HOUR_MS = 3_600_000
MEMBERS = 2000
PAGED = ["empty", "hash", "list", "long", "set", "stream", "zset"]
READS = [
    "LRANGE list 0 -1",
    "HGETALL hash",
    "SMEMBERS set",
    "ZRANGE zset 0 -1 WITHSCORES",
    "XRANGE stream - +",
    "XPENDING stream workers",
    "XINFO GROUPS empty",
    "HGETALL small",
    "GET session",
    "GET plain",
    "GET long",
    "TTL plain",
    "EXISTS deleted",
    "EXISTS later",
]


def send(site: BackupSite, *lines: str, database: int = 0) -> list[Any]:
    """Returns the replies to commands, none of which may fail."""
    with contextlib.closing(site.cluster.redis(site.cluster.root, site.node)) as connection:
        replies = [connection.one(*line.split()) for line in (f"SELECT {database}", *lines)]
    equal([reply for reply in replies if isinstance(reply, resp.Error)], [])
    return replies[1:]


def fill(site: BackupSite, dice: Random, database: int = 0) -> None:
    """The list needs several sections of a backup."""
    site.cli.run(f"keyspace alter {DATABASES[database]} --collections paged")
    pairs = " ".join(f"{number} member-{number}" for number in range(MEMBERS))
    send(
        site,
        *(f"RPUSH list {' '.join(dice.randbytes(500).hex() for _ in range(500))}" for _ in range(6)),
        *(f"{command} {pairs}" for command in ("HSET hash", "SADD set", "ZADD zset", "RPUSH deleted")),
        *(f"XADD stream {number}-0 job {number}" for number in range(1, 10)),
        "XGROUP CREATE stream workers 0",
        "XREADGROUP GROUP workers ann COUNT 3 STREAMS stream >",
        "XGROUP CREATE empty workers $ MKSTREAM",
        "HSET small field value",
        "SET plain value",
        f"SET long {dice.randbytes(800_000).hex()}",
        f"SET session ann PX {HOUR_MS}",
        f"PEXPIRE list {HOUR_MS}",
        "DEL deleted",
        database=database,
    )


def contents(site: BackupSite) -> list[list[Any]]:
    return [send(site, *READS, database=database) for database in range(len(DATABASES))]


def has_remaining_time(site: BackupSite, key: str, since: float, database: int = 0) -> None:
    """Checks a key that got an hour after the monotonic time `since`."""
    (left_ms,) = send(site, f"PTTL {key}", database=database)
    assert HOUR_MS - (time.monotonic() - since) * 1000 <= left_ms <= HOUR_MS, (key, left_ms)


def restores(options: argparse.Namespace, folder: str, dice: Random) -> str:
    since = time.monotonic()
    with BackupSite(options.binary, folder, "old", nodes=3, databases=DATABASES) as old:
        old.create_sharded("sharded", 3)
        for database in range(len(DATABASES)):
            fill(old, dice, database)
        saved = contents(old)
        with contextlib.closing(old.cluster.redis(old.cluster.root)) as connection:
            connection.one("FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f', function() return 7 end)")
        old.cli.run("backup running.qbk")
        old.cli.run("backup --to repository")
        for name in DATABASES:
            old.cluster.wait_same_hash(name)
        old.cluster.kill(COMPLETE_NODE)
        old.cli.run(f"backup stopped.qbk --data-dir {old.cluster.data_dir(COMPLETE_NODE)}")
        for keyspace in old.cli.json("backup --check stopped.qbk")["keyspaces"]:
            totals = [sum(shard[name] for shard in keyspace["shards"]) for name in ("paged_keys", "deadlines")]
            equal(totals, [len(PAGED), 2] if keyspace["name"] in DATABASES else [0, 0])
    with BackupSite(options.binary, folder, "new", databases=DATABASES) as new:
        for source in "running.qbk", "--from repository --replace", "stopped.qbk --replace":
            new.cli.run(new.restore_line(source))
            assert contents(new) == saved, f"the keys of {source} differ"
            equal(send(new, "FCALL f 0", "FUNCTION FLUSH"), [7, "OK"])
            for database in range(len(DATABASES)):
                for key in "list", "session":
                    has_remaining_time(new, key, since, database)
                replies = send(new, "RPUSH later x", "LPOP list", "HSET hash a b", database=database)
                equal(replies, [1, saved[database][0][0], 1])
        send(new, "PEXPIRE list 10000")
        new.cli.run("backup expiring.qbk")
        new.cli.run("restore expiring.qbk --keyspace default --as copy")
        assert "list" in new.keys("copy"), "the list has expired early"
        wait_until("the restored list expires", lambda: "list" not in new.keys("copy"), WAIT_S)
        new.cluster.wait_same_hash()
    return "all types, functions and remaining times return from a file, a repository and a stopped node"


def interrupted(options: argparse.Namespace, folder: str, dice: Random) -> str:
    """The restore is killed between its pages and their keys."""
    with BackupSite(options.binary, folder, "cluster") as site:

        def stored_bytes() -> int:
            replicas = site.cluster.replicas("default")
            return max(int(each["bytes"]) for _, each in replicas if each["shard"] == options.shape.shard_of("list"))

        fill(site, dice)
        saved, link = send(site, *READS), relay_to(site.cluster.http_address(site.node))
        site.cli.run("backup all.qbk")
        slow = site.cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}")
        link.delay_s = 0.2
        for again in "restore all.qbk", "restore all.qbk --replace":
            site.delete_all()
            wait_until("the pages are removed", lambda: stored_bytes() == 0, WAIT_S)
            with slow.started("restore all.qbk"):
                wait_until("the first pages arrive", lambda: stored_bytes() > 100_000, WAIT_S)
            equal(send(site, "EXISTS list"), [0])
            site.cli.run(again)
            assert send(site, *READS) == saved, f"the keys differ after `{again}`"
    return "a killed restore continues, or is replaced"


def exports(options: argparse.Namespace, folder: str, dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        fill(site, dice)
        collections = [key for key in PAGED if key != "long"]
        for target, refused in (
            ("files --drop-expiries", PAGED),
            ("--etcd-snapshot etcd.db --keyspace default", collections),
        ):
            report = json.loads(site.etcd_cli().run(f"export {target} --json", code=1)[0].splitlines()[0])
            equal([each["path"] for each in report["refused"]], refused)
            equal(sorted(path.name for path in Path(folder, "files").iterdir()), ["plain", "session", "small"])
    etcd = etcd_servers.Etcd(etcd_servers.find("etcd"), folder)

    def etcdctl(line: str) -> str:
        command = ["etcdctl", f"--endpoints={etcd.etcd_endpoints()[0]}", *line.split()]
        environment = {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}
        return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=True).stdout

    peer = f"http://127.0.0.1:{etcd.peers[0]}"
    member = f"--name n0 --initial-cluster n0={peer} --initial-advertise-peer-urls {peer}"
    etcdctl(f"snapshot restore etcd.db --data-dir n0 {member}")
    with etcd:
        equal(etcdctl("get a --from-key --keys-only").split(), sorted([*PAGED, "plain", "session", "small"]))
        assert etcdctl("get list --print-value-only").startswith("(quorate: value omitted: Redis list")
        equal(len(etcdctl("get long --print-value-only").strip()), 1_600_000)
        lease = json.loads(etcdctl("get session -w json"))["kvs"][0]["lease"]
        ttl_s = json.loads(etcdctl(f"lease timetolive {lease:x} -w json"))["granted-ttl"]
        assert 0 <= HOUR_MS / 1000 - ttl_s < 2 * WAIT_S, ttl_s
    return "exports name the paged keys, and etcd gets an expiry as a lease"


def rewind(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        since = time.monotonic()
        send(site, "RPUSH list a", *(f"SET {key} 1 PX {HOUR_MS}" for key in ("counter", "session")))
        send(site, "SET brief 1 PX 3000")
        brief_until = time.monotonic() + 3
        command = f"rewind --prefix '' --to-revision {site.revisions()} --json"
        send(site, "INCR counter", "DEL brief", "DEL list", "DEL session")
        wait_until("the deleted key's time has passed", lambda: time.monotonic() > brief_until)
        events = [json.loads(line) for line in site.cli.run(f"{command} --yes", code=1)[0].splitlines()]
        reasons = {event["key"]: event["reason"] for event in events if event["event"] == "difference"}
        equal(reasons, {"brief": "lease_ended", "counter": None, "list": "paged", "session": None})
        values = send(site, "GET counter", "GET session", "GET brief", "GET list")
        equal((events[-1]["stranded"], values), (1, [b"1", b"1", None, None]))
        for key in "counter", "session":
            has_remaining_time(site, key, since)
        site.cli.fails(command, "1 live key")
        site.cli.run(command.replace("''", "brief"))
    return "a rewind brings back the deadlines that are ahead, and fails if a list stays behind"


PARTS: dict[str, harness.Part] = {
    "redis": restores,
    "redis-killed": interrupted,
    "redis-exports": exports,
    "redis-rewind": rewind,
}
