#!/usr/bin/env python3
"""Tests several teams on one cluster, with real clients of all four APIs.

usage: access/teams.py BINARY [--only PART...] [--old BINARY]

The test needs etcdctl, redis-cli, the Python client and confluent-kafka. The part `upgrade` starts from `--old`.
"""

import argparse
import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from random import Random

from fixture import Login  # Extends the search path for the other modules.
from teams_site import APIS, ETCD_DENIAL, Shell, Site, failed, rejected, succeeded

# isort: split
from confluent_kafka import TopicPartition

import harness
import teams_guards
import teams_load
import teams_tools
import teams_upgrade
from harness.dev_process import DevProcess
from parts import WAIT_S, equal
from rdkafka import EAGER, checked, refused, result, send

SETUP = [
    "quorate user add admin --role root --password-file admin.pw",
    "quorate token create --user admin > admin.token",
]
ENABLE = "quorate access enable --token-file admin.token"
DAILY_USE = [
    "quorate role grant shop read,write --keyspace default --prefix shop/",
    "quorate user add ann --role shop --password-file ann.pw",
    "quorate user remove ann",
    "quorate audit --json",
]
SECURITY_PAGE = Path(__file__).resolve().parents[3] / "docs/operating/security.md"
# The commands of that page that are meant to fail, with their exit codes.
MANUAL_FAILURES = [
    ("quorate access check --user ann write --keyspace default --key bank/1", 1),
]


