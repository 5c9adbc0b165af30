#!/usr/bin/env python3
"""Installs, resizes, upgrades and rolls back the chart with Helm, a real API server and real controllers.

usage: deployment/helm/lifecycle.py BINARY --old BINARY_OF_LAST_RELEASE [--only PART...]
"""

import argparse
import contextlib
import json
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from chart import IDENTITY, RECIPIENT, part
from declarations import access, standby
from installation import HOSTS, WAIT_S, Installation, running
from repairs import interruptions, slow_release, validation

import harness
from harness import programs
from harness.cluster import Timeout, wait_until
from manual.docs_commands import replay


def image(db: Installation, name: str, server: str) -> Path:
    """Adds an image with the tested command line, in which this shell command replaces the running server."""
    folder = db.machines.folder / name
    folder.mkdir()
    (folder / "tested").hardlink_to(db.machines.programs / "quorate")
    (folder / "quorate").write_text(f'#!/bin/sh\n[ "$1 $#" != "server 3" ] || {server}\nexec tested "$@"\n')
    for path in (folder, folder / "quorate"):
        path.chmod(0o755)
    db.kubelet.images[f"quorate:{name}"] = folder
    return folder


def check_apis(db: Installation) -> None:
    password, host = "$(cat root.token)", HOSTS[1]
    etcdctl = f"etcdctl --endpoints https://{host}:2379 --cacert ca.pem --user root:{password} --dial-timeout 30s"
    assert db.client(f"{etcdctl} get greeting --print-value-only") == "hello"
    for port in (6379, 6380):
        redis = f"REDISCLI_AUTH={password} redis-cli -c -h {host} -p {port} --tls --cacert ca.pem --user root"
        assert db.client(f"{redis} get greeting") == "hello"
    db.quorate("stream create orders")
    kcat = f"kcat -b {host} -t orders -X security.protocol=sasl_ssl -X ssl.ca.location=ca.pem -X sasl.mechanism=PLAIN"
    db.client(f"echo seven | {kcat} -X sasl.username=root -X sasl.password={password} -P")
    assert db.client("quorate stream read orders --values") == "seven"


def check_backup(db: Installation, binary: str) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": spec}
    db.shell(f"echo '{json.dumps(claim)}' | kubectl -n quorate create -f -")
    db.helm("upgrade", f"--set 'backup.schedule=@daily,backup.claim=backups,backup.recipients[0]={RECIPIENT}'")
    db.shell("kubectl -n quorate create job now --from cronjob/db-backup")
    db.shell(f"kubectl -n quorate wait job now --for condition=complete --timeout {WAIT_S}s")
    (repository,) = db.machines.folder.glob("volumes/*/repository")
    check = f"{binary} backup --check --from {repository}"
    assert db.kubelet.execute(check).returncode != 0, "the backup is not encrypted"
    assert "helm-test" in db.shell(f"echo {IDENTITY} > identity && {check} --identity identity")


def check_issued_secrets(db: Installation) -> None:
    """With cert-manager, the hook requires the Secrets of all nodes, except those that the upgrade requests."""
    flags = "--set certManager.enabled=true,upgrade.check=false,image=quorate:2"
    db.shell("kubectl -n quorate get secret db-node-6 -o json > node-6.json && kubectl delete -f node-6.json")
    passed, log = db.run_job("missing", "changes.yaml", flags)
    assert not passed and "node-6.pem" in log, f"the hook misses that a Secret is gone: {log}"
    db.shell("kubectl create -f node-6.json")
    passed, log = db.run_job("requested", "changes.yaml", f"{flags},maxNodes=8")
    assert passed, f"the hook requires a Secret that cert-manager issues only later: {log}"


def check_repeated_setup(db: Installation) -> None:
    db.quorate("user remove helm-operator")
    db.shell("kubectl -n quorate create secret generic wrong --from-literal password=wrong")
    passed, log = db.run_job("refused", "setup.yaml", "--set rootPasswordSecret=wrong")
    assert not passed and "not valid" in log, f"the first Job succeeds without its users: {log}"
    passed, log = db.run_job("repeated", "setup.yaml")
    assert passed, log


def page(options: argparse.Namespace, folder: Path) -> str:
    programs.need("etcdctl", "redis-cli", "kcat")
    with running(options.binary, folder, addresses=16) as db, db.closed_to_strangers():
        with contextlib.ExitStack() as load:

            def execute(command: str) -> subprocess.CompletedProcess[str]:
                # An unoptimized build takes seconds for a password.
                ran = db.kubelet.execute(command.replace(" put ", " put --timeout-ms 1m "))
                if "create namespace" in command:
                    db.shell("kubectl label namespace quorate pod-security.kubernetes.io/enforce=restricted")
                if " install " in command and ran.returncode == 0:
                    db.connect()
                    load.enter_context(db.under_load())
                return ran

            commands = replay("docs/operating/kubernetes.md", execute)
        starts = {pod: len(addresses) for pod, addresses in db.kubelet.addresses.items()}
        assert starts == {"db-0": 3, "db-1": 3, "db-2": 3, "db-3": 1, "db-4": 1}, f"only images restart pods: {starts}"
        assert db.members() == dict.fromkeys(range(3), "voter")
        check_apis(db)
        db.shell("sed -i s/quorate:2/quorate:1/ db.yaml")
        check_backup(db, options.binary)
        # The second installation has a Secret with an outdated password, and its Job must not need it.
        db.client("echo second > new && quorate user set root --password-file new --timeout-ms 1m")
        db.shell("helm -n quorate uninstall db --wait --cascade foreground")
        db.helm("install")
        assert db.client("quorate get greeting") == "hello"
    return f"{commands} commands print what the page says; all APIs, a backup, and a second installation work"


