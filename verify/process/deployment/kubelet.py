"""The kubelet's part in a test: runs the pods of a real API server on machines, and reports their state."""

import base64
import http.client
import json
import os
import re
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from deployment.container_image import read_image, volume
from deployment.control_plane import NAMESPACE, ControlPlane
from harness.cluster import wait_until
from harness.machines import ENVIRONMENT, Machines, as_user

# The machine of the probes and of the test's clients. Pods without a DNS name share its address.
CLIENT = "client"
SYNCHRONIZE_EVERY_S = 0.5
RESTART_AFTER_S = 3
PROBE_EVERY_S = 4
COMMAND_SECONDS = 400
# As in Kubernetes, probes do not verify certificates.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


class MissingSource(Exception):
    """A pod waits, because a Secret, a key, a ConfigMap or a claim does not exist."""


@dataclass
class RunningPod:
    uid: str
    address: str
    # The init containers that have not succeeded yet, and then the main container.
    containers: list[Any]
    process: subprocess.Popen[bytes] | None = None
    started: float = 0
    reported: object = None
    ready_until: float = 0


class Kubelet:
    """Works in a thread during a `with` block. A pod's files do not follow later changes of their Secrets.

    Attributes:
        addresses: All addresses that each pod with a DNS name has had.
        images: The directory of programs of each image that differs from the tested image.
        before_stop: Gets the name of each deleted pod, while the pod still runs.

    """

    def __init__(self, plane: ControlPlane, machines: Machines) -> None:
        self._plane, self._machines, self._image = plane, machines, read_image()
        self._pods: dict[str, RunningPod] = {}
        self._stops, self._thread = threading.Event(), ThreadPoolExecutor(1)
        self.addresses: dict[str, list[str]] = {}
        self.images: dict[str, Path] = {}
        self.before_stop: Callable[[str], None] = lambda _name: None
        machines.create(CLIENT)
        self._prober = machines.thread(CLIENT)

    def __enter__(self) -> Self:
        self._work = self._thread.submit(self._run)
        return self

    def __exit__(self, *_: object) -> None:
        self._stops.set()
        self._thread.shutdown()
        self._prober.shutdown()
        self._work.result()

    def _run(self) -> None:
        with closing(self._plane.connect()) as self._api:
            while not self._stops.wait(SYNCHRONIZE_EVERY_S):
                self._synchronize()

    def _synchronize(self) -> None:
        listed = self._api.request("GET", "pods")["items"]
        pods = {pod["metadata"]["name"]: pod for pod in listed if "deletionTimestamp" not in pod["metadata"]}
        for name, running in list(self._pods.items()):
            if name not in pods or pods[name]["metadata"]["uid"] != running.uid:
                self.before_stop(name)
                if process := self._pods.pop(name).process:
                    process.terminate()
                    process.wait(30)
        for name, pod in pods.items():
            try:
                if name not in self._pods:
                    self._pods[name] = self._create(name, pod["metadata"]["uid"], pod["spec"])
                phase = self._advance(name, self._pods[name], pod["spec"])
            except MissingSource as missing:
                (self._machines.folder / f"{name}.log").write_text(f"the pod waits for {missing}\n")
                continue
            self._report(name, self._pods[name], phase)

    def _files(self, source: Any) -> dict[str, bytes]:
        """Returns the files of a Secret or a ConfigMap, by their paths."""
        kind = "secret" if "secret" in source else "configMap"
        selection = source[kind]
        path = f"{kind.lower()}s/{selection.get('name') or selection['secretName']}"
        data = (self._api.request("GET", path) or {}).get("data", {})
        keys = {item["path"]: item["key"] for item in selection.get("items", [])} or {key: key for key in data}
        if not (selection.get("optional") or (data and data.keys() >= set(keys.values()))):
            raise MissingSource(path)
        decode = base64.b64decode if kind == "secret" else str.encode
        return {file: decode(data[key]) for file, key in keys.items() if key in data}

    def _volume(self, entry: Any, pod_id: str, group: int) -> Path:
        name = f"{pod_id}-{entry['name']}"
        if claim := entry.get("persistentVolumeClaim"):
            if not (found := self._api.request("GET", f"persistentvolumeclaims/{claim['claimName']}")):
                raise MissingSource(claim["claimName"])
            name = found["metadata"]["uid"]
        path = volume(self._machines.folder / "volumes" / name, 0, group, 0o2775)
        if filled := entry.get("projected") or entry.get("secret") or entry.get("configMap"):
            for source in filled.get("sources", [entry]):
                for file, content in self._files(source).items():
                    (path / file).write_bytes(content)
                    (path / file).chmod(filled["defaultMode"])
        return path

    def _create(self, name: str, pod_id: str, spec: Any) -> RunningPod:
        (main,), first = spec["containers"], spec.get("initContainers", [])
        assert all(it[key] == main[key] for it in first for key in ("image", "volumeMounts")), "one machine runs a pod"
        sources = {it["name"]: self._volume(it, pod_id, spec["securityContext"]["fsGroup"]) for it in spec["volumes"]}
        mounts = [(self.images.get(main["image"], self._machines.programs), "/usr/local/bin", True)]
        self._machines.create_files(name)
        # The last mount may hide the sources.
        for mount in sorted(main["volumeMounts"], key=lambda it: self._machines.folder.is_relative_to(it["mountPath"])):
            self._machines.path(name, mount["mountPath"]).mkdir(exist_ok=True)
            mounts.append((sources[mount["name"]], mount["mountPath"], mount.get("readOnly", False)))
        if "subdomain" in spec:
            if not (service := (self._api.request("GET", f"services/{spec['subdomain']}") or {}).get("spec")):
                raise MissingSource(spec["subdomain"])
            assert service["clusterIP"] == "None" and service.get("publishNotReadyAddresses"), "a pod has no DNS name"
            address = self._machines.create(name, f"{name}.{spec['subdomain']}.{NAMESPACE}.svc", mounts)
            self.addresses.setdefault(name, []).append(address)
        else:
            address = self._machines.create(name, mounts=mounts, beside=CLIENT)
        return RunningPod(pod_id, address, [*first, main])

    def _environment(self, container: Any) -> dict[str, str]:
        variables = dict(self._image.environment)
        for source in container.get("envFrom", []):
            variables |= {key: value.decode() for key, value in self._files({"secret": source["secretRef"]}).items()}
        # Kubernetes reads $$ as an escaped $.
        return variables | {it["name"]: it.get("value", "").replace("$$", "$") for it in container.get("env", [])}

    def _advance(self, name: str, pod: RunningPod, spec: Any) -> str:
        """Starts the container that is due, and returns the pod's phase."""
        if pod.process and (code := pod.process.poll()) is not None:
            if code == 0 and len(pod.containers) > 1:
                pod.containers, pod.process = pod.containers[1:], None
            elif spec["restartPolicy"] == "Never":
                return "Failed" if code else "Succeeded"
            elif time.monotonic() > pod.started + RESTART_AFTER_S:
                pod.process = None
        if not pod.process:
            container, security = pod.containers[0], spec["securityContext"]
            command = ["sh", "-c", 'hostname "$0" && exec "$@"', spec.get("hostname", name)]
            command += as_user(security["runAsUser"], security["runAsGroup"])
            command += container.get("command", self._image.entrypoint)
            command += container.get("args", [] if "command" in container else self._image.arguments)
            pod.process = self._machines.start(name, command, self._environment(container))
            pod.started = time.monotonic()
        return "Pending" if len(pod.containers) > 1 else "Running"

    def _report(self, name: str, pod: RunningPod, phase: str) -> None:
        if phase == "Running" and time.monotonic() < pod.ready_until:
            return
        is_ready = phase == "Running" and self._prober.submit(passes_probes, pod.address, pod.containers[0]).result()
        pod.ready_until = time.monotonic() + PROBE_EVERY_S * is_ready
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        # The patch fails if the controller has replaced the pod meanwhile.
        patch = json.dumps({"metadata": {"uid": pod.uid}, "status": status})
        if status != pod.reported and self._api.request("PATCH", f"pods/{name}/status", patch):
            pod.reported = status

    def log(self, name: str) -> str:
        """Returns the output of a pod, or of the last pod of `job/NAME`."""
        pattern = f"{name.removeprefix('job/')}-*.log" if name.startswith("job/") else f"{name}.log"
        return max(self._machines.folder.glob(pattern), key=os.path.getmtime).read_text()

    def execute(self, command: str) -> subprocess.CompletedProcess[str]:
        """Runs an operator's command. `kubectl exec` and `kubectl logs` need a real kubelet, and are imitated."""
        words = ["bash", "-c", command]
        environment = {**self._plane.environment, "PATH": f"{self._machines.programs}:{os.environ['PATH']}"}
        if found := re.fullmatch(rf"kubectl -n {NAMESPACE} logs (\S+)", command):
            return subprocess.CompletedProcess(command, 0, self.log(found[1]))
        if found := re.fullmatch(rf"(?s)kubectl -n {NAMESPACE} exec (\S+) -- (.*)", command):
            words = [str(self._machines.path(found[1], "enter")), "bash", "-c", found[2]]
            environment = ENVIRONMENT | self._environment(self._pods[found[1]].containers[-1])
        with tempfile.TemporaryFile("w+") as output:
            streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            with subprocess.Popen(words, cwd=self._machines.folder, env=environment, **streams) as ran:
                try:
                    wait_until(command, lambda: self._work.done() or ran.poll() is not None, COMMAND_SECONDS, 0.1)
                finally:
                    ran.kill()
            if self._work.done():
                self._work.result()
            output.seek(0)
            return subprocess.CompletedProcess(command, ran.returncode, output.read())


def passes_probes(address: str, container: Any) -> bool:
    ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
    for probe in (container[kind]["httpGet"] for kind in ("livenessProbe", "readinessProbe") if kind in container):
        connection = http.client.HTTPConnection(address, ports[probe["port"]], timeout=2)
        if probe["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(address, ports[probe["port"]], timeout=2, context=UNVERIFIED)
        try:
            with closing(connection):
                connection.request("GET", probe["path"])
                if connection.getresponse().status != 200:
                    return False
        except OSError, http.client.HTTPException:
            return False
    return True
