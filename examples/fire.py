"""The common part of the examples' loads: a cluster whose nodes are killed or disconnected on request.

Against `quorate dev` as it runs, or, with `--under-fire BINARY`, against a cluster of its own. Ends only processes that
it started.
"""

import argparse
import contextlib
import multiprocessing
import os
import pathlib
import random
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from multiprocessing.process import BaseProcess

from quorate import Client, Credentials, Function, InvalidArgumentError, Keyspace, QuorateError

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "verify" / "process"))

from harness import default_seed, shapes
from harness.cluster import Cluster
from harness.cluster import wait_until as wait_until
from harness.relays import Relays

DEV = [f"http://127.0.0.1:{port}" for port in (7400, 7401, 7402)]


def options(about: str, broken: str, broken_help: str, *more: argparse.ArgumentParser) -> argparse.Namespace:
    """The arguments of a load. `broken` leaves out what the example is about, to see that the check notices."""
    parser = argparse.ArgumentParser(description=about, parents=more)
    parser.add_argument("--seconds", type=float, default=10.0, help="how long it works [10]")
    parser.add_argument("--clients", type=int, default=4, help="how many work at once [4]")
    parser.add_argument("--endpoints", default=",".join(DEV), help="nodes of a running cluster [those of quorate dev]")
    parser.add_argument("--under-fire", metavar="BINARY", help="start a cluster instead, and kill its nodes meanwhile")
    parser.add_argument("--nodes", type=int, default=3, help="of the cluster that is started [3]")
    parser.add_argument("--seed", type=int, default=default_seed())
    parser.add_argument(broken, dest="broken", action="store_true", help=broken_help)
    return parser.parse_args()


@contextlib.contextmanager
def _started(given: argparse.Namespace, relays: Relays | None = None) -> Iterator[Cluster]:
    """Starts a cluster. If it has users, the clients of this process and of its children log in."""
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(given.under_fire, folder, given.nodes, relays=relays) as cluster,
    ):
        os.environ.update(cluster.client_environment())
        yield cluster


def login_headers() -> dict[str, str]:
    """Returns the headers with which plain HTTP requests use the clients' token."""
    file = Credentials.from_env().token_file
    return {"Authorization": f"Bearer {pathlib.Path(file).read_text().strip()}"} if file else {}


@contextlib.contextmanager
def nodes(given: argparse.Namespace, kills: Counter[str] | None = None) -> Iterator[list[str]]:
    """The nodes to work on. `kills` counts the killed nodes under "leader" and "follower"."""
    if not given.under_fire:
        yield given.endpoints.split(",")
        return
    with _started(given) as cluster, ThreadPoolExecutor() as pool:
        ended, kills = threading.Event(), Counter() if kills is None else kills
        killer = pool.submit(_kill, cluster, random.Random(given.seed), ended, kills)
        try:
            yield cluster.endpoints()
        finally:
            ended.set()
        killer.result()
        assert kills, "no node was killed; raise --seconds"
        print(f"nodes killed: {kills.total()}, leaders among them: {kills['leader']}")


def _kill(cluster: Cluster, dice: random.Random, ended: threading.Event, kills: Counter[str]) -> None:
    """The leader or any node, one at a time: the others are a majority."""
    while not ended.wait(dice.uniform(0.3, 1.5)):
        if all(cluster.is_ready(node) for node in range(cluster.nodes)):
            leader = cluster.leader()
            node = leader if leader is not None and dice.random() < 0.5 else dice.randrange(cluster.nodes)
            cluster.crash(node)
            kills["leader" if node == leader else "follower"] += 1
    cluster.wait_ready()


@contextlib.contextmanager
def _relayed(given: argparse.Namespace) -> Iterator[tuple[list[str], Cluster, Relays]]:
    """Starts a cluster whose links can be cut."""
    relays = Relays()
    with _started(given, relays) as servers:
        yield servers.endpoints(), servers, relays


@contextlib.contextmanager
def cut_off(
    given: argparse.Namespace, keyspace: str, contract: Mapping[str, object]
) -> Iterator[tuple[list[str], Callable[[], None]]]:
    """Creates a keyspace, then starts partitions and kills. Yields the endpoints and a function that ends them."""
    if not given.under_fire:
        create(given.endpoints.split(","), keyspace, contract)
        yield given.endpoints.split(","), lambda: None
        return
    ended, hurt = threading.Event(), {"cuts": 0, "kills": 0}
    with _relayed(given) as (endpoints, servers, relays), ThreadPoolExecutor() as pool:
        create(endpoints, keyspace, contract)
        tearer = pool.submit(_tear, servers, relays, random.Random(given.seed), ended, hurt)

        def heal() -> None:
            ended.set()
            tearer.result()

        try:
            yield endpoints, heal
        finally:
            heal()
        assert hurt["cuts"], "the network was never cut; raise --seconds"
        print(f"the network was cut {hurt['cuts']} times, nodes killed: {hurt['kills']}")


