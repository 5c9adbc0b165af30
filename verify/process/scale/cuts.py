#!/usr/bin/env python3
"""Lists, watches, backups and rewinds of the grown shape's six shards, beside transfers between those shards."""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import WAIT_S, Cluster, wait_until
from harness.relays import Relays
from harness.shapes import GROWN
from transfers import ACCOUNTS, BANK, PAYERS, Teller, balances, transfer

NO_REVISION = 9_000_000_000_000_000


@contextlib.contextmanager
def payments(cluster: Cluster, dice: Random) -> Iterator[Callable[[], None]]:
    """Runs random transfers. Yields a function that waits for some more of them."""
    stopping = threading.Event()
    tellers = [Teller(cluster, dice.getrandbits(64), stopping) for _ in range(PAYERS)]

    def wait_for_more() -> None:
        goals = {teller: teller.rounds + 5 for teller in tellers}
        wait_until("transfers", lambda: all(teller.rounds >= goal for teller, goal in goals.items()), WAIT_S)

    with ThreadPoolExecutor(PAYERS) as pool:
        clients = [pool.submit(teller.pay) for teller in tellers]
        try:
            wait_for_more()
            yield wait_for_more
        finally:
            stopping.set()
            for client in clients:
                client.result(WAIT_S)


def listed(cluster: Cluster, *flags: str) -> Any:
    return json.loads(cluster.cli("list", "--values", "--json", *flags))


def pay_around(cluster: Cluster) -> None:
    for amount, target in enumerate(ACCOUNTS[1:], 1):
        cluster.admin("POST", f"{BANK}/txn", transfer(ACCOUNTS[0], target, amount))


def refused(cluster: Cluster, request: str, status: int, words: str, body: object = None, node: int = 0) -> None:
    method, path = request.split()
    response = cluster.http(cluster.root, method, f"{BANK}/{path}", body, node=node)
    assert response.status == status and words in response.body.decode(), (request, response)


def events(cluster: Cluster, query: str, last_id: str = "") -> list[dict[str, str]]:
    """The events `started` and `changes` of a short watch at a data node."""
    headers = {"Last-Event-ID": last_id} if last_id else {}
    response = cluster.http(cluster.root, "GET", f"{BANK}/watch?{query}&for_ms=2000", None, headers, cluster.entry_node)
    assert response.status == 200, response
    frames = [text for text in response.body.decode().split("\n\n") if text.startswith("event: ")]
    found = [dict(line.split(": ", 1) for line in text.splitlines()) for text in frames]
    return [event for event in found if event["event"] != "progress"]


def changed_keys(found: list[dict[str, str]]) -> list[str]:
    return sorted(change["key_base64"] for event in found[1:] for change in json.loads(event["data"])["events"])


