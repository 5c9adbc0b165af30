"""The rows of `quorate mcp`."""

import json
import os
import subprocess
import threading
from typing import Any, Unpack

from harness.api_clients import WAIT_S, Login
from permissions import (
    COPY,
    KEY,
    OTHER_KEY,
    READ_KEY,
    READ_RANGE,
    READ_RUNS,
    READ_STREAM,
    SEE_GROUP,
    START_RUNS,
    VISIBLE,
    WRITE_KEY,
    WRITE_STREAM,
    Permission,
    on,
)
from rows import Api, Options, Reply, Row, Shop, quoted

HELLO = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "matrix", "version": "1"}}


def ask(shop: Shop, login: Login | None, method: str, parameters: object) -> Any:
    """Starts `quorate mcp` with the user's token, and returns the result of one request."""
    command = [shop.cluster.binary, "mcp", "--endpoints", shop.cluster.endpoint(shop.node)]
    command += ["--token-file", shop.cluster.token_file(login)] if login else []
    messages: list[dict[str, object]] = [
        {"id": 1, "method": "initialize", "params": HELLO},
        {"method": "notifications/initialized"},
        {"id": 2, "method": method, "params": parameters},
    ]
    # The environment could log an anonymous client in.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
    ) as process:
        assert process.stdin
        assert process.stdout
        limit = threading.Timer(WAIT_S, process.kill)
        limit.start()
        try:
            process.stdin.writelines(json.dumps({"jsonrpc": "2.0", **message}) + "\n" for message in messages)
            process.stdin.flush()
            return next(response for response in map(json.loads, process.stdout) if response.get("id") == 2)["result"]
        finally:
            limit.cancel()
            process.kill()


def row(tool: str, arguments: str, *needs: Permission, **options: Unpack[Options]) -> Row:
    def send(shop: Shop, login: Login | None) -> Reply:
        filled = json.loads(shop.fill(quoted(f"{{{arguments}}}")))
        result = ask(shop, login, "tools/call", {"name": tool, "arguments": filled})
        text = "".join(part["text"] for part in result["content"])
        error = text if result.get("isError") else None
        return Reply(error, ("PERMISSION_DENIED" if login else "UNAUTHENTICATED") in (error or ""), text.encode())

    return Row(tool, needs, send, **options)


def calls(shop: Shop) -> set[str]:
    return {tool["name"] for tool in ask(shop, shop.cluster.root, "tools/list", {})["tools"]}


READ_BOTH = [on("read", "keys", key, "each key") for key in (KEY, OTHER_KEY)]

ROWS = [
    row("read", "key: shop/a", READ_KEY, reads=True),
    row("read_many", "keys: [shop/a, shop/b]", *READ_BOTH, reads=True),
    row("list", "prefix: shop/", READ_RANGE),
    row("watch", "prefix: shop/, after: $start", READ_RANGE, reads=True),
    row("write", "key: shop/a, value: new", WRITE_KEY),
    row("outcome", "id: p-0-0-9f3a2c10b7e4-17", VISIBLE),
    row("differences", "", COPY),
    row("list_streams", "", VISIBLE, filters=True),
    row("read_stream", "stream: shop.orders, from: earliest", READ_STREAM, reads=True),
    row("append", "stream: shop.orders, records: [{value: new}]", WRITE_STREAM),
    row("lag", "group: shop.billing", SEE_GROUP),
    row("lag", "", VISIBLE, filters=True, case="without a group"),
    row("start_run", "function: shop.order, id: new", START_RUNS),
    row("follow_run", "function: shop.order, id: done", READ_RUNS, reads=True),
    row("explain", "code: CONFLICT"),
]

INTRODUCTION = "The tools of `quorate mcp` have the permissions of the user whose token is in `--token-file`."

API = Api("MCP", INTRODUCTION, ROWS, calls, Shop.stock_runs)
