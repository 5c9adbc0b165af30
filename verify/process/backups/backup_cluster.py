"""A cluster, the commands that run against it, and data to back up."""

import contextlib
import json
import os
import shlex
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any, Self

ROOT = Path(__file__).resolve().parents[3]
sys.path[1:1] = [str(ROOT / "verify/process" / folder) for folder in ("", "kafka_clients")]
sys.path.append(str(ROOT / "examples/orders"))

from quorate import Client, Credentials, txn

from harness import programs
from harness.api_clients import Login
from harness.cluster import Cluster
from harness.configuration import STEADY_LEADER
from harness.relays import Relay, Relays
from parts import WAIT_S, equal

MIB = 1024 * 1024
COMMAND_S = 3600
KEYS_PER_WRITE = 100
# This node has every shard: with zones, it is the only node of its zone.
COMPLETE_NODE = 2
# Two key pairs of age that protect nothing but the data of tests.
IDENTITY = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX"
RECIPIENT = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
OTHER_IDENTITY = "AGE-SECRET-KEY-1GDP5XS6RGDP5XS6RGDP5XS6RGDP5XS6RGDP5XS6RGDP5XS6RGDPSST380Y"


class Cli:
    """Runs `quorate` in one folder. The commands inherit none of the caller's endpoints and credentials."""

    def __init__(self, binary: str, folder: Path, variables: dict[str, str]) -> None:
        self.binary, self.folder = binary, folder
        self.environment = {"PATH": os.environ["PATH"], "NO_COLOR": "1", **variables}

    def using(self, **variables: str) -> Cli:
        return Cli(self.binary, self.folder, self.environment | variables)

    @contextlib.contextmanager
    def started(self, line: str, stdout: Any = subprocess.PIPE) -> Iterator[subprocess.Popen[str]]:
        """The command is killed at the end of the block, if it is still running."""
        command, pipe = [self.binary, *shlex.split(line)], subprocess.PIPE
        with subprocess.Popen(
            command, cwd=self.folder, env=self.environment, stdin=pipe, stdout=stdout, stderr=pipe, text=True
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, line: str, code: int = 0, stdin: str = "") -> tuple[str, str]:
        """Checks the exit code, and returns standard output and standard error."""
        with self.started(line) as process:
            output, errors = process.communicate(stdin, COMMAND_S)
        assert process.returncode == code, f"{line}: exit {process.returncode}, not {code}\n{output[-2000:]}\n{errors}"
        return output, errors

    def json(self, line: str, code: int = 0) -> Any:
        """Returns the last object that the command prints with `--json`."""
        return last_object(self.run(f"{line} --json", code)[0])

    def fails(self, line: str, *words: str, code: int = 1) -> None:
        said = "".join(self.run(line, code))
        assert all(word in said for word in words), f"{line} must say {words}: {said}"


