"""Becomes `quorate stream work`, which inherits its programs' orphans as in a container.

usage: command.py BINARY STREAM LEASE_MS GRACE_MS GATE
"""

import ctypes
import os
import sys
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36

if __name__ == "__main__":
    binary, stream, lease_ms, grace_ms, gate = sys.argv[1:]
    assert ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1)) == 0
    options = ["--group", "workers", "--lease-ms", lease_ms, "--grace-ms", grace_ms]
    program = ["sh", str(Path(__file__).with_suffix(".sh")), gate]
    os.execv(binary, [binary, "stream", "work", stream, *options, "--", *program])  # noqa: S606
