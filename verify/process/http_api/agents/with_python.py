"""An agent's client, with the protocol's own library (`mcp`, PyPI). It starts `quorate mcp` and calls every tool.

usage: with_python.py BINARY ENDPOINTS SHARDS PIDS

The keyspace `wide` has SHARDS shards, and `notes` is leaderless. PIDS are the processes of the endpoints.
The environment has the login.
"""

import asyncio
import contextlib
import itertools
import json
import os
import re
import signal
import sys
from collections.abc import Iterator
from typing import Any

from mcp import ClientSession, StdioServerParameters
from mcp.client.stdio import stdio_client

CALLS_PER_MINUTE = 60
BYTES_PER_MINUTE = 50_000
TICKETS = [f"ticket/{number:0100}" for number in range(50)]
BINARY, ENDPOINTS, SHARDS, PIDS = sys.argv[1:]


def server(*flags):
    arguments = ["mcp", "--endpoints", ENDPOINTS, "--agent", "trial", *flags]
    return StdioServerParameters(command=BINARY, args=arguments, env=dict(os.environ))


async def call(session, tool, **arguments):
    """Returns the tool's JSON, or the text of its error."""
    answered = await session.call_tool(tool, arguments)
    text = answered.content[0].text
    return ("refused", text) if getattr(answered, "isError", getattr(answered, "is_error", False)) else json.loads(text)


async def tools(session):
    listed = {tool.name for tool in (await session.list_tools()).tools}
    for_keys = {"read", "read_many", "list", "watch", "write", "outcome", "differences", "explain"}
    assert listed == for_keys | {"list_streams", "read_stream", "append", "lag", "start_run", "follow_run"}, listed


async def write_and_read(session):
    first = await call(session, "write", key="post/7", value='{"author": "bob"}', idempotency_key="post-7")
    again = await call(session, "write", key="post/7", value='{"author": "bob"}', idempotency_key="post-7")
    assert (first["done_before"], again["done_before"]) == (False, True), (first, again)
    assert first["revision"] == again["revision"]
    refused, why = await call(session, "write", key="post/7", value="", if_revision=0)
    assert refused == "refused" and why.startswith("CONFLICT") and "idempotency_key" in why, why
    read = await call(session, "read", key="post/7", receipt=True)
    assert (read["value"], read["guarantee"], read["at_most_ms_old"]) == ('{"author": "bob"}', "linearizable", 0), read
    explained = await session.call_tool("explain", {"receipt": read["receipt"]})
    assert "every write that was acknowledged before" in explained.content[0].text
    assert not (await call(session, "read", key="none"))["exists"]


async def read_what_is_named(session):
    await call(session, "write", key="feed/ann", value='{"posts": [7]}')
    await call(session, "write", key="user/bob", value="Bob")
    follow = [{"pointer": "/posts/*", "prefix": "post/"}, {"pointer": "/author", "prefix": "user/"}]
    read = await call(session, "read_many", keys=["feed/ann"], follow=follow)
    assert [[key["key"] for key in step] for step in read["steps"]] == [["feed/ann"], ["post/7"], ["user/bob"]], read
    assert read["calls_saved"] == 2
    listed = await call(session, "list", prefix="user/")
    assert [key["key"] for key in listed["keys"]] == ["user/bob"], listed


async def watch(session):
    quiet = await call(session, "watch", key="price", wait_ms=100)
    assert quiet["changes"] == [], quiet
    await call(session, "write", key="price", value="1.08")
    told = await call(session, "watch", key="price", from_revision=quiet["next_revision"], wait_ms=10_000)
    assert told["changes"][0]["events"] == [{"type": "put", "key": "price", "value": "1.08"}], told
    early = await call(session, "watch", key="price", from_revision=10**9, wait_ms=1)
    assert "future" in early["warning"], early


async def shards_and_session(session):
    written = await call(session, "write", key="a", value="1", keyspace="wide")
    for shard in itertools.cycle(range(int(SHARDS))):
        told = await call(session, "watch", prefix="", keyspace="wide", shard=shard, from_revision=1, wait_ms=500)
        if changes := told["changes"]:
            break
    assert [event["key"] for change in changes for event in change["events"]] == ["a"], changes
    read = await call(session, "read", key="price", read="causal", receipt=True)
    wrote, saw = (set(re.findall(r"(\d+):", told["receipt"]["session"])) for told in (written, read))
    assert wrote and wrote < saw, "the read belongs to the session of the earlier writes"