class BackupSite:
    """The nodes run inside a `with` block. Their files are in `folder/name`, and `cli` runs in `folder`."""

    def __init__(self, binary: str, folder: str, name: str, nodes: int = 1, **options: Any) -> None:
        options = {"databases": ["default"], "settings": STEADY_LEADER, **options}
        self.cluster = Cluster(binary, os.path.join(folder, name), nodes, **options)
        self._clients = contextlib.ExitStack()
        # Clients begin at a data node, if there is one.
        self._nodes = [*self.cluster.data_nodes, *self.cluster.founders]
        self.node = self.cluster.entry_node
        self.cli = Cli(self.cluster.binary, Path(folder), {})
        for file, identity in ("own.key", IDENTITY), ("other.key", OTHER_IDENTITY):
            Path(folder, file).touch(0o600)
            Path(folder, file).write_text(f"{identity}\n")

    def __enter__(self) -> Self:
        self.cli.environment |= self.cluster.launch().client_environment(self._nodes)
        return self

    def __exit__(self, *_: object) -> None:
        with self._clients:
            self.cluster.__exit__()

    def client(self) -> Client:
        """Returns a new client, which is closed with the cluster."""
        credentials = Credentials(token=self.cluster.root.token) if self.cluster.root else None
        client = Client(self.cluster.endpoints(self._nodes), deadline_s=WAIT_S, credentials=credentials)
        return self._clients.enter_context(client)

    def log_in(self, root: Login | None) -> None:
        """Later requests and commands use this login."""
        self.cluster.root = root
        self.cli.environment |= self.cluster.client_environment(self._nodes)

    def etcd_cli(self) -> Cli:
        """Returns a command line that also reaches the etcd API."""
        login = {"QUORATE_ETCD_USER": f"{root.user}:{root.token}"} if (root := self.cluster.root) else {}
        return self.cli.using(QUORATE_ETCD_ENDPOINTS="{}:{}".format(*self.cluster.etcd_address(self.node)), **login)

    def enforce_users(self) -> None:
        if not self.cluster.shape.enforces_users:
            self.log_in(self.cluster.add_user("admin", roles=["root"]))
            self.cluster.admin("POST", "/v1/access/enable", {"reject_unknown": True})

    def restore_line(self, source: str) -> str:
        """Returns the command that restores another cluster's backup, and leaves the login valid."""
        return f"restore {source} --keep-users" if self.cluster.root else f"restore {source}"

    def create_sharded(self, name: str, shards_min: int) -> int:
        """Creates a keyspace with the shape's contract, and returns its number of shards."""
        shards = max(shards_min, self.cluster.shape.shards)
        self.cluster.create_keyspace(name, {"shards": shards})
        return shards

    def put_all(self, values: Mapping[str, str]) -> None:
        """Fills `default` with few requests."""
        keyspace, shape = self.client().keyspace(), self.cluster.shape
        for shard in range(shape.shards):
            keys = [key for key in values if shape.shard_of(key) == shard]
            for first in range(0, len(keys), KEYS_PER_WRITE):
                keyspace.transact(then=[txn.put(key, values[key]) for key in keys[first : first + KEYS_PER_WRITE]])

    def delete_all(self) -> None:
        """Deletes the keys of `default`, with etcdctl if its API serves that keyspace."""
        if self.cluster.etcd_keyspace == "default":
            self.etcdctl("del", "--prefix", "")
        else:
            with contextlib.closing(self.cluster.redis(self.cluster.root, self.node)) as connection:
                equal(connection.one("FLUSHDB"), "OK")

    def revisions(self, keyspace: str = "default") -> str:
        """Returns the present revisions of a keyspace, as the value of `--to-revision`."""
        replicas = sorted((replica["shard"], replica["revision"]) for _, replica in self.cluster.replicas(keyspace))
        return ",".join(map(str, dict(replicas).values()))

    def keys(self, keyspace: str = "default") -> dict[str, bytes | None]:
        return {item.key: item.value for item in self.client().keyspace(keyspace).scan("")}

    def records(self, stream: str, keyspace: str = "default") -> list[bytes | None]:
        return [record.value for record in self.client().keyspace(keyspace).stream(stream).scan()]

    def add_records(self, stream: str, mib: int, dice: Random, keyspace: str = "default") -> list[bytes]:
        """Creates a stream with segments of 1 MiB, and appends values that cannot be compressed."""
        target, values = (
            self.client().keyspace(keyspace).stream(stream),
            [dice.randbytes(MIB // 4) for _ in range(4 * mib)],
        )
        target.create({"segment_bytes": MIB})
        for value in values:
            target.append(value)
        return values

    def etcdctl(self, *arguments: str) -> None:
        programs.need("etcdctl")
        options = ["--endpoints={}:{}".format(*self.cluster.etcd_address()), f"--command-timeout={WAIT_S}s"]
        programs.prepare(["etcdctl", *options, *arguments], env={"PATH": os.environ["PATH"], "ETCDCTL_API": "3"})


def last_object(output: str) -> Any:
    return json.loads(output.splitlines()[-1])


def relay_to(address: tuple[str, int]) -> Relay:
    """Returns a link to a server. Its delay gives a test the time to interrupt a command between two requests."""
    return Relays().link(address)


@contextlib.contextmanager
def repeating(*jobs: Callable[[], object]) -> Iterator[None]:
    """Repeats each job on its own thread for the time of a block. No job may fail."""
    has_ended = threading.Event()

    def repeat(job: Callable[[], object]) -> None:
        while not has_ended.is_set():
            job()

    with ThreadPoolExecutor(len(jobs)) as pool:
        outcomes = [pool.submit(repeat, job) for job in jobs]
        try:
            yield
        finally:
            has_ended.set()
        for outcome in outcomes:
            outcome.result()
