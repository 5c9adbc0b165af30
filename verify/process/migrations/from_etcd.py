"""Migrates from etcd servers with locks, losses, odd sizes and short timeouts. etcdctl compares both sides.

The part `seeded` draws the release, its settings, its data and the interruptions.
"""

import base64
import contextlib
import http.client
import json
import shutil
import subprocess
import sys
import time
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import etcd_servers
from harness.cluster import Cluster, wait_until
from harness.ports import ETCD
from interruptions import HOME, Interruption, Process, Run, migrate

# A lock with a nested lock, a lock of readers and writers, and an election.
QUEUES = {"app/lock/": ["", "inner/"], "app/rw/": ["read/", "write/"], "boss/": [""]}


def encoded(text: str | bytes) -> str:
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


def etcdctl(port: int, *words: str) -> str:
    command = [etcd_servers.find("etcdctl"), f"--endpoints=127.0.0.1:{port}", "--command-timeout=120s", *words]
    ran = subprocess.run([*command, "--dial-timeout=30s"], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, (words, ran.stderr)
    return ran.stdout


def content(port: int, prefix: str = "") -> dict[Any, Any]:
    """Returns each key's value and lease, and for each waiter the keys that it waits for."""
    listed = json.loads(etcdctl(port, "get", prefix, "--prefix", "-w", "json")).get("kvs", [])
    keys = {base64.b64decode(kv["key"]): kv for kv in listed}
    found: dict[Any, Any] = {key: (kv.get("value"), kv.get("lease")) for key, kv in keys.items()}
    for queue in QUEUES:
        created = {key: kv["create_revision"] for key, kv in keys.items() if key.startswith(queue.encode())}
        for waiter in (key for key in created if keys[key].get("lease")):
            found["ahead of", waiter] = {key for key in created if created[key] <= created[waiter]}
    return found


class Sides:
    def __init__(self, binary: str, etcd: etcd_servers.Etcd, target: int) -> None:
        self.binary, self.etcd, self.source, self.target = binary, etcd, etcd.clients[0], target
        self.files, self.backup = Path(etcd.folder, "n0"), Path(etcd.folder, "backup")

    def request(self, method: str, path: str, body: str = "") -> Any:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.source, timeout=60)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            assert response.status < 300, response.read()
            return json.load(response)

    def call(self, path: str, **fields: Any) -> Any:
        return self.request("POST", f"/v3/{path}", json.dumps(fields))

    def put(self, *keys: str | bytes, value: str | bytes = "1", lease: int = 0) -> None:
        puts = [{"requestPut": {"key": encoded(key), "value": encoded(value), "lease": lease}} for key in keys]
        for start in range(0, len(puts), 100):
            self.call("kv/txn", success=puts[start : start + 100])

    def delete(self, key: str | bytes) -> None:
        self.call("kv/deleterange", key=encoded(key))

    def join(self, directory: str, lease: int, ttl_s: int = 3600) -> None:
        self.call("lease/grant", ID=lease, TTL=ttl_s)
        self.put(f"{directory}{lease:x}", value=str(lease), lease=lease)

    def compact(self) -> None:
        self.put("clock")
        self.call("kv/compaction", revision=self.call("kv/deleterange", key=encoded("clock"))["header"]["revision"])

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        self.etcd.kill(0)
        yield
        self.etcd.start()

    def save(self) -> None:
        with self.stopped():
            subprocess.run(["cp", "-r", "--sparse=always", self.files, self.backup], check=True)

    def lose(self) -> None:
        """Restarts etcd with its saved files, or else without any."""
        with self.stopped():
            shutil.rmtree(self.files)
            if self.backup.exists():
                self.backup.rename(self.files)

    def migrate(self, *flags: str, interruption: Interruption | None = None, follows: bool = False) -> Run:
        command = [self.binary, "migrate", f"--from-etcd=127.0.0.1:{self.source}", "--resume", *flags]
        end = "--until-idle-s=1" if follows else "--cut-over"
        return migrate([*command, end, "--etcd-endpoints"], self.target, interruption)

    def in_words(self, *flags: str, once_following: Callable[[], object] = lambda: None) -> Run:
        """Runs without --json. Further endpoints in `flags` follow the target."""
        command = [self.binary, "migrate", f"--from-etcd=127.0.0.1:{self.source}"]
        command += [f"--etcd-endpoints=127.0.0.1:{self.target}", *flags]
        said, pipe = "", subprocess.PIPE
        with subprocess.Popen(command, cwd=HOME.name, stdout=pipe, stderr=subprocess.STDOUT, text=True) as process:
            for line in process.stdout or ():
                said += line
                if "following etcd" in line:
                    once_following()
        return Run(process.returncode, [], said)

    def check_equal(self, prefix: str = "") -> None:
        one, other = content(self.source, prefix), content(self.target)
        different = [key for key in one | other if one.get(key) != other.get(key)]
        assert not different, different[:10]

    def check_refused(self, prefix: str = "") -> None:
        before = content(self.target)
        for _ in range(2):
            self.migrate(f"--prefix={prefix}").expect_refusal()
        assert content(self.target) == before
        self.check_undo("--trust-source", prefix=prefix)

    def check_undo(self, *flags: str, prefix: str = "", keys: int | None = None) -> None:
        """The run follows etcd, and its undo file brings all old values back."""
        before = {key: value for key, value in content(self.target).items() if isinstance(key, bytes)}
        run = self.migrate(f"--prefix={prefix}", *flags).expect()
        self.check_equal(prefix)
        run.undo(keys)
        after = content(self.target)
        assert not [key for key in before if before[key] != after.get(key)]


