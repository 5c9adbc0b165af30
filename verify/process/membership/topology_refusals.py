#!/usr/bin/env python3
"""Makes an operator's mistakes with changes of nodes. Each must be refused with its reason, and harm nothing.

usage: membership/topology_refusals.py BINARY [--old BINARY] [--only PART...]
"""

import argparse
import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from failures.clock_jump import HOUR_S, FakeClock
from harness.api_clients import key_path
from harness.cluster import WAIT_S, Cluster, wait_until
from membership.topology_cluster import FOUNDERS, with_spares


def add(cluster: Cluster, node: int) -> None:
    """Invites a node, and waits until it votes."""
    voters = {*cluster.memberships(), node}
    cluster.invite(node)
    cluster.start(node).wait_voters(voters)


def removed_directory(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder) as cluster:
        for flags in ([], ["--wait"]):
            printed = cluster.cli("node", "remove", "9", *flags)
            assert "no such node" in printed and "is removed" not in printed, printed
        add(cluster, 3)
        directory, copy = cluster.data_dir(0), os.path.join(folder, "copy")
        cluster.kill(0)
        shutil.copytree(directory, copy)
        cluster.start(0).wait_ready([0, 1, 2, 3])
        wait_until("all nodes are reachable", lambda: cluster.run("node", "remove", "0", "--dry-run").returncode == 0)
        cluster.cli("node", "remove", "0", "--wait")
        assert cluster.wait_exit(0) == 0, "a supervisor would restart the node"
        cluster.exits_with(0, "node 0 was removed from the cluster")
        unit = Path(__file__).parents[3].joinpath("packaging/quorate.service").read_text()
        assert f"RestartPreventExitStatus={cluster.wait_exit(0)}\n" in unit, "systemd would restart the node"
        # The copy does not know of the removal, and must learn of it from the members.
        shutil.rmtree(directory)
        shutil.move(copy, directory)
        cluster.exits_with(0, "node 0 was removed from the cluster")
        cluster.wait_voters([1, 2, 3])
        shutil.rmtree(directory)
        cluster.configure(0, members=())
        again = cluster.run("node", "add", "0", *cluster.invitation_flags(0))
        assert again.returncode == 1 and "use a new number, such as 4" in again.stderr, again
        for node in (1, 2, 3):
            cluster.kill(node)
            cluster.config_path(node).write_text(f"reuse_node_numbers = true\n{cluster.config_path(node).read_text()}")
            cluster.start(node).wait_ready([1, 2, 3])
        add(cluster, 0)
    return "the directory and an earlier copy are refused, and the number is given again only with a setting"


def token_used_twice(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder) as cluster:
        add(cluster, 3)
        cluster.kill(3)
        shutil.rmtree(cluster.data_dir(3))
        cluster.exits_with(3, "the join token was already used")
        cluster.cli("node", "replace", "3", "--new-disk")
        cluster.start(3).wait_voters([0, 1, 2, 3])
    return "a second directory is refused, until the operator replaces the disk"


