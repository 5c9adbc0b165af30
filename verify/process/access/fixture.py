"""Real servers with all four APIs and enforced access control, their users, and minimal clients.

The clients neither retry nor interpret errors, and need no package from PyPI. A token logs a user in at every API.
"""

import base64
import json
import socket
import struct
import sys
import urllib.parse
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

sys.path[1:1] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("", "redis_clients")]

import resp
from servers import STEADY_LEADER, Client, Servers, wait_until

WAIT_S = 20
ETCD_PORT_OFFSET, REDIS_PORT_OFFSET, KAFKA_PORT_OFFSET = 200, 300, 400
REDIS_CLUSTER_PORT_OFFSET = 350
# The first cluster version with users and roles.
ACCESS_VERSION = 7
FETCH, SASL_HANDSHAKE, SASL_AUTHENTICATE = 1, 17, 36

# A grant as the HTTP API takes it, such as {"action": "read", "keyspace": "default", "prefix": "shop/"}.
Grant = Mapping[str, str]


@dataclass(frozen=True)
class Login:
    """A user with an API token."""

    user: str
    token: str


@dataclass(frozen=True)
class HttpResponse:
    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


def b64(data: str | bytes) -> str:
    """Encodes bytes for etcd's JSON."""
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def exchange(
    address: tuple[str, int], method: str, path: str, body: object, headers: Mapping[str, str]
) -> HttpResponse:
    """Sends one request on a new connection. A body that is neither bytes nor `None` is sent as JSON."""
    client = Client(address, WAIT_S)
    try:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        return HttpResponse(*client.request(method, path, data, dict(headers)))
    finally:
        client.close()


def kafka_fields(*fields: object, compact: bool = False) -> bytes:
    """Encodes fields of Kafka's protocol: `str` as a string, `int` with 32 bits, a list as an array, a tuple as its
    fields, and `bytes` unchanged. With `compact`, each tuple ends with empty tags, and lengths are below 127.
    """

    def encode(field: object) -> bytes:
        if isinstance(field, str):
            return length(len(field.encode()), 2) + field.encode()
        if isinstance(field, int):
            return field.to_bytes(4, signed=True)
        if isinstance(field, list):
            return length(len(field), 4) + b"".join(map(encode, field))
        if isinstance(field, tuple):
            return b"".join(map(encode, field)) + (b"\0" if compact else b"")
        assert isinstance(field, bytes), field
        return field

    def length(count: int, size: int) -> bytes:
        return (count + 1).to_bytes(1, signed=True) if compact else count.to_bytes(size)

    return encode(fields)


def kafka_bytes(data: bytes) -> bytes:
    """A field of bytes, with its length."""
    return len(data).to_bytes(4) + data


class KafkaConnection:
    """A connection that has logged in with PLAIN, unless `login` is `None`. Raises `ConnectionError` once closed."""

    def __init__(self, address: tuple[str, int], login: Login | None) -> None:
        self.socket = socket.create_connection(address, WAIT_S)
        self.file = self.socket.makefile("rb")
        if login:
            self.ask(SASL_HANDSHAKE, 1, kafka_fields("PLAIN"))
            response = self.ask(SASL_AUTHENTICATE, 0, kafka_bytes(f"\0{login.user}\0{login.token}".encode()))
            assert response[:2] == b"\0\0", f"{login.user} cannot log in: {response!r}"

    def ask(self, key: int, version: int, body: bytes, compact: bool = False) -> bytes:
        """Sends a request, and returns the response without its header."""
        tags = b"\0" if compact else b""
        self.socket.sendall(kafka_bytes(struct.pack(">hh", key, version) + kafka_fields(1, "access") + tags + body))
        if not (length := self.file.read(4)):
            raise ConnectionError("the broker closed the connection")
        return self.file.read(int.from_bytes(length))[4 + len(tags) :]

    def fetch(self, topic: str) -> bytes:
        """Reads the start of a topic's first partition, without waiting for records."""
        return self.ask(FETCH, 4, kafka_fields(-1, 0, 0, 1024, b"\0", [(topic, [(0, bytes(8), 1024)])]))

    def close(self) -> None:
        self.file.close()
        self.socket.close()


