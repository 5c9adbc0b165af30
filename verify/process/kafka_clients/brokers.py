"""Three nodes that serve the Kafka API."""

import base64
import functools
import json
import os
import secrets
from typing import Any, Self

import programs
from parts import WAIT_S
from rdkafka import Kafka
from relays import Relays
from servers import STEADY_LEADER, Servers

KAFKA_PORT_OFFSET = 400
MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
USER = "ann"


class Brokers(Servers):
    """The nodes run inside a `with` block. If they are `secure`, clients need TLS and the password of `USER`."""

    def __init__(
        self, binary: str, folder: str, secure: bool = False, relays: Relays | None = None, tables: str = STEADY_LEADER
    ) -> None:
        self._secure = secure
        self.password = secrets.token_hex(12)
        self.authority = os.path.join(folder, "ca.pem")
        super().__init__(binary, folder, relays=relays, extra=lambda node: f"{self._kafka_table(node)}\n{tables}")
        self.bootstrap = ",".join(map(self._listener, range(self.nodes)))
        if secure:
            command = (
                "openssl req -x509 -newkey ed25519 -noenc -keyout kafka.key -out kafka.pem -days 2 -subj /CN=kafka"
                " -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
            )
            programs.prepare(command.split(), cwd=folder)

    def address(self, node: int) -> tuple[str, int]:
        return "127.0.0.1", self.base + KAFKA_PORT_OFFSET + node

    def _listener(self, node: int) -> str:
        return "{}:{}".format(*self.address(node))

    def member_settings(self, member: int) -> list[str]:
        return [*super().member_settings(member), f'kafka = "{self._listener(member)}"']

    def _kafka_table(self, node: int) -> str:
        lines = ["[kafka]", f'listen = "{self._listener(node)}"', "initial_rebalance_delay_ms = 0"]
        if self._secure:
            lines += ["sasl = true", "[kafka.tls]", f'certificate = "{self.folder}/kafka.pem"']
            lines += [f'key = "{self.folder}/kafka.key"']
        return "\n".join(lines)

    def __enter__(self) -> Self:
        try:
            self.start().wait_ready()
            if self._secure:
                self.cli("kafka", "user", "add", USER)
        except BaseException:
            self.stop()
            raise
        return self

    def cli(self, *arguments: str) -> None:
        """Runs a command of `quorate`, with the password as its input."""
        endpoint = "http://{}:{}".format(*self.http_address(0))
        programs.prepare([self.binary, *arguments, "--endpoints", endpoint], input=self.password)

    def login(self) -> dict[str, str]:
        """Returns librdkafka's settings for a secure cluster."""
        tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": self.authority}
        return {**tls, "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": USER, "sasl.password": self.password}

    @functools.cached_property
    def kafka(self) -> Kafka:
        return Kafka(self.bootstrap, self.login() if self._secure else {})

    def api(self, method: str, path: str, document: object = None) -> Any:
        """Sends an HTTP request about the keyspace `default` to a running node. The request must succeed."""
        node = next(node for node, process in enumerate(self.processes) if process.poll() is None)
        body = None if document is None else json.dumps(document)
        headers = {"Quorate-Timeout-Ms": str(WAIT_S * 1000)}
        status, _, answer = self.ask(node, method, f"/v1/keyspaces/default/{path}", body, headers, WAIT_S)
        assert status in (200, 201), f"{method} {path}: {status} {answer!r}"
        return json.loads(answer)

    def values(self, stream: str, partition: int = 0) -> list[bytes]:
        """Reads the first page of a partition with the HTTP API."""
        page = self.api("GET", f"streams/{stream}/records?partition={partition}&from=earliest&max=1000")
        return [base64.b64decode(record["value_base64"]) for record in page["records"]]
