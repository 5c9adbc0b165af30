"""Parts of backups.py: a restore gives a keyspace another number of shards, or another hash."""

import argparse
import contextlib
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import harness
from backup_cluster import RECIPIENT, BackupSite, relay_to
from harness.cluster import wait_until
from harness.held_reshards import OpenTransaction, job, wait_job
from harness.ports import REDIS
from parts import WAIT_S, equal
from redis_keys import HOUR_MS, READS, fill, has_remaining_time, send

DROP = "--drop idempotency-keys"
# So many keys reach each of a few shards.
NAMES = [f"key-{number}" for number in range(32)]
LISTS = [f"LRANGE {name} 0 -1" for name in NAMES]


def revisions(site: BackupSite, keyspace: str) -> dict[str, int]:
    return {item.key: item.mod_revision for item in site.client().keyspace(keyspace).scan("")}


def contract(site: BackupSite, keyspace: str) -> Any:
    return site.cluster.admin("GET", f"/v1/keyspaces/{keyspace}")["contract"]


def shards_of(site: BackupSite) -> int:
    return int(contract(site, "default")["shards"])


@dataclass
class HeldReshard:
    """A command that watches its reshard, which waits for an open transaction."""

    command: subprocess.Popen[str]
    transaction: OpenTransaction
    job: Any

    def finish(self, code: int = 0) -> tuple[str, str]:
        """Lets the reshard run to its end, and returns the command's standard output and standard error."""
        self.transaction.end()
        return self.ended(code)

    def ended(self, code: int) -> tuple[str, str]:
        output, errors = self.command.communicate(timeout=4 * WAIT_S)
        assert self.command.returncode == code, f"exit {self.command.returncode}, not {code}\n{output}\n{errors}"
        return output, errors


@contextlib.contextmanager
def held(site: BackupSite, flags: str) -> Iterator[HeldReshard]:
    """Runs a reshard of `default` until its copy is complete. The end of the block kills only the command."""
    earlier, transaction = job(site.cluster), OpenTransaction(site.cluster)
    with site.cli.started(f"keyspace reshard default {flags}") as command:
        try:
            preparing = wait_job(site.cluster, "preparing", after=earlier)
        except Exception as error:
            command.kill()
            error.add_note(f"the command has said {command.communicate()}")
            raise
        yield HeldReshard(command, transaction, preparing)


def redis_values(options: argparse.Namespace, folder: str, dice: Random) -> str:
    since, reads = time.monotonic(), [*READS, *LISTS, "HGETALL journal"]
    with BackupSite(options.binary, folder, "cluster", databases=("default", "sharded", "moved")) as site:
        cli = site.cli
        old_shards, old_hash = site.create_sharded("sharded", 3), options.shape.contract().get("hash")
        # A contract omits the default hash.
        other_hash = None if old_hash else "slots"
        # The first collections of all shards have the same numbers.
        send(site, *(f"RPUSH {name} {name}" for name in NAMES), database=1)
        fields = " ".join(f"field-{number} {number}" for number in range(500))
        send(site, f"HSET journal {fields}", "HSET journal a b", "HDEL journal field-7", database=1)
        fill(site, dice, 1)
        saved, before = send(site, *reads, database=1), revisions(site, "sharded")
        cli.run("backup all.qbk")
        cli.run(f"backup --to vault --recipient {RECIPIENT}")
        line = "restore --keyspace sharded --as moved --replace"
        plan = cli.json(f"{line} all.qbk --shards 5 --dry-run")["shards"]
        equal((len(plan), sum(shard["keys"] for shard in plan)), (5, len(before)))
        for flags, shards, key_hash in (
            ("all.qbk --shards 5", 5, old_hash),
            ("--from vault --identity own.key --shards 1", 1, old_hash),
            (f"- --hash {other_hash or 'xxh3'}", old_shards, other_hash),
        ):
            command, piped = [cli.binary, *f"{line} {flags}".split()], Path(folder, "all.qbk").read_bytes()
            done = subprocess.run(command, cwd=folder, env=cli.environment, input=piped, capture_output=True)
            assert done.returncode == 0, done.stderr
            equal([contract(site, "moved").get(field) for field in ("shards", "hash")], [shards, key_hash])
            equal(revisions(site, "moved"), before)
            # New collections must not take the pages of restored collections.
            send(site, *(f"RPUSH new-{name} x" for name in NAMES), database=2)
            assert send(site, *reads, database=2) == saved, f"the keys differ after {flags}"
            for key in "list", "session":
                has_remaining_time(site, key, since, database=2)
            equal(send(site, "LPOP list", "HSET journal c d", database=2), [saved[0][0], 1])
    return "all types and remaining times move from a file, a repository and standard input"


