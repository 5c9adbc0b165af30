"""Saves the programs of the manual's first application, and runs them and the page's commands, as written."""

import contextlib
import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterator

import pytest
from conftest import ROOT, binary
from harness.cluster import wait_until
from harness.dev_process import DevProcess
from manual.docs_commands import blocks, difference, pattern, run
from pages import printed, programs

from quorate import Client

PAGE = ROOT / "docs/start/first-application.md"
SECONDS = 30

# Line number, command and expected lines.
type Step = tuple[int, str, list[str]]


@pytest.fixture
def folder(tmp_path: pathlib.Path) -> pathlib.Path:
    """A folder with the page's files."""
    names = re.findall(r"Save\s+this\s+file\s+as\s+`(\S+)`", PAGE.read_text(encoding="utf-8"))
    for name, program in zip(names, programs(PAGE), strict=True):
        (tmp_path / name).write_text(program, encoding="utf-8")
    return tmp_path


@contextlib.contextmanager
def worker(file: pathlib.Path) -> Iterator[subprocess.Popen[str]]:
    """Runs a program, and kills it after the block."""
    with subprocess.Popen([sys.executable, file], stdout=subprocess.PIPE, text=True) as running:
        try:
            yield running
        finally:
            running.kill()


def follow(steps: list[Step], dev: DevProcess, folder: pathlib.Path, order: str) -> None:
    """Runs the commands, and starts and stops the workers where the page's text does."""
    with Client() as client, contextlib.ExitStack() as workers:
        shop = client.keyspace("shop")
        for line, command, expected in steps:
            if command.startswith("quorate runs signal"):
                with worker(folder / "fulfil.py"):
                    wait_until("the run waits", lambda: shop.function("fulfil").status(order).waits_for, SECONDS)
                assert shop.get(f"order/{order}").text == "reserved"
                workers.enter_context(worker(folder / "fulfil.py"))
            said = send_mail(client, folder) if command == "python mailer.py" else run(command, dev, folder)
            assert pattern(expected).fullmatch(said), difference(f"{PAGE}:{line}", command, expected, said)
        assert shop.get(f"order/{order}").text == "shipped"


def send_mail(client: Client, folder: pathlib.Path) -> str:
    """Returns the output of the worker that sends one mail."""

    def sent() -> int:
        return int(client.keyspace("shop").get("mails-sent/acme").value or 0)

    before = sent()
    with worker(folder / "mailer.py") as running:
        wait_until("the mail is counted", lambda: sent() == before + 1, SECONDS)
        running.terminate()  # A background job would ignore SIGINT.
        said, _ = running.communicate(timeout=SECONDS)
    assert running.returncode == 0
    return said


def test_an_order_is_shipped_before_and_after_the_deployment(
    folder: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", os.path.dirname(sys.executable), prepend=os.pathsep)
    with DevProcess(binary(), str(folder / "data")) as dev:
        monkeypatch.setenv("QUORATE_ENDPOINTS", ",".join(dev.endpoints()))
        follow(blocks(PAGE, ("console", "text")), dev, folder, "acme/17")

        # The page's grants must suffice for a further order.
        dev.cli("user", "add", "admin", "--role", "root")
        (folder / "admin.token").write_text(dev.cli("token", "create", "--user", "admin"))
        dev.cli("access", "enable", "--reject-unknown", "--token-file", folder / "admin.token")
        monkeypatch.setenv("QUORATE_TOKEN_FILE", str(folder / "shop.token"))
        steps = [
            (line, command.replace("17", "18"), [each.replace("17", "18") for each in expected])
            for line, command, expected in blocks(PAGE, ("text",))
            if not command.endswith("set-up")
        ]
        follow(steps, dev, folder, "acme/18")


def test_the_tests_pass(folder: pathlib.Path) -> None:
    assert "2 passed" in printed("-m", "pytest", "-q", cwd=folder, QUORATE_BINARY=binary())
