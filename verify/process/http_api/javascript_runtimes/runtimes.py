#!/usr/bin/env python3
"""Checks the TypeScript client under Node.js, Bun, Deno and Jest, and measures the CPU time of a get over TLS.

usage: runtimes.py BINARY [--only node bun deno commonjs cpu]
"""

import argparse
import contextlib
import json
import os
import shutil
import ssl
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cache, partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

import harness
from deployment.installed_clients import secured_node
from harness.programs import prepare
from http_api import client_copies
from http_api.client_copies import CLIENTS, JAVASCRIPT_TOOLS, RUNTIMES

HERE = Path(__file__).resolve().parent
# The aim is 1.5. The limit leaves room for the noise of a shared machine.
CPU_RATIO_MAX = 2


class ScriptedNode(ThreadingHTTPServer):
    """Loses the response to each key's first write, and refuses later writes. A get returns the number of writes."""

    request_queue_size = 512

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.writes: Counter[str] = Counter()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: ScriptedNode

    @property
    def key(self) -> str:
        return self.path.partition("?")[0].rpartition("/")[2]

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            super().handle()

    def do_GET(self) -> None:
        if "/silent/" not in self.path:
            self.respond(200, str(self.server.writes[self.key]))

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        while "transfer-encoding" in self.headers and self.rfile.readline().strip():
            pass
        self.server.writes[self.key] += 1
        if self.server.writes[self.key] == 1:
            self.close_connection = True
        else:
            self.respond(403, '{"code": "PERMISSION_DENIED", "applied": "not_applied"}')

    def do_POST(self) -> None:
        self.do_PUT()

    def do_DELETE(self) -> None:
        self.do_PUT()

    def respond(self, status: int, body: str) -> None:
        head = f'HTTP/1.1 {status} -\r\nquorate-receipt: {{"revision": 1}}\r\ncontent-length: {len(body)}'
        self.wfile.write(f"{head}\r\n\r\n{body}".encode())


@contextlib.contextmanager
def scripted_node(scheme: str, folder: Path) -> Iterator[str]:
    with ScriptedNode() as node:
        if scheme == "https":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(folder / "node.pem", folder / "node.key")
            node.socket = context.wrap_socket(node.socket, server_side=True)
        threading.Thread(target=node.serve_forever, daemon=True).start()
        try:
            yield f"{scheme}://127.0.0.1:{node.server_port}"
        finally:
            node.shutdown()


@cache
def built_client(scratch: Path) -> Path:
    client = client_copies.copy("typescript", str(scratch))
    (client / "node_modules").symlink_to(CLIENTS / "typescript/node_modules")
    prepare(["npm", "run", "build"], cwd=client)
    return client


def project(scratch: str) -> Path:
    """Returns a folder with the programs, and with the files that the client's package has."""
    client, installed = built_client(Path(scratch).parent), Path(scratch, "node_modules/quorate")
    for name in json.loads((client / "package.json").read_text())["files"]:
        shutil.copytree(client / name, installed / name)
    shutil.copy(client / "package.json", installed)
    for program in [*HERE.glob("*.mjs"), *HERE.glob("*.ts")]:
        shutil.copy(program, scratch)
    Path(scratch, "package.json").write_text('{"dependencies": {"quorate": "*"}}')
    return Path(scratch)


def run(command: list[str], folder: Path, variables: Mapping[str, str]) -> str:
    env = {**os.environ, **variables}
    return subprocess.run(
        command, cwd=folder, env=env, stdout=subprocess.PIPE, text=True, timeout=240, check=True
    ).stdout


def runtime(name: str, options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    folder = project(scratch)
    with secured_node(options.binary, folder) as variables:
        run([*RUNTIMES[name], "renewal.mjs"], folder, variables)
        run([*RUNTIMES[name], "blocking.mjs"], folder, variables)
    with scripted_node("http", folder) as plain, scripted_node("https", folder) as secure:
        run([*RUNTIMES[name], "repetitions.mjs", plain, secure], folder, {})
    return "renewed files are used, a blocked worker keeps its lease, no keyless write repeats, and outcomes are true"


def commonjs(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    folder = project(scratch)
    for module in "node16", "commonjs":
        settings = {"strict": True, "module": module, "target": "es2022", "skipLibCheck": True}
        (folder / "tsconfig.json").write_text(json.dumps({"compilerOptions": settings}))
        client_copies.build_typescript(folder)
    run([str(JAVASCRIPT_TOOLS / "jest"), "shop.test.js"], folder, {"QUORATE_BINARY": options.binary})
    return "a CommonJS project compiles, and its test passes in Jest"


def cpu(options: argparse.Namespace, scratch: str, _dice: Random) -> str:
    folder = project(scratch)
    with secured_node(options.binary, folder) as variables:
        micros = json.loads(run(["node", "cpu.mjs"], folder, variables))
    ratio = micros["client"] / micros["plain"]
    result = f"a get takes {micros['client']:.0f} µs, {ratio:.2f} times the {micros['plain']:.0f} µs of node:https"
    assert ratio <= CPU_RATIO_MAX, result
    return result


if __name__ == "__main__":
    parts = {**{name: partial(runtime, name) for name in RUNTIMES}, "commonjs": commonjs, "cpu": cpu}
    harness.main_of_parts("javascript_runtimes", __doc__, parts)
