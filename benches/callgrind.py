#!/usr/bin/env python3
"""Runs a program and its children under valgrind's callgrind.

callgrind.py OUTPUT_PREFIX PROGRAM [ARGUMENT...]

Valgrind unmaps the vDSO, but `prctl(PR_GET_AUXV)` still returns its address, at which the crate rustix crashes. A
seccomp filter lets that call fail, as on older kernels. The crate then reads /proc/self/auxv, which valgrind corrects.
"""

import ctypes
import errno
import os
import platform
import struct
import sys

PRCTL = {"x86_64": 157, "aarch64": 167}
PR_GET_AUXV, PR_SET_NO_NEW_PRIVS, PR_SET_SECCOMP, MODE_FILTER = 0x41555856, 38, 22, 2
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
CALL_NUMBER, FIRST_ARGUMENT = 0, 16
FAIL, ALLOW = 0x00050000, 0x7FFF0000


def refuse_get_auxv() -> None:
    steps = [
        (LOAD, 0, 0, CALL_NUMBER),
        (JUMP_IF_EQUAL, 0, 3, PRCTL[platform.machine()]),
        (LOAD, 0, 0, FIRST_ARGUMENT),
        (JUMP_IF_EQUAL, 0, 1, PR_GET_AUXV),
        (RETURN, 0, 0, FAIL | errno.EINVAL),
        (RETURN, 0, 0, ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program, prctl = struct.pack("HP", len(steps), ctypes.addressof(code)), ctypes.CDLL(None, use_errno=True).prctl
    if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, MODE_FILTER, program):
        sys.exit(f"the seccomp filter cannot be set: {os.strerror(ctypes.get_errno())}")


if __name__ == "__main__":
    refuse_get_auxv()
    options = ["-q", "--tool=callgrind", "--trace-children=yes", f"--callgrind-out-file={sys.argv[1]}.%p"]
    os.execvp("valgrind", ["valgrind", *options, *sys.argv[2:]])  # noqa: S606 (the caller names the program)
