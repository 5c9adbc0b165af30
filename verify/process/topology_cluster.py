"""Founders that serve all four APIs, and spare nodes that an operator can invite."""

import json
import os
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Self

from servers import Servers, Timeout, wait_until

FOUNDERS = (0, 1, 2)
NODES_MAX = 6
# Distances of the APIs' ports from the HTTP port.
ETCD, REDIS, KAFKA = 200, 300, 400
# Deadline of a wait. Only a failing test reaches it.
WAIT_S = 90


class ChangingCluster(Servers):
    """The founders run inside a `with` block. `settings` are top-level lines of each configuration."""

    def __init__(
        self,
        binary: str,
        folder: str,
        settings: str = "",
        environment: Callable[[int], dict[str, str]] | None = None,
        founders: tuple[int, ...] = FOUNDERS,
        nodes: int = NODES_MAX,
    ) -> None:
        self._settings, self._founders = settings, founders
        super().__init__(binary, folder, nodes=nodes, environment=environment)

    def port(self, node: int, api: int = 0) -> int:
        return self.base + api + node

    def address(self, node: int, api: int = 0) -> str:
        return f"127.0.0.1:{self.port(node, api)}"

    def endpoints(self, nodes: Iterable[int]) -> str:
        return ",".join(f"http://{self.address(node)}" for node in nodes)

    def data_dir(self, node: int) -> Path:
        return Path(self.folder, "data", f"node-{node}")

    def token_path(self, node: int) -> Path:
        return Path(self.folder, f"{node}.token")

    def _configure(self, node: int, cluster: str, *_: object) -> None:
        self._cluster = cluster
        self.configure(node, self._founders if node in self._founders else ())

    def configure(self, node: int, members: tuple[int, ...]) -> None:
        """Writes the node's configuration. A node without `members` joins with its token."""
        lines = [f'data_dir = "{self.data_dir(node)}"', f'http = "{self.address(node)}"', self._settings]
        lines += [f'etcd = "{self.address(node, ETCD)}"', f'redis.listen = "{self.address(node, REDIS)}"']
        lines += [f'kafka.listen = "{self.address(node, KAFKA)}"']
        if members:
            lines += [f'cluster = "{self._cluster}"', f"node = {node}", f'tls.authority = "{self.folder}/ca.pem"']
            lines += [
                f'tls.certificate = "{self.folder}/node-{node}.pem"',
                f'tls.key = "{self.folder}/node-{node}.key"',
            ]
        else:
            lines += [f'join_token_file = "{self.token_path(node)}"']
        for member in members:
            lines += ["[[members]]", f"node = {member}", f'peer = "{self.peer_address(member)}"']
            lines += [f'{api} = "{address}"' for api, address in self._client_addresses(member).items()]
        Path(self.folder, f"node-{node}.toml").write_text("\n".join(lines) + "\n")

    def _client_addresses(self, node: int) -> dict[str, str]:
        return {"http": self.address(node), "etcd": self.address(node, ETCD), "kafka": self.address(node, KAFKA)}

    def __enter__(self) -> Self:
        try:
            self.start(*self._founders).wait_ready(self._founders)
        except BaseException:
            self.stop()
            raise
        return self

    def running(self) -> list[int]:
        return [node for node, process in enumerate(self.processes) if process and process.poll() is None]

    def run(self, *arguments: str, at: Iterable[int] | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command of `quorate` against these nodes, or against all running nodes."""
        environment = {**os.environ, "QUORATE_ENDPOINTS": self.endpoints(at or self.running()), "NO_COLOR": "1"}
        command = [self.binary, *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_S)

    def cli(self, *arguments: str, at: Iterable[int] | None = None) -> str:
        """Runs a command that must succeed, and returns its standard output."""
        ran = self.run(*arguments, at=at)
        assert ran.returncode == 0, f"quorate {' '.join(arguments)} exits with {ran.returncode}: {ran.stderr}"
        return ran.stdout

    def invitation_flags(self, node: int) -> list[str]:
        flags = ["--peer", self.peer_address(node), "--ca-key", f"{self.folder}/ca.key"]
        return flags + [f"--{api}={address}" for api, address in self._client_addresses(node).items()]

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

    def log(self, node: int) -> str:
        path = Path(self.log_path(node))
        return path.read_text(errors="replace") if path.exists() else ""

    def wait_exit(self, node: int) -> int:
        wait_until(f"node {node} exits", lambda: node not in self.running(), WAIT_S)
        return self.processes[node].returncode

    def exits_with(self, node: int, words: str) -> None:
        """Starts a node, which must fail by itself and give this reason."""
        earlier = len(self.log(node))
        code, said = self.start(node).wait_exit(node), self.log(node)[earlier:]
        assert code != 0 and words in said, f"node {node} exits with {code}, and must say {words!r}: {said[-1000:]}"
