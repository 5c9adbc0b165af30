#!/usr/bin/env python3
"""A migration without a writable directory keeps the old values in the cluster, or leaves their keys alone."""

import contextlib
import json
import shutil
import sys
from argparse import Namespace
from pathlib import Path
from random import Random

import redis

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import from_etcd
import harness
from harness.cluster import Cluster
from harness.ports import REDIS
from interruptions import Interruption, Run, migrate
from redis_sides import Server, Target, client, content

# Runs a command whose four directories for undo files refuse even root. The binary may lie in one of them.
PROTECT = "mount --rbind /var/tmp /var/tmp && mount -o remount,bind,ro /var/tmp"
READ_ONLY = ["unshare", "-rm", "sh", "-c", f'{PROTECT} && cd /proc && exec "$@"', "-"]
READ_ONLY += ["env", "HOME=/proc", "TMPDIR=/proc"]


def read_only(options: Namespace, port: int, *flags: str, interruption: Interruption | None = None) -> Run:
    return migrate([*READ_ONLY, str(Path(options.binary).resolve()), "migrate", "--resume", *flags], port, interruption)


def of_redis(options: Namespace, folder: str, dice: Random) -> str:
    with Server("redis-server", folder) as source, Cluster(options.binary, f"{folder}/quorate", 1) as cluster:
        target, flags = Target(options.binary, cluster.port(0, REDIS)), [f"--from-redis=127.0.0.1:{source.port}"]
        source.run("SET old 1, SAVE, SET old 2, SET only 1 EX 9000")
        source.client.rpush("long", *(dice.randbytes(100_000) for _ in range(60)))
        target.migrate(source.port).expect()
        before = content(target.port)
        source.crash()
        kill = Interruption(lambda process: process.kill(), b"UNDO-ADD", 1_000_000)
        read_only(options, target.port, *flags, "--prefix=long", "--trust-source", "--to-redis", interruption=kill)
        assert content(target.port) == before
        assert "--stored-undo fetch" in read_only(options, target.port, *flags, "--to-redis").expect().warnings
        target.check_equal(source)
        read_only(options, target.port, *flags, "--stored-undo=fetch", "--to-redis").expect(1, "writable directory")
        target.migrate(source.port, "--stored-undo=fetch").expect().undo(3)
        assert content(target.port) == before
        target.migrate(source.port, "--stored-undo=delete").expect()
        assert not target.migrate(source.port, "--stored-undo=fetch").expect().warnings
        client(target.port, 15).set("far", 1)
        read_only(options, target.port, *flags, "--prefix=far", "--delete-surplus", "--to-redis").expect()
        target.migrate(source.port, "--stored-undo=fetch").expect().undo(1)
        assert client(target.port, 15).exists("far")
    return "lost values come back from the cluster, also after a killed run"


def of_etcd(options: Namespace, folder: str, _dice: Random) -> str:
    with from_etcd.started(options, folder, etcd=shutil.which("etcd")) as sides:
        sides.put("again", "$(false) '", *(f"many/{number}" for number in range(250)))
        sides.migrate().expect()
        before = from_etcd.content(sides.target)
        sides.lose()
        flags = f"--from-etcd=127.0.0.1:{sides.source}", "--cut-over", "--trust-source", "--etcd-endpoints"
        read_only(options, sides.target, *flags).expect()
        sides.check_equal()
        sides.etcd.kill(0)
        sides.migrate("--stored-undo=fetch").expect().undo(252)
        assert from_etcd.content(sides.target) == before
    return "lost values come back from the cluster, without etcd"


def users(options: Namespace, folder: str, _dice: Random) -> str:
    with (
        Server("redis-server", folder) as source,
        Cluster(options.binary, f"{folder}/quorate", 1, users="enforced") as cluster,
    ):
        cluster.cli("role", "grant", "app", "read,write", "--keyspace", "default", "--prefix", "app:")
        target, tokens = Target(options.binary, cluster.port(0, REDIS)), []
        for user in "ann", "bob":
            cluster.cli("user", "add", user, "--role", "app")
            tokens.append(json.loads(cluster.cli("token", "create", "--user", user, "--json"))["secret"])
        ann, bob = (["--prefix=app:", f"--to-redis-password={token}"] for token in tokens)
        flags = [f"--from-redis=127.0.0.1:{source.port}", *ann, "--to-redis"]
        source.run("SET app:old 1, SAVE")

        def lose_a_key() -> Run:
            source.run("SET app:only 1")
            target.migrate(source.port, *ann).expect()
            source.crash()
            return read_only(options, target.port, *flags)

        lose_a_key().expect()
        assert not target.migrate(source.port, *bob, "--stored-undo=fetch").expect().warnings
        target.migrate(source.port, *ann, "--stored-undo=fetch").expect().undo(1, REDISCLI_AUTH=tokens[0])
        target.client = redis.Redis("127.0.0.1", target.port, password=tokens[0], protocol=2)
        for size in 1 << 18, 1 << 12, 1 << 6, 1:
            with contextlib.suppress(redis.ResponseError):
                for _ in range(300):
                    target.client.execute_command("QUORATE", "COPIES", "UNDO-ADD", bytes(size))
        lose_a_key().expect(1, "these keys were not changed")
        assert target.client.exists("app:only")
        assert "could not save" in read_only(options, target.port, "--trust-source", *flags).expect().warnings
        assert not target.client.exists("app:only")
    return "users do not share their values, and a full list stops the run"


if __name__ == "__main__":
    harness.main_of_parts("read_only", __doc__, {part.__name__: part for part in (of_redis, of_etcd, users)})
