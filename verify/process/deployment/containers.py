#!/usr/bin/env python3
"""Checks the files in packaging/ without a container engine.

usage: deployment/containers.py BINARY [--only PART...]

`manifests` validates the files with the real tools, and does not run BINARY. `compose` and `kubernetes` run the
commands, users, mounts and probes that the files state, on machines in network namespaces. `kubernetes` replays
docs/operating/containers.md with a real API server and real controllers. The test takes only the kubelet's part.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from deployment import control_plane
from deployment.container_image import PACKAGING, machines_with_image, read_image, volume
from deployment.kubelet import CLIENT, Kubelet
from harness import programs
from harness.cluster import wait_until
from harness.machines import Machines, as_user
from manual.docs_commands import ROOT, replay

MANIFEST = PACKAGING / "kubernetes/quorate.yaml"
READY_SECONDS = 120
# The manifest of release 0.5.0, over which users apply the present manifest.
RELEASED = "6f5165ea:packaging/kubernetes/quorate.yaml"


def read_compose(folder: str) -> dict[str, Any]:
    """Returns the services as docker-compose resolves them. The command needs no engine, and is given none."""
    programs.need("docker-compose")
    command = ["docker-compose", "--file", str(PACKAGING / "compose/compose.yaml"), "config", "--format", "json"]
    environment = {"PATH": os.environ["PATH"], "HOME": folder, "DOCKER_HOST": f"unix://{folder}/no-engine"}
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert ran.returncode == 0 and not ran.stderr, f"docker-compose config: {ran.stderr}"
    return json.loads(ran.stdout)["services"]


def check_dockerfile() -> None:
    version = tomllib.loads(Path(ROOT, "Cargo.toml").read_text())["workspace"]["package"]["rust-version"]
    assert f"FROM rust:{version}-" in (PACKAGING / "Dockerfile").read_text(), (
        f"the image must build with Rust {version}"
    )
    for target, source in read_image().files.items():
        is_built = source == "/source/target/release/quorate"
        assert is_built or os.access(Path(ROOT, source), os.X_OK), f"{target} is copied from {source}, not a program"


def manifests(_options: argparse.Namespace, folder: str, _dice: Random) -> str:
    check_dockerfile()
    services = read_compose(folder)
    with control_plane.running(folder) as plane:
        strictly = ["apply", "--validate=strict", "--warnings-as-errors", "--filename"]
        released = Path(folder, "released.yaml")
        released.write_bytes(subprocess.check_output(["git", "show", RELEASED], cwd=ROOT))

        def applied(manifest: Path) -> dict[tuple[str, str], Any]:
            items = json.loads(plane.kubectl(*strictly, str(manifest), "--output", "json"))["items"]
            return {(it["kind"], it["metadata"]["name"]): (it["metadata"].get("labels"), it["spec"]) for it in items}

        before, after = applied(released), applied(MANIFEST)
        for objects in before, after:
            # TLS has changed the probes and the variables of the pods.
            del objects["StatefulSet", "quorate"][1]["template"]["spec"]["containers"]
        del after["NetworkPolicy", "quorate"]
        assert before == after, "the manifest changes the objects of the released manifest"
        misspelled = Path(folder, "misspelled.yaml")
        misspelled.write_text(MANIFEST.read_text().replace("podManagementPolicy", "podPolicy"))
        assert "podPolicy" in plane.run(*strictly, str(misspelled)).stderr, "the API server accepts an unknown field"
        # A pod exists only if the namespace's security standard admits it.
        wait_until("the controller creates three pods", lambda: len(plane.objects("pods")) == 3, READY_SECONDS)

        def budget() -> Any:
            return plane.objects("poddisruptionbudgets")["PodDisruptionBudget", "quorate"]["status"]

        wait_until("the budget counts the pods", lambda: budget()["expectedPods"] == 3, READY_SECONDS)
        assert budget()["desiredHealthy"] == 2, budget()
        for (_, name), service in plane.objects("services").items():
            selector = ",".join(map("=".join, service["spec"]["selector"].items()))
            assert len(plane.kubectl("get", "pods", "--selector", selector, "--output", "name").split()) == 3, name
        version = json.loads(plane.kubectl("get", "--raw", "/version"))["gitVersion"]
        kept = plane.objects("services")["Service", "quorate-all"]["spec"].get("publishNotReadyAddresses")
        assert kept, "no client reaches a pod that is cut off"
    return f"docker-compose accepts {len(services)} services, and kube-apiserver {version} admits three pods"


def compose(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    services, image = read_compose(folder), read_image()
    nodes = [name for name, service in services.items() if "healthcheck" in service]
    with machines_with_image(options.binary, folder) as machines:

        def start(name: str) -> subprocess.Popen[bytes]:
            service, mounts = services[name], []
            assert service.get("hostname", name) == name, f"{name} has another host name"
            machines.create_files(name)
            for mount in service["volumes"]:
                if mount["type"] == "bind":
                    source = Path(mount["source"])
                    machines.path(name, mount["target"]).touch()
                else:
                    source = volume(Path(folder, "volumes", mount["source"]), *image.user, 0o700)
                mounts.append((source, mount["target"], mount.get("read_only", False)))
            machines.create(name, mounts=mounts)
            command = [*(service.get("entrypoint") or image.entrypoint), *(service.get("command") or image.arguments)]
            return machines.start(name, [*as_user(*image.user), *command], image.environment)

        def wait_healthy() -> None:
            for name in nodes:
                check = services[name]["healthcheck"]["test"][1:]
                wait_until(f"{name} is healthy", lambda: machines.run(name, check).returncode == 0, READY_SECONDS)

        assert start("configure").wait(60) == 0, "the service `configure` has failed"
        processes = {name: start(name) for name in nodes}
        wait_healthy()
        machines.output(nodes[0], ["quorate", "put", "greeting", "hello"], image.environment)
        copy = "quorate backup - | quorate restore - --keyspace default --as copy"
        machines.output(nodes[0], [*as_user(*image.user), "sh", "-c", copy], image.environment)
        # As after `down` and `up`, the volumes stay, and every name gets another address.
        for name, process in processes.items():
            process.terminate()
            assert process.wait(30) == 0, f"{name} exits with {process.returncode} after SIGTERM"
        assert start("configure").wait(60) == 0, "the second run of the service `configure` has failed"
        processes = {name: start(name) for name in nodes}
        wait_healthy()
        for name in nodes:
            said = machines.output(nodes[0], ["quorate", "get", "greeting", "--endpoints", f"http://{name}:7400"])
            assert said.strip() == "hello", f"{name} returns {said!r}"
            for port in services[name]["ports"]:
                assert machines.answers(nodes[0], f"http://{name}:{port['target']}/readyz"), f"{name}: {port}"
    return "three nodes start, and keep their data when all their addresses change"


def check_other_pod(machines: Machines, secret: Path, address: str) -> None:
    """A client outside the nodes' pods trusts each name of the cluster, and gets data only with a login."""
    for file in "server-ca.pem", "root.password":
        shutil.copy(secret / file, machines.path(CLIENT, "/root"))
    get = ["quorate", "get", "greeting", "--endpoints=https://quorate-1.quorate.quorate.svc:7400"]
    trust = {"QUORATE_TLS_CA": "server-ca.pem"}
    assert machines.output(CLIENT, [*get, "--user=root", "--password-file=root.password"], trust).strip() == "hello"
    assert "UNAUTHENTICATED" in machines.run(CLIENT, get, trust).stdout

    def ask_etcd(host: str, path: str, body: object, *headers: str) -> Any:
        machines.path(CLIENT, "/root/body").write_text(json.dumps(body))
        curl = f"curl -sS --cacert server-ca.pem --resolve {host}:2379:{address} -d @body https://{host}:2379/v3/{path}"
        return json.loads(machines.output(CLIENT, [*curl.split(), *headers]))

    login, key = {"name": "root", "password": (secret / "root.password").read_text()}, {"key": "Z3JlZXRpbmc="}
    for host in "quorate-client", "quorate-client.quorate.svc", "quorate-all.quorate.svc.cluster.local":
        token = ask_etcd(host, "auth/authenticate", login)["token"]
        assert ask_etcd(host, "kv/range", key, "-H", f"Authorization: {token}")["count"] == "1"
        assert "kvs" not in ask_etcd(host, "kv/range", key)


