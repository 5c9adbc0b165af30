"""Parts of backups.py: a restore names its changes, chooses among clusters, and continues in several shards."""

import argparse
import json
import secrets
import signal
from pathlib import Path
from random import Random

import harness
from backup_cluster import BackupSite, relay_to
from harness.cluster import wait_until
from parts import WAIT_S, equal


def changes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "old") as old:
        old.enforce_users()
        cli, ann = old.cli, old.cluster.add_user("ann")
        old.cluster.create_keyspace("narrow", {"shards": 2})
        for line in "stream create orders", "backup all.qbk", "user remove ann":
            cli.run(line)
        bea = old.cluster.add_user("bea")
        cli.run("token create --user admin")
        cli.run("stream alter orders --partitions 3")

        def logins() -> list[int]:
            return [old.cluster.http(login, "GET", "/v1/whoami").status for login in (ann, bea)]

        stream = "stream orders of keyspace default gets the backup's contract: partitions: 3 -> 1"
        equal((cli.json("restore all.qbk --replace --keep-users")["changes"], logins()), ([stream], [401, 200]))
        equal((cli.json("restore all.qbk --replace")["changes"], logins()), ([], [401, 200]))
        users = ['the user "ann" was added', 'the user "bea" was removed', 'the user "admin" was changed: tokens']
        restored = cli.json("restore all.qbk --replace --replace-users")
        equal((restored["changes"], logins()), (users, [200, 401]))
        assert "quorate access recover" in "".join(restored["notes"]), restored
        equal(cli.json("restore all.qbk --replace")["changes"], [])
        shards = old.create_sharded("wide", 4)
        cli.fails("restore all.qbk --keyspace narrow --as wide", f"shards: {shards} -> 2", code=0)
    return "changes to users and contracts are named; only --replace-users changes the users"


def lost_access(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The backup of a cluster with users goes to clusters without users."""
    with BackupSite(options.binary, folder, "old") as old:
        old.enforce_users()
        cli = old.cli
        cli.run("stream create orders")
        for line in "keyspace protect default", "stream protect orders", "backup one.qbk --keyspace default":
            cli.run(line)
        cli.run("backup all.qbk")

    with BackupSite(options.binary, folder, "new") as new:
        for line in "restore one.qbk", "restore all.qbk --replace --keep-users":
            lost = "default loses its access control", "keyspace protect default", "stream protect orders"
            new.cli.fails(line, *lost, code=0)
        said = "".join(new.cli.json("restore all.qbk --replace")["changes"])
        assert "now enforced" in said and "now protected" in said and "loses" not in said, said
    with BackupSite(options.binary, folder, "fresh") as fresh:
        said = fresh.cli.run("restore all.qbk")[1]
        assert "now enforced" in said and "loses" not in said, said
    return "the loss and the return of access control and protections are named"


def own_schemes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        site.etcdctl("user", "add", f"root:{secrets.token_hex(8)}")
        site.etcdctl("user", "grant-role", "root", "root")
        site.cluster.admin("PUT", "/v1/kafka/users/app", {"password": secrets.token_hex(8)})
        site.cli.run("backup all.qbk")
        site.cluster.admin("PUT", "/v1/kafka/users/app", {"password": secrets.token_hex(8)})
        site.etcdctl("auth", "enable")
        equal(site.cli.json("restore all.qbk --replace")["changes"], [])
        said = "authentication is now disabled", 'Kafka user "app" was changed: password'
        site.cli.fails("restore all.qbk --replace --replace-users", *said, code=0)
    return "changes to the own users of the etcd and Kafka APIs are named"


def origins(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "first") as first:
        first.cli.run("put day monday")
        whole, own = (
            first.cli.json("backup --to vault")["repository"]["id"],
            first.cluster.admin("GET", "/v1/status")["cluster"],
        )
        first.enforce_users()
        first.cluster.create_keyspace("team")
        member = first.cluster.add_user("member", [{"action": "admin", "keyspace": "team"}])
        first.cli.using(QUORATE_TOKEN_FILE=first.cluster.token_file(member)).run("backup --to vault --partial")
        with BackupSite(options.binary, folder, "second") as second:
            second.cli.run("backup --to vault")
            second.cli.fails("restore --from vault --replace", "several clusters", code=0)
        cli = first.cli
        equal(cli.json("repository prune vault --keep-last 1")["removed"], [])
        cli.fails("repository prune vault --keep-last 1", f"{whole} stays, since the rules apply separately", code=0)
        cli.fails("restore --from vault --replace", "--cluster", code=2)
        cli.run("put day tuesday")
        cli.fails(f"restore --from vault --replace --cluster {own}", whole, code=0)
        equal(cli.run("get day")[0], "monday")
    return "neither a partial backup nor another cluster's backup takes the place of a whole backup"


def resumed_shards(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The user may not delete the keyspace, so `--replace` only empties it."""
    with BackupSite(options.binary, folder, "cluster") as site:
        cli, link = site.cli, relay_to(site.cluster.http_address(site.node))
        shards = site.create_sharded("wide", 4)
        wide = site.client().keyspace("wide")

        def put_all(name: str) -> dict[str, bytes]:
            keys = [f"{name}/{number}" for number in range(24)]
            for key in keys:
                wide.put(key, "first", idempotency_key=key)
            return dict.fromkeys(keys, b"first")

        for key in put_all("saved"):
            wide.put(key, "second")
        saved = site.keys("wide")
        cli.run("backup wide.qbk --keyspace wide")
        owner = site.cluster.add_user("owner", [{"action": "admin", "keyspace": "wide"}])
        cli = cli.using(QUORATE_TOKEN_FILE=site.cluster.token_file(owner))
        slow, link.delay_s = cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}"), 0.2
        for again in "", "--replace":
            later = put_all("later")
            with slow.started("restore wide.qbk --replace") as restore:
                wait_until("the keyspace is empty", lambda: restore.poll() or not list(wide.scan("")), WAIT_S)
                assert restore.poll() is None, restore.communicate()[1]
                wait_until("the first shard is back", lambda: list(wide.scan("")), WAIT_S)
            assert len(site.keys("wide")) < len(saved), "the restore was not interrupted"
            cli.run(f"restore wide.qbk {again}")
            put_all("saved")
            equal(site.keys("wide"), saved)
            put_all("later")
            equal(site.keys("wide"), saved | later)
    return f"a killed restore of {shards} shards continues, and retries repeat only the writes that it has removed"


