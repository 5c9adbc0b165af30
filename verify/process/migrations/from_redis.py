"""Migrates from Redis servers with losses, short replies, tight limits and new features. redis-py compares both sides.

The part `seeded` draws the release, its settings, its data and the interruptions.
"""

import contextlib
import json
import shutil
import subprocess
import sys
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import redis

import harness
from harness.cluster import Cluster, wait_until
from harness.ports import REDIS, reserve_port
from interruptions import Interruption
from redis_sides import DATABASES, EXPIRY_STEP_S, Server, Target, client, partial_if_released, short_info

OLD, NEW, VALKEY = "redis-server-6.2", "redis-server-8.8", "valkey-server-9.1"
# A request to Quorate after the first reads of keys. No request to Redis runs beside it.
LISTS_COPIES = b"\r\nADD\r\n"


def program(options: Namespace, release: str) -> str:
    path = Path(options.releases, release, "bin/redis-server")
    if not path.exists():
        raise harness.NotRun(f"{path} is missing; `.ci/run migrations` installs it")
    return str(path)


@contextlib.contextmanager
def started(options: Namespace, folder: str, *settings: str) -> Iterator[tuple[Server, Target]]:
    with (
        Server(program(options, NEW), folder, *settings) as source,
        Cluster(options.binary, f"{folder}/quorate", 1) as cluster,
    ):
        yield source, Target(options.binary, cluster.port(0, REDIS))