def positions(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, shape=GROWN) as cluster:
        empty = listed(cluster)["position"]
        assert len(empty.split(",")) == GROWN.shards, empty
        pay_around(cluster)
        before = listed(cluster)
        position = before["position"]
        assert events(cluster, "prefix=account-")[0]["event"] == "started"
        pay_around(cluster)
        for level in "strong", "eventual":
            assert listed(cluster, "--at", position, "--read", level)["items"] == before["items"]
        assert listed(cluster, "--at", empty)["items"] == []

        found = events(cluster, f"prefix=account-&after={position}")
        assert found[0]["id"] == position and len(changed_keys(found)) == 2 * (len(ACCOUNTS) - 1), found
        assert changed_keys(events(cluster, "prefix=account-&after=now", found[9]["id"])) == changed_keys(found[9:])
        assert len(changed_keys(events(cluster, f"key={ACCOUNTS[1]}&after={position}"))) == 1
        tagged = listed(cluster, "{cart}/")["position"]
        cluster.cli("put", "{cart}/item", "1")
        assert tagged.isdigit() and len(changed_keys(events(cluster, f"prefix=%7Bcart%7D/&after={tagged}"))) == 1

        puts = [{"put": {"key": f"tree/{branch}/{leaf}", "value": "0"}} for branch in range(3) for leaf in range(40)]
        cluster.admin("POST", f"{BANK}/txn", {"then": puts})
        page = cluster.admin("GET", f"{BANK}/keys?prefix=tree/&delimiter=/&snapshot=false")
        assert [each["prefix"] for each in page["folders"]] == ["tree/0/", "tree/1/", "tree/2/"], page
        assert page["position"] == listed(cluster)["position"]
        assert list(cluster.admin("GET", f"{BANK}/keys?prefix=tree/")) == ["items", "next", "position", "receipt"]

        refused(cluster, "GET watch?prefix=account-&from_revision=1", 400, "after=")
        refused(cluster, "GET keys?revision=1", 400, "position")
        refused(cluster, "POST compact", 400, "position", {"revision": 1})
        refused(cluster, f"GET watch?key=a&from_revision={NO_REVISION + 1}", 400, "position")
        for request in "GET keys?at=", "GET watch?after=", "POST compact?position=":
            for text, status, words in ("1", 410, "COMPACTED"), ("1,2", 410, "COMPACTED"), ("1,,2", 400, "17,4,9"):
                refused(cluster, request + text, status, words)

        rewind = "rewind", "--prefix", "", "--yes"
        ran = cluster.run(*rewind, "--to", "1s")
        assert ran.returncode == 2 and "--accept-partial" in ran.stderr, ran
        cluster.cli(*rewind, "--to", "1s", "--accept-partial")
        cluster.cli(*rewind, "--to-revision", position)
        assert balances(listed(cluster)["items"]) == balances(before["items"])

        cluster.cli("compact", "--position", position)
        assert listed(cluster, "--at", position)["items"] == before["items"]
        refused(cluster, f"GET keys?at={empty}", 410, "position is compacted")
        assert "COMPACTED" in cluster.run("watch", "--prefix", "", "--after", empty).stderr
    return "lists, watches, rewinds and compactions take a position, and refuse one revision for all shards"


def watch(options: argparse.Namespace, folder: str, dice: Random) -> str:
    output = Path(folder, "changes")
    with Cluster(options.binary, folder, shape=GROWN) as cluster, contextlib.ExitStack() as stack:
        with payments(cluster, dice) as wait_for_more:
            first = listed(cluster)
            wait_for_more()
            command = [options.binary, "watch", "--prefix", "account-", "--after", first["position"], "--json"]
            environment, file = os.environ | cluster.client_environment(), stack.enter_context(output.open("w"))
            watcher = stack.enter_context(subprocess.Popen(command, env=environment, stdout=file))
            stack.callback(watcher.kill)
            for node in range(cluster.nodes):
                wait_for_more()
                cluster.kill(node)
                wait_for_more()
                cluster.start(node).wait_ready()
        last = listed(cluster)

        def all_changes() -> list[Any] | None:
            assert watcher.poll() is None, "the watch has ended"
            changes = [json.loads(line) for line in output.read_text().split("\n")[:-1]]
            return changes if changes and changes[-1]["position"] == last["position"] else None

        changes = wait_until("the watch reaches the last list", all_changes, WAIT_S)
        mirror = {item["key"]: item for item in first["items"]}
        for event in (event for change in changes for event in change["events"]):
            known = mirror.get(event["key"], {"mod_revision": 0})
            assert event["prev_revision"] == known["mod_revision"], f"{event} does not follow {known}"
            mirror[event["key"]] = event
        assert balances(list(mirror.values())) == balances(last["items"])
    return f"a list and its watch missed and repeated none of {len(changes)} revisions, while each node was killed"


def restored(cluster: Cluster, *source: str) -> Counter[str]:
    cluster.cli("restore", *source, "--keyspace", "default", "--as", "copy", "--replace")
    return balances(listed(cluster, "--keyspace", "copy")["items"])