class AccessCluster(Servers):
    """The nodes run inside a `with` block, where `root` is the login of the user `admin`.

    The etcd and Kafka APIs serve the keyspace `default`, and `databases` are the keyspaces of Redis' databases from 0
    on; none leave the default. `tables` end each configuration, and `options` are those of `Servers`.
    """

    root: Login | None = None
    # Earlier releases lack this setting.
    has_cluster_port = False

    def __init__(
        self,
        binary: str,
        folder: str,
        nodes: int = 1,
        enforced: bool = True,
        databases: Sequence[str] = ("default",),
        tables: str = STEADY_LEADER,
        **options: Any,
    ) -> None:
        self._is_enforced, self._databases = enforced, databases
        super().__init__(binary, folder, nodes, extra=lambda node: f"{self._api_tables(node)}\n{tables}", **options)
        for node in range(nodes):
            path = Path(folder, f"node-{node}.toml")
            path.write_text('etcd = "{}:{}"\n'.format(*self.etcd_address(node)) + path.read_text())

    def etcd_address(self, node: int = 0) -> tuple[str, int]:
        return "127.0.0.1", self.base + ETCD_PORT_OFFSET + node

    def redis_address(self, node: int = 0) -> tuple[str, int]:
        return "127.0.0.1", self.base + REDIS_PORT_OFFSET + node

    def cluster_port(self, node: int = 0) -> int:
        return int(self.base + REDIS_CLUSTER_PORT_OFFSET + node)

    def kafka_address(self, node: int = 0) -> tuple[str, int]:
        return "127.0.0.1", self.base + KAFKA_PORT_OFFSET + node

    def endpoint(self, node: int = 0) -> str:
        """The URL for `quorate --endpoints`."""
        return "http://{}:{}".format(*self.http_address(node))

    def member_settings(self, member: int) -> list[str]:
        etcd, kafka = self.etcd_address(member), self.kafka_address(member)
        return [*super().member_settings(member), 'etcd = "{}:{}"'.format(*etcd), 'kafka = "{}:{}"'.format(*kafka)]

    def _api_tables(self, node: int) -> str:
        databases = ", ".join(f'{number} = "{name}"' for number, name in enumerate(self._databases))
        redis = ["[redis]", 'listen = "{}:{}"'.format(*self.redis_address(node))]
        redis += [f"databases = {{ {databases} }}"] if databases else []
        redis += [f'cluster_listen = "127.0.0.1:{self.cluster_port(node)}"'] if self.has_cluster_port else []
        kafka = ["[kafka]", 'listen = "{}:{}"'.format(*self.kafka_address(node)), "initial_rebalance_delay_ms = 0"]
        return "\n".join(redis + kafka)

    def __enter__(self) -> Self:
        def has_version(node: int) -> bool:
            return bool((self.ask_json(node, "/v1/upgrade") or {}).get("cluster_version", 0) >= ACCESS_VERSION)

        try:
            self.start().wait_ready()
            wait_until("the cluster version with users", lambda: all(map(has_version, range(self.nodes))))
            self.root = self.add_user("admin", roles=["root"])
            if self._is_enforced:
                self.admin("POST", "/v1/access/enable", {"reject_unknown": True})
        except BaseException:
            self.stop()
            raise
        return self

    def http(
        self,
        login: Login | None,
        method: str,
        path: str,
        body: object = None,
        headers: Mapping[str, str] | None = None,
        node: int = 0,
    ) -> HttpResponse:
        """Sends a request to the HTTP API. The login `None` is anonymous."""
        credential = {"Authorization": f"Bearer {login.token}"} if login else {}
        return exchange(self.http_address(node), method, path, body, {**credential, **(headers or {})})

    def admin(self, method: str, path: str, body: object = None, node: int = 0) -> Any:
        """Sends a request as root, and returns its JSON. The request must succeed."""
        response = self.http(self.root, method, path, body, {"Quorate-Timeout-Ms": "15000"}, node)
        assert response.status < 300, f"{method} {path}: {response.status} {response.body!r}"
        return response.json()

    def grant(self, role: str, grants: Iterable[Grant]) -> None:
        """Adds grants to a role, which is created if it is new."""
        self.admin("PATCH", f"/v1/roles/{urllib.parse.quote(role, safe='')}", {"grant": list(grants)})

    def add_user(self, name: str, grants: Sequence[Grant] = (), **fields: object) -> Login:
        """Adds a user with a token. `grants` go to the personal role, and `fields` are those of `POST /v1/users`."""
        self.admin("POST", "/v1/users", {"name": name, **fields})
        if grants:
            self.grant(f"user:{name}", grants)
        return Login(name, self.admin("POST", "/v1/tokens", {"user": name})["secret"])

    def token_file(self, login: Login) -> str:
        """Returns a file for `quorate --token-file`."""
        path = Path(self.folder, f"{login.user}.token")
        path.touch(0o600)
        path.write_text(login.token)
        return str(path)

    def etcd(self, login: Login | None, path: str, body: object, node: int = 0) -> HttpResponse:
        """Calls a unary method of the etcd API as JSON, such as `kv/range`."""
        headers = {"Authorization": login.token} if login else {}
        return exchange(self.etcd_address(node), "POST", f"/v3/{path}", body, headers)

    def redis(self, login: Login | None, node: int = 0, at_cluster_port: bool = False) -> resp.Connection:
        """Returns a connection that has logged in, unless `login` is `None`."""
        connection = resp.Connection(
            self.cluster_port(node) if at_cluster_port else self.redis_address(node)[1], WAIT_S
        )
        if login:
            reply = connection.one("AUTH", login.user, login.token)
            assert reply == "OK", f"{login.user} cannot log in: {reply}"
        return connection

    def kafka(self, login: Login | None, node: int = 0) -> KafkaConnection:
        return KafkaConnection(self.kafka_address(node), login)
