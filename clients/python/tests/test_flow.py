"""Flow control: fairness, limits and pauses of a queue and of its keys, against a real cluster."""

import asyncio
import json
from functools import partial
from typing import Any

import pytest
from scripted import ok, script

from quorate import (
    AsyncClient,
    AsyncJob,
    Client,
    Group,
    InvalidArgumentError,
    JobRate,
    KeyLimits,
    Keyspace,
    NewRecord,
    QuotaExceededError,
)
from quorate._models.request import Answer

BINARY_KEY = "\udcff/ &"


def queue(keyspace: Keyspace, *keys: str | None) -> Group:
    """Appends a job for each key. No backoff ends during a test."""
    keyspace.stream("jobs").create({"groups": ["senders"], "backoff_ms": 600_000})
    keyspace.stream("jobs").append_many([NewRecord("", key=key) for key in keys])
    return keyspace.group("senders")


def taken(group: Group, limit: int = 10) -> list[str]:
    """Takes the jobs that may start, and returns their keys."""
    return sorted(job.key or "" for job in group.take("jobs", limit=limit, wait_s=0, lease_s=600))


def test_a_backlog_of_one_key_does_not_delay_another_key(keyspace: Keyspace) -> None:
    assert taken(queue(keyspace, *["noisy"] * 100, "quiet"), limit=2) == ["noisy", "quiet"]


def test_a_change_keeps_the_settings_that_it_does_not_name(keyspace: Keyspace) -> None:
    group = queue(keyspace)
    group.limit("jobs", concurrency=7, rate="30/m", key_rate="1/5s", key_order=True)
    group.limit("jobs", key_breaker=3, unset=["concurrency"])
    group.limit("jobs", key=BINARY_KEY, key_rate=JobRate(50))
    flow = group.flow("jobs")
    assert (flow.fair, flow.concurrency, flow.key_order, flow.key_breaker) == (True, None, True, 3)
    assert (flow.rate, flow.key_rate) == (JobRate(30, 60), JobRate(1, 5))
    assert flow.overrides == {BINARY_KEY: KeyLimits(False, None, JobRate(50, 1), None, None)}
    counted = group.queues().queues[0].flow
    assert counted is not None
    assert (counted.rate, counted.overrides, counted.blocked) == (flow.rate, 1, None)


def test_a_wrong_setting_of_flow_is_refused(keyspace: Keyspace) -> None:
    group = queue(keyspace)
    mistakes: list[dict[str, Any]] = [{}, {"key_concurrency": 0}, {"rate": "fast"}, {"rate": 10}, {"unset": "rate"}]
    for wrong in [*mistakes, {"key": None, "fair": True}]:
        with pytest.raises(InvalidArgumentError):
            group.limit("jobs", **wrong)


def test_an_operator_sees_why_keys_wait_and_mends_them(keyspace: Keyspace) -> None:
    group = queue(keyspace, "a", "a", "a", BINARY_KEY, None)
    group.limit("jobs", key_concurrency=1)
    group.pause("jobs", key=BINARY_KEY)
    assert taken(group) == ["", "a"]
    found = {key.key: (key.reason, key.waiting, key.running) for key in group.keys("jobs").keys}
    assert found == {None: ("no_job", 0, 1), "a": ("concurrency", 2, 1), BINARY_KEY: ("pause", 1, 0)}
    [paused] = group.keys("jobs", reason="pause").keys
    assert (paused.oldest_offset, paused.limits.paused, paused.limits.key_concurrency) == (3, True, 1)
    assert [key.key for key in group.keys("jobs", key=BINARY_KEY).keys] == [BINARY_KEY]
    assert len(group.keys("jobs", after=group.keys("jobs", limit=1).next).keys) == 2

    assert group.cancel_key("jobs", "a").cancelled == 2
    group.pause("jobs")
    group.resume("jobs", key=BINARY_KEY)
    assert taken(group) == []
    assert [each.flow and each.flow.blocked for each in group.queues().queues] == ["pause"]
    group.resume("jobs")
    assert taken(group) == [BINARY_KEY]


def test_a_handler_snoozes_its_key(keyspace: Keyspace) -> None:
    group, calls = queue(keyspace, "busy", "busy", "other"), list[str | None]()
    group.limit("jobs", key_concurrency=1)

    async def work() -> None:
        async def handle(job: AsyncJob) -> None:
            calls.append(job.key)
            await job.snooze(600, scope="key" if job.key == "busy" else "job")

        async with AsyncClient(keyspace.client.endpoints) as client:
            await client.keyspace(keyspace.name).group("senders").worker("jobs").run(handle, until_idle=True)

    asyncio.run(work())
    assert sorted(calls, key=str) == ["busy", "other"]
    assert [(key.key, key.reason) for key in group.keys("jobs").keys] == [("busy", "snooze"), ("other", "backoff")]
    group.resume("jobs", key="busy")
    assert taken(group) == ["busy"]


def test_a_cancellation_that_fails_halfway_is_partly_applied(monkeypatch: pytest.MonkeyPatch) -> None:
    problem = {"code": "QUOTA_EXCEEDED", "applied": "not_applied", "detail": "", "next_step": "", "status": 507}
    refusal = {**problem, "retry_safe": False}
    sent = script(monkeypatch, ok(cancelled=2, next="1.0.9"), lambda: Answer(507, {}, json.dumps(refusal).encode()))
    with Client(["127.0.0.1:1"]) as client, pytest.raises(QuotaExceededError) as raised:
        client.keyspace("default").group("senders").cancel_key("jobs", "a")
    assert raised.value.applied == "unknown"
    assert [json.loads(message.body or b"").get("after") for message in sent] == [None, "1.0.9"]


def test_a_worker_is_idle_only_after_a_take_without_results(monkeypatch: pytest.MonkeyPatch) -> None:
    record = {"stream": "jobs", "partition": 0, "offset": 0, "timestamp_ms": 0, "key_base64": None, "value_base64": ""}
    answer = partial(ok, jobs=[], results=[], removed=0, limited=False, unavailable=[])
    first = answer(jobs=[{**record, "headers": [], "token": 1, "attempt": 1, "last_error": None}])
    sent = script(monkeypatch, first, answer(results=["applied"]), answer())
    with Client(["127.0.0.1:1"]) as client:
        client.keyspace("default").group("senders").worker("jobs").run(lambda _: None, concurrency=1, until_idle=True)
    assert len(sent) == 3