def mistakes(options: argparse.Namespace, folder: Path) -> str:
    with running(options.binary, folder, addresses=8) as db:
        db.prepare()
        # Argo CD runs the hook of upgrades before the installation.
        db.shell(
            "helm -n quorate template db packaging/helm -f db.yaml -s templates/changes.yaml | kubectl create -f -"
        )
        db.shell(f"kubectl -n quorate wait job db-upgrade --for condition=complete --timeout {WAIT_S}s")
        db.helm("install")
        db.connect()
        check_issued_secrets(db)
        check_repeated_setup(db)
        db.refuses(f"--set clusterId={'f' * 32}", "clusterId cannot change")
        db.refuses("--set founders=5,replicas=5", "founders cannot change")
        db.refuses("--set insecure=true,rootPasswordSecret=", "insecure cannot change")
        db.refuses("--set image=quorate:2,replicas=5", "image and replicas change together")
        db.refuses("--set settings.limits.lane=2", "unknown key `limits.lane`")
        db.refuses("--set maxNodes=8", "node-7.pem")
        image(db, "broken", "exit 1")
        db.shell("helm -n quorate upgrade db packaging/helm -f db.yaml --set image=quorate:broken")
        wait_until("db-2 is down", lambda: db.client("quorate plan --check >/dev/null 2>&1; echo $?") == "5", WAIT_S, 1)
        db.refuses("--set image=quorate:2", "no pod may restart now")
        db.shell("helm -n quorate rollback db 1 --wait")
        db.client("quorate put repaired yes --ack all --timeout-ms 30s")
        assert len(db.kubelet.addresses["db-0"]) == len(db.kubelet.addresses["db-1"]) == 1
    return "eight upgrades are refused, a failed setup is reported, and a rollback repairs a broken pod"


def sizes(options: argparse.Namespace, folder: Path) -> str:
    with running(options.binary, folder, addresses=7) as db:
        db.prepare(insecure=True)
        db.helm("install", "--set replicas=4")
        db.quorate("node list --wait")
        db.quorate("keyspace create four --placement balanced --replicas 4")
        assert "keyspace four has more than 3" in db.client("! quorate node resize 3")
        db.quorate("keyspace delete four --yes")
        assert db.quorate("node resize 3 --dry-run")["changes"] == [{"node": 3, "result": "removed"}]
        db.helm("upgrade")
        db.wait_departure("db-3")
        db.shell("kubectl -n quorate delete pvc data-db-3")
        db.helm("upgrade", "--set replicas=4")
        db.shell("helm -n quorate rollback db --wait")
        db.wait_departure("db-3")
        assert db.quorate("node resize 3")["changes"] == []
    return "a node joins at the installation, and leaves before its pod in an upgrade and in a rollback"


def versions(options: argparse.Namespace, folder: Path) -> str:
    with running(options.binary, folder, addresses=11) as db:
        shutil.copy(options.old, image(db, "old", 'exec old "$@"') / "old")
        db.prepare(image="quorate:old")
        db.helm("install")
        db.connect()
        with db.under_load():
            db.helm("upgrade", "--set image=quorate:1")
            with contextlib.suppress(Timeout):
                wait_until("the hold", lambda: db.quorate("upgrade status")["held"], 10, 1)
            pending = db.quorate("upgrade status")
            assert pending["cluster_version"] < pending["newest_version"], "--old needs an earlier cluster version"
            assert pending["held"], f"the upgrade is not held, and finalizes in {pending['finalizes_in_s']} s"
            db.shell("helm -n quorate rollback db --wait")
        assert db.quorate("upgrade status")["newest_version"] == pending["cluster_version"]
    return "an upgrade from the last release is held, and is rolled back"


if __name__ == "__main__":
    tests = (page, mistakes, sizes, versions, validation, slow_release, interruptions, access, standby)
    parts = {test.__name__: part(test) for test in tests}
    detectors = {"shrink-before-removal": sizes, "rollback-without-hook": sizes, "upgrade-not-held": versions}
    detectors |= {"only-founders-checked": mistakes, "setup-ignores-errors": mistakes, "access-never-removed": access}
    parts |= {bug: part(test, bug) for bug, test in detectors.items()}
    harness.main_of_parts("lifecycle", __doc__, parts, lambda parser: parser.add_argument("--old", required=True))
