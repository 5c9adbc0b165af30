"""A throw-away node for the tests of your program. `quorate.pytest_plugin` offers it as fixtures."""

import contextlib
import json
import os
import pathlib
import secrets
import subprocess
import tempfile
import threading
from collections.abc import Mapping
from typing import Any

from ._credentials import Credentials
from ._errors import error
from ._process import this_process
from ._request import Request
from ._sync.client import Client
from ._sync.keyspace import Keyspace
from ._transport import unsent

START_S_MAX = 30.0


class Server:
    """Starts one node on a free port of this machine. `binary` is by default `QUORATE_BINARY`, or else `quorate`.

    The end of a `with` block, or `close`, stops the node and removes its data. It also stops if this process dies.
    """

    def __init__(self, binary: str | os.PathLike[str] | None = None) -> None:
        program = os.fspath(binary or os.environ.get("QUORATE_BINARY") or "quorate")
        with contextlib.ExitStack() as cleanup:
            directory = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-test-")))
            try:
                self.endpoint = _launch(program, directory, cleanup)
                """The address of the node's HTTP API."""
            except (OSError, ValueError, LookupError) as failure:
                reason = (directory / "node.log").read_text(errors="replace").strip() or failure
                advice = "install quorate, or name its path in QUORATE_BINARY"
                raise error(unsent("UNAVAILABLE", f"{program} did not start a node: {reason}", advice)) from None
            self.client = cleanup.enter_context(Client(self.endpoint, credentials=Credentials()))
            """A client of the node, which ignores the environment's endpoints and credentials."""
            self._cleanup, self._started_by = cleanup.pop_all(), this_process()

    def keyspace(self, contract: Mapping[str, Any] | None = None) -> Keyspace:
        """Creates an empty keyspace. A node has at most 256, so `delete` those of finished tests."""
        return self.client.keyspace(self.client.create_keyspace(f"test-{secrets.token_hex(8)}", contract).name)

    def delete(self, keyspace: Keyspace) -> None:
        """Deletes a keyspace with its data."""
        self.client.call(Request("DELETE", keyspace.path, lambda answer: None, changes=True))

    def close(self) -> None:
        """Stops the node, and removes its data. A child of `fork` leaves its parent's node alone."""
        if self._started_by == this_process():
            self._cleanup.close()

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _launch(program: str, directory: pathlib.Path, cleanup: contextlib.ExitStack) -> str:
    command = [program, "server", f"--data-dir={directory / 'data'}", f"--cluster-id={secrets.token_hex(16)}"]
    command += ["--http=127.0.0.1:0", "--log=warn", "--ready-json", "--exit-on-stdin-close"]
    with open(directory / "node.log", "wb") as log:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)  # noqa: S603
    cleanup.enter_context(process)
    cleanup.callback(process.kill)
    limit = threading.Timer(START_S_MAX, process.kill)
    limit.start()
    try:
        if not (line := process.stdout and process.stdout.readline()):
            raise ValueError("it did not become ready")
        return str(json.loads(line)["http"])
    finally:
        limit.cancel()
