#!/usr/bin/env python3
"""Backs up keyspaces of every kind while clients write, and restores them into clusters of one node and of three.

usage: backups/backup.py BINARY [--seed N] [--golden FILE]
"""

import base64
import http.client
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import time
import urllib.parse
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.api_clients import Client
from harness.cluster import Cluster, wait_until
from harness.recorded_load import LoadClient, RecordedLoad
from harness.relays import Relays

PAIRS = 16
LARGE, LARGE_BYTES, AT_ONCE = 1_000, 8_000, 50
LEADERLESS = {"replication": "leaderless", "on_partition": "accept", "ack": "leader", "read": "causal"}
COUNTERS = 5_000
APPEND_ONCE = "put orders second --idempotency-key order-2"
END_OF_YEAR_9999 = "253402300799"
# The first backup of format 2. It is never regenerated, since later releases must restore it.
GOLDEN_2 = Path(__file__).resolve().parents[3] / "core/backup/testdata/golden-2.qbk"


def path(keyspace, key, kind="keys"):
    return f"/v1/keyspaces/{keyspace}/{kind}/" + urllib.parse.quote(key, safe="")


def write_pair(cluster: Cluster, number: int) -> LoadClient:
    """Counts in a pair of keys, which change in one transaction."""
    client = Client(cluster.http_address(number % cluster.nodes), timeout=20)
    for count in itertools.count(1):
        puts = [{"put": {"key": f"pair/{side}/{number}", "value": str(count)}} for side in ("left", "right")]
        status, _, said = client.request("POST", "/v1/keyspaces/default/txn", json.dumps({"then": puts}))
        assert status == 200, said
        yield "written", count


def ask(cluster, method, where, body=None, headers=None, expected=(200, 201)):
    """Returns the JSON of a response, or its bytes."""
    status, _, said = cluster.ask(0, method, where, body, headers, timeout=30)
    assert status in expected, (method, where, status, said)
    try:
        return json.loads(said)
    except ValueError:
        return said


def etcd(cluster, call, body):
    """Calls the JSON gateway of the etcd API."""
    connection = http.client.HTTPConnection("127.0.0.1", cluster.base + 200, timeout=20)
    connection.request("POST", f"/v3/{call}", json.dumps(body))
    answer = connection.getresponse()
    said = answer.read()
    connection.close()
    return answer.status, json.loads(said)


