"""The reason of a refusal decides whether a write drops its automatic key. Only without one does the sentence count."""

import contextlib
import json

import pytest
from test_resilience import Handler, started

from quorate import Client, InvalidArgumentError


@pytest.mark.parametrize(
    ("reason", "detail", "expected"),
    [
        ("idempotency_key", "another sentence", [True, False, True, False]),
        ("leaderless_idempotency_key", "another sentence", [True, False, False]),
        ("other", "replication = leaderless cannot support idempotency keys", [True, True]),
    ],
)
def test_the_reason_decides(reason: str, detail: str, expected: list[bool]) -> None:
    had_key: list[bool] = []

    class RefusesKeys(Handler):
        def do_PUT(self) -> None:  # noqa: N802
            had_key.append("idempotency-key" in self.headers)
            if not had_key[-1]:
                self.do_GET()
                return
            self.rfile.read(int(self.headers["content-length"]))
            self.send_response_only(400)
            self.send_header("quorate-reason", reason)
            self.end_headers()
            problem = {"code": "INVALID_ARGUMENT", "applied": "not_applied", "retry_safe": True, "status": 400}
            self.wfile.write(json.dumps({**problem, "detail": detail, "next_step": ""}).encode())

    with started() as node, Client(node.endpoint, deadline_s=600) as client:
        node.RequestHandlerClass = RefusesKeys
        for _ in range(2):
            with pytest.raises(InvalidArgumentError) if reason == "other" else contextlib.nullcontext():
                client.keyspace().put("k", "v")
    assert had_key == expected
