#!/usr/bin/env python3
"""Tests that etcd's client libraries for several languages work unchanged with Quorate's etcd API.

For each language, a small program here uses the features of its library and checks every response. It first runs
against real etcd, which proves that the program is correct, then against a cluster of Quorate. If a machine lacks the
tools of a language, the test names the language; with `--need` it fails.
"""

import os
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, ".."))

import etcd_servers
import harness
import programs

RUN_SECONDS = 300


def python(folder):
    """Prepares aetcd from PyPI."""
    return programs.python(os.path.join(HERE, "with_python.py"), folder, "aetcd>=1.0,<2")


def javascript(folder):
    """Prepares etcd3 from npm."""
    return programs.javascript(os.path.join(HERE, "javascript"), folder)


def go(folder):
    """Prepares clientv3 from Debian."""
    return programs.go(os.path.join(HERE, "go"), folder, "go.etcd.io/etcd/clientv3", "golang-etcd-server-dev")


LANGUAGES = {"python": python, "javascript": javascript, "go": go}


def arguments(parser):
    parser.add_argument("--etcd", help="path of etcd's binary")
    parser.add_argument("--only", help="languages, separated by commas")
    parser.add_argument("--need", type=int, default=1, help="at least so many languages must have been tried")
    parser.add_argument("--only-etcd", action="store_true", help="prove the programs, not Quorate")


def program(language, command, name, system):
    print(f"--- {language} at {name}", flush=True)
    ran = subprocess.run(
        [*command, system.etcd_endpoints()[0]],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=RUN_SECONDS,
    )
    print(ran.stdout, end="", flush=True)
    return ran.returncode == 0


def run(options, scratch, _dice):
    binary = etcd_servers.find("etcd", options.etcd)
    chosen = options.only.split(",") if options.only else list(LANGUAGES)
    commands, failed = {}, []
    for language in chosen:
        try:
            commands[language] = LANGUAGES[language](os.path.join(scratch, language))
        except harness.NotRun as reason:
            print(harness.not_run_line(language, reason), flush=True)
    if len(commands) < options.need:
        raise AssertionError(f"only {len(commands)} languages could be tried")
    # Each language has its own systems, so that no program finds the data of another.
    for language, command in commands.items():
        with etcd_servers.Etcd(binary, os.path.join(scratch, f"etcd-{language}")) as etcd:
            if not program(language, command, "etcd", etcd):
                raise AssertionError(f"the program in {language} is wrong: real etcd fails it")
        if options.only_etcd:
            continue
        with etcd_servers.quorate(options.binary, os.path.join(scratch, f"quorate-{language}"), nodes=1) as quorate:
            if not program(language, command, "quorate", quorate):
                failed.append(language)
    if failed:
        raise AssertionError(f"Quorate fails: {', '.join(failed)}")
    return f"{', '.join(commands)} work"


if __name__ == "__main__":
    harness.main("etcd_clients", __doc__, run, arguments)
