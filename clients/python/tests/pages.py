"""Reads the Python programs of the documentation, and runs them."""

import os
import pathlib
import re
import subprocess
import sys


def programs(page: pathlib.Path) -> list[str]:
    return re.findall(r"```python\n(.*?)```", page.read_text(encoding="utf-8"), re.DOTALL)


def printed(*arguments: str, cwd: pathlib.Path | None = None, **variables: str) -> str:
    """Returns the output of Python with these arguments and further environment variables. Python must succeed."""
    command, environment = [sys.executable, *arguments], os.environ | variables
    ran = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout
