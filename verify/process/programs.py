"""Prepares test programs that use other systems' client libraries. Each language's function returns a command."""

import os
import shutil
import subprocess
import venv
from typing import Any

import harness

# The folder of Debian's Go libraries.
GO_PATH = "/usr/share/gocode"
PREPARE_SECONDS = 1800


def need(*tools: str) -> None:
    """Raises `NotRun` unless all tools are installed."""
    if missing := [name for name in tools if shutil.which(name) is None]:
        raise harness.NotRun(f"{', '.join(missing)} is not installed")


def prepare(command: list[str], **options: Any) -> None:
    ran = subprocess.run(command, capture_output=True, text=True, timeout=PREPARE_SECONDS, **options)
    assert ran.returncode == 0, f"{command}: exit {ran.returncode}\n{ran.stdout}\n{ran.stderr}"


def python(script: str, folder: str, requirement: str) -> list[str]:
    """Installs a library from PyPI into `folder`."""
    venv.create(folder, with_pip=True)
    prepare([os.path.join(folder, "bin", "pip"), "install", "--quiet", requirement])
    return [os.path.join(folder, "bin", "python"), script]


def javascript(source: str, folder: str) -> list[str]:
    """Copies the package in `source` to `folder`, and installs its dependencies there."""
    need("node", "npm")
    shutil.copytree(source, folder)
    prepare(["npm", "install", "--no-audit", "--no-fund", "--silent"], cwd=folder)
    return ["node", os.path.join(folder, "with_javascript.js")]


def go(source: str, folder: str, library: str, package: str) -> list[str]:
    """Builds the program in `source`, which imports `library` from Debian's `package`."""
    need("go")
    if not os.path.isdir(os.path.join(GO_PATH, "src", library)):
        raise harness.NotRun(f"Debian's {package} is not installed")
    os.makedirs(folder)
    program = os.path.join(folder, "with_go")
    prepare(
        ["go", "build", "-o", program, os.path.join(source, "with_go.go")],
        env={**os.environ, "GO111MODULE": "off", "GOPATH": GO_PATH, "GOFLAGS": ""},
    )
    return [program]
