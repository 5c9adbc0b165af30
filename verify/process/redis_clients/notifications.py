#!/usr/bin/env python3
"""Tests keyspace notifications, `SPUBLISH` in programs and the counts of `INFO`, beside a real Redis.

usage: notifications.py BINARY [--only PART...]
"""

import re
import subprocess
from argparse import Namespace
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from random import Random
from typing import Any

from queues import TIMING, equal  # Extends the search path for the other modules.

# isort: split
import commands
import commands_fields
import commands_queues
import commands_scripts
import commands_sketches
import harness
from differential import REDIS_8, Comparison, compare_random
from harness import programs
from harness.api_clients import exchange, key_path
from harness.cluster import APIS, Cluster, wait_until
from harness.ports import REDIS, REDIS_CLUSTER, reserve_port
from harness.relays import Relays
from harness.resp import Connection
from redis_server import RedisServer

SETTING = ("CONFIG", "SET", "notify-keyspace-events")
END = b"end of the events"


@contextmanager
def beside_redis(options: Namespace, folder: str, program: str = "redis-server") -> Iterator[list[int]]:
    with RedisServer(folder, program=program) as port, Cluster(options.binary, folder, 1) as cluster:
        yield [port, cluster.port(0, REDIS)]


def subscribed(connection: Connection, pattern: str = "__keyspace@*") -> Connection:
    equal(connection.one("PSUBSCRIBE", pattern)[0], b"psubscribe")
    return connection


def heard(subscriber: Connection, count: int) -> list[str]:
    """Returns the next events of a keyspace channel, each as its name and key."""
    messages = [subscriber.read() for _ in range(count)]
    return [(name + b" " + channel.split(b":", 1)[1]).decode() for *_, channel, name in messages]


class EventComparison(Comparison):
    """Also compares the events after each group of commands."""

    def __init__(self, ports: list[int]) -> None:
        self.subscribers: list[Connection] = []
        self.events = 0
        super().__init__(ports, 2)
        self.check([[*SETTING, "KEAn"]])
        self.subscribers = [subscribed(Connection(port), "__key*") for port in ports]

    def check(self, together: Any, *rest: Any) -> None:
        super().check(together, *rest)
        if not self.subscribers:
            return
        one, other = map(self.until_end, self.connections, self.subscribers, strict=True)
        if any("fail" in command for command in together):
            # Redis has no event for a `BITFIELD` that lengthens its string and then overflows.
            one, other = ([event for event in side if b"setbit" not in b"".join(event)] for side in (one, other))
        self.events += len(one)
        if one != other:
            self.fail([word for command in together for word in (*command, ";")], one, other)

    @staticmethod
    def until_end(connection: Connection, subscriber: Connection) -> list[Any]:
        connection.one("SET", END, 1)
        return list(iter(lambda: subscriber.read()[2:], [b"__keyevent@0__:set", END]))


def names(options: Namespace, folder: str, dice: Random) -> str:
    with beside_redis(options, folder) as ports:
        both = Comparison(ports, 2)
        for letters in ("Egx", "KEA", "E$lshzxetdg", "nK", "K", "?", ""):
            both.check([[*SETTING, letters], ["CONFIG", "GET", "notify-*"]])
        both = EventComparison(ports)
        both.check(commands_scripts.SETUP)
        both.check([["MULTI"], ["SET", "brief", 1], ["DEL", "brief"], ["EXEC"]])
        both.check([["EVAL", "redis.call('INCR', 'kept') error('after the write')", 0]], lambda *_: True)
        many = [f"{number}-{'k' * 100}" for number in range(700)]
        both.check([["MSET", *(word for key in many for word in (key, 1))], ["DEL", *many]])
        bits = [(1, commands.STRINGS), (3, commands.BITS)]
        for groups, count in (bits, 300), (commands.GROUPS, 1500), (commands_sketches.GROUPS, 100):
            compare_random(both, dice, groups, count)
        compare_random(both, dice, commands_queues.GROUPS, 1500)
        for connection, subscriber in zip(both.connections, both.subscribers, strict=True):
            connection.all([*SETTING, "Ex"], ["SELECT", 7], ["SET", "other", 1], ["PSETEX", "session", 20, 1])
            equal(subscriber.read()[2:], [b"__keyevent@7__:expired", b"session"])
    return f"{both.events} messages are those of Redis, as is an expiry in a new database"


def fields(options: Namespace, folder: str, dice: Random) -> str:
    with beside_redis(options, folder, REDIS_8) as ports:
        both = EventComparison(ports)
        for command in commands_fields.EDGES:
            both.check([command])
        for _ in range(1500):
            both.check([commands.draw(dice, [(10, commands_fields.EXPIRING), (5, commands_fields.HASHES)])])
    return f"{both.events} messages about expiring fields are those of Redis 8"