def expired_token(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    clock = FakeClock(os.path.join(folder, "clock"))
    with with_spares(options.binary, folder, environment=lambda _: clock.environment()) as cluster:
        cluster.invite(3)
        clock.set(2 * HOUR_S)
        wait_until("the invitation expires", lambda: cluster.listing()["nodes"][3]["invitation_left_ms"] == 0, WAIT_S)
        cluster.exits_with(3, "the join token has expired")
        assert cluster.memberships()[3] == "invited", cluster.listing()
        add(cluster, 3)
    return "the token is refused after two hours, and a new token admits the node"


def older_release(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    if not options.old:
        raise harness.NotRun("--old names no binary")
    with with_spares(options.binary, folder) as cluster:
        cluster.invite(3)
        # A list of members makes the node dial its peers without asking for the cluster's version first.
        cluster.configure(3, members=(*FOUNDERS, 3))
        cluster.binary = os.path.abspath(options.old)
        cluster.start(3)
        cluster.binary = options.binary
        reason = "node 3 runs a release that does not support cluster version"
        wait_until(f"`quorate node list` says {reason!r}", lambda: reason in cluster.cli("node", "list", at=[0]), 30)
        assert cluster.memberships()[3] == "invited", cluster.listing()
        cluster.cli("put", "key", "value", "--ack", "all", at=[0])
        cluster.kill(3)
        shutil.rmtree(cluster.data_dir(3))
        cluster.configure(3, members=())
        cluster.start(3).wait_voters([0, 1, 2, 3])
    return "the older release is refused, and the same invitation admits the new release"


def two_operators(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_spares(options.binary, folder) as cluster, ThreadPoolExecutor() as pool:
        cluster.cli("put", "key", "value")
        list(pool.map(lambda node: cluster.invite(node, at=[node - 3]), (3, 4)))
        cluster.start(3, 4).wait_voters(range(5))
        cluster.wait_ready(range(5))
        # Each removal is allowed by itself, but the three together would leave two voters.
        removals = list(pool.map(lambda node: cluster.run("node", "remove", str(node), at=[3 + node % 2]), FOUNDERS))
        refused = [node for node, ran in enumerate(removals) if ran.returncode != 0]
        assert len(refused) == 1 and "fewer than three voters" in removals[refused[0]].stderr, removals
        cluster.wait_voters([*refused, 3, 4])
        assert cluster.cli("get", "key", at=[3]).strip() == "value"
    return "two concurrent invitations both hold, and exactly one of three concurrent removals is refused"


def weaker_node(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    tokens = Path(folder, "tokens")
    tokens.write_text("a-token-of-this-test\n")
    login = ("--token-file", str(tokens))
    with with_spares(options.binary, folder, f'http_tokens_file = "{tokens}"') as cluster:

        def configure_without(node: int, setting: str) -> str:
            cluster.configure(node, FOUNDERS if node in FOUNDERS else ())
            path = Path(folder, f"node-{node}.toml")
            path.write_text(path.read_text().replace(f"\n{setting}", f"\n{setting}".replace("\n", "\n# ")))
            return str(path)

        def status_says(words: str) -> bool:
            ran = cluster.run("status", *login)
            return words in ran.stdout + ran.stderr

        cluster.cli("put", "salary", "100", *login)
        invited = cluster.run("node", "add", "3", *cluster.invitation_flags(3), *login)
        assert "[kafka], [redis], etcd, http_tokens_file" in invited.stderr, invited.stderr
        cluster.token_path(3).write_text(invited.stdout)
        configure_without(3, "http_tokens_file")
        cluster.exits_with(3, "set `http_tokens_file`")
        checked = cluster.run("server", "--check", "--config", configure_without(3, "[redis]\nlisten"))
        assert checked.returncode == 0 and "lacks: [redis]" in checked.stderr, checked
        cluster.start(3).wait_ready([3])
        lacks = "node 3: other nodes have settings that this node lacks: [redis]"
        wait_until("the status names the missing API", lambda: status_says(lacks), WAIT_S)

        # A member may differ on purpose, so it serves, and each of its peers warns.
        def warned_by() -> list[bool]:
            answers = [cluster.run("status", *login, at=[node]) for node in FOUNDERS]
            return ["node 3 requires no credential for HTTP" in ran.stdout + ran.stderr for ran in answers]

        assert cluster.cli("get", "salary", *login, at=[3]).strip() == "100"
        cluster.kill(3)
        configure_without(3, "http_tokens_file")
        assert cluster.start(3).wait_ready([3]).cli("get", "salary", at=[3]).strip() == "100"
        wait_until("each peer warns of the open node", lambda: all(warned_by()), WAIT_S)
        cluster.kill(3)
        cluster.configure(3, ())
        cluster.start(3).wait_ready([3])
        wait_until("the warnings end", lambda: not any(warned_by()), WAIT_S)

        # A founder's new disk has no token that could name the settings.
        cluster.kill(2)
        shutil.rmtree(cluster.data_dir(2))
        configure_without(2, "http_tokens_file")
        cluster.start(2)
        wait_until("the disk is refused", lambda: "refused" in cluster.run("node", "list", *login, at=[0]).stdout)
        cluster.cli("node", "replace", "2", "--new-disk", "--wait", *login, at=[0])
        wait_until("the status names the missing protection", lambda: status_says("set `http_tokens_file`"), WAIT_S)
        for path in ("/readyz", key_path("salary"), key_path("salary") + "?read=eventual"):
            assert (answer := cluster.ask(2, "GET", path))[0] == 503, (path, answer)
        cluster.kill(2)
        cluster.configure(2, FOUNDERS)
        assert cluster.start(2).wait_ready([2]).cli("get", "salary", *login, at=[2]).strip() == "100"
    return "a new node or disk without the cluster's tokens serves nobody, and a weaker member is named"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", help="the binary of the last release")


if __name__ == "__main__":
    PARTS = (removed_directory, token_used_twice, expired_token, older_release, two_operators, weaker_node)
    harness.main_of_parts("topology_refusals", __doc__, {part.__name__: part for part in PARTS}, arguments)