def commands(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """A newcomer's commands on `quorate dev`, before and after access control is enforced."""
    with DevProcess(options.binary, f"{folder}/data") as cluster:
        shell = Shell(options.binary, folder, cluster.endpoints())
        shell.new_secret("admin.pw")
        shell.new_secret("ann.pw")
        for command in SETUP:
            shell.ok(command)
        shell.read_secret("admin.token")
        # The commands above had no login, but they only manage users, so their client is not listed.
        assert "export QUORATE_TOKEN_FILE" in shell.ok(f"{ENABLE} 2>&1")
        shell.fails(DAILY_USE[1], "--token-file")
        ann = "--user ann --password-file ann.pw"
        admin = {"QUORATE_TOKEN_FILE": "admin.token"}
        grant, add, remove, audit = DAILY_USE
        shell.ok(f"{grant} && {add}", **admin)
        shell.ok(f"quorate put shop/cart tea {ann}")
        shell.fails(f"quorate put bank/cash 1 {ann}", "ann", "write", "quorate role grant")
        assert "role shop" in shell.ok("quorate access check --user ann write --keyspace default --key shop/a", **admin)
        shell.fails("quorate access check --user ann write --keyspace default --key bank/a", "no:", **admin)
        shell.ok(remove, **admin)
        shell.fails(f"quorate get shop/cart {ann}", "not valid")
        records = [json.loads(line) for line in shell.ok(audit, **admin).splitlines()]
        removals = [(each["user"], each["api"]) for each in records if each["resource"] == 'remove the user "ann"']
        equal(removals, [("admin", "http")])
    shell.check_transcript()
    shell.check_no_secret("the log", "".join(cluster.stderr))
    return "the commands work as they are typed"


def manual(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """Runs the page's commands in one shell, and then the grants in its table."""
    page = SECURITY_PAGE.read_text()
    lines = [line for block in re.findall(r"```sh\n(.*?)```", page, re.DOTALL) for line in block.splitlines()]
    table = page.split("| purpose |")[1].split("\n\n")[0].split("\n", 2)[2]
    lines += [f"quorate role grant example {grant}" for grant in re.findall("`(.*?)`", table)]
    with DevProcess(options.binary, f"{folder}/data") as cluster:
        shell = Shell(options.binary, folder, cluster.endpoints())
        output = shell.ok("".join(f"{line}\necho exit code $?\n" for line in lines))
    codes = map(int, re.findall(r"exit code (\d+)", output))
    failures = [(line.split("#")[0].strip(), code) for line, code in zip(lines, codes, strict=True) if code]
    assert failures == MANUAL_FAILURES, f"the failed commands are {failures}:\n{output}"
    for file in ("admin.pw", "admin.token", "ann.pw"):
        shell.read_secret(file)
    shell.check_transcript()
    return f"{len(lines)} commands of {SECURITY_PAGE.name} end as the page says"


def with_http(site: Site, team: Login, other: str) -> None:
    own = team.user
    with site.python(team) as client:
        keys = client.keyspace()
        equal(keys.get(f"{own}/key").text, site.value)
        equal([item.key for item in keys.list(f"{own}/").items], [f"{own}/key"])
        equal([stream.name for stream in keys.streams()], [f"{own}.topic"])
        equal([group.name for group in keys.groups()], [f"{own}.group"])
        equal([user.name for user in client.access.users()], [own])
        rejected("a get of the other team's key", lambda: keys.get(f"{other}/key"))
        rejected("a range that only starts in the own prefix", lambda: keys.list(start=f"{own}/"))
        rejected("a list of all keys", keys.list)
        rejected("a put", lambda: keys.put(f"{other}/key", "changed"))
        rejected("a delete", lambda: keys.delete(f"{other}/key"))
        rejected("a read of records", keys.stream(f"{other}.topic").read)
        rejected("an append", lambda: keys.stream(f"{other}.topic").append("added"))
    never = {"key": f"{own}/key", "target": "version", "result": "equal", "value": 0}
    txn = json.dumps({"compares": [never], "then": [], "else": [{"get": {"key": f"{other}/key"}}]})
    token = Login(own, site.cluster.admin("POST", "/v1/tokens", {"user": own})["secret"])
    response = site.cluster.http(token, "POST", "/v1/keyspaces/default/txn", txn.encode(), node=site.node)
    assert response.status == 403, f"a read in a transaction's second branch was not rejected: {response}"
    failed(site.cli(team, "backup all.qbk"), "quorate role grant")
    failed(site.cli(team, "keyspace delete default --yes"), "quorate role grant")


def with_etcd(site: Site, team: Login, other: str) -> None:
    equal(succeeded(site.etcdctl(team, f"get {team.user}/ --prefix")).split(), [f"{team.user}/key", site.value])
    for command in (f"get {other}/key", "get '' --from-key --keys-only", f"put {other}/key x", f"del {other}/key"):
        failed(site.etcdctl(team, command), ETCD_DENIAL)
    failed(site.etcdctl(team, "user list"), ETCD_DENIAL)


def with_redis(site: Site, team: Login, other: str) -> None:
    equal(site.redis_cli(team, f"GET {team.user}/key"), site.value)
    equal(site.redis_cli(team, f"KEYS {team.user}/*"), f"{team.user}/key")
    foreign = [f"GET {other}/key", f"SET {other}/key x", f"RENAME {other}/key {team.user}/taken", f"PUBLISH {other}/ x"]
    for line in [*foreign, "KEYS *", "SCAN 0", "RANDOMKEY", "FLUSHALL"]:
        assert (reply := site.redis_cli(team, line)).startswith("NOPERM"), f"{line} was not rejected: {reply}"


def with_kafka(site: Site, team: Login, other: str) -> None:
    kafka = site.librdkafka(team)
    equal(list(kafka.admin.list_topics(timeout=WAIT_S).topics), [f"{team.user}.topic"])
    groups = kafka.admin.list_consumer_groups(request_timeout=WAIT_S).result(WAIT_S).valid
    equal([group.group_id for group in groups], [f"{team.user}.group"])
    with refused("TOPIC_AUTHORIZATION_FAILED"):
        send(kafka.producer(), f"{other}.topic", [b"added"])
    with refused("TOPIC_AUTHORIZATION_FAILED"), kafka.consumer(f"{team.user}.group") as consumer:
        consumer.subscribe([f"{other}.topic"])
        message = consumer.poll(WAIT_S)
        assert message is not None
        checked(message)
    with refused("TOPIC_AUTHORIZATION_FAILED"):
        result(kafka.admin.delete_topics([f"{other}.topic"]))
    with refused("GROUP_AUTHORIZATION_FAILED"):
        result(kafka.admin.delete_consumer_groups([f"{other}.group"]))


def fill(site: Site, team: Login) -> None:
    """Writes the team's key through three APIs, and consumes a record of the team's topic."""
    key, topic, kafka = f"{team.user}/key", f"{team.user}.topic", site.librdkafka(team)
    with site.python(team) as client:
        client.keyspace().put(key, "first")
    succeeded(site.etcdctl(team, f"put {key} second"))
    earlier = site.redis_cli(team, f"SET {key} {site.value} GET")
    with harness.check("etcd-shares-keys") as outcome:
        assert earlier == "second", f"Redis reads {earlier!r} after etcd's put"
    if outcome.verdict != "passed":
        succeeded(site.etcdctl(team, f"put {key} {site.value}"))
    send(kafka.producer(), kafka.create(topic), [site.value.encode()])
    with kafka.consumer(f"{team.user}.group", EAGER) as consumer:
        consumer.subscribe([topic])
        message = consumer.poll(WAIT_S)
        assert message is not None
        equal(checked(message).value(), site.value.encode())
        consumer.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)


def separation(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Site(options.binary, folder, nodes=3) as site:
        shop, bank = (site.with_password(name, site.team_grants(name)) for name in ("shop", "bank"))
        fill(site, shop)
        fill(site, bank)
        for team, other in ((shop, bank), (bank, shop)):
            for client in (with_http, with_etcd, with_redis, with_kafka):
                client(site, team, other.user)
        for team, other in ((shop, bank), (bank, shop)):
            with site.python(team) as python:
                equal(python.keyspace().get(f"{team.user}/key").text, site.value)
                records = python.keyspace().stream(f"{team.user}.topic").read().records
                equal([record.value for record in records], [site.value.encode()])
            for api in APIS:
                site.wait_audited(other.user, user=team.user, api=api, outcome="denied")
    return "neither team reads, changes or lists the other team's data, and each API's denials are audited"


def denials(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    """An administrator pastes the command from each denial, and the request then succeeds."""
    with Site(options.binary, folder) as site:
        ann = site.with_password("ann")

        def cli(arguments: str) -> Callable[[], subprocess.CompletedProcess[str]]:
            return lambda: site.cli(ann, arguments)

        def redis(line: str) -> Callable[[], subprocess.CompletedProcess[str]]:
            def attempt() -> subprocess.CompletedProcess[str]:
                reply = site.redis_cli(ann, line)
                return subprocess.CompletedProcess([line], int(reply.startswith(("NOPERM", "ERR"))), reply)

            return attempt

        # Each request with the number of permissions that it lacks.
        requests = [
            (cli("put shop/cart tea"), 1),
            (cli("""put "it's \\$HOME; *" tea"""), 1),
            (cli("list prices/"), 1),
            (cli("stream create orders"), 1),
            (redis("INCR visits"), 2),
            (redis(r'GET "\x00\xff"'), 1),
            (redis("PUBLISH news tea"), 1),
            (cli("audit"), 1),
            (cli(" ".join(["keyspace create more", *options.shape.flags()])), 1),
        ]
        for attempt, missing in requests:
            for _ in range(missing):
                command = re.search("quorate role grant .*", failed(attempt(), "ann", "quorate role grant "))
                assert command
                site.shell.ok(command[0], **site.as_user(site.owner))
            succeeded(attempt())
        failed(site.cli(ann, "put shop/other tea"), "quorate role grant")
    return f"the commands of {len(requests)} denials grant the missing permissions"


def administrator(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with Site(options.binary, folder) as site:
        site.shell.new_secret("new.pw")
        site.cluster.create_keyspace("shop")
        succeeded(site.cli(site.owner, "role grant shop-admin admin --keyspace shop"))
        boss, bank = (
            site.with_password("boss", roles=["shop-admin"]),
            site.with_password("bank", site.team_grants("bank")),
        )
        clerk = Login("clerk", site.shell.new_secret("clerk.pw"))
        succeeded(site.cli(boss, "role grant cashier read,write --keyspace shop --prefix till/"))
        succeeded(site.cli(boss, "user add clerk --role cashier --password-file clerk.pw"))
        succeeded(site.cli(clerk, "put till/1 open --keyspace shop"))
        failed(site.cli(clerk, "put safe/1 open --keyspace shop"), "quorate role grant")
        with site.python(boss) as client:
            equal([user.name for user in client.access.users()], ["boss", "clerk"])
            for user in ("admin", "bank"):
                rejected(f"a new password for {user}", lambda: client.access.update_user(user, password=clerk.token))
            rejected("a get in another keyspace", lambda: client.keyspace().get("bank/key"))
        before = site.cluster.admin("GET", "/v1/whoami")["revision"]
        for arguments in (
            "token create --user admin",
            "user grant clerk root",
            "user grant boss root",
            "user remove bank",
            "role grant cashier read --keyspace default",
            "role grant cashier monitor",
            "role grant anonymous read --keyspace shop",
        ):
            failed(site.cli(boss, arguments))
        equal(site.cluster.admin("GET", "/v1/whoami")["revision"], before)
        # A user with a right outside the keyspace is no longer the administrator's to change.
        failed(site.cli(site.owner, "user grant clerk root"), "--no-owner --password-file")
        succeeded(site.cli(site.owner, "user set clerk --no-owner --role root --password-file new.pw"))
        failed(site.cli(clerk, "get bank/key"), "not valid")
        failed(site.cli(boss, "user set clerk --password-file new.pw"))
        succeeded(site.cli(bank, "put bank/key unharmed"))
    return "a keyspace's administrator manages its users, and gains no other right"


def arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", help="the binary of the last release")


PARTS: dict[str, harness.Part] = {
    "commands": commands,
    "manual": manual,
    "separation": separation,
    "denials": denials,
    "administrator": administrator,
    **teams_tools.PARTS,
    **teams_guards.PARTS,
    **teams_upgrade.PARTS,
    **teams_load.PARTS,
}
# These parts are about `quorate dev`, or about a cluster that does not enforce users yet.
SMALL_ONLY = ("commands", "manual", "backups", "upgrade")

if __name__ == "__main__":
    harness.main_of_parts("teams", __doc__, PARTS, arguments, SMALL_ONLY)
