"""The client is released with the server, and has its version."""

import pathlib
import re

ROOT = pathlib.Path(__file__).parents[3]


def version(manifest: str) -> str:
    [found] = re.findall(r'^version = "(.+)"$', (ROOT / manifest).read_text(encoding="utf-8"), re.MULTILINE)
    return str(found)


def test_the_client_has_the_version_of_the_server() -> None:
    assert version("clients/python/pyproject.toml") == version("Cargo.toml")