async def hints(session):
    for _ in range(12):
        read = await call(session, "read", key="price")
    assert "watch the key" in read.get("hint", ""), read


async def streams(session):
    listed = await call(session, "list_streams")
    assert listed["streams"] == [{"name": "tasks", "partitions": 1, "delivery": "at_least_once"}], listed
    records = [{"key": "ann", "value": "plan"}, {"value": "build"}]
    for repeated in (False, True):
        appended = await call(session, "append", stream="tasks", records=records, idempotency_key="tasks-1")
        assert (appended["records"][1]["offset"], appended["done_before"]) == (1, repeated), appended
    first = await call(session, "read_stream", stream="tasks", limit=1)
    rest = await call(session, "read_stream", stream="tasks", **{"from": first["next"]})
    assert [record["value"] for record in first["records"] + rest["records"]] == ["plan", "build"], (first, rest)
    idle = await call(session, "read_stream", stream="tasks", wait_ms=100, **{"from": "latest"})
    assert (idle["records"], idle["next"]) == ([], 2), idle
    assert [group["name"] for group in (await call(session, "lag"))["groups"]] == ["workers"]
    assert (await call(session, "lag", group="workers"))["lag"] == 2
    _, why = await call(session, "append", stream="none", records=records)
    assert why.startswith("STREAM_NOT_FOUND") and "[applied: no]" in why, why


async def runs(session: ClientSession) -> None:
    run = {"function": "plan", "id": "trip"}
    for created in (True, False):
        started = await call(session, "start_run", input='{"to": "Oslo"}', **run)
        assert (started["created"], started["run"]["state"]) == (created, "queued"), started
    followed = await call(session, "follow_run", wait_ms=100, **run)
    assert (followed["run"]["state"], followed["steps"]) == ("queued", []), followed
    _, why = await call(session, "start_run", function="plan", input="Oslo")
    assert "`input` is not JSON" in why, why
    _, why = await call(session, "follow_run", function="plan", id="none")
    assert why.startswith("KEY_NOT_FOUND"), why


async def schemas(session: ClientSession) -> None:
    for tool in (await session.list_tools()).tools:
        schema = tool.model_dump(by_alias=True)["inputSchema"]
        assert not re.search(r'"(\$ref|format|null)"', json.dumps(schema)), schema
        assert all("type" in argument or "anyOf" in argument for argument in schema["properties"].values()), schema
        for argument in schema["properties"].values():
            if bounds := re.search(r", (\d+) to (\d+)", argument.get("description", "")):
                assert (argument["minimum"], argument["maximum"]) == tuple(map(int, bounds.groups())), argument
    receipt = (await call(session, "read", key="price", receipt=True))["receipt"]
    assert "(linearizable)" in (await session.call_tool("explain", {"receipt": json.dumps(receipt)})).content[0].text


async def leaderless(session: ClientSession) -> None:
    note = {"keyspace": "notes", "key": "note"}
    assert (await call(session, "write", value="1", **note))["idempotency_key"] is None
    _, why = await call(session, "write", value="2", idempotency_key="own", **note)
    assert "[applied: no]" in why, why
    for _ in range(12):
        read = await call(session, "read", **note)
    assert read["value"] == "1" and "watch" not in read["hint"], read
    assert (await call(session, "watch", **note))[1].startswith("INVALID_ARGUMENT")


async def pages_of_changes(session: ClientSession) -> None:
    tickets = {"keyspace": "wide", "prefix": "ticket/"}
    position, seen, calls = (await call(session, "list", **tickets))["position"], [], 0
    for key in TICKETS:
        await call(session, "write", keyspace="wide", key=key, value="x" * 2_000)
    while (told := await call(session, "watch", after=position, wait_ms=1, **tickets))["changes"]:
        seen += [change["events"][0]["key"] for change in told["changes"]]
        position, calls = told["position"], calls + 1
    assert sorted(seen) == TICKETS and calls <= 10 and "warning" not in told, (calls, told)


