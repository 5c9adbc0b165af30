#!/usr/bin/env python3
"""Checks the files in packaging/ without a container engine.

usage: containers.py BINARY [--only PART...]

`manifests` validates the files with the real tools, and does not run BINARY. `compose` and `kubernetes` run the
commands, users, mounts and probes that the files state, on machines in network namespaces. `kubernetes` replays
docs/operating/containers.md with a real API server and real controllers. The test takes only the kubelet's part.
"""

import argparse
import base64
import json
import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import control_plane
import harness
import programs
from cluster import wait_until
from control_plane import NAMESPACE, ControlPlane
from docs_commands import ROOT, replay
from machines import AS_TERMINAL, COMMAND_SECONDS, ENVIRONMENT, Machines, as_user

PACKAGING = Path(ROOT, "packaging")
MANIFEST = PACKAGING / "kubernetes/quorate.yaml"
READY_SECONDS = 120


class Image(NamedTuple):
    """The settings of the Dockerfile's last stage."""

    entrypoint: list[str]
    arguments: list[str]
    environment: dict[str, str]
    user: tuple[int, int]
    # The source of each copied file, by its target.
    files: dict[str, str]


def read_image() -> Image:
    stage = (PACKAGING / "Dockerfile").read_text().replace("\\\n", " ").rpartition("\nFROM ")[2]

    def values(instruction: str) -> list[str]:
        return re.findall(rf"(?m)^{instruction} (.*)$", stage)

    user, group = map(int, values("USER")[-1].split(":"))
    environment = dict(value.split("=", 1) for value in values("ENV"))
    files = {value.split()[-1]: value.split()[-2] for value in values("COPY")}
    return Image(json.loads(values("ENTRYPOINT")[-1]), json.loads(values("CMD")[-1]), environment, (user, group), files)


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
        plane.kubectl(*strictly, str(MANIFEST))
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


def machines_with_image(binary: str, folder: str) -> Machines:
    machines = Machines(binary, folder, count=8)
    for target, source in read_image().files.items():
        if not source.startswith("/"):
            machines.install(Path(ROOT, source), os.path.basename(target))
    return machines


def volume(path: Path, user: int, group: int, mode: int) -> Path:
    """Returns a directory, which is created for this owner at its first use."""
    if not path.exists():
        path.mkdir(parents=True)
        os.chown(path, user, group)
        path.chmod(mode)
    return path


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


class Container(NamedTuple):
    pod_id: str
    address: str
    process: subprocess.Popen[bytes]


