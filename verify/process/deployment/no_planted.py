#!/usr/bin/env python3
"""Tests that no release contains a planted bug. No crate with the feature may build with it without debug assertions,
and the binary must not contain the bugs' names. A server must also refuse to choose a bug of access control.

python3 verify/process/deployment/no_planted.py [target/release/quorate]
"""

import os
import re
import secrets
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

from harness.ports import reserve_port

ROOT = Path(__file__).resolve().parents[3]
REFUSAL = "feature `planted` contains deliberate bugs: it needs debug assertions"


def crates():
    """Returns the names of the workspace's crates with the feature."""
    for manifest in sorted(ROOT.glob("*/*/Cargo.toml")):
        found = tomllib.loads(manifest.read_text())
        if "planted" in found.get("features", {}):
            yield found["package"]["name"], manifest.parent


def refuses(folder):
    """Returns whether the compiler rejects the crate with the feature and without debug assertions. The rejection
    precedes the search for dependencies, so they need not be built.
    """
    root = next(path for path in (folder / "src/lib.rs", folder / "src/main.rs") if path.exists())
    with tempfile.TemporaryDirectory() as scratch:
        command = ["rustc", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--out-dir", scratch]
        command += ["--cfg", 'feature="planted"', "-C", "debug-assertions=off", root]
        ran = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return ran.returncode != 0 and f"error: {REFUSAL}" in ran.stderr


def check_profiles():
    """Checks that the profiles of releases have no debug assertions, also for single crates."""
    profiles = tomllib.loads((ROOT / "Cargo.toml").read_text())["profile"]
    assert profiles["dist"]["inherits"] == "release"
    for name in ("release", "dist"):
        for settings in (profiles[name], *profiles[name].get("package", {}).values()):
            assert not settings.get("debug-assertions"), f"the profile {name} has debug assertions"


def names():
    """Returns the names of the bugs in the code."""
    texts = [(ROOT / "core/types/src/planted" / name).read_text() for name in ("catalogue.rs", "streams.rs")]
    lists = "".join(text.split("\ncatalogue! {")[1].split("\n}")[0] for text in texts)
    return re.findall(r"^    (\w+),$", lists, re.MULTILINE)


def check_access_bugs(binary: str) -> None:
    """The bugs of access control are constant conditions, so a search for their names proves nothing."""
    with tempfile.TemporaryDirectory() as scratch:
        config = Path(scratch, "node.toml")
        settings = [f'cluster = "{secrets.token_hex(16)}"', "node = 0", f'data_dir = "{scratch}/data"']
        config.write_text("\n".join([*settings, f'http = "127.0.0.1:{reserve_port()}"']))
        environment = {**os.environ, "QUORATE_PLANTED_ACCESS": "shared-read-unchecked"}
        command = [os.path.abspath(binary), "server", "--config", str(config)]
        ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=30, check=False)
    assert ran.returncode != 0 and "this build has no planted bugs" in ran.stderr, ran


def main():
    check_profiles()
    found = list(crates())
    assert {"access", "raft-group", "node", "storage", "sim", "types"} <= {name for name, _ in found}, found
    for name, folder in found:
        assert refuses(folder), f"{name} builds with planted bugs in a release"
        print(f"{name}: a release build with planted bugs is refused")
    bugs = names()
    assert len(bugs) >= 20, bugs
    for path in sys.argv[1:]:
        binary = Path(path).read_bytes()
        # This proves that the search finds existing names.
        assert b"quorate" in binary
        # The names of the modules are searched too, in the form of symbols.
        inside = [word for word in [*bugs, "4node7planted", "10raft_group7planted"] if word.encode() in binary]
        assert not inside, f"{path} has {inside} in it"
        check_access_bugs(path)
        print(f"{path}: none of {len(bugs)} planted bugs is in it")


if __name__ == "__main__":
    main()
