#!/usr/bin/env python3
"""Runs an agent on a cluster of three nodes through `quorate mcp`, with the protocol's own client library.

usage: agents.py BINARY [--seed N]

The library (`mcp`, PyPI) starts the server like agents' programs do, and uses its standard input and output.
"""

import json
import os
import subprocess
import sys
import venv

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, ".."))

import harness
from cluster import Cluster

RUN_SECONDS = 300


def run(command):
    ran = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECONDS, check=False)
    if ran.returncode != 0:
        raise AssertionError(f"{command}: exit {ran.returncode}\n{ran.stdout}\n{ran.stderr}")
    return ran.stdout


def agents(options, scratch, _dice):
    folder = os.path.join(scratch, "venv")
    venv.create(folder, with_pip=True)
    run([os.path.join(folder, "bin", "pip"), "install", "--quiet", "mcp>=1.10,<3"])
    with Cluster(options.binary, os.path.join(scratch, "data")) as cluster:
        endpoints = cluster.endpoints()
        stream = [options.binary, "--endpoints", ",".join(endpoints), "stream"]
        run([*stream, "create", "tasks"])
        run([*stream, "reset", "workers", "tasks", "--to", "earliest"])
        run([options.binary, "--endpoints", ",".join(endpoints), "keyspace", "create", "wide", "--shards", "2"])
        python = os.path.join(folder, "bin", "python")
        said = run([python, os.path.join(HERE, "with_python.py"), options.binary, ",".join(endpoints)])
        ledger = json.loads(run([options.binary, "ledger", "--json", "--endpoints", ",".join(endpoints)]))
        known = {client["client"] for node in ledger["nodes"] for client in node["clients"]}
        assert "trial" in known, ledger
    return f"{said.count('ok ')} checks"


if __name__ == "__main__":
    harness.main("agents", __doc__, agents)
