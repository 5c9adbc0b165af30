#!/usr/bin/env python3
"""Replays the pages about deployment and changes of nodes, and checks the cluster that each page leaves behind.

usage: manual/operator_pages.py BINARY [--only PAGE...] [--old BINARY]

docs_commands.py describes the format. The pages' machines are those of machines.py, which need root. The programs in
operator_tools/ stand in for ssh, scp and systemctl. With `--old`, the recovery starts from an earlier release's data.
"""

import argparse
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness.cluster import FLOOR_VERSION, WAIT_S, wait_until
from harness.configuration import make_certificates
from harness.machines import AS_TERMINAL, COMMAND_SECONDS, Machines
from manual.docs_commands import ROOT, replay
from membership.topology_cluster import with_spares

# Each command continues with the exported variables and the umask of the previous command, as in one shell.
SESSION = """set -eo pipefail
[ ! -e ~/.session ] || . ~/.session
trap '{ export -p; umask -p; } > ~/.session' EXIT
"""
# The commands of deploy.md that create the clients' authority and certify.sh, without their prompts and output.
_DEPLOY = Path(ROOT, "docs/operating/deploy.md").read_text()
CERTIFY = re.sub(r"(?m)^(\$ |…)", "", _DEPLOY[_DEPLOY.index("$ openssl req") : _DEPLOY.index("> certify.sh")])
CERTIFY += "> certify.sh"


class Site:
    """The operator's machine, and db0 to db6. The first `founders` machines run a cluster as in deploy.md."""

    def __init__(self, machines: Machines, founders: int) -> None:
        self._machines, self._environment = machines, {"MACHINES": str(machines.folder)}
        self._environment |= {"QUORATE_USER": "root", "QUORATE_PASSWORD_FILE": "/root/root.password"}
        self._environment |= {"QUORATE_TLS_CA": "/root/api-ca.pem", "CURL_CA_BUNDLE": "/root/api-ca.pem"}
        for name in ["operator", *(f"db{number}" for number in range(7))]:
            machines.create(name)
        for tool in Path(ROOT, "verify/process/manual/operator_tools").iterdir():
            machines.install(tool, tool.name)
        shutil.copy(Path(ROOT, "packaging/quorate.service"), machines.folder)
        cluster = secrets.token_hex(16)
        if founders:
            self.output("umask 077 && openssl rand -hex 16 > root.password")
            self.output(CERTIFY)
        if founders > 1:
            make_certificates(machines.path("operator", "/root"), cluster, founders, days=2)
        for node in range(founders):
            lines = [
                f'cluster = "{cluster}"',
                f"node = {node}",
                'data_dir = "/var/lib/quorate"',
                'http = "0.0.0.0:7400"',
                'root_password_file = "/etc/quorate/root.password"',
                'http_tls = { certificate = "/etc/quorate/server.pem", key = "/etc/quorate/server.key" }',
            ]
            self.output(f"sh certify.sh {node} && scp -q root.password db{node}:/etc/quorate/")
            if founders > 1:
                for member in range(founders):
                    lines += [
                        "[[members]]",
                        f"node = {member}",
                        f'peer = "db{member}:7500"',
                        f'http = "db{member}:7400"',
                    ]
                lines += ["[tls]", 'authority = "/etc/quorate/ca.pem"', f'certificate = "/etc/quorate/node-{node}.pem"']
                lines += [f'key = "/etc/quorate/node-{node}.key"']
                self.output(f"scp -q ca.pem node-{node}.pem node-{node}.key db{node}:/etc/quorate/")
            machines.path(f"db{node}", "/etc/quorate/quorate.toml").write_text("\n".join(lines) + "\n")
            self.output(f"ssh db{node} 'chown -R quorate /etc/quorate && systemctl start quorate'")
        if founders:
            self.write_first_key(founders)

    def write_first_key(self, nodes: int) -> None:
        self.wait_ready(list(range(nodes)))
        self.output("quorate put before page --endpoints https://db0:7400")

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        # The replacements in nodes.md end here.
        if command.startswith("quorate node add 5") and "--wait" not in command:
            self.check_voters([0, 3, 4])
            self.output("ssh db0 systemctl start quorate")
            self.wait_ready([0])
        # An operator declares a loss only after the cluster has noticed it.
        if lost := re.match(r"quorate node replace (\d) .*--lost", command):
            wait_until("the node is silent", lambda: not self._listed(0, int(lost[1]))["reachable"], WAIT_S)
        if emptied := re.match(r"quorate node replace (\d) --new-disk", command):
            for at in (3, 4):
                wait_until(
                    "the disk is refused", lambda: self._listed(at, int(emptied[1]))["state"] == "refused", WAIT_S
                )
        return self._machines.run("operator", ["bash", "-c", SESSION + command], self._environment)

    def output(self, command: str) -> str:
        return self._machines.output("operator", ["bash", "-c", command], self._environment)

    def _nodes(self, at: int) -> list[Any]:
        return json.loads(self.output(f"quorate node list --json --endpoints https://db{at}:7400"))["nodes"]

    def _listed(self, at: int, node: int) -> Any:
        return next(listed for listed in self._nodes(at) if listed["node"] == node)

    def wait_ready(self, nodes: list[int]) -> None:
        for node in nodes:
            url = f"https://db{node}:7400/readyz"
            wait_until(f"{url} answers 200", lambda: self._machines.answers("operator", url, self._environment), WAIT_S)

    def check_voters(self, voters: list[int]) -> None:
        """Exactly these nodes are members, and they serve the earlier data and new writes without the first of them."""
        self.wait_ready(voters)
        found = [(node["node"], node["membership"]) for node in self._nodes(voters[0])]
        assert found == [(node, "voter") for node in voters], found
        self.output(f"ssh db{voters[0]} systemctl stop quorate")
        for node in voters[1:]:
            options = f"--endpoints https://db{node}:7400 --timeout-ms 20000"
            assert self.output(f"quorate get before {options}").strip() == "page"
            self.output(f"quorate put after page {options}")


