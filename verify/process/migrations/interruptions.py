"""Runs `quorate migrate` through a relay before Quorate, which interrupts the run at a chosen point of its requests."""

import contextlib
import json
import os
import re
import shlex
import socket
import subprocess
import tempfile
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Process = subprocess.Popen[str]
RUN_SECONDS = 600
# The working directory and the home of all runs. Its name needs quotes.
HOME = tempfile.TemporaryDirectory(prefix="ann's home ")


@dataclass
class Interruption:
    """The relay holds back the requests that contain `marker` or follow `after_bytes`, until `action` has run once."""

    action: Callable[[Process], object]
    marker: bytes = b""
    after_bytes: int = 0
    has_happened: bool = False


@dataclass
class Run:
    code: int
    events: list[dict[str, Any]]
    errors: str

    def expect(self, code: int = 0, error: str = "") -> Run:
        assert self.code == code and error in self.errors, self
        return self

    def expect_refusal(self) -> None:
        self.expect(1, "--trust-source")

    @property
    def warnings(self) -> str:
        return "\n".join(self.events[-1]["warnings"])

    def undo(self, keys: int | None = None, code: int = 0, **environment: str) -> str:
        """Runs the command that the warning prints, and returns its errors."""
        said = self.warnings
        [(count, command)] = re.findall(r"deleted or replaced (\d+) keys.*`(.*)`", said)
        file = Path(shlex.split(command)[-1])
        assert keys in (None, int(count)) and all(name in said for name in environment), said
        assert file.parent.samefile(HOME.name) and file.stat().st_mode & 0o777 == 0o600, file
        ran = subprocess.run(["sh", "-c", command], env=os.environ | environment, capture_output=True, check=False)
        assert ran.returncode == code, ran
        return ran.stderr.decode()


def _carry(source: socket.socket, sink: socket.socket, inspect: Callable[[bytes], object]) -> None:
    with contextlib.suppress(ConnectionError):
        while data := source.recv(1 << 16):
            inspect(data)
            with contextlib.suppress(ConnectionError):
                sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


def _relay(listener: socket.socket, target: int, interruption: Interruption, process: Process) -> None:
    """Returns once Quorate has closed the connection, and thus has run all commands of a killed migration."""

    def inspect(data: bytes) -> None:
        interruption.after_bytes -= len(data)
        if not interruption.has_happened and interruption.after_bytes < 0 and interruption.marker in data:
            interruption.has_happened = True
            interruption.action(process)

    listener.settimeout(60)
    with listener.accept()[0] as near, socket.create_connection(("127.0.0.1", target)) as far:
        for side in near, far:
            side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        replies = threading.Thread(target=_carry, args=(far, near, len), daemon=True)
        replies.start()
        _carry(near, far, inspect)
        replies.join()


def migrate(command: list[str], target: int, interruption: Interruption | None, cwd: str = HOME.name) -> Run:
    """The command ends with the flag for Quorate's address."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1] if interruption else target}"
        pipe, env = subprocess.PIPE, os.environ | {"HOME": HOME.name}
        with subprocess.Popen(
            [*command, address, "--json"], cwd=cwd, env=env, stdout=pipe, stderr=pipe, text=True
        ) as process:
            limit = threading.Timer(RUN_SECONDS, process.kill)
            limit.start()
            try:
                if interruption:
                    _relay(listener, target, interruption, process)
                    assert interruption.has_happened or not interruption.marker, process.communicate()
                output, errors = process.communicate()
            finally:
                limit.cancel()
                process.kill()
    return Run(process.returncode, [json.loads(line) for line in output.splitlines()], errors)
