"""The cluster of the end-to-end tests: `quorate server` processes, which a test can kill, pause, add and replace.

Signals go only to processes started here, by pid.
"""

import json
import os
import secrets
import signal
import subprocess
import time
import tomllib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Literal, Self

from harness import ports, shapes
from harness.configuration import as_toml, make_certificates, merged
from harness.deadlines import Timeout, wait_until
from harness.namespaces import Network
from harness.node_apis import NodeApis
from harness.ports import ETCD, HTTP, KAFKA, PEER, REDIS, REDIS_CLUSTER
from harness.relays import Relays

__all__ = ["APIS", "FLOOR_VERSION", "WAIT_S", "Cluster", "Timeout", "alive", "cpu_seconds", "wait_until"]

# The APIs that a node serves by default, besides HTTP.
APIS = (ETCD, REDIS, KAFKA)
# The lowest cluster version. Only a new cluster of release 0.7.0 takes a moment to reach it.
FLOOR_VERSION = 12
# Deadline of a wait for a change of the nodes. Only a failing test reaches it.
WAIT_S = 90


class Cluster(NodeApis):
    """The nodes run inside a `with` block. A test that starts them itself uses `contextlib.closing` instead.

    A killed node stays down. Each start of a node uses the present value of `binary`.

    Args:
        binary: The path of `quorate`.
        folder: Has `node-N.toml`, `node-N.log`, the certificates, and the data in `data/node-N`.
        nodes: The number of founders, unless the shape sets it. The attribute `nodes` also counts the data nodes.
        shape: By default, the selected shape.
        spares: The number of further nodes that the test can `invite`.
        apis: The APIs besides HTTP, by the offsets of their ports.
        databases: The keyspaces of Redis' databases from 0 on. The test creates them, except for `default`.
        etcd_keyspace: Has one shard, as etcd's API needs. By default `etcd` on a balanced shape, and else `default`.
        users: With a value, `root` is the login of the user `admin`. A shape can enforce users in any case.
        settings: TOML, which is merged into each configuration.
        has_peers: If false, a single node has neither members nor certificates, as in `quorate dev --nodes 1`.
        network: Each node runs in its namespace, and serves clients on the loopback device there.
        relays: The nodes reach each other through them.
        environment: Returns further variables for a node.

    """

    def __init__(
        self,
        binary: str,
        folder: str,
        nodes: int = 3,
        *,
        shape: shapes.Shape | None = None,
        spares: int = 0,
        apis: Collection[int] = APIS,
        databases: Sequence[str] = (),
        etcd_keyspace: str | None = None,
        users: Literal["stored", "enforced"] | None = None,
        settings: str = "",
        has_peers: bool = True,
        network: Network | None = None,
        relays: Relays | None = None,
        environment: Callable[[int], Mapping[str, str]] = lambda _node: {},
    ) -> None:
        self.shape = shape or shapes.selected()
        self.founders = range(self.shape.voters or nodes)
        self.data_nodes = range(len(self.founders), len(self.founders) + self.shape.data_nodes)
        # The node for a client with one address. A data node has the fewest replicas, so it forwards the most.
        self.entry_node = max(self.data_nodes, default=0)
        total = self.data_nodes.stop + spares
        super().__init__(binary, folder, self.data_nodes.stop, ports.reserve_nodes(total), network)
        self.etcd_keyspace = etcd_keyspace or ("etcd" if self.shape.is_balanced else "default")
        self.environment = environment
        self.processes: list[Any] = [None] * total
        self._id, self._has_peers = secrets.token_hex(16), has_peers or total > 1
        self._apis, self._databases, self._settings = {HTTP, *apis}, databases, tomllib.loads(settings)
        self._users = "enforced" if self.shape.enforces_users else users
        self._expects_users = users is not None
        # The address at which one node dials another. A node announces the address at which it would dial itself.
        self._routes = (
            relays.routes([self.peer_address(node) for node in range(total)], self.founders, lambda: self.pids)
            if relays
            else {}
        )
        self.data_dir().parent.mkdir(parents=True, exist_ok=True)
        make_certificates(folder, self._id, total)
        for node in range(total):
            self.configure(node, self.founders if node in self.founders else ())

    def data_dir(self, node: int = 0) -> Path:
        return Path(self.folder, "data", f"node-{node}")

    def config_path(self, node: int) -> Path:
        return Path(self.folder, f"node-{node}.toml")

    def token_path(self, node: int) -> Path:
        """Returns the file of the token with which a node joins."""
        return Path(self.folder, f"{node}.token")

    def log_path(self, node: int) -> str:
        return os.path.join(self.folder, f"node-{node}.log")

    def log(self, node: int) -> str:
        path = Path(self.log_path(node))
        return path.read_text(errors="replace") if path.exists() else ""

    def last_words(self, node: int) -> str:
        return self.log(node)[-1000:]

    def peer_address(self, node: int) -> str:
        host = self.network.address(node) if self.network else "127.0.0.1"
        return f"{host}:{self.port(node, PEER)}"

    def configure(self, node: int, members: Sequence[int]) -> None:
        """Writes the node's configuration. A node without `members` joins with its token."""
        table: dict[str, Any] = {"data_dir": str(self.data_dir(node)), **self._api_settings(node)}
        if self.shape.lanes:
            table["limits"] = {"lanes": self.shape.lanes}
        if members:
            table |= {"cluster": self._id, "node": node}
        else:
            table["join_token_file"] = str(self.token_path(node))
        # A token names the founders' own addresses, which refuse connections if there are relays.
        listed = members or ([*self.founders, node] if self._routes else [])
        if listed and self._has_peers:
            files = {"authority": "ca.pem", "certificate": f"node-{node}.pem", "key": f"node-{node}.key"}
            table["peer_listen"] = self.peer_address(node)
            table["members"] = [{"node": member, **self._member(node, member)} for member in listed]
            table["tls"] = {key: f"{self.folder}/{name}" for key, name in files.items()}
        self.config_path(node).write_text(as_toml(merged(table, self._settings)))

    def _listener(self, node: int, api: int) -> str | None:
        return self.address(node, api) if api in self._apis else None

    def _api_settings(self, node: int) -> dict[str, Any]:
        table: dict[str, Any] = {"http": self.address(node), "etcd": self._listener(node, ETCD)}
        if self.etcd_keyspace != "default":
            # A configured keyspace has one shard, so `launch` creates `default`.
            table |= {"keyspaces": [self.etcd_keyspace], "etcd_keyspace": self.etcd_keyspace}
        if REDIS in self._apis:
            table["redis"] = {
                "listen": self.address(node, REDIS),
                "cluster_listen": self._listener(node, REDIS_CLUSTER),
                "databases": {str(number): name for number, name in enumerate(self._databases)} or None,
            }
        if KAFKA in self._apis:
            table["kafka"] = {"listen": self.address(node, KAFKA), "initial_rebalance_delay_ms": 0}
        return table

    def _member(self, node: int, member: int) -> dict[str, str | None]:
        """Returns a member's addresses and zone, as `node` knows them."""
        zones = self.shape.zones
        return {
            "peer": self._routes.get((node, member), self.peer_address(member)),
            "http": self.address(member),
            "etcd": self._listener(member, ETCD),
            "kafka": self._listener(member, KAFKA),
            "zone": zones[member % len(zones)] if zones else None,
        }

    def launch(self) -> Self:
        """Starts the new cluster, and gives it its shape and its users."""
        try:
            self.start(*self.founders).wait_ready(self.founders)
            if self._users or self.data_nodes:
                self.wait_version(FLOOR_VERSION)
            # The nodes join first, so that no shard of `default` has to move.
            if self.data_nodes:
                for node in self.data_nodes:
                    self.invite(node, "--data", "--timeout-ms=30000")
                self.start(*self.data_nodes).wait_ready()
                self.wait_voters(self.founders, data_nodes=self.data_nodes)
            if self.shape.is_balanced:
                self.admin("POST", f"/v1/keyspaces/{self.etcd_keyspace}/place", {"replicas": 3})
            if self.etcd_keyspace != "default":
                self.create_keyspace("default")
            if self.shape.is_balanced:
                self.wait_placed()
                self.wait_ready()
            if self._users:
                self.root = self.add_user("admin", roles=["root"])
            if self._users == "enforced":
                self.admin("POST", "/v1/access/enable", {"reject_unknown": True})
            if self._users and not self._expects_users:
                # Only the shape has added the users, so the test may still read at a node that is cut off.
                self.admin("PATCH", "/v1/access", {"stale_s": 24 * 60 * 60})
        except BaseException:
            self.close()
            raise
        return self

    def create_keyspace(self, name: str, fields: Mapping[str, object] | None = None) -> None:
        """Creates a keyspace with the shape's contract and these fields. All running nodes then know it."""
        for node in self.running():
            self.admin("PUT", f"/v1/keyspaces/{name}", self.shape.contract(fields), node)

    def start(self, *nodes: int) -> Self:
        """Starts the processes of these nodes, or of all nodes but the spares."""
        for node in nodes or range(self.nodes):
            assert node not in self.running(), f"node {node} is already running"
            command = [self.binary, "server", "--config", str(self.config_path(node))]
            if self.network:
                command = ["ip", "netns", "exec", self.network.name(node), *command]
            environment = {**os.environ, **self.environment(node)}
            with open(self.log_path(node), "a", encoding="utf-8") as log:
                self.processes[node] = subprocess.Popen(
                    command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, env=environment
                )
        return self

    def running(self) -> list[int]:
        return [node for node, process in enumerate(self.processes) if process and process.poll() is None]

    @property
    def pids(self) -> dict[int, int]:
        """The process ID of each running node."""
        return {node: self.processes[node].pid for node in self.running()}

    def signal(self, node: int, which: int) -> None:
        """After SIGSTOP, waits until all threads have stopped. Until then, the node may still answer."""
        process = self.processes[node]
        process.send_signal(which)
        if which == signal.SIGSTOP and process.returncode is None:
            states = os.WSTOPPED | os.WEXITED | os.WNOWAIT | os.WNOHANG
            wait_until(f"the pause of node {node}", lambda: os.waitid(os.P_PID, process.pid, states), every=0.001)

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL, and waits until the process has exited."""
        self.processes[node].kill()
        self.processes[node].wait(30)

    def crash(self, node: int) -> None:
        """Kills a node, and starts it again at once."""
        self.kill(node)
        self.start(node)

    def stop(self) -> None:
        """Stops all nodes. They can be started again."""
        processes = [self.processes[node] for node in self.running()]
        for process in processes:
            process.send_signal(signal.SIGCONT)
            process.terminate()
        for process in processes:
            try:
                process.wait(20)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait(30)

    def close(self) -> None:
        """Stops all nodes for good, and releases their ports."""
        self.stop()
        ports.release(self.base)

    def __enter__(self) -> Self:
        return self.launch()

    def __exit__(self, *_: object) -> None:
        self.close()
        # Other nodes and clients' retries can hide a panic from the test.
        for node in range(len(self.processes)):
            panic, rest = self.log(node).partition("' panicked at ")[1:]
            assert not panic, f"node {node} panicked at {rest[:2000]}"

    def wait_ready(self, nodes: Iterable[int] | None = None, seconds: float = 60) -> Self:
        def is_ready(node: int) -> bool:
            ended = self.processes[node].poll()
            assert ended is None, f"node {node} ended with {ended}: {self.last_words(node)}"
            return self.is_ready(node)

        awaited = list(nodes or range(self.nodes))
        wait_until(f"nodes {awaited} ready", lambda: all(map(is_ready, awaited)), seconds)
        return self

    def wait_version(self, version: int) -> None:
        def has_version(node: int) -> bool:
            return bool((self.ask_json(node, "/v1/upgrade") or {}).get("cluster_version", 0) >= version)

        wait_until(f"the cluster version {version}", lambda: all(map(has_version, self.running())))

    def wait_same_hash(self, keyspace: str = "default", seconds: float = 60) -> None:
        """Waits until all replicas have the same state hash at the same index, each verified against its own files.

        On a balanced shape, this covers every shard of a balanced keyspace. Otherwise it covers the first shard.
        """

        def agree(nodes: Iterable[int], selection: str = "") -> bool:
            path = f"/v1/keyspaces/{keyspace}/hash?verify=true{selection}"
            # An answer takes up to a second, in which a shard's clock can add an entry. So all are asked at once.
            with ThreadPoolExecutor(self.nodes) as pool:
                answers = list(pool.map(lambda node: self.ask_json(node, path, timeout=20), nodes))
            for answer in filter(None, answers):
                assert answer.get("verified", {}).get("matches") is not False, f"files differ from the hash: {answer}"
            return all(answers) and len({(a["applied_index"], a["state_hash"]) for a in answers}) == 1

        agreed: set[int] = set()

        def all_agree() -> bool:
            shards = self.placer()["shards"] if self.shape.is_balanced else []
            replicas = {shard["shard"]: shard["replicas"] for shard in shards if shard["keyspace"] == keyspace}
            for shard in replicas.keys() - agreed:
                if agree((replica["node"] for replica in replicas[shard]), f"&shard={shard}"):
                    agreed.add(shard)
            return agreed == replicas.keys() if replicas else agree(self.founders)

        wait_until("one state hash on all replicas", all_agree, seconds)

    def invitation_flags(self, node: int) -> list[str]:
        flags = [f"--{name}={value}" for name, value in self._member(node, node).items() if value]
        return [*flags, "--ca-key", f"{self.folder}/ca.key"]

    def invite(self, node: int, *flags: str, at: Iterable[int] | None = None) -> None:
        token = self.cli("node", "add", str(node), *self.invitation_flags(node), *flags, at=at)
        self.token_path(node).write_text(token)

    def listing(self) -> Any:
        """Returns a strong read of the nodes; None if no node answers."""
        return next(filter(None, (self.ask_json(node, "/v1/nodes?read=strong") for node in self.running())), None)

    def memberships(self) -> dict[int, str]:
        return {node["node"]: node["membership"] for node in wait_until("the nodes", self.listing, WAIT_S)["nodes"]}

    def wait_voters(self, voters: Iterable[int], seconds: float = WAIT_S, data_nodes: Iterable[int] = ()) -> None:
        """Waits until these voters and data nodes are all members, and no change is under way."""
        expected = dict.fromkeys(voters, "voter") | dict.fromkeys(data_nodes, "learner")

        def is_complete() -> bool:
            found = self.listing()
            return (
                bool(found)
                and not found["changing"]
                and {n["node"]: n["membership"] for n in found["nodes"]} == expected
            )

        try:
            wait_until(f"the voters are {list(expected)}", is_complete, seconds)
        except Timeout as error:
            raise Timeout(f"{error}; the nodes are {json.dumps(self.listing(), indent=1)}") from None

    def placer(self) -> Any:
        """Returns a strong read of the placer's status."""

        def read() -> Any:
            return next(filter(None, (self.ask_json(node, "/v1/placer?read=strong") for node in self.running())), None)

        return wait_until("the placer's status", read, WAIT_S)

    def wait_placed(self) -> Any:
        """Waits until no shard moves, and returns the placer's status."""
        try:
            return wait_until(
                "the placer settles", lambda: (found := self.placer())["is_settled"] and found, WAIT_S, 0.2
            )
        except Timeout as error:
            raise Timeout(f"{error}:\n{self.cli('placer', 'show')}") from None

    def majority_of_a_shard(self) -> list[int]:
        """Returns two nodes whose loss stops a shard of `default`, but leaves node 0 and a majority of the voters."""
        shards = [shard for shard in self.placer()["shards"] if shard["keyspace"] == "default"]
        holders = (sorted(replica["node"] for replica in shard["replicas"]) for shard in shards)
        return next(nodes[1:] for nodes in holders if nodes[-1] in self.data_nodes)

    def wait_exit(self, node: int) -> int:
        wait_until(f"node {node} exits", lambda: node not in self.running(), WAIT_S)
        return int(self.processes[node].returncode)

    def exits_with(self, node: int, words: str) -> None:
        """Starts a node, which must fail by itself and give this reason."""
        earlier = len(self.log(node))
        code, said = self.start(node).wait_exit(node), self.log(node)[earlier:]
        assert code != 0 and words in said, f"node {node} exits with {code}, and must say {words!r}: {said[-1000:]}"


def cpu_seconds(pids: Iterable[int]) -> float:
    """Returns the CPU time that the processes have used, with that of the kernel."""
    # These are the clocks of clock_getcpuclockid(3). /proc counts in steps of 10 ms, too coarse for short loads.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def alive(pid: int) -> bool:
    """Returns whether the process is running (a zombie is not)."""
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii", errors="replace") as stat:
            return stat.read().rsplit(")", 1)[1].split()[0] != "Z"
    except OSError:
        return False
