"""The clients of `distance.py`. They run in a process of their own, so that the relays do not delay them."""

import asyncio
import base64
import json
import random
import time
from collections.abc import Callable

Address = tuple[str, int]
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]

VALUE_BYTES = 256
KEYS = 10_000
FILL_VALUE_BYTES = 64
PUTS_PER_FILL = 100
FILL_CONNECTIONS = 8
# The keyspace with one shard. `default` is balanced, and has several shards.
PLAIN = "plain"
# Keys with these tags are in different shards of `default`.
TAGS = "abcd"


def request(method: str, path: str, body: str = "") -> bytes:
    head = f"{method} /v1/keyspaces/{path} HTTP/1.1\r\nHost: localhost\r\nQuorate-Timeout-Ms: 60000"
    return f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def value(size: int = VALUE_BYTES) -> str:
    return base64.b64encode(random.randbytes(size * 3 // 4)).decode()


def transfer() -> bytes:
    keys = [f"{{{tag}}}account-{random.randrange(KEYS)}" for tag in random.sample(TAGS, 2)]
    changes = [{"increment": {"key": key, "by": by}} for key, by in zip(keys, (-1, 1), strict=True)]
    return request("POST", "default/txn", json.dumps({"then": changes}))


LOADS: dict[str, Callable[[], bytes]] = {
    "put": lambda: request("PUT", f"default/keys/key-{random.randrange(KEYS)}", value()),
    "transfer across shards": transfer,
    "plain put": lambda: request("PUT", f"{PLAIN}/keys/key-{random.randrange(KEYS)}", value()),
    "strong read": lambda: request("GET", f"{PLAIN}/keys/key?read=strong"),
}


async def exchange(connection: Connection, message: bytes) -> None:
    reader, writer = connection
    writer.write(message)
    head = await reader.readuntil(b"\r\n\r\n")
    body = await reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))
    assert head.startswith(b"HTTP/1.1 20"), f"{message[:60]!r}: {body!r}"


def at_rate(address: Address, load: str, rate: float, seconds: float) -> list[float]:
    """Sends each request when it is due, whatever the earlier requests do. Returns the latencies in milliseconds."""
    idle: list[Connection] = []

    async def send(message: bytes) -> float:
        began = time.monotonic()
        connection = idle.pop() if idle else await asyncio.open_connection(*address)
        await exchange(connection, message)
        idle.append(connection)
        return (time.monotonic() - began) * 1e3

    async def run() -> list[float]:
        began, sent = time.monotonic(), []
        for number in range(int(rate * seconds)):
            await asyncio.sleep(began + number / rate - time.monotonic())
            sent.append(asyncio.create_task(send(LOADS[load]())))
        latencies = await asyncio.gather(*sent)
        for _, writer in idle:
            writer.close()
        return latencies

    return asyncio.run(run())


def fill(address: Address, keys: int) -> None:
    """Writes this number of keys to `default`, as fast as the cluster accepts them."""
    batches = iter(range(keys // PUTS_PER_FILL))

    async def client() -> None:
        connection = await asyncio.open_connection(*address)
        for batch in batches:
            names = (f"{{{batch}}}{number}" for number in range(PUTS_PER_FILL))
            puts = [{"put": {"key": name, "value": value(FILL_VALUE_BYTES)}} for name in names]
            await exchange(connection, request("POST", "default/txn", json.dumps({"then": puts})))
        connection[1].close()

    async def run() -> None:
        await asyncio.gather(*(client() for _ in range(FILL_CONNECTIONS)))

    asyncio.run(run())