def certificates(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    secret = Path(folder, "secret")
    Path(folder, "quorate").symlink_to(os.path.abspath(options.binary))

    def configure() -> dict[str, bytes]:
        command = [PACKAGING / "configure-cluster", PACKAGING / "kubernetes/settings.toml", "authority", secret, "3"]
        subprocess.check_output(command, cwd=folder, env={"PATH": f"{folder}:{os.environ['PATH']}"})
        return {path.name: path.read_bytes() for path in secret.iterdir()}

    first, second = configure(), configure()
    assert {name for name in first if first[name] != second[name]} == {"server.pem", "server.key"}
    assert not {"ca.key", "api-ca.key"} & first.keys(), "the pods get an authority's key"
    own = "openssl req -x509 -newkey ed25519 -noenc -subj /CN=own -keyout server.key -out server.pem"
    programs.prepare(own.split(), cwd=secret)
    key = (secret / "server.key").read_bytes()
    assert configure()["server.key"] == key, "the operator's own certificate is replaced"
    return "a further run renews only the APIs' certificate, unless another authority has issued it"


def kubernetes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    shutil.copytree(PACKAGING, Path(folder, "packaging"))
    with (
        machines_with_image(options.binary, folder) as machines,
        control_plane.running(folder) as plane,
        Kubelet(plane, machines) as kubelet,
    ):
        commands = replay("docs/operating/containers.md", kubelet.execute)
        assert len(kubelet.addresses) == 4, f"the page does not scale to four pods: {kubelet.addresses}"
        assert any(len(used) > 1 for used in kubelet.addresses.values()), "no pod has changed its address"
        listing = "quorate --user root --password-file /etc/quorate/root.password node list --json"
        nodes = json.loads(kubelet.execute(f"kubectl -n quorate exec quorate-0 -- {listing}").stdout)
        found = [(node["node"], node["membership"], node["state"]) for node in nodes["nodes"]]
        assert found == [(node, "voter", "active") for node in range(3)], nodes
        check_other_pod(machines, Path(folder, "quorate/secret"), kubelet.addresses["quorate-0"][-1])
    return f"{commands} commands print what the page says"


if __name__ == "__main__":
    parts = {"manifests": manifests, "certificates": certificates, "compose": compose, "kubernetes": kubernetes}
    harness.main_of_parts("containers", __doc__, parts)
