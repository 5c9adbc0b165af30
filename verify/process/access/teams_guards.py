"""Parts of teams.py: protections, backups, the way back for a lost administrator, and the audit log under faults."""

import argparse
import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from random import Random

from confluent_kafka import TopicPartition

import harness
from harness.api_clients import Login
from parts import equal
from rdkafka import refused, result, send
from teams_site import Site, failed, rejected, succeeded

KILLS = 3
ETCD_USERS = 5
# The salt and the hash of a password have 39 random bytes, which no compression removes.
HASH_BYTES_MIN = 30


def protections(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Site(options.binary, folder, nodes=3, databases=("default", "orders")) as site:
        root, kafka = site.owner, site.librdkafka(site.owner)
        send(kafka.producer(), kafka.create("events"), [site.value.encode()])
        site.cluster.create_keyspace("orders")
        succeeded(site.cli(root, "backup empty.qbk --keyspace orders"))
        for keyspace in (*site.keyspaces, "orders"):
            succeeded(site.cli(root, f"put key {site.value} --keyspace {keyspace}"))
        for arguments in ("stream protect events", "keyspace protect orders"):
            succeeded(site.cli(root, arguments))

        with site.python(root) as client:
            stream = client.keyspace().stream("events")
            rejected("the deletion of a stream", stream.delete, "PROTECTED")
            rejected("a trim", lambda: stream.trim(before=1), "PROTECTED")
        with refused("POLICY_VIOLATION"):
            result(kafka.admin.delete_topics(["events"]))
        with refused("POLICY_VIOLATION"):
            result(kafka.admin.delete_records([TopicPartition("events", 0, 1)]))
        for arguments in ("keyspace delete orders --yes", "restore empty.qbk --replace"):
            failed(site.cli(root, arguments), "quorate keyspace unprotect orders")
        assert "protected" in site.redis_cli(root, "FLUSHDB", options="-n 1")
        assert "protected" in site.redis_cli(root, "FLUSHALL")
        succeeded(site.cli(root, f"keyspace protect {site.cluster.etcd_keyspace}"))
        failed(site.etcdctl(root, "del '' --from-key"), "protected")
        failed(site.cli(root, "stream delete audit --keyspace quorate.system --yes"))

        equal(kafka.values("events"), [site.value.encode()])
        for database in (0, 1):
            equal(site.redis_cli(root, "GET key", options=f"-n {database}"), site.value)
        for kind, name in ("keyspace", site.cluster.etcd_keyspace), ("stream", "events"), ("keyspace", "orders"):
            succeeded(site.cli(root, f"{kind} unprotect {name}"))
        result(kafka.admin.delete_topics(["events"]))
        equal(site.redis_cli(root, "FLUSHALL"), "OK")
        site.wait_audited('add the user "admin"', outcome="allowed")
        site.wait_audited("lift the protection", user="admin", outcome="allowed")
    return "no API removes protected data, also for root, until the protection is lifted"


def backups(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Until access control is enforced, the backup of a keyspace can have the password hashes of etcd's users."""
    with Site(options.binary, folder, enforced=False) as site:
        reader = site.add_user("reader", [{"action": "read", "keyspace": "default"}])
        job = site.add_user("job", [{"action": "backup"}])
        for number in range(ETCD_USERS):
            succeeded(site.etcdctl(None, f"user add etcd-{number} --interactive=false", f"{site.shell.new_secret()}\n"))
        path = "/v1/keyspaces/default/backup?format=2"
        partial, whole = (site.cluster.http(login, "GET", path) for login in (reader, job))
        equal((partial.status, whole.status), (200, 200))
        difference = len(whole.body) - len(partial.body)
        assert difference >= ETCD_USERS * HASH_BYTES_MIN, f"a reader's backup has the users: {difference} bytes less"
        succeeded(site.cli(job, "backup all.qbk"))
        failed(site.cli(job, "put key x"), "quorate role grant")
    return "only the permission `backup` copies users, and it changes nothing"


def recover(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Site(options.binary, folder, nodes=3) as site:
        password, node = site.shell.new_secret("new.pw"), site.cluster.nodes - 1
        site.shell.fails("quorate user set admin --password-file new.pw", "--token-file")
        site.shell.ok(f"quorate access recover --data-dir data/node-{node} > root.token")
        site.shell.read_secret("root.token")
        site.shell.ok("quorate user set admin --password-file new.pw --token-file root.token")
        succeeded(site.cli(Login("admin", password), "role grant monitoring monitor"))
        (token,) = (each for each in site.cluster.admin("GET", "/v1/tokens")["tokens"] if each["user"] != "admin")
        assert 0 < token["expires_ms"] - token["created_ms"] <= 3_600_000, token
        site.wait_audited(token["user"], node=node, outcome="allowed")
        site.wait_audited("set the password", user=token["user"], outcome="allowed")
        site.shell.fails("quorate access recover --data-dir bin", "data directory")
    return "a data directory gives an audited root token for an hour"


def killed_leader(options: argparse.Namespace, folder: str, dice: Random) -> str:
    """Each leader is killed just after it has acknowledged a change. Another client adds users all the time."""
    with Site(options.binary, folder, nodes=3, settings="") as site, ThreadPoolExecutor(1) as pool:
        ann, is_done = site.add_user("ann"), threading.Event()

        def add_users() -> None:
            for number in itertools.count():
                node = dice.randrange(site.cluster.nodes)
                with contextlib.suppress(OSError):
                    site.cluster.http(site.owner, "POST", "/v1/users", {"name": f"user-{number}"}, node=node)
                if is_done.wait(0.05):
                    return

        adding = pool.submit(add_users)
        try:
            for kill in range(KILLS):
                leader = site.cluster.wait_leader()
                site.cluster.admin("PUT", f"/v1/keyspaces/default/streams/stream-{kill}", node=leader)
                site.cluster.kill(leader)
                # The node of a denial must outlive its buffer, so each denial is awaited before the next kill.
                failed(site.cli(ann, f"put key-{kill} {site.value} --timeout-ms 30000"), "quorate role grant")
                site.wait_audited(f"key-{kill}", user="ann", api="http", outcome="denied")
                site.cluster.start(leader).wait_ready()
        finally:
            is_done.set()
        adding.result()

        users = [
            user["name"] for user in site.cluster.admin("GET", "/v1/users")["users"] if user["name"].startswith("user-")
        ]
        assert users, "no user was added"
        changes = {f'add the user "{user}"' for user in users}
        changes |= {f"stream stream-{kill} in keyspace default" for kill in range(KILLS)}
        allowed = {"user": "admin", "api": "http", "outcome": "allowed"}.items()
        missing = changes - {each["resource"] for each in site.audit_log() if allowed <= each.items()}
        assert not missing, f"changes without an audit record: {sorted(missing)}"
        site.wait_audited("restart", action="gap")
    return f"all {len(changes)} changes are audited across {KILLS} kills of the leader"


PARTS: dict[str, harness.Part] = {
    "protections": protections,
    "backups": backups,
    "recover": recover,
    "killed-leader": killed_leader,
}
