"""Parts of lifecycle.py: the cluster follows the values `access` and `standby`."""

import argparse
import json
from pathlib import Path
from typing import Any

from chart import CLUSTER_ID
from examples import ISSUER, STANDBY
from installation import running

# Shells, YAML and Kubernetes each have a special meaning for some of these characters.
GROUP = 'Ann\'s "team" $(FIRST) $$ * a=b'


def access(options: argparse.Namespace, folder: Path) -> str:
    with running(options.binary, folder, addresses=4) as db:

        def declare(**declared: Any) -> None:
            (folder / "access.json").write_text(json.dumps({"access": declared}))
            db.helm("upgrade", "--install -f access.json")

        def bindings() -> dict[str, list[tuple[str, str]]]:
            issuers = db.quorate("issuer list")["issuers"]
            return {
                it["name"]: sorted((to["role"], to["claims"][0]["value"]) for to in it["bindings"]) for it in issuers
            }

        db.prepare()
        grant = {"actions": ["read", "write"], "keyspace": "default", "prefix": "shop/", "streamPrefix": "shop."}
        team = {"role": "shop", "issuer": "corp-id", "claims": {"groups": GROUP}, "requestsPerS": 2_000_000}
        admins = {"role": "root", "issuer": "corp-id", "claims": {"groups": "sre"}}
        issuers = {"corp-id": ISSUER, "old": ISSUER | {"url": "https://old.example.com"}}
        early = {"actions": ["read"], "keyspace": "later"}
        declare(issuers=issuers, roles={"shop": [grant], "early": [early]}, bindings=[team, admins])
        db.connect()
        assert bindings() == {"corp-id": [("root", "sre"), ("shop", GROUP)], "old": []}, bindings()
        assert db.client("quorate role show shop").count("write") == 2
        assert db.quorate("role show early")["grants"], "a grant needs its keyspace at the installation"
        db.quorate("role bind shop --issuer corp-id --claim groups=manual")
        db.quorate("issuer remove old")
        # The ledger's lines run as root, so a line that gives a right must have no effect.
        forged = r"$(quorate get undo --keyspace helm-access; printf '\nrole\tgrant\tshop\taudit')"
        db.quorate(f'put undo "{forged}" --keyspace helm-access')
        declare(issuers={"corp-id": ISSUER}, roles={"shop": [grant | {"actions": ["read"]}]}, bindings=[team])
        assert bindings() == {"corp-id": [("shop", GROUP), ("shop", "manual")]}, f"a removed entry stays: {bindings()}"
        grants = db.client("quorate role show shop | grep -v ^audit")
        assert grants.count("read") == 2 and "write" not in grants and "audit" not in grants, grants
        assert not db.quorate("role show early")["grants"], "a removed grant would open a later keyspace"
        declare()
        assert bindings() == {} and "helm-access" not in db.client("quorate keyspace list")
    return "issuers, grants and bindings are added, changed and removed"


def standby(options: argparse.Namespace, folder: Path) -> str:
    with running(options.binary, folder, addresses=9) as db:

        def west(flags: str = "") -> None:
            db.shell(f"helm -n quorate upgrade --install west packaging/helm -f db.yaml -f west.json --wait {flags}")

        def standby_nodes() -> list[int]:
            return list(db.quorate("node list --wait")["standby_nodes"])

        db.prepare(standby={"otherSide": STANDBY["otherSide"]}, verify={"seconds": 3})
        db.helm("install")
        db.connect()
        db.shell("cp -r authorities copied && rm copied/release")
        db.shell(f"MAX_NODES=17 packaging/issue-certificates west quorate {CLUSTER_ID} copied | kubectl create -f -")
        (folder / "west.json").write_text(json.dumps({"standby": STANDBY}))
        west("--set replicas=4")
        assert standby_nodes() == [10, 11, 12, 13]
        db.shell("helm -n quorate test west")
        west()
        db.helm("upgrade")
        assert standby_nodes() == [10, 11, 12] and 13 not in db.members(), db.members()
        db.quorate("standby switch --to 10 --wait")
        west()
        db.helm("upgrade", "--set replicas=4")
        assert standby_nodes() == [0, 1, 2, 3], "after a switch, a new node has joined the wrong side"
    return "a standby side joins and shrinks, and both releases can change after a switch"