def on_machines(page: str, founders: int, voters: list[int]) -> harness.Part:
    def part(options: argparse.Namespace, folder: str, _dice: Random) -> str:
        with Machines(options.binary, folder, count=8) as machines:
            site = Site(machines, founders)
            commands = replay(f"docs/operating/{page}.md", site.run)
            if page == "certificates":
                invite = "quorate node add 3 --peer db3:7500 --endpoints https://db0:7400 --ca-key"
                assert site.run(f"{invite} ca.key").returncode != 0, "the old authority still issues certificates"
                site.output(f"{invite} new/ca.key && quorate node remove 3 --endpoints https://db0:7400")
            site.check_voters(voters)
        return f"{commands} commands leave the voters {voters}"

    return part


def deploy(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Machines(options.binary, folder, count=8) as machines:
        site = Site(machines, founders=0)
        commands = replay("docs/operating/deploy.md", site.run)
        site.write_first_key(3)
        assert not machines.answers("operator", "http://db0:7400/healthz"), "a node still serves clear text"
        site.check_voters([0, 1, 2])
    return f"{commands} commands leave three voters with TLS"


def after_loss(page: str, *, is_running: bool) -> harness.Part:
    """Returns the test of a page that recovers node 0 of three nodes."""

    def part(options: argparse.Namespace, folder: str, _dice: Random) -> str:
        with with_spares(options.old or options.binary, folder) as cluster:
            cluster.wait_version(FLOOR_VERSION)
            cluster.cli("put", "greeting", "hello", "--ack", "all")
            cluster.stop()
            cluster.binary = options.binary
            endpoint = cluster.endpoint()
            os.symlink(options.binary, Path(folder, "quorate"))
            environment = {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}", "QUORATE_ENDPOINTS": endpoint}
            if is_running:
                cluster.start(0)
                wait_until("node 0 runs", lambda: cluster.status(0))
            elif options.old:
                # A new node of release 0.7.0 begins with an old store.
                cluster.cli("upgrade", "convert", "--data-dir", cluster.data_dir(0))

            def execute(command: str) -> subprocess.CompletedProcess[str]:
                if command.startswith("quorate get"):
                    cluster.wait_ready([0])
                return subprocess.run(
                    ["/bin/bash", "-c", command], cwd=folder, env=environment, timeout=COMMAND_SECONDS, **AS_TERMINAL
                )

            commands = replay(page, execute)
            if not is_running:
                cluster.start(0).wait_ready([0])
            cluster.exits_with(1, "was removed from the cluster")
            for node in (3, 4):
                cluster.invite(node)
                cluster.start(node)
            cluster.wait_voters([0, 3, 4])
            cluster.kill(0)
            assert cluster.cli("get", "greeting", "--timeout-ms", "20000", at=[3, 4]).strip() == "hello"
        return f"{commands} commands recover node 0, a lost node exits, and the cluster grows to three nodes again"

    return part


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", help="the binary of the last release")


PAGES = {
    "deploy": deploy,
    "grow": on_machines("grow", founders=1, voters=[0, 1, 2]),
    "nodes": on_machines("nodes", founders=3, voters=[4, 5, 6]),
    "certificates": on_machines("certificates", founders=3, voters=[0, 1, 2]),
    "recover": after_loss("docs/operating/recover.md", is_running=True),
    "recover_stopped": after_loss("docs/reference/recovery.md", is_running=False),
}

if __name__ == "__main__":
    harness.main_of_parts("operator_pages", __doc__, PAGES, arguments)
