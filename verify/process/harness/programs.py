"""Prepares test programs that use other systems' client libraries. Each language's function returns a command."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import venv
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import harness

# The folder of Debian's Go libraries.
GO_PATH = "/usr/share/gocode"
PREPARE_SECONDS = 1800
# In a short run, the optimizing compiler and the parallel collector cost more than they save.
JVM_FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
# Keeps the libraries from PyPI, npm and Maven, and the compiled programs, between runs.
LIBRARIES = Path(__file__).resolve().parents[3] / "target/client-libraries"


def need(*tools: str) -> None:
    """Raises `NotRun` unless all tools are installed."""
    if missing := [name for name in tools if shutil.which(name) is None]:
        raise harness.NotRun(f"{', '.join(missing)} is not installed")


def prepare(command: list[str], **options: Any) -> None:
    ran = subprocess.run(command, capture_output=True, text=True, timeout=PREPARE_SECONDS, **options)
    assert ran.returncode == 0, f"{command}: exit {ran.returncode}\n{ran.stdout}\n{ran.stderr}"


def _installed(description: str, install: Callable[[Path], None]) -> Path:
    """Returns the folder of the described libraries. The first caller installs them, while other callers wait."""
    folder = LIBRARIES / hashlib.sha256(description.encode()).hexdigest()[:16]
    LIBRARIES.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "installed").exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            install(folder)
            (folder / "installed").write_text(description)
    return folder


def python(script: str, *requirements: str) -> list[str]:
    """Provides an interpreter with these libraries from PyPI."""

    def install(folder: Path) -> None:
        venv.create(folder, with_pip=True)
        prepare([str(folder / "bin/pip"), "install", "--quiet", *requirements])

    return [str(_installed("\n".join([sys.version, *requirements]), install) / "bin/python"), script]


def javascript(source: str, folder: str) -> list[str]:
    """Copies the package in `source` to `folder`, and links its dependencies there."""
    need("node", "npm")
    package = Path(source, "package.json")

    def install(shared: Path) -> None:
        shutil.copy(package, shared)
        prepare(["npm", "install", "--no-audit", "--no-fund", "--silent"], cwd=shared)

    shutil.copytree(source, folder)
    Path(folder, "node_modules").symlink_to(_installed(package.read_text(), install) / "node_modules")
    return ["node", os.path.join(folder, "with_javascript.js")]


def _digest(files: Iterable[Path]) -> str:
    return "\n".join(f"{file.name} {hashlib.sha256(file.read_bytes()).hexdigest()}" for file in sorted(files))


def jars(source: str | Path) -> str:
    """Returns the class path of the dependencies that `pom.xml` in `source` names."""
    need("java", "mvn")
    project = Path(source, "pom.xml")

    def install(shared: Path) -> None:
        shutil.copy(project, shared)
        command = ["mvn", "--quiet", "--batch-mode", "dependency:copy-dependencies", "-DoutputDirectory=lib"]
        prepare(command, cwd=shared, env={"MAVEN_OPTS": " ".join(JVM_FLAGS), **os.environ})

    return str(_installed(project.read_text(), install) / "lib/*")


def java(source: str | Path, main: str = "WithJava", flags: Iterable[str] = ()) -> list[str]:
    """Compiles the files in `source`, and rejects warnings. `main` is one of their classes, or a class of a library."""
    need("javac")
    libraries, files = jars(source), list(Path(source).glob("*.java"))

    def build(classes: Path) -> None:
        # The excluded warnings concern the libraries' jars.
        lints = ["-Xlint:all,-path,-classfile", "-Werror", "-proc:none", "-parameters", "--release", "25"]
        jvm = [f"-J{flag}" for flag in JVM_FLAGS]
        prepare(["javac", *jvm, *lints, "-cp", libraries, "-d", str(classes), *map(str, files)])

    classes = _installed(f"{libraries}\n{_digest(files)}", build)
    return ["java", *JVM_FLAGS, *flags, "-cp", f"{classes}:{source}:{libraries}", main]


def go_module(source: str | Path, package: str = ".") -> list[str]:
    """Builds a main package of the module in `source`, with the libraries that its `go.mod` and `go.sum` pin."""
    need("go")

    def build(folder: Path) -> None:
        command = ["go", "build", "-buildvcs=false", "-ldflags=-s", "-o", str(folder / "program"), package]
        prepare(command, cwd=source, env={**os.environ, "CGO_ENABLED": "0"})

    files = [*Path(source).rglob("*.go"), *Path(source).glob("go.*")]
    return [str(_installed(f"{package}\n{_digest(files)}", build) / "program")]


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


def wrapped(binary: str, folder: str, prefix: str) -> str:
    """Returns a script that runs the binary through the shell command `prefix`."""
    script = Path(folder, "wrapped")
    script.write_text(f'#!/bin/sh\nexec {prefix} "{binary}" "$@"\n')
    script.chmod(0o755)
    return str(script)