def _tear(servers: Cluster, relays: Relays, dice: random.Random, ended: threading.Event, hurt: dict[str, int]) -> None:
    """Each node goes to one of two sides; what is between these falls silent for a while."""
    while not ended.wait(dice.uniform(0.1, 0.5)):
        sides = dice.sample([True, *(dice.random() < 0.5 for _ in range(servers.nodes - 2)), False], servers.nodes)
        relays.split([node for node, side in enumerate(sides) if side])
        hurt["cuts"] += 1
        ended.wait(dice.uniform(0.3, 1.0))
        if dice.random() < 0.5:
            node = dice.randrange(servers.nodes)
            servers.crash(node)
            hurt["kills"] += 1
        ended.wait(dice.uniform(0.3, 1.0))
        relays.heal()
        servers.wait_ready()


class Sites:
    """The endpoints of a cluster at two sites. Faults have an effect only on a cluster that the load has started."""

    def __init__(self, endpoints: list[str], servers: Cluster | None = None, relays: Relays | None = None) -> None:
        self._endpoints, self._servers, self._relays = endpoints, servers, relays
        voters = len(servers.founders if servers else endpoints)
        quorum = voters // 2 + 1
        self.majority, self.minority = endpoints[:quorum] + endpoints[voters:], endpoints[quorum:voters] or endpoints

    @contextlib.contextmanager
    def cut(self) -> Iterator[None]:
        """Cuts the links between the sites for the time of a `with` block."""
        if self._relays:
            self._relays.split([self._endpoints.index(endpoint) for endpoint in self.majority])
        yield
        if self._relays and self._servers:
            self._relays.heal()
            self._servers.wait_ready()

    def crash(self, endpoint: str) -> None:
        """Kills a node, and starts it again."""
        if self._servers:
            node = self._endpoints.index(endpoint)
            self._servers.crash(node)


@contextlib.contextmanager
def two_sites(given: argparse.Namespace) -> Iterator[Sites]:
    """The nodes to work on, for a load that times its own faults."""
    if not given.under_fire:
        yield Sites(given.endpoints.split(","))
        return
    with _relayed(given) as cluster:
        yield Sites(*cluster)


class Workers:
    """The processes of the workers. Each runs `work(*arguments)`."""

    def __init__(self, work: Callable[..., None], *arguments: object) -> None:
        self._work, self._arguments, self.kills = work, arguments, 0
        self.running: list[BaseProcess] = []

    def start(self) -> BaseProcess:
        """Adds a worker."""
        process = multiprocessing.get_context("spawn").Process(target=self._work, args=self._arguments)
        process.start()
        self.running.append(process)
        return process

    def end(self, process: BaseProcess, how: signal.Signals) -> None:
        """Sends a worker the signal, and waits for its end."""
        assert process.is_alive(), "a worker has exited"
        send_signal(process, how)
        process.join()
        self.running.remove(process)

    def crash_one(self, dice: random.Random) -> None:
        """Kills a worker after a while, and starts another."""
        time.sleep(dice.uniform(0.5, 1.5))
        self.end(dice.choice(self.running), signal.SIGKILL)
        self.kills += 1
        self.start()

    def close(self) -> None:
        """Kills all workers."""
        for process in self.running:
            process.kill()
            process.join()


def send_signal(process: BaseProcess, which: signal.Signals) -> None:
    assert process.pid is not None
    os.kill(process.pid, which)


def create(nodes: list[str], name: str, contract: Mapping[str, object]) -> None:
    """A keyspace that can be used at every node: each answers once it can be used there."""
    for node in nodes:
        with Client(node) as client:
            client.create_keyspace(name, shapes.selected().contract(contract))


def at_once(count: int, seconds: float, work: Callable[[int], object]) -> tuple[int, int]:
    """`work(client)` again and again in so many threads, for so long.

    Answers how often it was done, and how often the store refused it, as it may while a leader is missing. An
    invalid request ends the load, since a load without any effect would satisfy every invariant.
    """
    until, done, refused, failures = time.monotonic() + seconds, [0] * count, [0] * count, list[Exception]()

    def repeat(client: int) -> None:
        try:
            while time.monotonic() < until and not failures:
                try:
                    work(client)
                    done[client] += 1
                except InvalidArgumentError:
                    raise
                except QuorateError:
                    refused[client] += 1
        except Exception as failure:
            failures.append(failure)

    threads = [threading.Thread(target=repeat, args=(client,)) for client in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failures:
        raise failures[0]
    return sum(done), sum(refused)


def stored(keyspace: Keyspace, prefix: str) -> dict[str, str]:
    """Returns the values below a prefix, by the rest of their keys."""
    return {item.key.removeprefix(prefix): item.text for item in keyspace.scan(prefix)}


def ended_runs(
    function: Function, ids: Iterable[str], seconds: float, meanwhile: Callable[[], None] = lambda: None
) -> dict[str, str]:
    """Waits until these runs have ended, and returns the state of each run of the function."""

    def has_ended(run: str) -> bool:
        if function.status(run).state in {"completed", "failed", "cancelled"}:
            return True
        meanwhile()
        return False

    for run in ids:
        wait_until(f"the run {run} ends", partial(has_ended, run), seconds, 0.1)
    return {run.id: run.state for run in function.list()}


def verdict(said: str, wrong: list[str]) -> int:
    """Prints what was found; the exit code: 0 if the invariant held, 1 if not."""
    print(said)
    for finding in wrong[:5]:
        print(f"BROKEN: {finding}")
    print("the invariant does not hold" if wrong else "the invariant holds")
    return 1 if wrong else 0
