#!/usr/bin/env python3
"""Tests that no release contains a planted bug. No crate with the feature may build with it without debug assertions,
and the binary must not contain the bugs' names.

python3 verify/process/no_planted.py [target/release/quorate]
"""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
REFUSAL = "feature `planted` contains deliberate bugs: it needs debug assertions"


def crates():
    """Returns the names of the workspace's crates with the feature."""
    for manifest in sorted(ROOT.glob("*/*/Cargo.toml")):
        found = tomllib.loads(manifest.read_text())
        if "planted" in found.get("features", {}):
            yield found["package"]["name"], manifest.parent


def refuses(crate):
    """Returns whether a release build of the crate with the feature fails with the expected error, and builds
    nothing.
    """
    command = ["cargo", "build", "--release", "--locked", "--lib", "-p", crate, "--features", f"{crate}/planted"]
    # With the packages of CI's release build, dependencies keep their features and are not built again.
    command += ["-p", "quorate-cli", "-p", "check", "-p", "etcd-diff"]
    ran = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return ran.returncode != 0 and REFUSAL in ran.stderr


def names():
    """Returns the names of the bugs in the code."""
    text = (ROOT / "core/raft/src/planted.rs").read_text()
    return re.findall(r"^    (\w+),$", text.split("catalogue! {")[1].split("\n}")[0], re.MULTILINE)


def main():
    found = list(crates())
    assert {"raft-group", "node", "storage", "sim"} <= {name for name, _ in found}, found
    for name, folder in found:
        source = (folder / "src/lib.rs").read_text()
        guard = '#[cfg(all(feature = "planted", not(debug_assertions)))]\ncompile_error!('
        assert guard in source, f"{name} has the feature and does not refuse a release build"
        assert refuses(name), f"{name} builds with planted bugs in a release"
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
        print(f"{path}: none of {len(bugs)} planted bugs is in it")


if __name__ == "__main__":
    main()