def failover(options: Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, settings=TIMING) as cluster:
        everywhere = {node: subscribed(cluster.redis(cluster.root, node)) for node in cluster.running()}

        def expect(*events: str) -> None:
            for subscriber in everywhere.values():
                equal(heard(subscriber, len(events)), list(events))

        leader = cluster.wait_leader(shard=cluster.shape.shard_of("key"))
        client = cluster.redis(cluster.root, (leader + 1) % cluster.nodes)
        equal(client.all(["SET", "unheard", 1], [*SETTING, "KA"], ["HSET", "key", "a", 1]), ["OK", "OK", 1])
        cluster.admin("PUT", key_path("key"), b"1")
        cluster.admin("DELETE", key_path("key"))
        undone = "redis.call('INCR', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1] .. ARGV[1])"
        assert "not carried out" in client.one("EVAL", undone, 1, "key", "x" * 4_000_000)
        equal(client.all(["RPUSH", "key", 1], ["PEXPIRE", "key", 300]), [1, 1])
        cluster.kill(leader)
        del everywhere[leader]
        expect("hset key", "set key", "del key", "rpush key", "expire key", "expired key")

        cluster.stop()
        cluster.start().wait_ready()
        everywhere = {node: subscribed(cluster.redis(cluster.root, node)) for node in cluster.running()}
        equal(cluster.redis(cluster.root, leader).one("SADD", "key", 1), 1)
        expect("sadd key")
    return "every node reports each committed change once, also after a failover and a restart"


def check_no_gap(subscriber: Connection, event: str) -> None:
    """The checker: the subscriber's next event is this event, or its connection ends."""
    with suppress(ConnectionError):
        equal(heard(subscriber, 1), [event])


def late_shard(options: Namespace, folder: str, _dice: Random) -> str:
    relays = Relays()
    with Cluster(options.binary, folder, settings=TIMING, relays=relays) as cluster:
        leader = cluster.wait_leader()
        client, node = cluster.redis(cluster.root, leader), (leader + 1) % cluster.nodes
        equal(client.one(*SETTING, "KA"), "OK")
        relays.split({node})
        early, other = (subscribed(cluster.redis(cluster.root, node), name) for name in ("__keyspace@*", "news"))
        equal(client.one("SET", "first", 1), "OK")
        relays.heal()
        check_no_gap(early, "set first")
        again = subscribed(cluster.redis(cluster.root, node))
        equal([client.one("SET", "second", 1), heard(again, 1)], ["OK", ["set second"]])
        equal(other.one("PING"), [b"pong", b""])
    return "a watch that begins late disconnects the subscribers of events, and no others"


def late_node(options: Namespace, folder: str, _dice: Random) -> str:
    relays = Relays()
    with Cluster(options.binary, folder, settings=TIMING, relays=relays) as cluster:
        node = cluster.wait_leader()
        majority = [other for other in cluster.running() if other != node]
        late, *timely = (subscribed(cluster.redis(cluster.root, at)) for at in (node, *majority))
        other, client = subscribed(cluster.redis(cluster.root, node), "news"), cluster.redis(cluster.root, majority[0])
        relays.split({node})
        wait_until("the majority stores the setting", lambda: client.one(*SETTING, "KA") == "OK")
        equal(client.one("INCR", "first"), 1)
        relays.heal()
        check_no_gap(late, "incrby first")
        equal(other.one("PING"), [b"pong", b""])
        for subscriber in timely:
            equal(heard(subscriber, 1), ["incrby first"])

        timely.append(subscribed(cluster.redis(cluster.root, node)))
        setters = [cluster.redis(cluster.root, at) for at in cluster.running()]
        subscribed(other, "back")
        wait_until("all links are back", lambda: all(setter.one("PUBLISH", "back", 1) for setter in setters))
        for letters in "", "K$":
            for setter in setters:
                setter.send([*SETTING, letters])
            equal([setter.read() for setter in setters], ["OK"] * len(setters))
        equal(client.one("INCR", "second"), 1)
        for subscriber in timely:
            equal(heard(subscriber, 1), ["incrby second"])
    return "only a node that has missed CONFIG SET disconnects its subscribers, and only once"


