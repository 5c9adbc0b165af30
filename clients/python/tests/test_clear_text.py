"""A client with TLS settings sends nothing in clear text to another machine."""

import certifi
import pytest
from scripted import ok, script

from quorate import Client, Credentials, InvalidArgumentError

SECURED = Credentials(token="secret", tls_ca=certifi.where())  # noqa: S106


def test_an_endpoint_without_a_scheme_uses_tls(monkeypatch: pytest.MonkeyPatch) -> None:
    client = Client("node.test:1,[::1]:2", credentials=SECURED)
    assert client.endpoints == ["https://node.test:1", "https://[::1]:2"]
    assert client.keyspace().counter("n").reservation("node.test:1").endpoint == "https://node.test:1"
    monkeypatch.delenv("QUORATE_ENDPOINTS", raising=False)
    monkeypatch.setenv("QUORATE_TLS_CA", certifi.where())
    assert Client().endpoints == ["https://127.0.0.1:7400"]


@pytest.mark.parametrize("host", ["node.test", "192.0.2.1", "[2001:db8::1]", "127.0.0.1.test", "localhost.test"])
@pytest.mark.parametrize("credentials", [SECURED, Credentials(tls_cert="app.pem", tls_key="app.key")])
def test_http_is_refused_beyond_loopback(host: str, credentials: Credentials) -> None:
    with pytest.raises(InvalidArgumentError, match="uses no TLS"):
        Client(["https://node.test:1", f"HTTP://{host}:1"], credentials=credentials)


def test_loopback_needs_no_tls_but_listed_nodes_do(monkeypatch: pytest.MonkeyPatch) -> None:
    named = ["http://127.0.0.2:1", "http://localhost:1", "http://[::1]:1"]
    node: dict[str, object] = {"state": "active", "peer": None, "zone": None, "membership": "voter"}
    node |= {"reachable": True, "changing": False, "progress": 1}
    nodes = [{**node, "node": 0, "http": "node.test:2"}, {**node, "node": 1, "http": "[::1]:2"}]
    script(monkeypatch, ok(nodes=nodes, changing=False, progress=1))
    client = Client(named, credentials=SECURED)
    client.refresh_nodes()
    assert client.current_endpoints == [*named, "https://node.test:2", "http://[::1]:2"]