def growing_numbers(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Each restore adds a billion revisions, so the second restore shows whether all shards follow the backup."""
    with BackupSite(options.binary, folder, "cluster", nodes=3) as site:
        for replication in "raft", "paxos":
            with harness.check(replication) as outcome:
                site.cluster.create_keyspace(f"{replication}-2", {"replication": replication, "shards": 2})
            if outcome.verdict != "passed":
                continue
            for old, new in (2, 3), (3, 4):
                source, target = (site.client().keyspace(f"{replication}-{shards}") for shards in (old, new))
                highest = max(source.put(name, f"{old} {name}").revision or 0 for name in NAMES + NAMES[:1] * 40)
                site.cli.run("backup all.qbk")
                names = f"--keyspace {replication}-{old} --as {replication}-{new}"
                site.cli.run(f"restore all.qbk {names} --shards {new}")
                for name in NAMES:
                    equal(target.get(name).value, f"{old} {name}".encode())
                    revision = target.put(f"{new}-{name}", "x").revision or 0
                    assert revision > highest + 10**9, (replication, revision, highest)
    return "every new shard continues above the highest revision"


def refusals(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        cli, keyspace = site.cli, site.client().keyspace()
        keyspace.put("kept", "x" * 3000)
        for line in "stream create orders", "keyspace alter default --quota-bytes 8000":
            cli.run(line)
        site.cluster.create_keyspace("wide")
        cli.run("put earlier x --keyspace wide")
        with keyspace.lock("{job}", ttl_s=600) as old_lock:
            cli.run("backup all.qbk")
        for flags in "--shards 2", "--keyspace default --shards 0", "--keyspace default --shards 65", DROP:
            cli.run(f"restore all.qbk {flags}", code=2)
        cli.fails("restore all.qbk --keyspace absent --shards 2", "has no keyspace")
        line = "restore all.qbk --keyspace default --as wide --replace --shards 4"
        drop_all = f"{DROP},leases,streams"
        cli.run(f"{line} {drop_all} --dry-run")
        equal(site.keys("wide"), {"earlier": b"x"})
        stream = "spread stream" if options.shape.shards > 1 else "stream"
        cli.fails(f"{line} {drop_all}", "without 1 lease", f"without 1 {stream}", "1 shard above the quota", code=0)
        equal(list(site.keys("wide")), ["kept"])
        cli.run("keyspace alter wide --quota-bytes 80000")
        with site.client().keyspace("wide").lock("{job}") as lock:
            assert lock.token > old_lock.token, (lock.token, old_lock.token)
        cli.run("restore all.qbk --keyspace default --as streams --shards 3")
        cli.run("stream show orders --keyspace streams")
        # With one shard, no hash moves a key. A balanced shape already has this hash.
        report = cli.json("restore all.qbk --keyspace default --as same --hash slots")
        equal((report["keys"], report["streams"], contract(site, "same")["hash"]), (2, 1, "slots"))
    return "data is dropped only by name, and fencing tokens grow"


def interrupted(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The restore is killed when only some shards have their keys."""
    with BackupSite(options.binary, folder, "cluster", databases=("default", "wide")) as site:
        cli, link = site.cli, relay_to(site.cluster.http_address(site.node))
        site.create_sharded("wide", 24)
        send(site, *(f"RPUSH {name} {name}" for name in NAMES))
        cli.run("backup all.qbk")
        # With another hash than the keyspace's, the restore would fill hidden shards.
        key_hash = contract(site, "wide").get("hash", "xxh3")
        line, link.delay_s = f"restore all.qbk --keyspace default --as wide --hash {key_hash} --shards", 0.3
        wide = site.client().keyspace("wide")
        with cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}").started(f"{line} 24"):
            wait_until("the first keys arrive", lambda: list(wide.scan("")), 2 * WAIT_S)
        assert len(site.keys("wide")) < len(NAMES), "the restore was not interrupted"
        cli.fails(f"{line} 2", "nothing was restored", code=4)
        cli.run(f"{line} 24")
        equal(send(site, *LISTS, database=1), send(site, *LISTS))
    return "a killed restore continues, but only with the same shards"


def releases(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Release 0.1.0 has no backups, so its node is upgraded first."""
    if not options.releases:
        raise harness.NotRun("--releases names no binaries")
    since, reads = time.monotonic(), ["HGETALL hash", "TTL hash", *(f"GET {name}" for name in NAMES)]
    with BackupSite(options.binary, folder, "new", databases=("default", "wide")) as new:
        for number, binary in enumerate(options.releases):
            with BackupSite(binary, folder, f"old-{number}", apis=[REDIS], databases=()) as old:
                send(old, "HSET hash a b", *(f"SET {name} {number} PX {HOUR_MS}" for name in NAMES))
                saved = send(old, *reads)
                if "  backup " not in old.cli.run("--help")[0]:
                    old.cluster.kill(0)
                    old.cluster.binary = old.cli.binary = new.cluster.binary
                    old.cluster.start().wait_ready()
                old.cli.run("backup old.qbk")
            new.cli.run("restore old.qbk --keyspace default --as wide --replace --shards 3")
            equal(send(new, *reads, database=1), saved)
            for name in NAMES:
                has_remaining_time(new, name, since, database=1)
    return f"the keys of {len(options.releases)} releases move with their expiries"


PARTS: dict[str, harness.Part] = {
    "reshard": redis_values,
    "reshard-revisions": growing_numbers,
    "reshard-refusals": refusals,
    "reshard-killed": interrupted,
    "reshard-releases": releases,
}