@contextlib.contextmanager
def started(options: Namespace, folder: str, *settings: str, etcd: str | None = None) -> Iterator[Sides]:
    program = etcd_servers.find("etcd", etcd or f"{options.etcd}/etcd")
    settings = ("--heartbeat-interval=20", "--election-timeout=200", "--bcrypt-cost=4", *settings)
    with (
        etcd_servers.Etcd(program, f"{folder}/etcd", arguments=settings) as source,
        Cluster(options.binary, f"{folder}/quorate", 1) as cluster,
    ):
        yield Sides(options.binary, source, cluster.port(0, ETCD))
    shutil.rmtree(f"{folder}/etcd")


def losses(options: Namespace, folder: str, _dice: Random) -> str:
    for number, (has_backup, heartbeats, compacts) in enumerate(
        [(False, 1, False), (False, 20, True), (True, 0, False), (True, 20, False)]
    ):
        with started(options, f"{folder}/{number}") as sides:
            sides.put("old")
            sides.put("heartbeat")
            if has_backup:
                sides.save()
            sides.put("only/1", "only/2")
            sides.migrate().expect()
            sides.lose()
            if compacts:
                # The recreated key then has its old revision of creation.
                sides.put("other")
            for _ in range(heartbeats):
                sides.put("heartbeat")
            if compacts:
                sides.compact()
                sides.check_undo(keys=3)
            else:
                sides.check_refused()
    with started(options, f"{folder}/running") as sides:
        sides.put("only")
        lose = Interruption(lambda _: sides.lose(), b"only")
        sides.migrate(interruption=lose).expect_refusal()
        assert list(content(sides.target)) == [b"only"]
    return "no loss deletes a copy, even if the revision has caught up"