def partly_undone(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        cli, cluster, path = site.cli, site.cluster, "/v1/keyspaces/default"

        def send(key: str, method: str, route: str, body: object = None) -> int:
            return cluster.http(cluster.root, method, f"{path}/{route}", body, {"Idempotency-Key": key}).status

        def order(key: str, *streams: str, has_put: bool = True) -> int:
            puts = [{"put": {"key": key, "value": "paid"}}] if has_put else []
            appends = [{"append": {"stream": name, "value": key}} for name in streams]
            return send(key, "POST", "txn", {"then": puts + appends})

        def contradicted() -> set[int]:
            return {
                order("half", "kept"),
                order("both", "kept", "saved", has_put=False),
                order("reversed", "saved", "kept"),
                send("revoke", "DELETE", f"leases/{lease}"),
                send("drop", "DELETE", "streams/dropped"),
            }

        def others() -> set[int]:
            return {order("early", "saved"), order("undone", "saved"), order("whole", "kept", has_put=False)}

        lease = cluster.admin("POST", f"{path}/leases", {"ttl_ms": 3_600_000})["id"]
        for name in "saved", "dropped":
            cli.run(f"stream create {name}")
        order("early", "saved")
        cli.run("backup one.qbk --keyspace default")
        cli.run("stream create kept")
        equal((contradicted(), others()), ({200}, {200}))
        kept = site.records("kept")
        cli.run("restore one.qbk --replace")
        equal((contradicted(), others()), ({422}, {200}))
        cli.run("keyspace reshard default --shards 2")
        equal((contradicted(), site.records("kept")), ({422}, kept))
        equal((list(site.keys()), site.records("saved")), (["early", "undone"], [b"early", b"undone"]))
    return "no retry confirms a request that a restore has partly undone, also after a reshard"


def undone_at_followers(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster", nodes=3) as site:
        cli, cluster, file = site.cli, site.cluster, Path(folder, "order.json")
        order = {"then": [{"put": {"key": "order", "value": "paid"}}, {"append": {"stream": "kept", "value": "v"}}]}
        file.write_text(json.dumps(order))
        line = f"txn {file.name} --idempotency-key order"
        for step in "backup one.qbk --keyspace default", "stream create kept", line, "restore one.qbk --replace":
            cli.run(step)
        for node in range(cluster.nodes):
            path, headers = "/v1/keyspaces/default/txn", {"Idempotency-Key": "order"}
            refusal = cluster.http(cluster.root, "POST", path, order, headers, node=node).json()
            equal((refusal["code"], refusal["applied"]), ("IDEMPOTENCY_KEY_REUSED", "unknown"))
            assert "under a new idempotency key" in refusal["next_step"], refusal
        cli.fails(line, "may have undone", "under a new idempotency key")
    return "every node refuses a partly undone request at once, and advises no further repetition"


def unspread(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        cli, cluster = site.cli, site.cluster

        def send(spread: str, single: str, partition: int) -> int:
            """The shard of the first record decides, and only shard 0 knows the second stream."""
            places = (spread, partition), (single, 0)
            body = {"then": [{"append": {"stream": name, "partition": at, "value": "v"}} for name, at in places]}
            headers = {"Idempotency-Key": f"{spread}-{partition}"}
            return cluster.http(cluster.root, "POST", "/v1/keyspaces/pair/txn", body, headers).status

        def send_all() -> list[int]:
            return [send(*names, at) for names in (("saved", "kept-single"), ("kept", "saved-single")) for at in (0, 1)]

        def create(name: str) -> None:
            cli.run(f"stream create {name} --keyspace pair --partitions 2")
            cli.run(f"stream create {name}-single --keyspace pair --spread=false")

        cluster.create_keyspace("pair", {"shards": 2})
        create("saved")
        cli.run("backup one.qbk --keyspace pair")
        create("kept")
        equal(send_all(), [200] * 4)
        cli.run("restore one.qbk --replace")
        equal(send_all(), [422] * 4)
    return "no shard repeats or confirms a partly undone append to a stream that only shard 0 has"


def expiring(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The time of a lease of shard 0 ends long before a slow restore reaches the last shard."""
    with BackupSite(options.binary, folder, "cluster") as site:
        cluster, link = site.cluster, relay_to(site.cluster.http_address(site.node))
        shards, path = site.create_sharded("wide", 6), "/v1/keyspaces/wide"
        lease = cluster.admin("POST", f"{path}/leases", {"ttl_ms": 8_000, "id": f"{shards:x}"})["id"]
        puts = [{"put": {"key": f"key-{number}", "value": "", "lease": lease}} for number in range(48)]
        cluster.admin("POST", f"{path}/txn", {"then": puts})
        site.cli.run("backup wide.qbk --keyspace wide")
        slow, link.delay_s = site.cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}"), 0.3
        counts = [0]

        def has_shrunk() -> bool:
            page = cluster.http(cluster.root, "GET", "/v1/keyspaces/copy/keys").json()
            counts.append(len(page["items"]) if "items" in page else counts[-1])
            return counts[-1] < counts[-2]

        with slow.started("restore wide.qbk --keyspace wide --as copy") as restore:
            wait_until("the lease ends", has_shrunk, 3 * WAIT_S, 0.2)
            equal((counts[-2:], restore.wait(WAIT_S)), ([len(puts), 0], 0))
    return "a lease that expires during a restore loses all its keys at once"


def emptying(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with BackupSite(options.binary, folder, "cluster") as site:
        cli, link = site.cli, relay_to(site.cluster.http_address(site.node))
        cli.run("put saved yes")
        cli.run("backup one.qbk --keyspace default")
        if site.cluster.etcd_keyspace != "default":
            # The configuration does not name the keyspace, so only a newer stream prevents its deletion.
            cli.run("stream create newer")
        keyspace, link.delay_s = site.client().keyspace("default"), 0.15
        slow = cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}")
        for stop in signal.SIGINT, signal.SIGTERM:
            site.put_all({f"later/{batch:02}/{number}": "x" for batch in range(45) for number in range(100)})
            with slow.started("restore one.qbk --replace") as restore:
                wait_until("the second page", lambda: restore.poll() or not list(keyspace.scan("later/10/")), WAIT_S)
                assert restore.poll() is None, restore.communicate()[1]
                restore.send_signal(stop)
                said = restore.communicate(timeout=WAIT_S)[1]
            equal(restore.returncode, 1)
            for words in "deleting all keys of keyspace default", "has lost at least", "run the same command again":
                assert words in said, said
            cli.run("restore one.qbk --replace")
            equal(site.keys("default"), {"saved": b"yes"})
        # One transaction cannot delete these values.
        for number in range(34):
            keyspace.put(f"large/{number}", "x" * 2**20)
        cli.run("restore one.qbk --replace")
        equal(list(site.keys("default")), ["saved"])
    return "a restore announces its deletions, reports them after a signal, and continues"


def distant(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """The nodes refuse to delete `default`, and to create it with another contract. The restore needs both refusals."""
    with BackupSite(options.binary, folder, "cluster") as site:
        cli, link = site.cli, relay_to(site.cluster.http_address(site.node))
        site.cluster.create_keyspace("other")
        for line in "put saved yes", "backup all.qbk", "put later x --keyspace other":
            cli.run(line)
        cli.run("put later x")
        cli.run("keyspace alter default --history-ttl-s 2h")
        link.delay_s = 0.3
        cli.using(QUORATE_ENDPOINTS=f"http://127.0.0.1:{link.port}").run("restore all.qbk --replace")
        equal((site.keys(), site.keys("other")), ({"saved": b"yes"}, {}))
    return "--replace works at a round trip of 600 ms"


PARTS: dict[str, harness.Part] = {
    "changes": changes,
    "lost-access": lost_access,
    "own-schemes": own_schemes,
    "partly-undone": partly_undone,
    "undone-at-followers": undone_at_followers,
    "unspread": unspread,
    "expiring": expiring,
    "emptying": emptying,
    "distant": distant,
    "origins": origins,
    "resumed-shards": resumed_shards,
}
