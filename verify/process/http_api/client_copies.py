"""Builds programs in copies of the TypeScript and Go clients, so that concurrent tests share no output."""

import os
import shutil
from pathlib import Path

from harness import programs

CLIENTS = Path(__file__).resolve().parents[3] / "clients"
# The need `javascript-runtimes` installs these programs.
JAVASCRIPT_TOOLS = Path(__file__).resolve().parent / "javascript_runtimes/node_modules/.bin"
RUNTIMES = {
    "node": ["node"],
    "bun": ["env", "DO_NOT_TRACK=1", str(JAVASCRIPT_TOOLS / "bun"), "--no-install"],
    # The package's launcher would leave its child behind after a kill.
    "deno": ["env", "DENO_NO_UPDATE_CHECK=1", str(JAVASCRIPT_TOOLS.parent / "deno/deno"), "run", "--allow-all"],
}


def copy(language: str, scratch: str, clients: Path = CLIENTS, examples: Path = CLIENTS) -> Path:
    """Copies a client's sources to `clients/LANGUAGE` in the scratch folder. Its examples may be of another release."""
    folder = Path(scratch, "clients", language)
    shutil.copytree(
        clients / language, folder, ignore=shutil.ignore_patterns("node_modules", "dist", "test", "examples")
    )
    shutil.copytree(examples / language / "examples", folder / "examples")
    return folder


def build_typescript(folder: Path, *flags: str) -> None:
    """Compiles a project with the client's tools. `.ci/run typescript` installs them."""
    tools = CLIENTS / "typescript/node_modules"
    programs.need("node", str(tools / ".bin/tsc"))
    programs.prepare(
        [str(tools / ".bin/tsc"), "--typeRoots", str(tools / "@types"), "--types", "node", *flags], cwd=folder
    )


def build_go(folder: Path) -> str:
    """Builds the program in a folder without any download, and returns its path. It reports data races."""
    programs.need("go")
    environment = {**os.environ, "GOPROXY": "off", "CGO_ENABLED": "1", "CC": "gcc"}
    programs.prepare(["go", "build", "-race", "-buildvcs=false", "-o", "program"], cwd=folder, env=environment)
    return str(folder / "program")
