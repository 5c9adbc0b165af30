"""A part of teams.py: the APIs' own credentials work during an upgrade, and after `access enable`."""

import argparse
import json
from pathlib import Path
from random import Random

import harness
from harness.api_clients import Login
from harness.cluster import wait_until
from parts import WAIT_S, equal
from rdkafka import send
from teams_site import ETCD_DENIAL, Site, failed, succeeded

# The Redis API of this node has no password, so it leaves open what the other APIs protect.
OPEN_NODE = 2
WARNING = "the Redis API serves local clients without a credential"


class OldCredentials:
    """A tokens file, a Redis password, users of etcd and a user of Kafka, on a site that has not started yet."""

    def __init__(self, site: Site) -> None:
        self._site, self._records = site, 0
        secret, folder = site.shell.new_secret, site.cluster.folder
        site.cluster.root, self.redis_user = Login("http-token", secret("tokens")), Login("default", secret("redis.pw"))
        self.etcd_root, self.etcd_user = Login("root", secret()), Login("eve", secret())
        self.kafka_user = Login("kim", secret("kim.pw"))
        for node in range(site.cluster.nodes):
            path = Path(folder, f"node-{node}.toml")
            text = path.read_text().replace("[kafka]\n", "[kafka]\nsasl = true\n")
            if node != OPEN_NODE:
                text = text.replace("[redis]\n", f'[redis]\npassword_file = "{folder}/redis.pw"\n')
            path.write_text(f'http_tokens_file = "{folder}/tokens"\n{text}')

    def add_users(self) -> None:
        site = self._site
        for login in (self.etcd_root, self.etcd_user):
            succeeded(site.etcdctl(None, f"user add {login.user} --interactive=false", f"{login.token}\n"))
        roles = ["role add own", "role grant-permission own readwrite eve/ --prefix", "user grant-role eve own"]
        for command in (*roles, "role add root", "user grant-role root root", "auth enable"):
            succeeded(site.etcdctl(None, command))
        site.shell.ok(f"{site.cluster.binary} kafka user add kim --password-file kim.pw --token-file tokens")
        site.librdkafka(self.kafka_user).create("events")

    def check(self) -> None:
        """Each credential of the old release has its rights at each node."""
        site = self._site
        for node in range(site.cluster.nodes):
            value = f"{site.value}-{self._records}-{node}"
            site.shell.ok(f"quorate put eve/key {value} --token-file tokens --endpoints {site.cluster.endpoint(node)}")
            equal(site.cluster.http(None, "GET", "/v1/keyspaces/default/keys/eve%2Fkey", node=node).status, 401)
            equal(succeeded(site.etcdctl(self.etcd_user, "get eve/key", node=node)).split(), ["eve/key", value])
            failed(site.etcdctl(self.etcd_user, "get other", node=node), ETCD_DENIAL)
            failed(site.etcdctl(None, "get eve/key", node=node), "user name is empty")
            assert "eve" in succeeded(site.etcdctl(self.etcd_root, "user list", node=node)).split()
            if node != OPEN_NODE:
                equal(site.redis_cli(self.redis_user, "GET eve/key", node), value)
                assert site.redis_cli(None, "GET eve/key", node).startswith("NOAUTH")
        for mechanism in ("PLAIN", "SCRAM-SHA-512"):
            kafka = site.librdkafka(self.kafka_user, mechanism)
            send(kafka.producer(), "events", [site.value.encode()])
            self._records += 1
        equal(len(kafka.values("events")), self._records)


def roll(site: Site, credentials: OldCredentials, binary: str) -> None:
    site.cluster.binary = binary
    for node in range(site.cluster.nodes):
        site.cluster.processes[node].terminate()
        equal(site.cluster.processes[node].wait(WAIT_S), 0)
        site.cluster.start(node).wait_ready()
        credentials.check()
        equal(site.redis_cli(None, "SET open x", OPEN_NODE), "OK")

    def is_reported() -> bool:
        views = [site.cluster.ask_json(node, "/v1/upgrade") for node in range(site.cluster.nodes)]
        return all(views) and len({member["newest_version"] for view in views for member in view["members"]}) == 1

    wait_until("all nodes report the new release", is_reported, WAIT_S)
    site.shell.ok("quorate upgrade finalize --token-file tokens")


def upgrade(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    if not options.old:
        raise harness.NotRun("--old names no binary")
    site = Site(options.binary, folder, nodes=3, users=None, settings="")
    site.cluster.binary, credentials = str(Path(options.old).resolve()), OldCredentials(site)
    with site:
        credentials.add_users()
        shell = site.shell
        credentials.check()
        roll(site, credentials, options.binary)
        credentials.check()
        status, check = "quorate status --token-file tokens", f"quorate server --config node-{OPEN_NODE}.toml --check"
        assert WARNING in shell.run(status).stdout
        assert WARNING in shell.ok(check)

        shell.fails("quorate access enable --token-file tokens", "quorate user add admin")
        site.cluster.root = site.add_user("admin", roles=["root"])
        listing = failed(site.cli(site.owner, "access enable"), f"127.0.0.1 at the Redis API of node {OPEN_NODE}")
        equal(listing.count(" API of node "), 1)
        equal(site.redis_cli(None, "SET open x", OPEN_NODE), "OK")
        enabled = json.loads(succeeded(site.cli(site.owner, "access enable --reject-unknown --json")))
        equal(enabled["imported"], ["default", "eve", "http-token", "kim", "root"])

        assert site.redis_cli(None, "SET open x", OPEN_NODE).startswith("NOAUTH")
        assert WARNING not in shell.run(status).stdout
        credentials.check()
        # An imported credential works only at its own API, and etcd's root is not the cluster's root.
        for login in (credentials.etcd_root, credentials.kafka_user, credentials.redis_user):
            failed(site.cli(login, "get eve/key"), "not valid")
        assert "WRONGPASS" in site.redis_cli(credentials.etcd_user, "GET eve/key")
        failed(site.etcdctl(credentials.etcd_root, "auth disable"), ETCD_DENIAL)
        succeeded(site.cli(site.owner, "user set http-token --disable"))
        shell.fails("quorate get eve/key --token-file tokens", "not valid")
    return "all old credentials work after each step, and `access enable` locks out only the listed client"


PARTS: dict[str, harness.Part] = {"upgrade": upgrade}
