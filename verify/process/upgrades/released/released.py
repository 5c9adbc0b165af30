#!/usr/bin/env python3
"""Runs the programs of a release against today's server, with that release's clients and with today's clients.

These parts use the released clients:

python_tests         the release's tests of the Python client, with the release's harness
manual               the sessions of the release's README and manual
operations           an operator's session (operations.txt): status, leases, backups, restores and users
recipes              the Rust example `first_call`, and the recipes in each language

These parts use today's clients:

recipes_today        the programs of `recipes`
python_readme_today  the programs in the README of the release's Python client
python_older_server  today's tests of keys, locks and contracts, against the released server

The test needs the repository's history, Cargo, Go, Node.js, pytest, httpx, curl, jq, openssl, etcdctl, redis-cli
and kcat.
"""

import argparse
import os
import random
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1]))

from lifted import LIFTED, Failures, verdict
from release_files import ROOT, build_rust, tree_of

import harness
from harness import programs
from harness.dev_process import DevProcess
from harness.lab_process import Lab
from harness.ports import reserve_nodes
from manual import docs_commands
from manual.docs_commands import DEFAULT_PORT, blocks, difference, move_ports, pattern
from manual.recipes import build_programs

PYTEST_SECONDS = 900


def python_tests(options: argparse.Namespace, scratch: Path) -> Failures:
    return run_pytest(options, scratch, options.release, options.release, "tests")


def python_readme_today(options: argparse.Namespace, scratch: Path) -> Failures:
    return run_pytest(options, scratch, ROOT, options.release, "tests/test_readme.py")


def python_older_server(options: argparse.Namespace, scratch: Path) -> Failures:
    older = argparse.Namespace(**{**vars(options), "binary": options.old})
    return run_pytest(older, scratch, ROOT, ROOT, "-k=test_keyspace or test_locks or test_contracts")


