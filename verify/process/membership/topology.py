#!/usr/bin/env python3
"""Grows three nodes to five, and shrinks them to three others, while clients of all four APIs work.

usage: membership/topology.py BINARY [--old BINARY] [--only kills|calm] [--seed N]

With `--old`, the cluster and its first data come from that release, and the cluster is upgraded first. Nothing that was
acknowledged may be missing, and strong reads must be linearizable. The part `kills` kills the leader every 10 s. In the
part `calm`, no operation may take more than 1 s, with all its attempts. That part needs an idle machine. The test needs
the program `check` beside BINARY, and the libraries in kafka_clients/requirements.txt.
"""

import argparse
import contextlib
import functools
import os
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import WAIT_S, Cluster, wait_until
from harness.history import History
from membership.topology_clients import Clients
from membership.topology_cluster import FOUNDERS, with_spares

KILL_EVERY_S = 10
# Time for which a killed node stays down.
DOWN_S = 1
PAUSE_S_MAX = 1.0
# Each change with the node that it invites, and the voters afterwards.
CHANGES = [
    ("add 3", 3, [0, 1, 2, 3]),
    ("add 4", 4, [0, 1, 2, 3, 4]),
    ("remove 0", None, [1, 2, 3, 4]),
    ("replace 1 --with 5", 5, [2, 3, 4, 5]),
    ("remove 2", None, [3, 4, 5]),
]


class Killer:
    """Kills the leader at fixed times, and starts it again."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._stopping = cluster, threading.Event()
        self._next = time.monotonic() + KILL_EVERY_S
        self.kills = 0

    def _work(self) -> None:
        while not self._stopping.wait(self._next - time.monotonic()):
            self._next += KILL_EVERY_S
            leader = self._cluster.wait_leader(seconds=WAIT_S)
            print(f"      kill -9 of node {leader}", flush=True)
            self._cluster.kill(leader)
            self.kills += 1
            time.sleep(DOWN_S)
            self._cluster.start(leader)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as pool:
            thread = pool.submit(self._work)
            try:
                yield
            finally:
                self._stopping.set()
            thread.result()

    def wait_until_kill_is_in(self, seconds: float) -> None:
        """A change can be shorter than the time between two kills, so it begins just before a kill."""
        time.sleep(max(self._next - seconds - time.monotonic(), 0))


def upgrade(cluster: Cluster, binary: str, clients: Clients) -> None:
    cluster.binary = binary
    for node in FOUNDERS:
        cluster.processes[node].terminate()
        assert cluster.wait_exit(node) == 0, cluster.last_words(node)
        cluster.start(node).wait_ready(FOUNDERS)
        clients.wait_for_progress()

    def is_reported() -> bool:
        views = [cluster.ask_json(node, "/v1/upgrade") for node in FOUNDERS]
        return all(views) and len({member["newest_version"] for view in views for member in view["members"]}) == 1

    wait_until("all nodes report the new release", is_reported, WAIT_S)
    cluster.cli("upgrade", "finalize")


def request(cluster: Cluster, arguments: list[str], may_fail: bool) -> str:
    """Runs `quorate node`. An operator repeats a command that a failed node has interrupted."""
    deadline = time.monotonic() + WAIT_S
    while (ran := cluster.run("node", *arguments)).returncode != 0:
        failure = f"quorate node {' '.join(arguments)} exits with {ran.returncode}: {ran.stderr}"
        assert may_fail and time.monotonic() < deadline, failure
        print(f"      repeating after: {ran.stderr.strip()}", flush=True)
        time.sleep(DOWN_S)
    return ran.stdout


def grow_and_shrink(has_kills: bool, options: argparse.Namespace, folder: str, dice: Random) -> str:
    history = History(os.path.join(folder, "history.jsonl"))
    with with_spares(options.old or options.binary, folder) as cluster:
        with Clients(cluster, history, dice) as clients:
            clients.wait_for_progress()
            if options.old:
                upgrade(cluster, options.binary, clients)
            clients.wait_for_progress()
            clients.pauses.clear()
            killer = Killer(cluster)
            with killer.running() if has_kills else contextlib.nullcontext():
                for change, invited, voters in CHANGES:
                    if has_kills:
                        killer.wait_until_kill_is_in(dice.uniform(0.1, 1.5))
                    clients.phase, kills = f"node {change}", killer.kills
                    print(f"      {clients.phase}", flush=True)
                    if invited is None:
                        request(cluster, change.split(), has_kills)
                    else:
                        token = request(cluster, [*change.split(), *cluster.invitation_flags(invited)], has_kills)
                        cluster.token_path(invited).write_text(token)
                        cluster.start(invited)
                    cluster.wait_voters(voters)
                    if has_kills:
                        wait_until("the next kill", lambda: killer.kills > kills, WAIT_S)
                    clients.wait_for_progress()
        for node in FOUNDERS:
            cluster.wait_exit(node)
        cluster.wait_ready(voters)
        writes = clients.check_acknowledged(voters)
    history.judge(options)
    slowest = sorted(clients.pauses, reverse=True)[:5]
    if not has_kills:
        assert slowest[0].seconds <= PAUSE_S_MAX, "the longest pauses:\n" + "\n".join(map(str, slowest))
    return (
        f"{killer.kills} kills; nodes {voters} have all {writes} acknowledged writes; linearizable ({history.said()}); "
        f"longest pause {slowest[0].seconds:.2f} s ({slowest[0].client}, {slowest[0].during})"
    )


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", help="the binary of the last release")


if __name__ == "__main__":
    PARTS = {"kills": functools.partial(grow_and_shrink, True), "calm": functools.partial(grow_and_shrink, False)}
    harness.main_of_parts("topology", __doc__, PARTS, arguments)