def backups(options: argparse.Namespace, folder: str, dice: Random) -> str:
    relays, repository = Relays(), f"{folder}/repository"
    sources: list[list[str]] = []
    with Cluster(options.binary, folder, shape=GROWN, relays=relays) as cluster, ThreadPoolExecutor(1) as pool:
        with payments(cluster, dice) as wait_for_more:
            for number in range(options.faults):
                destination = ["--to", repository] if number // 2 % 2 else [f"{folder}/{number}.qbk"]
                victim = dice.randrange(cluster.nodes)
                order = [victim, *(node for node in range(cluster.nodes) if node != victim)]
                saving = pool.submit(cluster.cli, "backup", *destination, "--keyspace", "default", "--json", at=order)
                # The fault hits the backup's first node, at a random step.
                with contextlib.suppress(TimeoutError):
                    saving.result(dice.uniform(0, 0.4))
                if number % 2:
                    for ends, link in relays.links.items():
                        link.silent = victim in ends
                else:
                    cluster.kill(victim)
                saved = json.loads(saving.result())
                assert saved["without_cut"] == [], saved
                stored = saved["repository"]
                sources.append(["--from", repository, "--id", stored["id"]] if stored else destination)
                if number % 2:
                    relays.heal()
                else:
                    cluster.start(victim)
                cluster.wait_ready()
                wait_for_more()
        for source in sources:
            accounts = restored(cluster, *source)
            assert any(accounts.values()) and accounts.total() == 0, f"the backup {source} has {accounts}"
    return f"{len(sources)} backups have the total, each with a kill or a partition after its start"


def without_cut(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    file, warning = f"{folder}/backup.qbk", "the last backup has no cut"
    with Cluster(options.binary, folder, shape=GROWN) as cluster:
        assert json.loads(cluster.cli("backup", file, "--read", "eventual", "--json"))["without_cut"] == []
        pay_around(cluster)
        expected = balances(listed(cluster)["items"])
        cluster.wait_same_hash()
        assert "without a cut" in cluster.run("backup", file, "--read", "eventual").stderr
        ran = cluster.run("restore", file, "--keyspace", "default", "--as", "copy")
        assert ran.returncode == 1 and "--accept-partial" in ran.stderr, ran
        assert restored(cluster, file, "--accept-partial") == expected
        # A backup with `--read eventual` is not complete, so it is not reported.
        assert cluster.admin("GET", "/v1/backup/last").get("completed_ms") is None
        cluster.admin("PUT", "/v1/backup/last")
        wait_until("the status warns", lambda: warning in str(cluster.run("status")))
        cluster.admin("PUT", f"{BANK}/streams/orders", {"partitions": GROWN.shards})
        for partition in range(GROWN.shards):
            cluster.admin("POST", f"{BANK}/streams/orders/records?partition={partition}", b"order-in-memory")
        cluster.cli("backup", file)
        wait_until("the warning ends", lambda: warning not in str(cluster.run("status")))
        cluster.cli("restore", file, "--keyspace", "default", "--as", "whole")
        assert balances(listed(cluster, "--keyspace", "whole")["items"]) == expected
        assert cluster.cli("stream", "read", "orders", "--keyspace", "whole").count("order-in-memory") == GROWN.shards

        cut = cluster.admin("POST", f"{BANK}/cut")
        node, index = cut["shards"][0]["node"], cut["shards"][0]["index"]
        shard = f"GET backup?format=2&cut={cut['cut']}&index="
        assert cluster.admin("PUT", f"{BANK}/cut?cut={cut['cut']}", node=node)["shards"] > 0
        refused(cluster, f"{shard}{index + 1}", 410, "take a new cut", node=node)
        cluster.admin("DELETE", f"{BANK}/cut?cut={cut['cut']}", node=node)
        refused(cluster, f"{shard}{index}", 410, "take a new cut", node=node)
    return "a backup without a cut is reported, and its restore needs consent"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--faults", type=int, default=4, help="number of backups, each with a fault [4]")


if __name__ == "__main__":
    parts: dict[str, harness.Part] = {part.__name__: part for part in (positions, watch, backups, without_cut)}
    harness.main_of_parts("cuts", __doc__, parts, add_arguments)