def fill(cluster, dice):
    """Writes data of every kind. Returns what is needed to check the data later."""
    contracts = {
        "wide": {"shards": 3, "quota_bytes": 50_000_000},
        "sums": {"values": "counter"},
        "seats": {"replication": "paxos"},
        "feed": {**LEADERLESS, "values": "set"},
        "ranks": {**LEADERLESS, "values": "sorted_set"},
        "carts": {**LEADERLESS, "values": "siblings"},
        "texts": LEADERLESS,
    }
    for name, contract in contracts.items():
        ask(cluster, "PUT", f"/v1/keyspaces/{name}", json.dumps(contract))
    for first in range(0, LARGE, AT_ONCE):
        puts = [
            {
                "method": "PUT",
                "path": path("wide", f"{first + number:05}"),
                "text": dice.randbytes(4).hex() * (LARGE_BYTES // 8),
            }
            for number in range(AT_ONCE)
        ]
        answers = ask(cluster, "POST", "/v1/batch", json.dumps({"requests": puts}))["answers"]
        assert all(answer["status"] == 201 for answer in answers), answers[0]
    for number in range(20):
        ask(cluster, "PUT", path("seats", f"{number}A"), f"guest {number}")
        ask(cluster, "PUT", path("texts", f"/{number}//x"), f"text {number}")
    ask(cluster, "DELETE", path("seats", "3A"))
    changes = [
        ("sums", {"increment": {"by": 41}}),
        ("sums", {"increment": {"by": 1}}),
        # Values with more than 16 members are stored in parts.
        ("feed", {"add": {"members": [f"post {number}" for number in range(40)]}}),
        *(("ranks", {"score": {"member": f"player {number}", "score": number + 0.5}}) for number in range(20)),
        ("carts", {"set": {"value": "milk"}}),
        ("carts", {"set": {"value": "bread"}}),
    ]
    for keyspace, change in changes:
        ask(cluster, "POST", path(keyspace, "k", "values"), json.dumps({"operations": [change]}))
    once = {"Idempotency-Key": '"charge-1"'}
    ask(cluster, "PUT", path("default", "charged"), "100", once)
    lease = ask(cluster, "POST", "/v1/keyspaces/default/leases", json.dumps({"ttl_ms": 3_600_000}))["id"]
    ask(cluster, "PUT", path("default", "leased") + f"?lease={lease}", "x")
    for line in "create orders", "put orders first", "read orders --group billing", APPEND_ONCE:
        cluster.cli("stream", *line.split())
    status, said = etcd(cluster, "auth/user/add", {"name": "ann", "password": "secret"})
    assert status == 200, said
    return lease


def held(cluster, keyspace):
    """Returns every key with its value, and with its revision in raft keyspaces."""
    found, cursor = {}, ""
    while cursor is not None:
        page = ask(cluster, "GET", f"/v1/keyspaces/{keyspace}/keys?values=true{cursor}")
        for item in page["items"]:
            found[item["key_base64"]] = (item.get("value_base64"), item["mod_revision"])
        cursor = f"&cursor={page['next']}" if page["next"] else None
    return found


def values(cluster):
    """Returns the content of typed values."""
    shown = {}
    for keyspace in ("sums", "feed", "ranks", "carts"):
        value = ask(cluster, "GET", path(keyspace, "k", "values"))["value"]
        shown[keyspace] = sorted(sibling["value"] for sibling in value) if keyspace == "carts" else value
    seats = {number: cluster.ask(0, "GET", path("seats", f"{number}A"))[::2] for number in range(20)}
    return shown, {number: said if status == 200 else None for number, (status, said) in seats.items()}


def compare(cluster, expected, lease, acknowledged):
    """Checks that all data is as it was."""
    before, shown, seats = expected
    for keyspace, keys in before.items():
        now = held(cluster, keyspace)
        if keyspace == "default":
            now = {key: value for key, value in now.items() if key in keys}
        assert now == keys, f"{keyspace}: {len(now)} keys, not {len(keys)}, or others"
    assert values(cluster) == (shown, seats)
    for number, count in enumerate(acknowledged):
        left, right = (int(ask(cluster, "GET", path("default", f"pair/{side}/{number}"))) for side in ("left", "right"))
        assert left == right >= count, f"pair {number}: {left} and {right}, and {count} was acknowledged before"
    # The repeated request gets the first response, and changes nothing.
    again = ask(cluster, "PUT", path("default", "charged"), "100", {"Idempotency-Key": '"charge-1"'})
    assert again["receipt"]["deduplicated"], again
    cluster.cli("stream", *APPEND_ONCE.split())
    unread = cluster.cli("stream", "read", "orders", "--group", "billing", "--values")
    assert unread == "second\n", unread
    remaining = ask(cluster, "GET", f"/v1/keyspaces/default/leases/{lease}")["remaining_ms"]
    assert 3_000_000 < remaining <= 3_600_000, remaining
    status, users = etcd(cluster, "auth/user/list", {})
    assert status == 200 and users["users"] == ["ann"], users
    # The revision is above every one that a client can have seen.
    revision = ask(cluster, "PUT", path("default", "new"), "x")["revision"]
    assert revision > 1_000_000_000, revision
    assert ask(cluster, "PUT", path("seats", "3A"), "anew")["revision"] > 0


def refused(cluster, file, *words):
    ran = cluster.run("restore", file)
    assert ran.returncode == 1, (ran.returncode, ran.stdout, ran.stderr)
    assert all(word in ran.stderr for word in words), ran.stderr


def damaged(cluster, whole, scratch, dice):
    """Restores incomplete and damaged backups. Each must be rejected, and nothing may change."""
    with open(whole, "rb") as file:
        bytes_of = file.read()
    file = os.path.join(scratch, "damaged")

    def write(content):
        with open(file, "wb") as out:
            out.write(content)

    for _ in range(6):
        at = dice.randrange(12, len(bytes_of))
        write(bytes_of[:at] + bytes([bytes_of[at] ^ (1 << dice.randrange(8))]) + bytes_of[at + 1 :])
        refused(cluster, file, "cannot be restored", "at byte")
        write(bytes_of[:at])
        refused(cluster, file, "at byte")
    write(b"PK\x03\x04 something else")
    refused(cluster, file, "not a Quorate backup")
    write(b"")
    refused(cluster, file, "at byte 0")
    names = [keyspace["name"] for keyspace in ask(cluster, "GET", "/v1/keyspaces")["keyspaces"]]
    assert names == ["default"] and not held(cluster, "default"), names


def interrupted(cluster, file):
    """Stops a restore in the middle. The cluster must report that, and the restore must be able to continue."""
    # A slow link keeps the restore from ending before the signal.
    link = Relays().link(cluster.http_address())
    link.delay_s = 0.1
    command = [cluster.binary, "restore", file, "--endpoints", f"http://127.0.0.1:{link.port}"]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def begun():
        status, _, said = cluster.ask(0, "GET", "/v1/keyspaces/wide/keys?limit=1")
        return process.poll() is not None or (status == 200 and json.loads(said)["items"])

    wait_until("the restore has begun", begun, 120)
    process.send_signal(signal.SIGINT)
    _, errors = process.communicate(timeout=60)
    assert process.returncode != 0, "the restore ended in spite of the signal"
    assert "the restore stopped" in errors and "run the same command again" in errors, errors


def redis_values(binary, scratch):
    """Checks values that only the Redis API writes: an expiry beyond the longest lease, and a field that was set and
    then incremented. The counters fill more than one section.
    """
    file = os.path.join(scratch, "redis.qbk")
    contracts = {
        "ordered": {},
        "merged": LEADERLESS,
        "hashes": {**LEADERLESS, "values": "map"},
        "counters": {**LEADERLESS, "values": "counter"},
    }
    with Cluster(binary, os.path.join(scratch, "redis"), databases=list(contracts)) as cluster:

        def redis(name, commands, *flags):
            line = ["redis-cli", "-p", str(cluster.base + 300), "-n", str(list(contracts).index(name)), *flags]
            ran = subprocess.run(line, input=commands, capture_output=True, text=True, check=True, timeout=60)
            return ran.stdout.split()

        for name, contract in contracts.items():
            ask(cluster, "PUT", f"/v1/keyspaces/{name}", json.dumps(contract))
        for name in ("ordered", "merged"):
            assert redis(name, f"SET k v\nEXPIREAT k {END_OF_YEAR_9999}") == ["OK", "1"]
        assert redis("hashes", "HSET account balance 100\nHINCRBY account balance -70") == ["1", "30"]
        redis("counters", "".join(f"INCRBY {number} 7\r\n" for number in range(COUNTERS)), "--pipe")
        cluster.cli("backup", file)
        cluster.cli("restore", file, "--replace")
        for name in ("ordered", "merged"):
            assert redis(name, "EXPIRETIME k") == [END_OF_YEAR_9999]
        assert redis("hashes", "HGET account balance") == ["30"]
        assert redis("counters", "MGET " + " ".join(map(str, range(COUNTERS)))) == ["7"] * COUNTERS


def merged_beyond_limit(binary, scratch):
    """Checks that a value which cannot be written again is named, and that the other keys are restored."""
    file, large = os.path.join(scratch, "merged.qbk"), path("carts", "large", "values")
    with Cluster(binary, os.path.join(scratch, "merged"), nodes=2, apis=()) as servers:

        def write(node, where, value):
            body = json.dumps({"operations": [{"set": {"value": value}}]})
            status, _, said = servers.ask(node, "POST", where, body)
            assert status == 200, said

        def cli(*arguments):
            line = [binary, *arguments, "--endpoints", "http://{}:{}".format(*servers.http_address(1))]
            return subprocess.run(line, capture_output=True, text=True, timeout=120)

        contract = json.dumps({**LEADERLESS, "values": "siblings"})
        assert servers.ask(0, "PUT", "/v1/keyspaces/carts", contract)[0] == 201
        write(1, path("carts", "small", "values") + "?ack=all", "milk")
        # Each node accepts its write while the other is down, so neither sees the sum of the two.
        servers.stop()
        for node in (0, 1):
            servers.start(node)
            wait_until("it serves", lambda node=node: servers.ask_json(node, path("carts", "small", "values")))
            write(node, large, str(node) * 900_000)
            servers.kill(node)
        servers.start().wait_ready()
        wait_until("the writes have merged", lambda: len((servers.ask_json(1, large) or {}).get("value", ())) == 2)
        assert cli("backup", file).returncode == 0
        restore = cli("restore", file, "--keyspace", "carts", "--as", "again")
        assert restore.returncode == 1 and "keyspace again, key large: " in restore.stderr, restore.stderr
        assert servers.ask(1, "GET", path("again", "large", "values"))[0] == 404
        assert servers.ask_json(1, path("again", "small", "values"))["value"][0]["value"] == "milk"


def golden_of_format_2(binary: str, scratch: str) -> None:
    """Checks the file's key, stream, group, idempotency key, user and role."""
    with Cluster(binary, os.path.join(scratch, "golden"), nodes=1) as cluster:

        def read_as_ann(key: str, password: str) -> int:
            login = base64.b64encode(f"ann:{password}".encode()).decode()
            return cluster.ask(0, "GET", path("default", key), headers={"Authorization": f"Basic {login}"})[0]

        cluster.cli("restore", str(GOLDEN_2))
        assert ask(cluster, "GET", path("default", "greeting")) == b"hello"
        for line in APPEND_ONCE, "put orders third":
            cluster.cli("stream", *line.split())
        assert cluster.cli("stream", "read", "orders", "--values") == "first\nsecond\nthird\n"
        assert cluster.cli("stream", "read", "orders", "--group", "billing", "--values") == "second\nthird\n"
        cluster.cli("user", "add", "admin", "--role", "root")
        token = json.loads(cluster.cli("token", "create", "--user", "admin", "--json"))["secret"]
        ask(
            cluster,
            "POST",
            "/v1/access/enable",
            json.dumps({"reject_unknown": True}),
            {"Authorization": f"Bearer {token}"},
        )
        reads = ("greeting", "golden password"), ("other", "golden password"), ("greeting", "wrong password")
        statuses = [read_as_ann(*read) for read in reads]
        assert statuses == [200, 403, 401], statuses


def backup(options, scratch, dice):
    file = os.path.join(scratch, "cluster.qbk")
    with Cluster(options.binary, os.path.join(scratch, "from")) as cluster:
        lease = fill(cluster, dice)
        with RecordedLoad(*(write_pair(cluster, number) for number in range(PAIRS))) as load:
            wait_until("all write", lambda: all(len(load.operations("written", pair)) > 3 for pair in range(PAIRS)))
            acknowledged = [load.details("written", pair)[-1] for pair in range(PAIRS)]
            began = time.monotonic()
            said = cluster.cli("backup", file)
            took = time.monotonic() - began
            written = len(load.operations("written", since=began))
        assert written, "no transaction was acknowledged during the backup"
        assert os.stat(file).st_mode & 0o777 == 0o600
        keyspaces = ("wide", "texts", "default")
        before = {name: dict(held(cluster, name).items()) for name in keyspaces}
        shown, seats = values(cluster)
        pairs = {key for key in before["default"] if key.startswith("cGFpci")}
        before["default"] = {key: value for key, value in before["default"].items() if key not in pairs}
        expected = (before, shown, seats)
        # One keyspace is restored under another name.
        cluster.cli("restore", file, "--keyspace", "wide", "--as", "wide-again")
        assert held(cluster, "wide-again") == before["wide"]
        refusal = cluster.run("restore", file, "--keyspace", "wide")
        assert refusal.returncode == 4 and "contains keys" in refusal.stderr, refusal.stderr
    for nodes in (1, 3):
        with Cluster(options.binary, os.path.join(scratch, f"to-{nodes}"), nodes=nodes) as cluster:
            if nodes == 1:
                damaged(cluster, file, scratch, dice)
                interrupted(cluster, file)
            cluster.cli("restore", file)
            compare(cluster, expected, lease, acknowledged)
            assert cluster.run("restore", file).returncode == 4, "a second restore is refused"
            if options.golden and nodes == 3:
                cluster.cli("restore", options.golden, "--replace")
                assert ask(cluster, "GET", path("default", "greeting")) == b"hello"
                # A file of format 1 has no streams, and replaces none.
                assert cluster.cli("stream", "read", "orders", "--values") == "first\nsecond\n"
    golden_of_format_2(options.binary, scratch)
    redis_values(options.binary, scratch)
    merged_beyond_limit(options.binary, scratch)
    if options.keep:
        shutil.copy(file, options.keep)
    return f"{said.strip()}; {written} transactions in the {took:.1f} s that it took; restored into 1 and 3 nodes"


def arguments(parser):
    parser.add_argument("--golden", help="a backup file of an earlier release, with the key greeting in default")
    parser.add_argument("--keep", help="copy the backup file here")


if __name__ == "__main__":
    harness.main("backup", __doc__, backup, arguments)
