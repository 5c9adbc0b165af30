"""One cell of the table: a stream with its jobs, and a worker's process."""

import base64
import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from threading import Barrier
from typing import Any

from harness.api_clients import Login
from harness.cluster import Cluster
from harness.deadlines import wait_until
from http_api.workers.columns import CHILD

# A busy machine starts a worker slowly.
PATIENCE_S = 60
# No lease, backoff or grace period of this length ends during a row.
LONG_MS = 600_000
GROUP = "/v1/keyspaces/default/groups/workers"


class Stage:
    def __init__(self, cluster: Cluster, name: str, command: Sequence[str], together: Barrier) -> None:
        self.cluster, self.name, self._command, self._together = cluster, name, command, together
        self._gate, self._log = Path(cluster.folder, f"{name}.gate"), Path(cluster.folder, f"{name}.log")
        self._process: Any = None

    def start(
        self, *behaviours: str, lease_ms: int = LONG_MS, grace_ms: int = LONG_MS, login: Login | None = None
    ) -> None:
        """Appends a job for each behaviour, starts the worker in a session of its own, and waits for the first job."""
        stream = f"/v1/keyspaces/default/streams/{self.name}"
        # A backoff would hide the end of a short lease.
        backoff_ms = LONG_MS if lease_ms == LONG_MS else 1
        self.cluster.admin("PUT", stream, {"backoff_ms": backoff_ms, "backoff_max_ms": backoff_ms})
        self.cluster.admin("POST", f"{stream}/records/batch", {"records": [{"value": each} for each in behaviours]})
        # A test under `nohup` or in the background has inherited ignored signals.
        command = ["env", "--default-signal", *self._command, self.name, *map(str, (lease_ms, grace_ms, self._gate))]
        environment = os.environ | self.cluster.client_environment() | {"CHILD": CHILD}
        if login:
            environment["QUORATE_TOKEN_FILE"] = self.cluster.token_file(login)
        with self._log.open("a") as log:
            self._process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        wait_until("the first job begins", self.begun, PATIENCE_S)

    def _lines(self, word: str) -> list[str]:
        lines = self._log.read_text(errors="replace").splitlines()
        return [line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")]

    def begun(self) -> list[str]:
        """Returns the behaviour and the number of each attempt so far."""
        return self._lines("begun")

    def child(self) -> int:
        return int(wait_until("the child runs", lambda: self._lines("child"), PATIENCE_S)[0])

    def open_gate(self) -> None:
        self._gate.touch()

    def signal(self, which: signal.Signals, *, whole_group: bool = False) -> None:
        (os.killpg if whole_group else os.kill)(self._process.pid, which)

    def exits_within(self, seconds: float = PATIENCE_S) -> bool:
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(seconds)
        return self._process.returncode is not None

    def jobs(self) -> list[str]:
        """Returns the behaviour, the state and the used attempts of each unfinished job."""
        return sorted(
            f"{base64.b64decode(job['value_base64']).decode()} {state} {job['attempts']}"
            for state in ("waiting", "running", "retrying", "dead")
            for job in self.cluster.admin("GET", f"{GROUP}/jobs?stream={self.name}&state={state}")["jobs"]
        )

    def wait_for_jobs(self, *expected: str) -> None:
        try:
            wait_until("the jobs settle", lambda: self.jobs() == sorted(expected), PATIENCE_S, every=0.2)
        except Exception as late:
            raise AssertionError(f"the jobs are {self.jobs()}, and not {expected}") from late

    def rival_takes(self, wait_ms: int) -> list[Any]:
        """Returns the jobs that another worker gets within this time."""
        take = {"streams": [self.name], "max": 1, "wait_ms": wait_ms}
        taken: list[Any] = self.cluster.admin("POST", f"{GROUP}/work", take)["jobs"]
        return taken

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Kills all nodes once each column has come here, and starts them again once each has left the block."""
        if self._together.wait(2 * PATIENCE_S) == 0:
            for node in self.cluster.running():
                self.cluster.kill(node)
        self._together.wait(PATIENCE_S)
        yield
        if self._together.wait(PATIENCE_S) == 0:
            self.cluster.start().wait_ready()
        self._together.wait(2 * PATIENCE_S)

    def close(self) -> None:
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self.signal(signal.SIGKILL, whole_group=True)
            self._process.wait()