def unseen_database(options: Namespace, folder: str, _dice: Random) -> str:
    relays = Relays()
    with Cluster(options.binary, folder, settings=TIMING, relays=relays) as cluster:
        leader = cluster.wait_leader()
        client, node = cluster.redis(cluster.root, leader), (leader + 1) % cluster.nodes
        equal(client.one(*SETTING, "KA"), "OK")

        def write(database: int) -> None:
            wait_until("a write", lambda: client.all(["SELECT", database], ["SET", "first", 1]) == ["OK", "OK"])

        for database, method, path in (1, "POST", "/compact"), (2, "DELETE", ""):
            subscriber = subscribed(cluster.redis(cluster.root, node))
            relays.split({node})
            write(database)
            cluster.admin(method, f"/v1/keyspaces/redis-{database}{path}", {"revision": 1} if path else None, leader)
            relays.heal()
            check_no_gap(subscriber, "set first")
        # Other keyspaces disturb nobody. After a deletion, a new database's revisions begin far above 1.
        subscriber = subscribed(cluster.redis(cluster.root, leader))
        cluster.create_keyspace("other")
        cluster.admin("DELETE", "/v1/keyspaces/other", node=leader)
        write(3)
        equal(heard(subscriber, 1), ["set first"])
    return "a node that learns of a database after its compaction or deletion disconnects its subscribers"


def cluster_port(options: Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, apis=(*APIS, REDIS_CLUSTER), databases=["jobs"], settings=TIMING) as cluster:
        cluster.create_keyspace("jobs", {"shards": 6, "hash": "slots"})
        client, nodes = cluster.redis(cluster.root), cluster.running()
        equal(client.one(*SETTING, "KE$"), "OK")

        def named(name: str, node: int) -> Connection:
            connection = cluster.redis(cluster.root, node, at_cluster_port=True)
            wait_until("all masters are known", lambda: len(connection.one("CLUSTER", "SHARDS")) == len(nodes))
            equal(connection.one("CLIENT", "SETNAME", name), "OK")
            return subscribed(connection, "__keye*")

        # Equal subscriptions at other masters and at the plain port take no event from a client.
        singles = [named(f"single-{node}", node) for node in nodes] + [named("", node) for node in nodes[:2]]
        at_all = [named("everywhere", node) for node in nodes]
        plain = [subscribed(cluster.redis(cluster.root, node), "__keye*") for node in nodes]
        keys = [f"key-{number}" for number in range(30)]

        def waiting_keys(subscriber: Connection) -> list[str]:
            # The reply follows the waiting messages.
            subscriber.send(["UNSUBSCRIBE", "none"])
            return [message[3].decode() for message in iter(subscriber.read, [b"unsubscribe", b"none", 1])]

        def has_no_repetition() -> bool:
            client.all(*(["SET", key, 1] for key in keys))
            for witness in plain:
                heard(witness, len(keys))
            for single in singles:
                equal(sorted(waiting_keys(single)), sorted(keys))
            found = [key for subscriber in at_all for key in waiting_keys(subscriber)]
            equal(set(found), set(keys))
            return len(found) == len(keys)

        wait_until("the leaders of the new keyspace have settled", has_no_repetition, every=0.5)
        cluster.cli("keyspace", "reshard", "jobs", "--shards", "2")
        equal(singles[0].file.read(), b"")
        at_one = subscribed(cluster.redis(cluster.root, cluster.entry_node, at_cluster_port=True))
        equal([client.one("INCR", "after"), heard(at_one, 1)], [1, ["incrby after"]])
    return "subscribers at one master and at all masters get each event once; a reshard disconnects them"


def traefik(options: Namespace, folder: str, _dice: Random) -> str:
    programs.need("traefik")
    with Cluster(options.binary, folder, settings=TIMING) as cluster:
        leader, port = cluster.wait_leader(), reserve_port()
        node = max(node for node in cluster.running() if node != leader)
        client = cluster.redis(cluster.root, node)
        flags = ["global.checkNewVersion=false", "global.sendAnonymousUsage=false", "ping.manualRouting=true"]
        flags += [f"entryPoints.web.address=127.0.0.1:{port}", "providers.providersThrottleDuration=10ms"]
        flags += [f"providers.redis.endpoints={cluster.address(node, REDIS)}", "providers.redis.rootKey={edge}"]
        flags += [f"providers.redis.password={cluster.root.token}"] if cluster.root else []

        def add(name: str) -> bool:
            router = f"{{edge}}/http/routers/{name}"
            return (
                client.one("MSET", f"{router}/rule", f"Path(`/{name}`)", f"{router}/service", "ping@internal") == "OK"
            )

        def status(name: str) -> int | None:
            try:
                return exchange(("127.0.0.1", port), "GET", f"/{name}", None, {}).status
            except OSError:
                return None

        assert add("old")
        with open(f"{folder}/traefik.log", "w") as log:
            proxy = subprocess.Popen(["traefik", *(f"--{flag}" for flag in flags)], stdout=log, stderr=log)
        try:
            wait_until("Traefik has started", lambda: status("old") == 200 and client.one("PUBSUB", "NUMPAT"))
            cluster.kill(leader)
            wait_until("a new leader accepts the route", lambda: add("new"))
            wait_until("Traefik adds the route", lambda: status("new") == 200)
            equal(client.one("DEL", *client.one("KEYS", "*/old/*")), 2)
            wait_until("Traefik removes the route", lambda: status("old") == 404)
        finally:
            proxy.kill()
            proxy.wait()
    return "Traefik adds and removes routes after a failover"


