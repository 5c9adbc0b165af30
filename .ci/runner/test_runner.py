"""Runs `.ci/run` in small repositories whose steps are one line each."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest


class Repository:
    def __init__(self, root):
        self.root = root
        shutil.copytree(Path(__file__).parents[1], root / ".ci", ignore=shutil.ignore_patterns("__pycache__"))
        for name in ("builds", "gate", "full", "soak"):
            self.write(f".ci/{name}.sh", "")
        self.write(".gitignore", "/target\n__pycache__\n")
        (root / "target").mkdir()
        os.mkfifo(root / "target/pipe")
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        subprocess.run(["git", "init", "-q"], cwd=root, check=True)
        self.commit()

    def write(self, name, text):
        (self.root / name).write_text(text)

    def commit(self):
        for command in ("add -A", "-c user.name=test -c user.email=test@example.org commit -qm test"):
            subprocess.run(["git", *command.split()], cwd=self.root, check=True)

    def step(self, tier, name, body="true", load="waits", minutes=1, needs=""):
        with (self.root / f".ci/{tier}.sh").open("a") as file:
            file.write(f"step {name} {load} {minutes} title {needs}\n")
            file.write(f"step_{name}() {{ echo {name} >>target/ran; {body}; }}\n")

    def start(self, *arguments):
        self.write("target/ran", "")
        command = [".ci/run", *arguments]
        return subprocess.Popen(command, cwd=self.root, env=self.environment, stdout=subprocess.PIPE, text=True)

    def run(self, *arguments):
        """Returns the exit code, and the steps that ran."""
        process = self.start(*arguments)
        self.output = process.communicate(timeout=120)[0]
        return process.returncode, sorted((self.root / "target/ran").read_text().split())


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def test_the_full_tier_repeats_only_what_a_change_can_affect(repository):
    repository.step("gate", "pages", needs="markdown")
    repository.step("full", "code")
    repository.step("soak", "long")
    assert repository.run("full", "--minutes", "0") == (3, [])
    assert repository.run() == (0, ["pages"])
    assert repository.run("full", "--status") == (3, [])
    assert "another machine: .ci/run code\n" in repository.output
    assert repository.run("full") == (0, ["code"])
    repository.commit()
    assert repository.run("full") == (0, [])
    repository.write("page.md", "new")
    assert repository.run("full") == (0, ["pages"])
    repository.write("code.rs", "new")
    assert repository.run("full") == (0, ["code", "pages"])
    repository.environment["QUORATE_BINARY"] = "code.rs"
    assert repository.run("full") == (0, ["code", "pages"])


def test_any_failed_command_fails_its_step_and_replaces_a_pass(repository):
    repository.step("full", "first", "test ! -e target/broken | cat; true", load="alone")
    repository.step("full", "second")
    assert repository.run("full") == (0, ["first", "second"])
    repository.write("target/broken", "")
    assert repository.run("first", "second") == (1, ["first", "second"])
    assert repository.run("full") == (1, ["first"])


def test_not_run_is_no_pass(repository):
    repository.step("gate", "mounts", "echo 'not run: disks: needs root'")
    repository.step("gate", "other")
    assert repository.run()[0] == 0
    assert "not run  mounts: disks: needs root" in repository.output
    assert repository.run("full") == (3, ["mounts"])
    repository.run("mounts", "--json")
    assert json.loads(repository.output)["verdict"] == "not run"


def test_a_step_beyond_its_limit_fails_although_it_exits_with_success(repository):
    repository.step("full", "hangs", "trap 'exit 0' INT; cat target/pipe", minutes=0.02)
    assert repository.run("full")[0] == 1
    assert "exceeded its time limit" in repository.output


def test_a_failed_build_stops_only_its_steps(repository):
    repository.step("builds", "broken", "false")
    repository.step("builds", "later", needs="broken")
    repository.step("builds", "unused")
    repository.step("full", "user", needs="later")
    repository.step("full", "other")
    assert repository.run("full") == (1, ["broken", "other"])


def test_the_gate_stops_at_a_failure(repository):
    repository.step("gate", "first", "false", load="alone")
    repository.step("gate", "second")
    assert repository.run() == (1, ["first"])


def test_waiting_steps_run_together_and_a_measurement_alone(repository):
    repository.step("full", "writer", "echo >target/pipe")
    repository.step("full", "latency", "test -e target/read", load="alone")
    repository.step("full", "reader", "cat target/pipe; touch target/read")
    assert repository.run("full")[0] == 0


def test_a_verdict_on_changing_files_counts_for_no_tree(repository):
    repository.step("full", "edits", "touch code.rs")
    assert repository.run("full")[0] == 3
    (repository.root / "code.rs").unlink()
    assert repository.run("full", "--status")[0] == 3


def test_an_interrupted_run_leaves_no_process_and_continues(repository):
    repository.step("full", "first", load="alone")
    repository.step("full", "second", "test -e target/again || { tail -f /dev/null >target/pipe & wait; }")
    process = repository.start("full")
    with (repository.root / "target/pipe").open() as pipe:
        process.send_signal(signal.SIGTERM)
        assert pipe.read() == "", "the pipe ends with the process in the background"
    process.communicate(timeout=120)
    assert process.returncode == 3
    repository.write("target/again", "")
    with (repository.root / "target/ci/record.jsonl").open("a") as record:
        record.write('\n{"step": "torn')
    assert repository.run("full") == (0, ["second"])
    assert repository.run("full") == (0, [])


def test_the_soak_draws_new_seeds_until_a_finding(repository):
    repository.step("soak", "large", "test $QUORATE_SEED = 1")
    body = "echo $QUORATE_SEED >>target/seeds; test $(sort -u target/seeds | wc -l) -lt 3"
    repository.step("soak", "search", body, needs="new-seed")
    assert repository.run("soak") == (2, [])
    assert repository.run("soak", "--minutes", "0") == (3, [])
    assert repository.run("soak", "--minutes", "1") == (1, ["large", "search", "search", "search"])
    assert f"QUORATE_SEED={(repository.root / 'target/seeds').read_text().split()[-1]}" in repository.output
