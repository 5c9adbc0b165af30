#!/usr/bin/env python3
"""One trace leads from a producer's request to the writes of its job's handler, with each language's OpenTelemetry.

usage: traces.py BINARY [--only LANGUAGE...]

A language's program gets a stream and an automatic idempotency key. In the span `checkout`, whose remote parent is
in the variables TRACEPARENT and TRACESTATE, it appends a record,
appends one in a transaction, and delays one under the name `later`. It also appends a record under a key of its own and
one under the given key, and repeats these two outside the span. Its worker then fails the job of its own key, and
finishes the others with a write. In `checkout`, it also starts a run of the function `order`, whose worker comes last
and runs the step `pack`. At its end, the program prints each of its spans as the JSON form of `Span`.
"""

import argparse
import base64
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

sys.path.insert(1, str(Path(__file__).resolve().parents[3]))

import harness
from harness import programs
from harness.deadlines import wait_until
from http_api import client_copies
from http_api.workers.columns import rust_example
from observability.slow_requests import collecting, exporting

HERE = Path(__file__).resolve().parent
# The trace and the span of an earlier call, whose automatic key the program has got from an error.
EARLIER = ("ab" * 16, "cd" * 8)
EARLIER_STATE = "ot=p:0.5"
# A record has room for the first two entries.
STATE = ["ot=th:c", 'shop=v1.2 "a"', "long=" + "x" * 200]
# From this cluster version on, a delay counts on the leader's clock.
DELAY_VERSION = 13


class Span(NamedTuple):
    name: str
    trace: str
    id: str
    parent: str
    links: list[str]
    has_failed: bool
    state: str


def python(_options: argparse.Namespace, _folder: str) -> list[str]:
    return [sys.executable, str(HERE / "traced.py")]


def typescript(_options: argparse.Namespace, folder: str) -> list[str]:
    client = client_copies.copy("typescript", folder)
    shutil.copytree(HERE / "typescript", client / "traced", ignore=shutil.ignore_patterns("*.ts"))
    programs.prepare(["npm", "install", "--no-package-lock", "--no-audit", "--no-fund"], cwd=client / "traced")
    (client / "traced/node_modules").rename(client / "node_modules")
    shutil.copy(HERE / "typescript/traced.ts", client / "examples")
    client_copies.build_typescript(client)
    return ["node", str(client / "dist/examples/traced.js")]


def go(_options: argparse.Namespace, folder: str) -> list[str]:
    programs.prepare(["go", "build", "-buildvcs=false", "-o", program := f"{folder}/traced"], cwd=HERE / "go")
    return [program]


def rust(options: argparse.Namespace, folder: str) -> list[str]:
    return rust_example("traced", options, folder)


def check(
    build: Callable[[argparse.Namespace, str], list[str]], options: argparse.Namespace, folder: str, _dice: Random
) -> str:
    command = [*build(options, folder), "jobs", f"~auto:1.00-{EARLIER[0]}-{EARLIER[1]}-01.{EARLIER_STATE}"]
    with exporting(options.binary, folder) as servers, collecting(servers) as collector:
        collector.may_respond.set()
        servers.launch().wait_version(DELAY_VERSION)
        stream = "/v1/keyspaces/default/streams/jobs"
        servers.admin("PUT", stream, {"backoff_ms": 3_600_000})
        environment = os.environ | servers.client_environment()
        environment |= {"TRACEPARENT": f"00-{'12' * 16}-{'34' * 8}-01", "TRACESTATE": ",".join(STATE)}
        ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
        assert ran.returncode == 0, ran.stderr
        checkout, *attempts, step, wakeup = (Span(*json.loads(line)) for line in ran.stdout.splitlines())
        assert (step.name, step.trace, step.parent) == ("step pack", checkout.trace, wakeup.id), ran.stdout
        assert (wakeup.name, wakeup.trace, wakeup.parent) == ("process _runs.order", *checkout[1:3]), ran.stdout
        assert [span.name for span in (checkout, *attempts)] == ["checkout", *["process jobs"] * 4], ran.stdout
        appended, transacted, own_key, automatic_key = attempts
        producers = [(appended, checkout[1:3]), (transacted, checkout[1:3]), (automatic_key, EARLIER)]
        for span, (trace, parent) in producers:
            assert (span.trace, span.parent, span.links, span.has_failed) == (trace, parent, [parent], False), span
        assert (own_key.parent, own_key.links, own_key.has_failed) == ("", [], True), own_key
        assert [span.state for span in attempts] == [*[",".join(STATE[:2])] * 2, "", EARLIER_STATE], attempts
        header, _state = servers.admin("GET", f"{stream}/delayed/later")["record"]["headers"]
        assert base64.b64decode(header["value_base64"]).decode().startswith(f"00-{checkout.trace}-{checkout.id}-"), (
            header
        )

        def parents_at_nodes() -> set[str]:
            scopes = [scope for each in collector.exports for node in each.resource_spans for scope in node.scope_spans]
            spans = [span for scope in scopes for span in scope.spans]
            return {span.parent_span_id.hex() for span in spans if span.trace_id.hex() == checkout.trace}

        expected = {checkout.id, appended.id, transacted.id}
        wait_until(
            "the nodes export the writes of the producer and the handlers", lambda: expected <= parents_at_nodes()
        )
    return "the producer, its appends, the handlers, their writes and the step of a run are one trace"


if __name__ == "__main__":
    harness.main_of_parts(
        "traces", __doc__, {build.__name__: partial(check, build) for build in (python, typescript, go, rust)}
    )
