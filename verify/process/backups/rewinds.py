"""Parts of backups.py: `quorate rewind` undoes the deletion of all keys."""

import argparse
import json
import time
from datetime import UTC, datetime, timedelta
from random import Random

from quorate import txn

import harness
from backup_cluster import BackupSite, relay_to
from cluster import wait_until
from parts import WAIT_S, equal

# The differences of so many keys fill a pipe several times, and their rewind needs twelve requests.
KEYS = 3000
KEYS_PER_WRITE = 100
ALL = "rewind --prefix ''"


def key(number: int) -> str:
    return f"key/{number:09}"


def put_keys(site: BackupSite, count: int) -> int:
    """Returns the last revision."""
    keyspace = site.client().keyspace()
    for first in range(0, count, KEYS_PER_WRITE):
        numbers = range(first, min(first + KEYS_PER_WRITE, count))
        revision = keyspace.transact(then=[txn.put(key(number), f"value {number}") for number in numbers]).revision
    return revision


def confirmed(printed: str) -> str:
    """The arguments of a command that a rewind has printed, with `--yes`."""
    return printed.removeprefix("quorate ").replace(" --yes", "") + " --yes"


def rewind(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", nodes=3) as site:
        cli, revision, before = site.cli, put_keys(site, KEYS), site.keys()
        # A rewind may also undo the last 0.5 s before its time.
        moment = datetime.now(UTC) + timedelta(seconds=1)
        wait_until("the moment has passed", lambda: time.time() > moment.timestamp() + 0.01)
        site.etcdctl("del", "--prefix", "")
        cli.run("put later x")

        cli.fails(f"{ALL} --to-revision {revision}", "--yes", code=2)
        cli.fails(f"{ALL} --to 2001-01-01T00:00:00Z --yes", "--to-revision")
        plan = cli.json(f"{ALL} --to-revision {revision} --dry-run")
        equal((plan["create"], plan["update"], plan["delete"], site.keys()), (KEYS, 0, 1, {"later": b"x"}))
        for target in f"--to-revision {revision}", f"--to {moment.isoformat()}":
            undo = cli.json(f"{ALL} {target} --yes")["undo"]
            equal(site.keys(), before)
            cli.run(confirmed(undo))
            equal(site.keys(), {"later": b"x"})

        # The command cannot write before its differences are read, so these puts come between its two steps.
        concurrent = {key(number): b"concurrent" for number in (0, KEYS // 2, KEYS - 1)}
        with cli.started(f"{ALL} --to-revision {revision} --yes --json") as process:
            assert process.stdout and process.stdout.readline(), process.communicate()
            for name in concurrent:
                cli.run(f"put {name} concurrent")
            events = [json.loads(line) for line in process.stdout]
            equal(process.wait(WAIT_S), 4)
        equal([event["key"] for event in events if event["event"] == "skipped"], list(concurrent))
        equal(site.keys(), before | concurrent)
    return f"{KEYS} keys return by revision and by time; a rewind is undone, and skips concurrent writes"


def interrupted(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        revision, before, keyspace = put_keys(site, KEYS), site.keys(), site.client().keyspace()
        site.etcdctl("del", "--prefix", "")
        link = relay_to(site.cluster.http_address(0))
        slow = site.cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}")
        link.delay_s = 0.2
        with slow.started(f"{ALL} --to-revision {revision} --yes --json") as process:
            assert process.stdout
            plan = next(event for event in map(json.loads, process.stdout) if event["event"] == "plan")
            wait_until("the first key is back", lambda: keyspace.get(key(0)).exists, WAIT_S)
        link.delay_s, done = 0, len(site.keys())
        assert done < KEYS, "the rewind was not interrupted"
        site.cli.run(f"put {key(KEYS - 1)} concurrent")
        for _ in range(2):
            equal(slow.json(confirmed(plan["resume"]), code=4)["changed"], 1)
            equal(site.keys(), before | {key(KEYS - 1): b"concurrent"})
    return f"a rewind that is killed after {done} of {KEYS} keys continues, and keeps a newer write"


def protected(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        cli = site.cli
        cli.run("keyspace create wide --shards 3")
        for name, empty in ("default", "0"), ("wide", "0,0,0"):
            for path in "keys/a", "keys/b", "keys/c", "protection":
                site.cluster.admin("PUT", f"/v1/keyspaces/{name}/{path}")
            cli.fails(f"{ALL} --keyspace {name} --to-revision {empty} --yes", "unprotect", "nothing was changed")
            cli.run(f"rewind --prefix c --keyspace {name} --to-revision {empty} --yes")
            equal(list(site.keys(name)), ["a", "b"])
        request = {"to": 0, "from": 4, "keys": ["a", "b"]}
        equal(site.cluster.http(None, "POST", "/v1/keyspaces/default/rewind", request).json()["code"], "PROTECTED")
        cli.run("delete a")
        cli.run(f"{ALL} --to-revision 1 --yes")
        equal(list(site.keys()), ["a"])
    return "a rewind repairs a protected keyspace, and does not empty it"


PARTS: dict[str, harness.Part] = {"rewind": rewind, "rewind-killed": interrupted, "rewind-protected": protected}