def permissions(options: Namespace, folder: str, _dice: Random) -> str:
    with Cluster(options.binary, folder, 1, users="enforced") as cluster:
        root, login = cluster.redis(cluster.root), cluster.add_user("ann")
        equal(root.one("ACL", "SETUSER", "ann", "on", "~shop/*", "&__key*", "+@all"), "OK")
        ann = cluster.redis(login)
        assert ann.one(*SETTING, "KA").startswith("NOPERM")
        equal([root.one(*SETTING, "KA"), ann.one(*SETTING, "AK")], ["OK", "OK"])
        assert "omit the class m" in root.one(*SETTING, "Km")
        subscribed(ann)
        root.all(["SET", "secret", 1], ["SET", "shop/a", 1])
        equal(heard(ann, 1), ["set shop/a"])
    return "only an operator changes the setting, and a subscriber hears only of readable keys"


def sharded_channels(options: Namespace, folder: str, _dice: Random) -> str:
    def exercise(client: Connection, subscriber: Connection) -> None:
        subscriber.all(["SSUBSCRIBE", "news"], ["SUBSCRIBE", "news"])
        script = "redis.call('SET', KEYS[1], 1) return redis.call('SPUBLISH', 'news', 'a')"
        equal(client.one("EVAL", script, 1, "n"), 1)
        equal(client.all(["MULTI"], ["INCR", "n"], ["SPUBLISH", "news", "b"], ["EXEC"])[-1], [2, 1])
        equal(client.all(["MULTI"], ["SPUBLISH", "news", "c"], ["EXEC"])[-1], [1])
        for text in b"a", b"b", b"c":
            equal(subscriber.read(), [b"smessage", b"news", text])
        assert "read-only scripts" in client.one("EVAL_RO", "return redis.call('SPUBLISH', 'news', 1)", 0)

    with RedisServer(folder) as port, Cluster(options.binary, folder, settings=TIMING) as cluster:
        exercise(Connection(port), Connection(port))
        leader = cluster.wait_leader(shard=cluster.shape.shard_of("n"))
        exercise(*(cluster.redis(cluster.root, (leader + step) % cluster.nodes) for step in (1, 2)))
    return "scripts and transactions reach the sharded subscribers of another node"


def counts(options: Namespace, folder: str, _dice: Random) -> str:
    fields = rb"keyspace_\w+|expired_keys|total_error_replies|errorstat_\w+|pubsub_patterns|tracking_clients"
    fields += rb"|cmdstat_(?:[mh]?get|set|incr|exec)"

    def after_commands(port: int) -> list[bytes]:
        client, subscriber = Connection(port), subscribed(Connection(port))
        client.all([*SETTING, "Kx"], ["PSETEX", "brief", 1, 1])
        heard(subscriber, 1)
        lines = "SET a x,GET a,GET b,MGET a b c,HGET a f,INCR a,MULTI,GET a,EXEC,GETDEL a,CLIENT TRACKING ON,GET"
        client.all(*(line.split() for line in lines.split(",")), ["EVAL", "return redis.call('EXISTS', 'a')", 0])
        client.all(["SELECT", 3], ["GET", "a"])
        info = re.sub(rb"usec\w*=[\d.]+,", b"", client.one("INFO", "ALL"))
        return sorted(re.findall(rb"(?m)^(?:%s):\S+" % fields, info))

    with beside_redis(options, folder) as ports:
        expected, found = map(after_commands, ports)
        equal(found, expected)
    return f"{len(found)} fields of INFO are those of Redis"


if __name__ == "__main__":
    gaps = (late_shard, late_node, unseen_database)
    checks = (names, fields, failover, *gaps, cluster_port, traefik, permissions, sharded_channels, counts)
    parts = {check.__name__.replace("_", "-"): check for check in checks}
    small_only = ("names", "fields", "late-shard", "late-node", "unseen-database", "permissions", "counts")
    harness.main_of_parts("notifications", __doc__, parts, small_only=small_only)
