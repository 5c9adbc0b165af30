"""A part of teams.py: the credentials of release 0.2.0 work during an upgrade, and after `access enable`."""

import argparse
import json
from pathlib import Path
from random import Random
from typing import Self

import harness
from cluster import wait_until
from fixture import Login
from parts import WAIT_S, equal
from rdkafka import send
from teams_site import ETCD_DENIAL, Site, failed, succeeded

# The Redis API of this node has no password, so it leaves open what the other APIs protect.
OPEN_NODE = 2
WARNING = "the Redis API serves clients without a credential"


class OldSite(Site):
    """Three nodes of release 0.2.0 with a tokens file, a Redis password, users of etcd and a user of Kafka."""

    def __init__(self, old: str, new: str, folder: str) -> None:
        super().__init__(new, folder, nodes=3, tables="")
        self.binary, self._records = str(Path(old).resolve()), 0
        secret = self.shell.new_secret
        self.root, self.redis_user = Login("http-token", secret("tokens")), Login("default", secret("redis.pw"))
        self.etcd_root, self.etcd_user = Login("root", secret()), Login("eve", secret())
        self.kafka_user = Login("kim", secret("kim.pw"))
        for node in range(self.nodes):
            path = Path(folder, f"node-{node}.toml")
            text = path.read_text().replace("[kafka]\n", "[kafka]\nsasl = true\n")
            if node != OPEN_NODE:
                text = text.replace("[redis]\n", f'[redis]\npassword_file = "{folder}/redis.pw"\n')
            path.write_text(f'http_tokens_file = "{folder}/tokens"\n{text}')

    def __enter__(self) -> Self:
        try:
            self.start().wait_ready()
            for login in (self.etcd_root, self.etcd_user):
                succeeded(self.etcdctl(None, f"user add {login.user} --interactive=false", f"{login.token}\n"))
            roles = ["role add own", "role grant-permission own readwrite eve/ --prefix", "user grant-role eve own"]
            for command in (*roles, "role add root", "user grant-role root root", "auth enable"):
                succeeded(self.etcdctl(None, command))
            self.shell.ok(f"{self.binary} kafka user add kim --password-file kim.pw --token-file tokens")
            self.librdkafka(self.kafka_user).create("events")
        except BaseException:
            self.stop()
            raise
        return self

    def check_credentials(self) -> None:
        """Each credential of the old release has its rights at each node."""
        for node in range(self.nodes):
            value = f"{self.value}-{self._records}-{node}"
            self.shell.ok(f"quorate put eve/key {value} --token-file tokens --endpoints {self.endpoint(node)}")
            equal(self.http(None, "GET", "/v1/keyspaces/default/keys/eve%2Fkey", node=node).status, 401)
            equal(succeeded(self.etcdctl(self.etcd_user, "get eve/key", node=node)).split(), ["eve/key", value])
            failed(self.etcdctl(self.etcd_user, "get other", node=node), ETCD_DENIAL)
            failed(self.etcdctl(None, "get eve/key", node=node), "user name is empty")
            assert "eve" in succeeded(self.etcdctl(self.etcd_root, "user list", node=node)).split()
            if node != OPEN_NODE:
                equal(self.redis_cli(self.redis_user, "GET eve/key", node), value)
                assert self.redis_cli(None, "GET eve/key", node).startswith("NOAUTH")
        for mechanism in ("PLAIN", "SCRAM-SHA-512"):
            kafka = self.librdkafka(self.kafka_user, mechanism)
            send(kafka.producer(), "events", [self.value.encode()])
            self._records += 1
        equal(len(kafka.values("events")), self._records)


def roll(site: OldSite, binary: str) -> None:
    site.binary = binary
    for node in range(site.nodes):
        if node == site.nodes - 1:
            site.shell.fails("quorate user add early --token-file tokens", "quorate upgrade finalize")
        site.processes[node].terminate()
        equal(site.processes[node].wait(WAIT_S), 0)
        site.start(node).wait_ready()
        site.check_credentials()
        equal(site.redis_cli(None, "SET open x", OPEN_NODE), "OK")

    def is_reported() -> bool:
        views = [site.ask_json(node, "/v1/upgrade") for node in range(site.nodes)]
        return all(views) and len({member["newest_version"] for view in views for member in view["members"]}) == 1

    wait_until("all nodes report the new release", is_reported, WAIT_S)
    site.shell.ok("quorate upgrade finalize --token-file tokens")


def upgrade(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    if not options.old:
        raise harness.NotRun("--old names no binary of release 0.2.0")
    with OldSite(options.old, options.binary, folder) as site:
        shell = site.shell
        site.check_credentials()
        roll(site, options.binary)
        site.check_credentials()
        status, check = "quorate status --token-file tokens", f"quorate server --config node-{OPEN_NODE}.toml --check"
        assert WARNING in shell.run(status).stdout
        assert WARNING in shell.ok(check)

        shell.fails("quorate access enable --token-file tokens", "quorate user add admin")
        site.root = site.add_user("admin", roles=["root"])
        listing = failed(site.cli(site.owner, "access enable"), f"127.0.0.1 at the Redis API of node {OPEN_NODE}")
        equal(listing.count(" API of node "), 1)
        equal(site.redis_cli(None, "SET open x", OPEN_NODE), "OK")
        enabled = json.loads(succeeded(site.cli(site.owner, "access enable --reject-unknown --json")))
        equal(enabled["imported"], ["default", "eve", "http-token", "kim", "root"])

        assert site.redis_cli(None, "SET open x", OPEN_NODE).startswith("NOAUTH")
        assert WARNING not in shell.run(status).stdout
        site.check_credentials()
        # An imported credential works only at its own API, and etcd's root is not the cluster's root.
        for login in (site.etcd_root, site.kafka_user, site.redis_user):
            failed(site.cli(login, "get eve/key"), "not valid")
        assert "WRONGPASS" in site.redis_cli(site.etcd_user, "GET eve/key")
        failed(site.etcdctl(site.etcd_root, "auth disable"), ETCD_DENIAL)
        succeeded(site.cli(site.owner, "user set http-token --disable"))
        shell.fails("quorate get eve/key --token-file tokens", "not valid")
    return "all old credentials work after each step, and `access enable` locks out only the listed client"


PARTS: dict[str, harness.Part] = {"upgrade": upgrade}
