#!/usr/bin/env python3
"""Rules that hold at every API: the audit log is complete, a change touches only what it names, and a user's limit
counts merged requests too.
"""

import argparse
import struct
import time
from contextlib import closing
from random import Random

from fixture import Login, with_users  # Extends the search path for the other modules.

# isort: split
import harness
from harness.api_clients import b64, kafka_bytes, kafka_fields
from harness.cluster import wait_until
from kafka_rows import METADATA, NULL, first_error, in_topic, message_set, partition_leader
from permissions import STREAM

SHOP = [{"action": action, "keyspace": "default", "prefix": "shop/"} for action in ("read", "write")]
EVERYTHING = [{"action": action, "keyspace": "default"} for action in ("read", "write")]
ALL_KEYS = {"key": b64("\0"), "range_end": b64("\0")}
PRODUCE = 0
REQUESTS, REQUESTS_PER_S, BURST_S = 30, 20, 0.2


def audit(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_users(options.binary, folder) as cluster:
        node = cluster.entry_node

        def has_record(resource: str, **fields: object) -> bool:
            records = [each["event"] for each in cluster.admin("GET", "/v1/audit")["records"]]
            return any(resource in each["resource"] and fields.items() <= each.items() for each in records)

        def wait_denied(resource: str, **fields: object) -> None:
            wait_until(f"the denial of {resource} {fields}", lambda: has_record(resource, outcome="denied", **fields))

        for command in "FLUSHALL", "FLUSHDB":
            with closing(cluster.redis(cluster.add_user(command, EVERYTHING), node)) as redis:
                assert redis.one(command) == "OK"
            assert has_record("keyspace default", action="delete all keys", user=command)
        assert cluster.etcd(cluster.root, "kv/deleterange", ALL_KEYS, node).status == 200
        assert has_record(f"keyspace {cluster.etcd_keyspace}", action="delete all keys", api="etcd")

        ann = cluster.add_user("ann", SHOP)
        with closing(cluster.redis(ann, node)) as redis, harness.check("undeclared-keys"):
            reply = redis.one("EVAL", "redis.pcall('GET', 'bank/a') return redis.call('INCR', 'shop/n')", 0)
            assert reply == 1, reply
            wait_denied('read on the key "bank/a" in the keyspace "default"', user="ann", action="script")
        with closing(cluster.kafka(ann, node)) as kafka:
            kafka.ask(METADATA, 0, kafka_fields(["bank.a", "bank.b"]))
        assert cluster.http(None, "POST", "/v1/users", headers={"Origin": "http://other.example"}).status == 403
        for topic in "bank.a", "bank.b":
            wait_denied(topic, user="ann", api="kafka")
        wait_denied("", user=None, api="http")
    return "deletions of all keys, caught denials of scripts, and each denied topic have records"


def changes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_users(options.binary, folder) as cluster, closing(cluster.redis(cluster.root)) as redis:
        # etcd's API manages the users and roles of its own keyspace.
        owner = cluster.etcd_keyspace
        cluster.admin("POST", "/v1/users", {"name": "ann", "owner": owner, "password": "first", "scram": True})

        def check_password(old: str, new: str) -> None:
            assert cluster.admin("GET", "/v1/users/ann")["scram"], f"the password {new} has removed SCRAM"
            cluster.kafka(Login("ann", new), cluster.entry_node).close()
            # PLAIN also tries the SCRAM verifiers.
            with closing(cluster.kafka(None)) as kafka:
                kafka.ask(17, 1, kafka_fields("PLAIN"))
                assert first_error(kafka.ask(36, 0, kafka_bytes(f"\0ann\0{old}".encode())), "!", compact=False)

        cluster.admin("PATCH", "/v1/users/ann", {"password": "by-http"})
        check_password("first", "by-http")
        assert redis.one("ACL", "SETUSER", "ann", ">by-redis") == "OK"
        check_password("by-http", "by-redis")
        assert cluster.etcd(cluster.root, "auth/user/changepw", {"name": "ann", "password": "by-etcd"}).status == 200
        hashed = {"name": "ann", "hashedPassword": b64("$2a$10$" + "." * 53)}
        assert b"SCRAM" in cluster.etcd(cluster.root, "auth/user/changepw", hashed).body
        check_password("by-redis", "by-etcd")

        cluster.admin("PATCH", "/v1/roles/readers", {"owner": owner, "grant": [{"action": "read", "keyspace": owner}]})
        assert cluster.etcd(cluster.root, "auth/role/revoke", {"role": "readers", **ALL_KEYS}).status == 200
        grants = cluster.admin("GET", "/v1/roles/readers")["grants"]
        assert {grant["kind"] for grant in grants} == {"streams", "groups", "transactions"}, grants

        # A declared group holds back the stream's retention, so a reader's take must not declare one.
        reader = cluster.add_user("reader", [{"action": "read", "keyspace": "default"}])
        log, work = "/v1/keyspaces/default/streams/log", "/v1/keyspaces/default/groups/try/work"
        cluster.admin("PUT", log)
        assert cluster.http(reader, "POST", work, {"streams": ["log"], "max": 1}).status == 403
        assert cluster.admin("GET", log)["contract"]["groups"] == []
        cluster.admin("PATCH", log, {"groups": ["try"]})
        assert cluster.http(reader, "POST", work, {"streams": ["log"], "max": 1}).status == 200
    return "a new password keeps SCRAM at every API, and a revocation of keys keeps the streams"


def limits(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    def check_duration(what: str, began: float) -> None:
        seconds = time.monotonic() - began
        assert seconds >= REQUESTS / REQUESTS_PER_S - BURST_S, f"{what} took only {seconds:.2f} s"

    with with_users(options.binary, folder) as cluster:
        cluster.admin("PUT", f"/v1/keyspaces/default/streams/{STREAM}")
        ann = cluster.add_user("ann", EVERYTHING, limits={"requests_per_s": REQUESTS_PER_S})
        increments = [("INCR", "n")] * REQUESTS
        with closing(cluster.redis(ann, cluster.entry_node)) as redis:
            began = time.monotonic()
            assert redis.all(*increments)[-1] == REQUESTS
            check_duration("a pipeline", began)
            began = time.monotonic()
            assert redis.all(["MULTI"], *increments, ["EXEC"])[-1][-1] == 2 * REQUESTS
            check_duration("a transaction", began)
        produce = struct.pack(">hh", PRODUCE, 0) + kafka_fields(1, "access", NULL, 5000, in_topic(message_set()))
        with closing(cluster.kafka(ann, partition_leader(cluster))) as kafka:
            began = time.monotonic()
            kafka.socket.sendall(kafka_bytes(produce) * REQUESTS)
            for _ in range(REQUESTS):
                assert not first_error(kafka.file.read(int.from_bytes(kafka.file.read(4))), "4[s[4!", compact=False)
            check_duration("a pipeline of Produce requests", began)
    return "pipelines and transactions succeed at the user's rate"


if __name__ == "__main__":
    harness.main_of_parts("rules", __doc__, {"audit": audit, "changes": changes, "limits": limits})
