"""Responses from a script in place of the network, so that no request leaves the process."""

import json
from collections.abc import Callable

import httpx
import pytest

type Step = Callable[[], httpx.Response]
RECEIPT = {
    "keyspace": "default",
    "requested": "linearizable",
    "delivered": "linearizable",
    "acks": {"required": 1, "got": 1, "of": 1, "durable": 1},
    "served_by": 0,
    "role": "leader",
    "term": 1,
    "attempts": 1,
    "deduplicated": False,
}


def ok(**body: object) -> Step:
    return lambda: httpx.Response(200, json=body, headers={"quorate-receipt": json.dumps(RECEIPT)})


def lose() -> httpx.Response:
    raise httpx.ReadError("the response is lost")


def script(monkeypatch: pytest.MonkeyPatch, *steps: Step) -> list[httpx.Request]:
    """Returns the list that gets the requests. The last step repeats."""
    sent: list[httpx.Request] = []

    def send(_: httpx.Client, request: httpx.Request) -> httpx.Response:
        sent.append(request)
        return steps[min(len(sent), len(steps)) - 1]()

    monkeypatch.setattr(httpx.Client, "send", send)
    return sent