def bumped_restore(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as sides:
        sides.put("old", "outdated")
        sides.migrate().expect()
        sides.delete("outdated")
        sides.compact()
        sides.migrate().expect()
        etcdctl(sides.source, "snapshot", "save", f"{folder}/snapshot")
        sides.put("only")
        sides.migrate().expect()
        peer = f"http://127.0.0.1:{sides.etcd.peers[0]}"
        restore = [f"{options.etcd}/etcdutl", "snapshot", "restore", f"{folder}/snapshot", f"--data-dir={sides.backup}"]
        restore += ["--name=n0", f"--initial-cluster=n0={peer}", f"--initial-advertise-peer-urls={peer}"]
        subprocess.run([*restore, "--bump-revision=1000", "--mark-compacted"], check=True, capture_output=True)
        sides.lose()
        sides.migrate("--prefix=old").expect()
        sides.check_undo(keys=1)
    return "a restore without history loses no copy, also after another prefix's run"


def recreated_keys(options: Namespace, folder: str, dice: Random) -> str:
    with started(options, folder, "--max-request-bytes=2000000") as sides:
        sides.put("again", "done", *(f"many/{number}" for number in range(250)))
        sides.put(bytes(range(256)), "--help", "$(false) '\\", value=bytes(range(256)))
        sides.put("empty", value="")
        sides.put("-large\n", value=dice.randbytes(1536 * 1024 - 13))
        sides.join("boss/", 26)
        sides.migrate().expect()
        sides.delete("done")
        assert not sides.migrate().expect().warnings
        etcdctl(sides.source, "del", "", "--prefix")
        sides.put("again", value="2")
        sides.compact()
        sides.check_undo(keys=257)
        run = sides.migrate("--delete-surplus").expect()
        etcdctl(sides.target, "lease", "revoke", "1a")
        said = run.undo(257, code=1)
        assert said.count("failed to restore") == 1 and 'key "boss/1a"' in said and "all other keys" in said, said
        assert len(content(sides.target)) == 256
    return "a compacted etcd needs no flag, and all bytes come back unless their lease has ended"


def revived_keys(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as sides:
        sides.put("stays", "revived")
        sides.save()
        sides.delete("revived")
        sides.put("only")
        sides.migrate().expect()
        sides.lose()
        sides.migrate().expect_refusal()
        assert "Implies --trust-source" in " ".join(sides.in_words("--help").errors.split())
        run = sides.migrate("--delete-surplus").expect()
        run.undo(1)
        assert "has revived" in run.warnings and list(content(sides.target)) == [b"only", b"revived", b"stays"]
    return "--delete-surplus accepts a rollback, and the warning says what the undo leaves"


def killed_servers(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as sides, Cluster(options.binary, f"{folder}/three", 3) as cluster:
        sides.target = cluster.port(0, ETCD)
        sides.put("first")
        steps = sides.in_words("--cut-over").expect().errors.splitlines()
        assert [step.split()[0] for step in steps] == ["copying:", "comparing:", "migrated"], steps

        def kill_etcd() -> None:
            sides.put("followed")
            wait_until("the followed change", lambda: b"followed" in content(sides.target))
            sides.etcd.kill(0)

        etcdctl(sides.target, "put", "first", "other")
        flags = "--resume", f"--etcd-endpoints={cluster.address(1, ETCD)}"
        run = sides.in_words(*flags, "--until-idle-s=60", once_following=kill_etcd)
        for part in "no change for 60 s", f"at 127.0.0.1:{sides.source}", "--resume", "replaced 1 keys":
            assert run.code != 0 and part in run.errors, run
        sides.etcd.start()

        def kill_node() -> None:
            cluster.kill(0)
            # This write waits for a new leader.
            cluster.cli("put", "second", "1", "--timeout-ms=30000", f"--keyspace={cluster.etcd_keyspace}", at=[1])
            sides.put("second", "third")

        run = sides.in_words(*flags, "--until-idle-s=60", once_following=kill_node)
        assert run.code != 0 and f"at 127.0.0.1:{sides.target}" in run.errors and "--resume" in run.errors, run
        sides.in_words(*flags, "--cut-over").expect()
        sides.target = cluster.port(1, ETCD)
        sides.check_equal()
    return "a run names its steps, a failed server and --resume, which continues at the next node"


def several_shards(options: Namespace, folder: str, _dice: Random) -> str:
    with (
        started(options, folder) as sides,
        Cluster(options.binary, f"{folder}/wide", 1, settings='etcd_keyspace = "wide"') as cluster,
    ):
        cluster.create_keyspace("wide", {"shards": 4})
        sides.target = cluster.port(0, ETCD)
        sides.put(*"abcdefgh")
        sides.migrate().expect(1, "reshard wide --shards 1")
        assert cluster.admin("GET", "/v1/keyspaces/wide/keys")["items"] == []
        cluster.cli("keyspace", "reshard", "wide", "--shards", "1")
        sides.migrate().expect()
        sides.check_equal()
    return "a keyspace with several shards gets no key, and the advice works"


def many_leased_keys(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as sides:
        for lease in 9, 8, 7:
            sides.join("app/lock/", lease)
        for number in range(1000):
            sides.put(f"app/event-{number}", lease=9)
        assert 'order of creation in "app/"' in sides.migrate().expect(1, "--partial").warnings
        sides.check_equal()
        copies = json.loads(etcdctl(sides.target, "get", "app/", "--prefix", "-w", "json"))["kvs"]
        revisions = {copy["create_revision"] for copy in copies}
        newest = sides.call("kv/range", key=encoded("any"))["header"]["revision"]
        assert len(revisions) < 30 and min(revisions) > int(newest), (revisions, newest)
    return "keys with leases share transactions, a lock among them keeps its order, and its fencing tokens rise"


def locks(options: Namespace, folder: str, _dice: Random) -> str:
    def leader() -> str:
        first = ["--prefix", "--sort-by=CREATE", "--order=ASCEND", "--limit=1", "--print-value-only"]
        return etcdctl(sides.target, "get", "boss/", *first).strip()

    with started(options, folder) as sides:
        for lease in 9, 8, 7:
            sides.join("boss/", lease)
        sides.put("boss/0-note")
        # The watch delivers these waiters in one response.
        join = Interruption(lambda _: [sides.join("boss/", lease) for lease in (6, 5, 4)], b"boss/9")
        result = sides.migrate(interruption=join, follows=True).expect().events[-1]
        sides.check_equal()
        assert leader() == "9" and result["followed"] == 3, result
        sides.delete("boss/9")
        sides.put("boss/9", value="9", lease=9)
        assert sides.migrate().expect().events[-1]["written"] == 2
        sides.check_equal()
        assert leader() == "8"
    return "waiters keep their order in a copy, a watch and a repetition"


def sizes(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder, "--max-request-bytes=2000000") as sides:
        sides.put(*(f"a{number}" for number in range(2000)))
        for number in range(180):
            sides.put(f"b{number}", value=bytes(1536 * 1024 - 10))
        result = sides.migrate().expect().events[-1]
        assert result["keys"] == 2180 and result["bytes"] > 256 * 2**20, result
        assert content(sides.target, "b99") == content(sides.source, "b99")
    return "the largest values can follow many small values"


def timeouts(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder, "--auth-token-ttl=1") as sides:
        sides.put("first")
        sides.join("boss/", 1, ttl_s=3)
        for words in "user add root:secret", "user grant-role root root", "auth enable":
            etcdctl(sides.source, *words.split())
        # The pause is the fault under test: the token and the lease expire.
        pause = Interruption(lambda _: time.sleep(4), b"first")
        run = sides.migrate("--from-etcd-user=root:secret", interruption=pause).expect()
        assert "users" in run.warnings
        wait_until("the end of the copied lease", lambda: list(content(sides.target)) == [b"first"])
    return "a run outlasts its token and a lease"


def ending_leases(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as sides, ThreadPoolExecutor(16) as pool:
        sides.put("app/first")
        leases = range(1, 1501)
        for lease in leases:
            sides.join("app/lock/", lease)
        # The relay holds back the command's pings too, so the revocations must be quick.
        end = Interruption(
            lambda _: list(pool.map(lambda lease: sides.call("lease/revoke", ID=lease), leases)), b"app/first"
        )
        assert sides.migrate("--prefix=app/", interruption=end).expect().events[-1]["keys"] == 1501
        wait_until("the end of the copied leases", lambda: "lock" not in etcdctl(sides.target, "get", "", "--prefix"))
    return "a pass ends although it takes longer than its leases live"


def limited_user(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder, etcd=etcd_servers.current()) as sides:
        sides.join("app/lock/", 1)
        sides.join("boss/", 2)
        setup = """user add root:secret, user grant-role root root, user add ann:secret, role add app,
            role grant-permission app read app/ --prefix, user grant-role ann app, auth enable"""
        for words in setup.split(","):
            etcdctl(sides.source, *words.split())
        sides.migrate("--from-etcd-user=ann:secret", "--prefix=app/", follows=True).expect()
        assert content(sides.target)[b"app/lock/1"] == (encoded("1"), 1)
    return "a reader of one prefix suffices"


def late_writes(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder) as sides:
        sides.put("app/deleted")
        sides.join("app/lock/", 1)
        changes: list[tuple[int, Callable[[Process], object]]] = [
            (1, lambda _: sides.put("app/late")),
            (1, lambda _: sides.delete("app/deleted")),
            (0, lambda _: sides.put("other")),
            (0, lambda _: sides.call("lease/revoke", ID=1)),
        ]
        for number, (code, action) in enumerate(changes):
            sides.put(marker := f"app/marker-{number}")
            run = sides.migrate("--prefix=app/", interruption=Interruption(action, marker.encode()))
            assert run.expect(code, "stop the writers" * code).events[-1]["source_changed"] == bool(code), run
    return "a late write fails the migration, unlike a write of other keys or the end of a lease"


def second_store(options: Namespace, folder: str, _dice: Random) -> str:
    with started(options, folder, "--enable-v2") as sides:
        sides.request("PUT", "/v2/keys/_hidden?value=1")
        assert "hides the names" in sides.migrate().expect(1, "--partial").warnings
        sides.request("PUT", "/v2/keys/service/db?value=1")
        assert '"/service"' in sides.migrate().expect(1, "--partial").warnings
        assert '"/service"' in sides.migrate("--partial").expect().warnings
        assert not sides.migrate("--prefix=app/").expect().warnings
    return "the keys of the v2 API are named, and fail a whole migration"


def change(sides: Sides, dice: Random, waiters: dict[int, str]) -> None:
    for _ in range(dice.randrange(5, 60)):
        key = dice.choice([b"app/", b"\xff\0", b"app/lock/", b"z"]) + b"%d" % dice.randrange(12)
        match dice.choice(["put", "put", "many", "delete", "join", "join", *(["leave", "again"] if waiters else [])]):
            case "put":
                sides.put(key, value=dice.randbytes(dice.choices([0, 20, 5000, 1_500_000], [5, 40, 10, 1])[0]))
            case "many":
                sides.put(*(f"app/many/{number}" for number in dice.sample(range(900), 80)), value=dice.randbytes(9))
            case "delete":
                sides.delete(key)
            case "join":
                queue, lease = dice.choice(list(QUEUES)), dice.randrange(2, 2**63)
                waiters[lease] = queue + dice.choice(QUEUES[queue])
                sides.join(waiters[lease], lease)
            case action:
                lease = dice.choice(list(waiters))
                directory = waiters.pop(lease)
                sides.call("lease/revoke", ID=lease)
                if action == "again":
                    sides.join(directory, lease)


def one_source(sides: Sides, dice: Random, seen: Counter[str]) -> None:
    def compact(_: Process) -> None:
        change(sides, Random(writer_seed), {})
        sides.compact()

    prefix, waiters = dice.choice(["", "", "app/"]), dict[int, str]()
    actions = {
        "kill": subprocess.Popen.kill,
        "signal": subprocess.Popen.terminate,
        "writes": lambda _: change(sides, Random(writer_seed), {}),
        "compaction": compact,
        "restart": lambda _: (sides.etcd.kill(0), sides.etcd.start()),
    }
    sides.put("app/stays")
    sides.join("app/lock/", 1)
    for _ in range(3):
        change(sides, dice, waiters)
        name, writer_seed = dice.choice(list(actions)), dice.random()
        interruption = Interruption(actions[name], after_bytes=int(2 ** dice.uniform(9, 15)))
        run = sides.migrate(f"--prefix={prefix}", interruption=interruption, follows=dice.random() < 0.5)
        assert run.code == 0 or name in ("kill", "signal", "restart") or run.events[-1]["source_changed"], run
        seen[name] += interruption.has_happened
        if dice.random() < 0.5:
            change(sides, dice, waiters)
        sides.migrate(f"--prefix={prefix}").expect()
        sides.check_equal(prefix)
    assert sides.migrate(f"--prefix={prefix}").expect().events[-1]["written"] == 0
    if dice.random() < 0.6:
        sides.save()
    sides.put("app/only")
    sides.migrate(f"--prefix={prefix}").expect()
    sides.lose()
    sides.put("app/stays")
    sides.join("app/lock/", dice.randrange(2, 2**63))
    change(sides, dice, {})
    sides.check_refused(prefix)


def seeded(options: Namespace, folder: str, _dice: Random) -> str:
    seen = Counter[str]()
    releases = [etcd_servers.find("etcd"), f"{options.etcd}/etcd", etcd_servers.current()]
    choices = ["--snapshot-count=20", "--grpc-keepalive-interval=1s", "--grpc-keepalive-min-time=1h"]
    for seed in range(options.seed, options.seed + options.seeds):
        dice = Random(seed)
        etcd, settings = dice.choice(releases), dice.sample(choices, dice.randrange(3))
        print(f"seed {seed}: etcd {etcd_servers.version(etcd)}", *settings, flush=True)
        with started(options, f"{folder}/{seed}", *settings, etcd=etcd) as sides:
            one_source(sides, dice, seen)
    return f"{options.seeds} sources, interrupted by {dict(seen)}"


def arguments(parser: ArgumentParser) -> None:
    parser.add_argument("--etcd", default="target/etcd-3.5", help="folder of etcd 3.5 and its etcdutl")
    parser.add_argument("--seeds", type=int, default=12, help="number of seeds from --seed on")


if __name__ == "__main__":
    parts = (
        losses,
        bumped_restore,
        recreated_keys,
        revived_keys,
        killed_servers,
        several_shards,
        many_leased_keys,
        locks,
        sizes,
        timeouts,
        ending_leases,
        limited_user,
        late_writes,
        second_store,
        seeded,
    )
    harness.main_of_parts("from_etcd", __doc__, {part.__name__: part for part in parts}, arguments)