def run_pytest(options: argparse.Namespace, scratch: Path, clients: Path, tree: Path, tests: str) -> Failures:
    """Runs tests of `tree` with the client in the tree `clients`. A skipped test counts as failed."""
    client, report = clients / "clients/python/src", scratch / "report.xml"
    path = f"{client}:{tree}/verify/process:{HERE}"
    variables = {"QUORATE_BINARY": options.binary, "PYTHONPATH": path, "CLIENT_UNDER_TEST": str(client)}
    command = [sys.executable, "-m", "pytest", "-p", "released_plugin", "--tb=short", tests]
    ran = subprocess.run(
        [*command, f"--junitxml={report}", f"--basetemp={scratch / 'tests'}"],
        cwd=tree / "clients/python",
        env={**os.environ, **variables, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=PYTEST_SECONDS,
    )
    assert ran.returncode in (0, 1) and report.exists(), f"pytest: exit {ran.returncode}\n{ran.stdout}{ran.stderr}"
    cases = ElementTree.parse(report).iter("testcase")  # noqa: S314 (pytest has just written the file)
    return {
        f"{case.get('classname')}.{case.get('name')}": "\n".join(f"{each.tag}: {each.text}" for each in case) or None
        for case in cases
    }


def released_shell(options: argparse.Namespace, scratch: Path, clients: Path) -> str:
    """Returns the lines after which a shell finds the released `quorate`, and the Python client in `clients`."""
    folder, client = scratch / "released-bin", clients / "clients/python/src"
    folder.mkdir()
    (folder / "quorate").symlink_to(options.old)
    path = shlex.quote(f"{folder}:{Path(sys.executable).parent}")
    exports = f'export PATH={path}:"$PATH" PYTHONPATH={shlex.quote(str(client))}\n'
    probe = "quorate --version; python3 -c 'import quorate; print(quorate.__file__)'"
    named, imported = subprocess.check_output(["sh", "-c", exports + probe], cwd=scratch, text=True).splitlines()
    manifest = (options.release / "Cargo.toml").read_text(encoding="utf-8")
    assert f'\nversion = "{named.split()[1]}"' in manifest, f"--old is {named}, which is not the release of --commit"
    assert Path(imported).is_relative_to(client), f"the client is {imported}"
    return exports


def replay(tree: Path, page: Path, execute: Callable[[str], str]) -> Failures:
    """Runs the commands of a page. A placeholder for any output does not stand for an error."""
    failures = {}
    for line, command, expected in blocks(page):
        place, said = f"{page.relative_to(tree)}:{line}", execute(command)
        hides_error = re.search("^error", said, re.MULTILINE) and not any("error" in text for text in expected)
        is_right = pattern(expected).fullmatch(said) and not hides_error
        failures[place] = None if is_right else difference(place, command, expected, said)
    assert failures, f"{page} has no commands"
    return failures


def sessions(options: argparse.Namespace, scratch: Path, tree: Path, pages: list[str]) -> Failures:
    """Replays each page in a new cluster, with the released command line."""
    exports, base = released_shell(options, scratch, options.release), reserve_nodes(3)
    failures: dict[str, str | None] = {}
    for page in pages:
        folder = scratch / page.replace("/", "-")
        folder.mkdir()
        with DevProcess(options.binary, str(folder / "data"), base=base) as cluster:
            failures |= replay(tree, tree / page, lambda command: docs_commands.run(exports + command, cluster, folder))
    return failures


def manual(options: argparse.Namespace, scratch: Path) -> Failures:
    programs.need("curl", "jq", "etcdctl", "redis-cli", "kcat")
    listing = ["env", "PYTHONPATH=manual", sys.executable, "-c", "import docs_commands; print(*docs_commands.PAGES)"]
    pages = subprocess.check_output(listing, cwd=options.release / "verify/process", text=True).split()
    return sessions(options, scratch, options.release, pages)


def operations(options: argparse.Namespace, scratch: Path) -> Failures:
    programs.need("jq")
    return sessions(options, scratch, HERE, ["operations.txt"])


def recipes(options: argparse.Namespace, scratch: Path, clients: Path | None = None) -> Failures:
    """Runs the Rust client's first example, and the recipes."""
    programs.need("cargo", "curl", "jq")
    release, clients = options.release, clients or options.release
    exports, rust = released_shell(options, scratch, clients), build_rust(release, clients)
    with DevProcess(options.binary, str(scratch / "data")) as cluster:
        said = docs_commands.run(shlex.quote(str(rust["first_call"])), cluster, scratch)
    is_right = pattern(["on <n> disks", 'Some("1.0842") at revision 1']).fullmatch(said)
    failures = {"first_call": None if is_right else said}
    # Release 0.7.0 has the sessions in its manual.
    pages = sorted([*release.glob("docs/recipes/*.md"), *release.glob("verify/process/manual/recipe_sessions/*.txt")])
    assert pages, "the release has no recipes"
    for page in pages:
        folder = scratch / page.stem
        folder.mkdir()
        (folder / "examples").symlink_to(release / "examples")
        built = build_programs(page.stem, str(rust["recipes"]), str(folder), clients / "clients", release / "clients")
        with Lab(options.binary, str(folder)) as lab:
            failures |= replay(release, page, partial(run_in_lab, lab, exports, built))
    return failures


def run_in_lab(lab: Lab, exports: str, built: dict[str, str], command: str) -> str:
    moved = move_ports(command, lab.nodes, DEFAULT_PORT, lab.base)
    for shown, program in built.items():
        moved = moved.replace(shown, program)
    return lab.shell(exports + moved)


PARTS: dict[str, Callable[[argparse.Namespace, Path], Failures]] = {
    "python_tests": python_tests,
    "manual": manual,
    "operations": operations,
    "recipes": recipes,
    "recipes_today": partial(recipes, clients=ROOT),
    "python_readme_today": python_readme_today,
    "python_older_server": python_older_server,
}


def run_part(name: str, options: argparse.Namespace, scratch: str, _dice: random.Random) -> str:
    return verdict(name, PARTS[name](options, Path(scratch)))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--old", required=True, type=os.path.abspath, metavar="BINARY", help="the released binary")
    parser.add_argument("--commit", required=True, type=tree_of, dest="release", help="the release's commit")


if __name__ == "__main__":
    assert all(entry.part in PARTS for entry in LIFTED), "lifted.py names an unknown part"
    harness.main_of_parts("released", __doc__, {name: partial(run_part, name) for name in PARTS}, add_arguments)
