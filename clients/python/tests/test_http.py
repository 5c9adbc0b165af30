"""Both clients against a server that sends scripted bytes."""

import asyncio
import contextlib
import gzip
import json
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from scripted import ok, script

from quorate import AsyncClient, Client, InvalidArgumentError, QuorateError, RetryPolicy, UnavailableError
from quorate._models.request import Request

type Put = Callable[..., bytes]
PATIENCE_S = 60
OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
NO_RETRIES = RetryPolicy(budget_percent=0, budget_burst=0)


def whole(body: bytes, headers: bytes = b"") -> bytes:
    return OK + headers + b"Content-Length: %d\r\n\r\n" % len(body) + body


def write(path: str = "/k", body: bytes | None = None) -> Request[bytes]:
    """Returns a write without an idempotency key, which the client repeats only if it was not sent."""
    return Request("PUT", path, lambda answer: answer.body, body=body, changes=True)


class Server:
    """Sends the next of `responses` after the head of each request. An entry None closes the connection."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.responses: list[bytes | None] = []
        self.heads: list[bytes] = []
        self.connections = 0
        self.received, self.closed = threading.Event(), threading.Event()

    def serve(self) -> None:
        while True:
            try:
                connection = self.listener.accept()[0]
            except OSError:
                return
            self.connections += 1
            with contextlib.suppress(OSError), connection, connection.makefile("rb") as lines:
                while head := b"".join(iter(lambda: lines.readline().removeprefix(b"\r\n"), b"")):
                    self.heads.append(head)
                    self.received.set()
                    connection.sendall(self.responses.pop(0) or b"")
                    if self.responses[:1] == [None]:
                        self.responses.pop(0)
                        break
            self.closed.set()


@pytest.fixture
def server() -> Iterator[Server]:
    running = Server()
    with running.listener:
        threading.Thread(target=running.serve, daemon=True).start()
        yield running
        running.listener.shutdown(socket.SHUT_RDWR)


@pytest.fixture(params=["threads", "asyncio"])
def put(request: pytest.FixtureRequest, server: Server) -> Iterator[Put]:
    """The event loop stands still between the calls, as if a task had blocked it."""
    if request.param == "threads":
        with Client(server.endpoint, deadline_s=PATIENCE_S, retry=NO_RETRIES) as client:
            yield lambda **parts: client.call(write(**parts))
        return
    with asyncio.Runner() as runner:
        opened = AsyncClient(server.endpoint, deadline_s=PATIENCE_S, retry=NO_RETRIES)
        yield lambda **parts: runner.run(opened.call(write(**parts)))
        runner.run(opened.aclose())


@pytest.mark.parametrize(
    "response",
    [
        whole(b"value"),
        CHUNKED + b"2\r\nva\r\n3\r\nlue\r\n0\r\n\r\n",
        b"HTTP/1.1 103 Early Hints\r\nContent-Encoding: gzip\r\n\r\n" + whole(b"value"),
        whole(gzip.compress(b"value"), b"Content-Encoding: gzip\r\n"),
    ],
    ids=["length", "chunked", "interim", "gzip"],
)
def test_requests_share_a_connection(response: bytes, put: Put, server: Server) -> None:
    server.responses = [response, whole(b"next")]
    assert (put(), put(), server.connections) == (b"value", b"next", 1)


@pytest.mark.parametrize(
    "first",
    [[OK + b"\r\nvalue", None], [whole(b"value", b"Connection: close\r\n")], [whole(b"value") + whole(b"surplus")]],
    ids=["until the end", "close", "two responses"],
)
def test_some_responses_end_their_connection(first: list[bytes | None], put: Put, server: Server) -> None:
    server.responses = [*first, whole(b"next")]
    assert (put(), put(), server.connections) == (b"value", b"next", 2)


def test_no_write_goes_into_a_connection_that_the_node_has_closed(put: Put, server: Server) -> None:
    server.responses = [whole(b"first"), None, whole(b"second")]
    assert put() == b"first"
    assert server.closed.wait(PATIENCE_S)
    assert put() == b"second"


@pytest.mark.parametrize(
    "broken",
    [
        [b"", None],
        [OK, None],
        [whole(b"value")[:-1], None],
        [CHUNKED + b"2\r\nva\r\n", None],
        [b"-ERR unknown command\r\n"],
        [OK + b"x: y\r\n" * 50_000],
        [whole(b"value", b"Content-Encoding: gzip\r\n")],
    ],
    ids=["nothing", "head", "length", "chunked", "no http", "endless head", "no gzip"],
)
def test_a_broken_response_leaves_the_outcome_unknown(broken: list[bytes | None], put: Put, server: Server) -> None:
    server.responses = [whole(b"first"), *broken, whole(b"next")]
    put()
    with pytest.raises(UnavailableError) as lost:
        put()
    assert (lost.value.applied, lost.value.retry_safe, len(server.heads)) == ("unknown", False, 2)
    assert put() == b"next"


def test_a_refused_connection_has_applied_nothing() -> None:
    async def work(endpoint: str) -> None:
        async with AsyncClient(endpoint, retry=NO_RETRIES) as client:
            await client.call(write())

    with socket.socket() as bound, pytest.raises(UnavailableError) as refused:  # noqa: PT012
        bound.bind(("127.0.0.1", 0))
        asyncio.run(work(f"127.0.0.1:{bound.getsockname()[1]}"))
    assert (refused.value.applied, refused.value.retry_safe) == ("not_applied", True)


@pytest.mark.parametrize("path", ["/k HTTP/1.1", "/k\r\nx:y", "/\u00fc", "/" * 70_000], ids=range(4))
def test_a_malformed_path_is_not_sent(path: str, put: Put, server: Server) -> None:
    with pytest.raises(InvalidArgumentError, match="path"):
        put(path=path)
    assert server.connections == 0


def test_a_refusal_arrives_before_the_end_of_its_request(server: Server) -> None:
    problem = {"code": "INVALID_ARGUMENT", "applied": "not_applied", "detail": "too large", "next_step": ""}
    refusal = whole(json.dumps({**problem, "retry_safe": True, "status": 413}).encode())
    server.responses = [refusal.replace(b"200 OK", b"413 Content Too Large"), None]
    with Client(server.endpoint) as client, pytest.raises(InvalidArgumentError, match="too large"):
        client.call(write(body=bytes(50_000_000)))


def test_closing_ends_the_wait_of_another_thread(server: Server) -> None:
    server.responses = [b""]
    with ThreadPoolExecutor() as pool:
        with Client(server.endpoint, deadline_s=10 * PATIENCE_S) as client:
            call = pool.submit(client.call, write())
            assert server.received.wait(PATIENCE_S)
        failure = call.exception(PATIENCE_S)
    assert isinstance(failure, QuorateError)
    assert failure.applied == "unknown"


def test_a_silent_address_does_not_hide_the_next_of_its_host(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    server.responses = [whole(b"value")]
    # A listener whose backlog is full does not answer.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as silent, socket.create_connection(silent.getsockname()):
        targets = [silent.getsockname(), server.listener.getsockname()]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", target) for target in targets]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        with Client(f"localhost:{targets[1][1]}", deadline_s=10, retry=NO_RETRIES) as client:
            assert client.call(write()) == b"value"


def test_an_endpoint_may_have_a_path_and_no_proxy_is_used(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("http_proxy", "HTTP_PROXY", "ALL_PROXY"):
        monkeypatch.setenv(name, f"http://{server.endpoint}")
    server.responses = [whole(b"")]
    with Client(f"{server.endpoint}/a b/") as client:
        client.call(write())
    assert server.heads[0].startswith(f"PUT /a%20b/k HTTP/1.1\r\nhost: {server.endpoint}\r\n".encode())


def test_only_another_machine_is_asked_to_compress(monkeypatch: pytest.MonkeyPatch) -> None:
    sent = script(monkeypatch, ok())
    for endpoint in ("node.test:1", "127.0.0.1:1"):
        Client(endpoint).call(write())
    assert [message.headers.get("accept-encoding") for message in sent] == ["gzip", None]