async def large_values(session: ClientSession) -> None:
    # Each value takes 4 MiB in a message, and a node reads only four at once.
    request, seen = {"keys": [f"large/{number}" for number in range(5)]}, []
    for key in request["keys"]:
        await call(session, "write", key=key, value='"' * 2**20)
    while request:
        read = await call(session, "read_many", **request)
        assert isinstance(read, dict), read
        assert len(json.dumps(json.dumps(read))) < 10 * 2**20
        seen += [item["key"][-1] for item in read["steps"][0]]
        request = read.get("left_to_read")
    assert seen == list("01234"), seen


async def parallel_reads(session: ClientSession) -> None:
    answers = await asyncio.gather(*(call(session, "read_many", keyspace="wide", keys=TICKETS[:10]) for _ in range(30)))
    pages = [answer for answer in answers if isinstance(answer, dict)]
    assert BYTES_PER_MINUTE * 0.8 < len(json.dumps(pages)) < BYTES_PER_MINUTE * 1.5, len(json.dumps(pages))
    for page in pages:
        assert [item["key"] for item in page["steps"][0]] + page.get("left_to_read", {}).get("keys", []) == TICKETS[:10]


async def shortened_list(session: ClientSession) -> None:
    tickets = {"keyspace": "wide", "prefix": "ticket/", "descending": True, "limit": 200}
    first = await call(session, "list", **tickets)
    second = await call(session, "list", cursor=first["next"], **tickets)
    assert first["next"] and [item["key"] for item in first["keys"] + second["keys"]] == TICKETS[::-1], (first, second)


@contextlib.contextmanager
def paused(pids: list[str]) -> Iterator[None]:
    try:
        for pid in pids:
            os.kill(int(pid), signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            os.kill(int(pid), signal.SIGCONT)


async def hung_nodes(session: ClientSession) -> None:
    """Nodes hang while a watch waits. The results must be the same if they hang before it has begun."""

    async def begin() -> asyncio.Task[Any]:
        position = (await call(session, "list", prefix="job"))["position"]
        waiting = asyncio.create_task(call(session, "watch", prefix="job", after=position, wait_ms=6_000))
        await call(session, "watch", key="job", wait_ms=200)
        return waiting

    waiting = await begin()
    with paused(PIDS.split(",")[:1]):
        await call(session, "write", key="job", value="done")
        assert (await waiting)["changes"], waiting
    waiting = await begin()
    with paused(PIDS.split(",")):
        assert {"warning", "refused"} & set(await waiting), waiting


async def bytes_of_records(session):
    assert (await call(session, "read_stream", stream="tasks"))["next"] == 2
    _, why = await call(session, "append", stream="tasks", records=[{"value": "more"}])
    assert "bytes-per-minute limit is reached" in why, why


async def budget(session):
    answers = [await call(session, "read", key="price") for _ in range(CALLS_PER_MINUTE + 20)]
    refused = [answer[1] for answer in answers if isinstance(answer, tuple)]
    assert refused and "calls-per-minute limit is reached" in refused[0], answers[-1]


async def only_reads(session):
    refused, why = await call(session, "write", key="price", value="0")
    assert refused == "refused" and "read-only access" in why
    refused, why = await call(session, "append", stream="tasks", records=[{"value": "more"}])
    assert refused == "refused" and "read-only access" in why
    refused, why = await call(session, "start_run", function="plan")
    assert refused == "refused" and "read-only access" in why
    assert (await call(session, "read_stream", stream="tasks"))["high_watermark"] == 2


async def main():
    few = ["--calls-per-minute", str(CALLS_PER_MINUTE)]
    for flags, checks in [
        ([], [tools, write_and_read, read_what_is_named, watch, hints, shards_and_session, streams, runs]),
        (["--bytes-per-minute", "10"], [bytes_of_records]),
        (["--bytes-per-minute", "1GiB", "--timeout-ms", "30s"], [schemas, leaderless, pages_of_changes, large_values]),
        (["--bytes-per-minute", str(BYTES_PER_MINUTE)], [parallel_reads]),
        (["--bytes-per-minute", "6000"], [shortened_list]),
        (few, [budget]),
        (["--read-only"], [only_reads]),
        (["--timeout-ms", "10s"], [hung_nodes]),
    ]:
        async with (
            stdio_client(server(*flags)) as (reads, writes),
            ClientSession(reads, writes) as session,
        ):
            await session.initialize()
            for check in checks:
                await asyncio.wait_for(check(session), 60)
                print(f"ok {check.__name__}", flush=True)


asyncio.run(main())
