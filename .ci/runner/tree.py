"""Digests of what a step tests: the working tree with its uncommitted files, and a binary from elsewhere."""

import hashlib
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from steps import Step


@dataclass(frozen=True)
class Tree:
    # For people. It ends with "+" if there are uncommitted changes.
    commit: str
    code: str
    markdown: str

    def digest_for(self, step: Step) -> str:
        return self.code + self.markdown if step.reads_markdown else self.code


def current() -> Tree:
    """Reads all files that git does not ignore. A commit therefore changes no digest."""
    code, markdown = hashlib.sha256(), hashlib.sha256()
    names = set(_git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"))
    for name in sorted(names):
        try:
            content = Path(name).read_bytes()
        except FileNotFoundError, IsADirectoryError:
            continue
        digest = markdown if name.endswith(".md") else code
        digest.update(os.fsencode(f"{name}\0{os.access(name, os.X_OK)}\0{len(content)}\0") + content)
    if binary := os.environ.get("QUORATE_BINARY"):
        code.update(Path(binary).read_bytes())
    commit = _git("rev-parse", "--short", "HEAD").strip() + ("+" if _git("status", "--porcelain") else "")
    return Tree(commit, code.hexdigest()[:16], markdown.hexdigest()[:16])


def _git(*arguments: str) -> str:
    return os.fsdecode(subprocess.check_output(["git", "--no-optional-locks", *arguments]))