def restarts(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as (source, target):
        source.run("MSET old 1 other 1, RPUSH jobs a, EXPIRE other 9000, SAVE")
        for unsaved in "SET only 1", "RPUSH jobs b", "DEL other, SET only 1", "PERSIST other":
            source.run(unsaved)
            target.migrate(source.port).expect()
            source.crash()
            target.migrate(source.port, "--prefix=old").expect()
            target.check_undo(lambda: target.migrate(source.port), source, keys=1)
        source.run("DEL other, SET only 1")
        target.migrate(source.port).expect()
        crash = Interruption(lambda _: source.crash(), LISTS_COPIES)
        target.migrate(source.port, interruption=crash).expect(1, "has restarted")
        assert target.client.exists("only")
    with started(options, f"{folder}/log", "--appendonly yes") as (source, target):
        source.run("MSET only 1 heartbeat 1")
        target.migrate(source.port).expect()
        shutil.rmtree(source.folder / "appendonlydir")
        source.crash()
        source.run("SET heartbeat 1")
        # Not even root can create a file in this directory.
        target.check_undo(lambda: target.migrate(source.port, cwd="/proc"), source, keys=1)
    with started(options, f"{folder}/empty") as (source, target):
        source.run("MSET only 1 heartbeat 1")
        target.migrate(source.port).expect()
        source.crash()
        source.run("SET heartbeat 1")
        target.client.set("foreign", 1)
        target.migrate(source.port).expect_refusal()
        run = target.migrate(source.port, "--trust-source").expect(1, "kept 1 keys")
        assert sorted(target.client.keys()) == [b"foreign", b"heartbeat"]
        run.undo(1)
        assert target.client.exists("only")
    return "an old snapshot, a lost log and a crash during the run lose no copy"


def orderly_changes(options: Namespace, folder: str, _dice: Random) -> str:
    for has_log in "yes", "no":
        with started(options, f"{folder}/{has_log}", f"--appendonly {has_log}") as (source, target):
            source.run("MSET a 1 b 1 c 1")
            target.migrate(source.port).expect()
            source.run("DEL a")
            assert not target.migrate(source.port).expect().warnings
            source.run("DEL b, INCR c")
            source.restart()
            target.check_undo(lambda: target.migrate(source.port), source, keys=2)
    buses = reserve_port(), reserve_port()
    settings = [f"--cluster-enabled yes --cluster-port {bus}" for bus in buses]
    with (
        started(options, folder, settings[0]) as (stays, target),
        Server(program(options, NEW), folder, settings[1]) as leaves,
    ):
        leaves.run("CLUSTER ADDSLOTS 0")
        stays.run(f"CLUSTER ADDSLOTSRANGE 1 16383, CLUSTER MEET 127.0.0.1 {leaves.port} {buses[1]}")
        await_cluster([stays, leaves])
        stays.run("SET a 1, SET b 1")
        target.migrate(stays.port).expect()
        for server in leaves, stays:
            server.run(f"CLUSTER SETSLOT 0 NODE {stays.client.cluster('MYID').decode()}")
        stays.run("DEL a")
        target.check_undo(lambda: target.migrate(stays.port), stays, keys=1)
    return "a restart and a cluster with fewer masters need no flag"


def evictions(options: Namespace, folder: str, dice: Random) -> str:
    with started(options, folder, "--maxmemory-policy allkeys-random") as (source, target):
        for _ in range(60):
            offer([source], dice.choice(DATABASES), draw_commands(dice))
        keys = target.migrate(source.port, *partial_if_released(source)).expect().events[-1]["keys"]
        source.client.config_set("maxmemory", 1)
        wait_until("the evictions", lambda: not source.client.info("keyspace"))
        source.client.config_set("maxmemory", 0)
        target.check_undo(lambda: target.migrate(source.port), source, keys=keys)
    return f"{keys} evicted keys of drawn types come back"


def failovers(options: Namespace, folder: str, _dice: Random) -> str:
    def catch_up(replica: Server) -> None:
        offset = primary.client.info()["master_repl_offset"]
        wait_until("the replica", lambda: replica.client.info()["slave_repl_offset"] >= offset)

    with (
        started(options, folder) as (primary, target),
        Server(program(options, NEW), folder, f"--replicaof 127.0.0.1 {primary.port}") as current,
        Server(program(options, NEW), folder, f"--replicaof 127.0.0.1 {primary.port}") as lagging,
    ):
        for replica in current, lagging:
            wait_until("the link", lambda: replica.client.info()["master_link_status"] == "up")
        primary.run("MSET old 1 done 1")
        catch_up(lagging)
        lagging.run("REPLICAOF NO ONE")
        primary.run("SET only 1")
        target.migrate(primary.port).expect()
        target.check_undo(lambda: target.migrate(lagging.port), lagging, keys=1)
        catch_up(current)
        current.run("REPLICAOF NO ONE, DEL done, SET new 1")
        target.migrate(current.port).expect()
        target.check_equal(current)
        target.check_undo(lambda: target.migrate(primary.port), primary, keys=1)
    return "a lagging replica and a deposed primary lose no copy"


def short_replies(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder, "--databases 40") as (source, target), short_info(source.port) as port:
        source.run("HSET hash f 1, HEXPIRE hash 9000 FIELDS 1 f, ACL SETUSER ann")
        source.client.function_load("#!lua name=library\nredis.register_function('f', function() end)")
        client(source.port, 15).set("last", 1)
        warnings = target.migrate(port).expect().warnings
        assert all(word in warnings for word in ('"products"', "users")), warnings
        assert target.client.hpexpiretime("hash", "f") == source.client.hpexpiretime("hash", "f") != [-1]
        assert target.client.fcall("f", 0) is None
        target.check_equal(source)
        client(source.port, 39).set("beyond", 1)
        events = target.migrate(port).expect(1, "left out").events
        assert [event["database"] for event in events if event["event"] == "left_out"] == [39]
        target.migrate(source.port, "--prefix=last").expect()
        source.run("DEL hash")
        target.migrate(port, "--prefix=hash", "--delete-surplus").expect().undo(1)
        assert target.client.exists("hash")
    return "an empty INFO hides no database, function, index or expiry"


def limited_users(options: Namespace, folder: str, _dice: Random) -> str:
    with (
        Server(program(options, NEW), folder, "--rename-command SELECT hidden") as source,
        Cluster(options.binary, f"{folder}/quorate", 1, users="enforced") as cluster,
    ):
        cluster.cli("role", "grant", "app", "read,write", "--keyspace", "default", "--prefix", "app:")
        cluster.cli("user", "add", "ann", "--role", "app")
        token = json.loads(cluster.cli("token", "create", "--user", "ann", "--json"))["secret"]
        target, flags = (
            Target(options.binary, cluster.port(0, REDIS)),
            ["--prefix=app:", f"--to-redis-password={token}"],
        )
        target.client = redis.Redis("127.0.0.1", target.port, password=token, protocol=2)
        source.run("SET app:job 1, ACL SETUSER default -@all resetkeys ~app:* +@read +info +time +ping +del +set")
        target.migrate(source.port, *flags).expect()
        assert target.client.exists("app:job")
        # Now neither side's INFO lists the database.
        source.run("DEL app:job")
        target.migrate(source.port, *flags).expect()
        assert not target.client.exists("app:job")
        source.run("SET app:job 1")
        target.client.set("app:job", "foreign")
        target.migrate(source.port, *flags).expect().undo(1, REDISCLI_AUTH=token)
        assert target.client.get("app:job") == b"foreign"
    return "users of one prefix suffice, also without SELECT"


def new_features(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as (source, target):
        source.run("XADD jobs 1-1 f v, XGROUP CREATE jobs g 0, XREADGROUP GROUP g ann STREAMS jobs >")
        source.run("XNACK jobs g FAIL IDS 1 1-1, XADD once IDMP producer 1 * f v")
        warnings = target.migrate(source.port).expect(1, "--partial").warnings
        assert '"jobs"' in warnings and '"once"' in warnings, warnings
        target.check_equal(source)
        for side in source, target:
            assert side.client.xautoclaim("jobs", "g", "bob", 86_400_000, justid=True) == [b"1-1"]
        assert '"once"' in target.migrate(source.port, "--partial").expect().warnings
        source.run("DEL once")
        source.run("HSET short f 1 g 2, HEXPIRE short 9000 FIELDS 1 f, SETRANGE string 15000000 end, SETBIT string 9 1")
        source.client.hset("long", mapping=dict.fromkeys(map(str, range(5000)), "x" * 100))
        hashes = {"short": ["f", "g"], "long": list(map(str, range(5000)))}
        for change in "HEXPIRE long 9000 FIELDS 2 7 4999", "HPERSIST short FIELDS 1 f, HEXPIRE long 8000 FIELDS 1 7":
            source.run(change)
            target.migrate(source.port).expect()
            for key, fields in hashes.items():
                assert target.client.hpexpiretime(key, *fields) == source.client.hpexpiretime(key, *fields), key
        assert (target.client.getrange("string", -3, -1), target.client.getbit("string", 9)) == (b"end", 1)
        source.run("ACL SETUSER default -hpexpiretime")
        assert "expiries of single fields" in str(target.migrate(source.port).expect(1, "left out").events)
    return "released entries can be claimed, and long strings and the deadlines of fields are copied"


def upgraded_stream(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as (source, target), Server(program(options, OLD), folder) as old:
        old.run("XADD s 1-1 f v, XADD s 2-1 f v, XGROUP CREATE s g 0, XREADGROUP GROUP g ann STREAMS s >")
        old.run("XDEL s 2-1, SAVE")
        shutil.copy(old.folder / "dump.rdb", source.folder)
        source.crash()
        assert target.migrate(source.port).expect().events[-1]["keys"] == 1
        target.check_equal(source)
    return "a pending entry that Redis 6 has deleted is no difference"


def tight_limits(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder, "--timeout 1") as (source, target):
        with client(source.port, 1) as second:
            second.mset({f"string{number}": bytes(100_000) for number in range(40)})
            second.rpush("list", *range(100), *[bytes(300_000)] * 20)
        source.client.config_set("client-output-buffer-limit", "normal 1mb 0 0")
        target.migrate(source.port, interruption=Interruption(lambda _: source.await_idle_timeout(), b"RPUSH")).expect()
        assert source.client.info()["client_output_buffer_limit_disconnections"] > 0
        source.client.config_set("client-output-buffer-limit", "normal 0 0 0")
        target.check_equal(source)
    return "a run outlasts the idle timeout, and fits a small output buffer"


def draw_commands(dice: Random) -> list[list[Any]]:
    def value() -> bytes:
        return dice.randbytes(dice.choices([0, 8, 100, 3000, 300_000], [20, 900, 100, 10, 1])[0])

    def entry() -> str:
        return f"{dice.randrange(1, 12)}-1"

    kind = dice.choice([b"string", b"hash", b"set", b"zset", b"list", b"stream", b"stream"])
    key = dice.choice([b"app:", b"\xff\r\n*"]) + kind + b"%d" % dice.randrange(3)
    members = dice.sample(range(2000), dice.choices([1, 32, 33, 1100], [8, 3, 3, 1])[0])
    scores = ["inf", "-inf", "-0", 5e-324, 1e300, 2**53 + 1, dice.random()]
    if dice.random() < 0.25:
        end_s = dice.randrange(4_000_000, 5_000_000) * EXPIRY_STEP_S
        return [dice.choice([["DEL", key], ["PERSIST", key], ["EXPIREAT", key, end_s], ["SET", key, 1]])]
    match kind:
        case b"string":
            return [dice.choice([["SET", key, value()], ["PFADD", key, *members], ["SETBIT", key, 12_000_000, 1]])]
        case b"hash":
            return [["HSET", key, *(word for member in members for word in (member, value()))]]
        case b"set":
            return [["SADD", key, *members, value()]]
        case b"zset":
            return [["ZADD", key, *(word for member in members for word in (dice.choice(scores), member))]]
        case b"list":
            return [["RPUSH", key, *(value() for _ in members)]]
    group, consumer = dice.choice(["g", "new", ""]), dice.choice(["ann", "bob", ""])
    changes: list[list[Any]] = [
        ["XDEL", key, entry()],
        ["XTRIM", key, "MAXLEN", dice.randrange(8)],
        ["XACK", key, group, entry()],
        ["XCLAIM", key, group, consumer, 0, entry(), "FORCE", "JUSTID"],
        ["XGROUP", "SETID", key, group, entry()],
        ["XGROUP", "DELCONSUMER", key, group, consumer],
        ["XNACK", key, group, dice.choice(["SILENT", "FAIL", "FATAL"]), "IDS", 1, entry()],
        ["XDELEX", key, dice.choice(["KEEPREF", "DELREF", "ACKED"]), "IDS", 1, entry()],
    ]
    return [
        ["XGROUP", "CREATE", key, group, dice.choice("00$"), "MKSTREAM"],
        *(["XADD", key, f"{number}-1", "f", value()] for number in range(1, dice.randrange(14))),
        ["XREADGROUP", "GROUP", group, consumer, "COUNT", dice.randrange(12), "STREAMS", key, ">"],
        *dice.sample(changes, 4),
    ]


def offer(servers: list[Server], database: int, commands: list[list[Any]]) -> None:
    """Each server takes the commands that suit its release, its slots and the key's type."""
    for server in servers:
        with client(server.port, database) as connection:
            connection.response_callbacks.clear()
            for command in commands:
                with contextlib.suppress(redis.ResponseError):
                    connection.execute_command(*command)


def await_cluster(servers: list[Server]) -> None:
    for server in servers if len(servers) > 1 else []:
        wait_until("the cluster", lambda: server.client.cluster("INFO")["cluster_state"] == "ok")


def draw_source(options: Namespace, folder: str, dice: Random, stack: contextlib.ExitStack) -> tuple[list[Server], int]:
    release = dice.choice([OLD, NEW, VALKEY, None])
    path = program(options, release) if release else "redis-server"
    layout = "single" if release == OLD else dice.choice(["single", "proxy", "cluster"])
    choices = ["--hash-max-ziplist-entries 5000", "--set-max-intset-entries 0", "--stream-node-max-entries 2"]
    settings = dice.sample([*choices, "--zset-max-ziplist-entries 0", "--databases 64"], dice.randrange(4))
    print(release or path, layout, *settings, flush=True)
    if layout != "cluster":
        server = stack.enter_context(Server(path, folder, *settings))
        return [server], stack.enter_context(short_info(server.port, b"server")) if layout == "proxy" else server.port
    buses = reserve_port(), reserve_port()
    settings.append("--cluster-enabled yes")
    servers = [stack.enter_context(Server(path, folder, *settings, f"--cluster-port {bus}")) for bus in buses]
    servers[1].run("CLUSTER ADDSLOTSRANGE 8001 16383")
    servers[0].run(f"CLUSTER ADDSLOTSRANGE 0 8000, CLUSTER MEET 127.0.0.1 {servers[1].port} {buses[1]}")
    await_cluster(servers)
    return servers, servers[0].port


def one_source(servers: list[Server], port: int, target: Target, dice: Random, seen: Counter[str]) -> None:
    def idle(_: object) -> None:
        for server in servers:
            server.client.config_set("timeout", 1)
            server.await_idle_timeout()
            server.client.config_set("timeout", 0)

    actions = {
        "kill": subprocess.Popen.kill,
        "idle timeout": idle,
        "disconnection": lambda _: [server.client.client_kill_filter(_type="normal") for server in servers],
    }
    prefix = dice.choice(["", "", "app:"])
    offer(servers, 0, [["SET", "app:stays", 1]])
    for _ in range(3):
        for _ in range(dice.randrange(10, 50)):
            offer(servers, dice.choice(DATABASES) if len(servers) == 1 else 0, draw_commands(dice))
        flags = [f"--prefix={prefix}", *partial_if_released(*servers, prefix=prefix)]
        name = dice.choice(list(actions))
        interruption = Interruption(actions[name], after_bytes=int(2 ** dice.uniform(11, 15)))
        run = target.migrate(port, *flags, interruption=interruption)
        seen[name] += interruption.has_happened
        (target.migrate(port, *flags) if name == "kill" else run).expect()
        target.check_equal(*servers, prefix=prefix)
    offer(servers, 0, [["SET", "{app:only}", 1], ["SAVE"], ["SET", "app:only", 1]])
    assert target.migrate(port, *flags).expect().events[-1]["written"] == (1 if prefix else 2)
    next(server for server in servers if server.client.keys("app:only")).crash()
    await_cluster(servers)
    offer(servers, 0, [["SET", "app:stays", 1]])
    target.check_undo(lambda: target.migrate(port, *flags), *servers, prefix=prefix)


def seeded(options: Namespace, folder: str, _dice: Random) -> str:
    seen = Counter[str]()
    for seed in range(options.seed, options.seed + options.seeds):
        print(f"seed {seed}:", end=" ")
        with contextlib.ExitStack() as stack, Cluster(options.binary, f"{folder}/seed-{seed}", 1) as cluster:
            servers, port = draw_source(options, folder, dice := Random(seed), stack)
            one_source(servers, port, Target(options.binary, cluster.port(0, REDIS)), dice, seen)
    return f"{options.seeds} sources, interrupted by {dict(seen)}"


def arguments(parser: ArgumentParser) -> None:
    parser.add_argument("--releases", default="target", help=f"folder with {OLD}, {NEW} and {VALKEY}")
    parser.add_argument("--seeds", type=int, default=16, help="number of seeds from --seed on")


if __name__ == "__main__":
    parts = (
        restarts,
        orderly_changes,
        evictions,
        failovers,
        short_replies,
        limited_users,
        new_features,
        upgraded_stream,
        tight_limits,
        seeded,
    )
    harness.main_of_parts("from_redis", __doc__, {part.__name__: part for part in parts}, arguments)
