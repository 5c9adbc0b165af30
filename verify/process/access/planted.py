#!/usr/bin/env python3
"""Tests that each planted bug of the APIs fails a test for the expected reason, which passes without the bug.

usage: access/planted.py BINARY [--only BUG...]

The binary must be built with `--features access/planted`. The test has the needs of teams.py.
"""

import argparse
import functools
import os
import re
import subprocess
import sys
from pathlib import Path
from random import Random

HERE = Path(__file__).resolve().parent
sys.path.insert(1, str(HERE.parent))

import harness

CATALOGUE = HERE.parents[2] / "core/access/src/planted.rs"
PART_SECONDS = 600
# Each bug with the script and the part that catch it, and the beginning of the failed assertion's message.
DETECTORS = {
    "shared-read-unchecked": ("teams", "separation", "a get of the other team's key was not rejected"),
    "else-branch-unchecked": ("teams", "separation", "a read in a transaction's second branch was not rejected"),
    "range-checked-by-start": ("teams", "separation", "a range that only starts in the own prefix was not rejected"),
    "script-unrestricted": ("teams", "scripts", "a script left its user's grants"),
    "watch-outlives-grant": ("revocation", "revoked-role", "still open after 2 s: http_watch"),
    "stale-policy-forever": ("revocation", "cut-off", "still open after 7 s"),
    "empty-meta-is-open": ("revocation", "emptied-disk", "a node with an emptied disk admits an anonymous client"),
    "open-before-first-record": ("founding", "new-cluster", "an anonymous client was served"),
    "admin-resets-root": ("teams", "administrator", "a new password for admin was not rejected"),
    "certificate-of-other-api": ("teams", "certificates", "a certificate's name counts at another API"),
    "recreated-user-keeps-token": ("revocation", "recreated", "the token of a removed user logs a new user in"),
    "backup-has-users": ("teams", "backups", "a reader's backup has the users"),
    "audit-row-after-change": ("teams", "killed-leader", "changes without an audit record"),
    "audit-batch-repeated": ("audit", "outage", "a denial has several records"),
    "foreign-lease-usable": ("strangers", "leases", "another user's lease without keys"),
    "token-outlives-its-origin": ("revocation", "descendants", "a credential outlives the token that created it"),
    "proxy-is-local": ("strangers", "proxy", "a proxy's client gets [200, 200]"),
    "secret-in-clear-accepted": ("strangers", "clear-text", "a secret needs no TLS"),
    "weak-reads-for-a-day": ("revocation", "by-default", "still open after 12 s"),
    "recreated-user-keeps-keys": ("revocation", "recreated", "a new user gets the response of a removed user"),
    "key-of-other-issuer": ("issuers", "tokens", "a token with another issuer's key logs in"),
    "audience-unchecked": ("issuers", "tokens", "a token with another audience logs in"),
    "algorithm-from-token": ("issuers", "tokens", "a token with another algorithm than its key logs in"),
    "unbound-token-admitted": ("issuers", "tokens", "a token with no binding logs in"),
    "cache-ignores-expiry": ("issuers", "expiry", "an expired token logs in"),
    "etcd-session-extends-token": ("issuers", "expiry", "an etcd session outlives its token"),
    "cache-keeps-roles": ("issuers", "revocations", "a connection keeps the role of a removed binding"),
    "subject-is-user": ("issuers", "namesake", "a subject acts as the user of its name"),
    "tracking-misses-overtaken-read": ("../redis_clients/tracking", "races", "a cache is stale"),
    "tracking-trusts-silence": ("../redis_clients/tracking", "cut-off", "a cache is stale"),
    "older-side-ignored": (
        "../disaster_recovery/two_sides",
        "promotion",
        "the alarm does not name the old side [0, 1, 2]",
    ),
}


@functools.cache
def run(binary: str, seed: int, script: str, part: str, bug: str, scratch: Path) -> subprocess.CompletedProcess[str]:
    """Runs a part, which keeps the files of a failure in `scratch`. Bugs with the same part share its control run."""
    command = [sys.executable, str(HERE / f"{script}.py"), binary, "--only", part, "--seed", str(seed)]
    environment = {**os.environ, "QUORATE_PLANTED_ACCESS": bug, "TMPDIR": str(scratch)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PART_SECONDS)


def catch(bug: str, options: argparse.Namespace, folder: str, _dice: Random) -> str:
    script, part, reason = DETECTORS[bug]
    control = run(options.binary, options.seed, script, part, "", Path(folder).parent)
    if not_run := re.search(f"^not run: {part}: (.*)", control.stdout, re.MULTILINE):
        raise harness.NotRun(not_run[1])
    assert control.returncode == 0, f"{part} fails without a bug:\n{control.stdout}{control.stderr}"
    planted = run(options.binary, options.seed, script, part, bug, Path(folder))
    assert planted.returncode != 0, f"{part} passes with the bug"
    assert f"\nAssertionError: {reason}" in planted.stdout, f"{part} fails for another reason:\n{planted.stdout}"
    return f"{script}.py --only {part}: {reason}"


if __name__ == "__main__":
    bugs = re.findall(r'^    \w+ = "([a-z-]+)",$', CATALOGUE.read_text(), re.MULTILINE)
    assert sorted(bugs) == sorted(DETECTORS), f"the bugs and their detectors differ: {set(bugs) ^ set(DETECTORS)}"
    harness.main_of_parts("planted", __doc__, {bug: functools.partial(catch, bug) for bug in DETECTORS})