class Kubelet:
    """Runs each pod of the API server as a machine, and reports whether the pod passes its probes."""

    def __init__(self, plane: ControlPlane, machines: Machines) -> None:
        self._plane, self._machines, self._image = plane, machines, read_image()
        self._containers: dict[str, Container] = {}
        self.addresses: dict[str, list[str]] = {}

    def synchronize(self) -> None:
        objects = self._plane.objects("pods,persistentvolumeclaims,secrets,services")
        pods = {name: pod for (kind, name), pod in objects.items() if kind == "Pod"}
        for name, container in list(self._containers.items()):
            if name not in pods or pods[name]["metadata"]["uid"] != container.pod_id:
                container.process.terminate()
                self._containers.pop(name).process.wait(30)
        for name, pod in pods.items():
            if name not in self._containers:
                self._start(name, pod["metadata"]["uid"], pod["spec"], objects)
            if name in self._containers:
                self._probe(name, pod)

    def _start(self, name: str, pod_id: str, spec: Any, objects: dict[tuple[str, str], Any]) -> None:
        """Starts a pod, unless one of its volumes is missing."""
        (container,), security, sources = spec["containers"], spec["securityContext"], {}
        for entry in spec["volumes"]:
            if secret := entry.get("secret"):
                found = objects.get(("Secret", secret["secretName"]))
            elif "emptyDir" in entry:
                found = {"metadata": {"uid": f"{pod_id}-{entry['name']}"}}
            else:
                found = objects.get(("PersistentVolumeClaim", entry["persistentVolumeClaim"]["claimName"]))
            if found is None:
                return
            path = self._machines.folder / "volumes" / found["metadata"]["uid"]
            sources[entry["name"]] = volume(path, 0, security["fsGroup"], 0o2775)
            for file, content in found.get("data", {}).items():
                if not (path / file).exists():
                    (path / file).write_bytes(base64.b64decode(content))
                    (path / file).chmod(secret["defaultMode"])
        service = objects["Service", spec["subdomain"]]["spec"]
        assert service["clusterIP"] == "None" and service.get("publishNotReadyAddresses"), "a new pod has no DNS name"
        mounts = [(sources[m["name"]], m["mountPath"], m.get("readOnly", False)) for m in container["volumeMounts"]]
        address = self._machines.create(spec["hostname"], f"{name}.{spec['subdomain']}.{NAMESPACE}.svc", mounts)
        command = as_user(security["runAsUser"], security["runAsGroup"])
        command += [*container.get("command", self._image.entrypoint), *container.get("args", self._image.arguments)]
        self._containers[name] = Container(
            pod_id, address, self._machines.start(name, command, self._image.environment)
        )
        self.addresses.setdefault(name, []).append(address)

    def _probe(self, name: str, pod: Any) -> None:
        (container,), address = pod["spec"]["containers"], self._containers[name].address
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        probes = [container[probe]["httpGet"] for probe in ("livenessProbe", "readinessProbe")]
        is_ready = all(self._machines.answers(name, f"http://{address}:{ports[p['port']]}{p['path']}") for p in probes)
        conditions = [{"type": "Ready", "status": str(is_ready)}]
        if not any(conditions[0].items() <= known.items() for known in pod["status"].get("conditions", [])):
            # The patch fails if the controller has replaced the pod meanwhile.
            same_pod = {"uid": pod["metadata"]["uid"]}
            status = json.dumps({"metadata": same_pod, "status": {"phase": "Running", "conditions": conditions}})
            self._plane.run("patch", "pod", name, "--subresource", "status", "--patch", status)

    def execute(self, command: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of the page, and the pods meanwhile. `kubectl exec` needs a real kubelet, and is imitated."""
        words = ["bash", "-c", command]
        environment = {**self._plane.environment, "PATH": f"{self._machines.programs}:{os.environ['PATH']}"}
        if found := re.fullmatch(rf"kubectl -n {NAMESPACE} exec (\S+) -- (.*)", command):
            words = [str(self._machines.path(found[1], "enter")), "bash", "-c", found[2]]
            environment = {**ENVIRONMENT, **self._image.environment}
        with subprocess.Popen(words, cwd=self._machines.folder, env=environment, **AS_TERMINAL) as ran:

            def has_ended() -> bool:
                status = ran.poll()
                self.synchronize()
                return status is not None

            try:
                wait_until(command, has_ended, COMMAND_SECONDS)
            finally:
                ran.kill()
            return subprocess.CompletedProcess(command, ran.returncode, ran.communicate()[0])


def kubernetes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    shutil.copytree(PACKAGING, Path(folder, "packaging"))
    with machines_with_image(options.binary, folder) as machines, control_plane.running(folder) as plane:
        kubelet = Kubelet(plane, machines)
        commands = replay("docs/operating/containers.md", kubelet.execute)
        assert len(kubelet.addresses) == 4, f"the page does not scale to four pods: {kubelet.addresses}"
        assert any(len(used) > 1 for used in kubelet.addresses.values()), "no pod has changed its address"
        nodes = json.loads(
            machines.output("quorate-0", ["quorate", "node", "list", "--json"], read_image().environment)
        )
        found = [(node["node"], node["membership"], node["state"]) for node in nodes["nodes"]]
        assert found == [(node, "voter", "active") for node in range(3)], nodes
    return f"{commands} commands print what the page says"


if __name__ == "__main__":
    harness.main_of_parts("containers", __doc__, {"manifests": manifests, "compose": compose, "kubernetes": kubernetes})
