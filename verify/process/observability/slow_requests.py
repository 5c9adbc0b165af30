#!/usr/bin/env python3
"""Phases in receipts, the list of slow requests, and the export of spans, on real clusters.

The test needs the Python client, and opentelemetry-sdk, opentelemetry-proto and confluent-kafka from PyPI.
"""

import argparse
import contextlib
import gzip
import itertools
import json
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from random import Random
from typing import Any

sys.path[1:1] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("", "access")]

import quorate
from confluent_kafka import Producer
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.sdk.trace import TracerProvider

import harness
from fixture import with_users
from harness.api_clients import Login, b64, exchange, key_path
from harness.cluster import Cluster, wait_until
from harness.configuration import STEADY_LEADER
from harness.ports import ETCD, KAFKA, REDIS

VALUE = "a-value-that-no-list-shows"
PHASES = {"Quorate-Phases": "true"}
SLOW_REQUESTS_MAX = 256
# The nodes that export spans leave this reserved port unused.
COLLECTOR_PORT_OFFSET = KAFKA


def command(cluster: Cluster, node: int, *words: str) -> str:
    assert cluster.root
    line = [cluster.binary, *words, "--endpoints", cluster.endpoint(node)]
    line += ["--token-file", cluster.token_file(cluster.root)]
    return subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=True).stdout


def listed(cluster: Cluster, node: int, login: Login | None = None) -> list[Any]:
    response = cluster.http(login or cluster.root, "GET", "/v1/slow", node=node)
    assert response.status == 200, response
    assert VALUE.encode() not in response.body
    return list(response.json()["requests"])


def check_forwarded_write(phases_us: Any) -> None:
    assert all(phases_us[phase] > 0 for phase in ("admission", "forward", "sync", "apply")), phases_us


def apis(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    settings = f"slow_request_ms = 0\n{STEADY_LEADER}"
    with with_users(options.binary, folder, nodes=3, enforced=False, settings=settings) as cluster:
        leader, root = cluster.wait_leader(), cluster.root
        assert root
        node = (leader + 1) % 3
        assert "phases_us" not in cluster.admin("PUT", key_path("plain"), b"", node)["receipt"]
        began = time.monotonic()
        phases_us = cluster.http(root, "PUT", key_path("a/http"), VALUE, PHASES, node).json()["receipt"]["phases_us"]
        assert sum(phases_us.values()) < (time.monotonic() - began) * 1e6
        check_forwarded_write(phases_us)
        assert "phases_us" in command(cluster, node, "put", "escape\x1b[2J", VALUE, "--phases")
        assert "phases_us" in command(cluster, node, "get", "plain", "--phases")

        headers = {**PHASES, "traceparent": f"00-{'7' * 32}-{'8' * 16}-00"}
        put = {"key": b64("a/etcd"), "value": b64(VALUE)}
        response = exchange(cluster.etcd_address(node), "POST", "/v3/kv/put", put, headers)
        (receipt,) = (value for name, value in response.headers.items() if name.endswith("quorate-receipt"))
        check_forwarded_write(json.loads(receipt)["phases_us"])

        redis = cluster.redis(root, node)
        assert redis.all(["QUORATE", "PHASES", "ON"], ["RPUSH", "b/redis", VALUE]) == ["OK", 1]
        check_forwarded_write(json.loads(redis.one("QUORATE", "RECEIPT"))["phases_us"])
        ((_, _, _, words, _, user),) = redis.one("SLOWLOG", "GET", "1")
        assert (words[:2], user) == ([b"RPUSH", b"b/redis"], b"admin"), (words, user)
        assert VALUE not in repr(words)

        cluster.admin("PUT", "/v1/keyspaces/default/streams/topic", {})
        producer = Producer({"bootstrap.servers": "{}:{}".format(*cluster.kafka_address(node))})
        producer.produce("topic", VALUE.encode())
        assert producer.flush(30) == 0
        del producer

        found = {(entry["api"], entry["operation"], entry.get("key")): entry for entry in listed(cluster, leader)}
        assert found["http", "put", "a/http"]["phases_us"] == phases_us
        assert found["etcd", "put", "a/etcd"]["trace_id"] == "7" * 32
        assert found["redis", "rpush", "b/redis"]["user"] == "admin"
        assert found["kafka", "append", "topic"]["phases_us"]["sync"] > 0
        assert "escape\\x1b[2J" in command(cluster, leader, "slow", "--limit", "1000")

        # The second grant covers the listed beginning of a long key, but not that key.
        cluster.admin("PUT", key_path("x" * 200), b"", node)
        grants = [{"action": "read", "keyspace": "default", **name} for name in ({"prefix": "a/"}, {"name": "x" * 128})]
        watcher = cluster.add_user("watcher", [{"action": "monitor"}, *grants])
        for asked in (node, leader):
            assert {entry.get("key") for entry in listed(cluster, asked, watcher)} == {None, "a/http", "a/etcd"}
        ((_, _, _, words, _, _),) = cluster.redis(watcher, node).one("SLOWLOG", "GET", "1")
        assert b"b/redis" not in words

        redis.all(["SLOWLOG", "RESET"], ["KEYS", "*"], ["FLUSHDB"])
        assert [entry[3][0] for entry in redis.one("SLOWLOG", "GET")] == [b"FLUSHDB", b"KEYS"]
        for _ in range(SLOW_REQUESTS_MAX + 1):
            redis.one("GET", "plain")
        assert "the nodes have dropped" in command(cluster, node, "slow")
        counts = redis.all(["SLOWLOG", "LEN"], ["SLOWLOG", "RESET"], ["SLOWLOG", "LEN"])
        assert counts == [SLOW_REQUESTS_MAX, "OK", 0], counts
    return "all four APIs have phases, and the bounded list has no value and no unreadable key"


def causes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with with_users(options.binary, folder, nodes=3, enforced=False) as cluster:
        leader = cluster.wait_leader()
        node, other = (leader + 1) % 3, (leader + 2) % 3

        def outcome(key: str) -> Any:
            entries = (entry for entry in listed(cluster, node) if entry.get("key") == key and entry["cause"])
            return next(((entry["error"], entry["cause"]) for entry in entries), None)

        redis = cluster.redis(None, node)
        assert redis.one("BLPOP", "queue", "2") is None
        assert all(entry["took_us"] < 1.9e6 for entry in listed(cluster, node) if entry["api"] == "redis")
        assert redis.one("EVAL", "for i = 1, 6e7 do end return 1", "1", "script") == 1
        assert outcome("script") == (None, "apply"), listed(cluster, node)

        cluster.signal(other, signal.SIGSTOP)
        limit = {"Quorate-Timeout-Ms": "2000"}
        cluster.ask(node, "PUT", key_path("late") + "?ack=all", b"", limit)
        assert outcome("late") == ("DEADLINE_EXCEEDED", "quorum"), listed(cluster, node)
        with contextlib.suppress(OSError):
            cluster.ask(node, "PUT", key_path("left") + "?ack=all", b"", limit, timeout=1)
        assert wait_until("the phases of the cancelled write", lambda: outcome("left")) == ("CANCELLED", "quorum")

        cluster.kill(leader)
        cluster.ask(node, "PUT", key_path("alone"), b"", {**limit, "Idempotency-Key": '"alone"'})
        assert outcome("alone")[1] == "leader", listed(cluster, node)
        cluster.ask(node, "POST", "/v1/keyspaces/default/locks/door", b'{"ttl_ms": 10000}', limit)
        assert outcome("door/")[1] == "leader", listed(cluster, node)
        assert "a request was slow" in Path(cluster.log_path(node)).read_text()
    return "a script, a paused follower, a cancelled write and a lost majority have their phases; BLPOP is not slow"


class Collector(ThreadingHTTPServer):
    """An OTLP receiver, which responds only while `may_respond` is set."""

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), ExportHandler)
        self.exports: list[Any] = []
        self.may_respond = threading.Event()

    def spans(self, trace_id: int) -> dict[int, Any]:
        """The spans of a trace, by their nodes."""
        return {
            attributes(of_node.resource)["quorate.node"]: span
            for export in self.exports
            for of_node in export.resource_spans
            for scope in of_node.scope_spans
            for span in scope.spans
            if int.from_bytes(span.trace_id) == trace_id
        }


class ExportHandler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        assert (self.path, self.headers["team"]) == ("/v1/traces", "storage")
        body = gzip.decompress(self.rfile.read(int(self.headers["content-length"])))
        self.server.exports.append(ExportTraceServiceRequest.FromString(body))
        self.server.may_respond.wait()
        with contextlib.suppress(OSError):
            self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n")


def attributes(message: Any) -> dict[str, Any]:
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in message.attributes}


@contextlib.contextmanager
def collecting(servers: Cluster) -> Iterator[Collector]:
    with Collector(servers.base + COLLECTOR_PORT_OFFSET) as collector:
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        try:
            yield collector
        finally:
            collector.may_respond.set()
            collector.shutdown()


def exporting(binary: str, folder: str, **variables: str) -> contextlib.closing[Cluster]:
    """Returns nodes that have not started yet."""
    servers = Cluster(binary, folder, settings=STEADY_LEADER, apis=(ETCD, REDIS))
    servers.environment = lambda _node: {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{servers.base + COLLECTOR_PORT_OFFSET}",
        "OTEL_EXPORTER_OTLP_HEADERS": "team=storage",
        "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip",
        "OTEL_BSP_SCHEDULE_DELAY": "50",
        **variables,
    }
    return contextlib.closing(servers)


def trace(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with exporting(options.binary, folder) as servers, collecting(servers) as collector:
        collector.may_respond.set()
        leader = servers.start().wait_ready().wait_leader()
        node = (leader + 1) % 3
        servers.ask(node, "PUT", key_path("unsampled"), b"", {"traceparent": f"00-{9:032x}-{9:016x}-00"})
        with (
            quorate.Client(servers.endpoint(node), phases=True) as client,
            TracerProvider().get_tracer("shop").start_as_current_span("checkout") as own,
        ):
            phases_us = client.keyspace().put("private-key", VALUE).receipt.phases_us
        assert phases_us
        context = own.get_span_context()
        wait_until("the spans of two nodes", lambda: collector.spans(context.trace_id).keys() == {node, leader})
        first, second = (collector.spans(context.trace_id)[number] for number in (node, leader))
        assert (first.name, int.from_bytes(first.parent_span_id)) == ("put", context.span_id)
        assert (second.name, second.parent_span_id) == ("forwarded", first.span_id)
        assert [attributes(span)["quorate.phase.sync_us"] for span in (first, second)] == [phases_us["sync"]] * 2
        assert attributes(collector.exports[0].resource_spans[0].resource)["service.name"] == "quorate"
        assert not collector.spans(9)
        assert not any(text in str(collector.exports) for text in ("private-key", VALUE))
    return "one trace leads from the Python client through a follower to the leader"


def span_errors(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with exporting(options.binary, folder) as servers, collecting(servers) as collector:
        collector.may_respond.set()
        servers.start().wait_ready()
        node, traces = (servers.wait_leader() + 1) % 3, itertools.count(1)

        def new_errors() -> list[str]:
            """Each node exports in order, so the spans of a further put arrive last."""
            last = next(traces)
            servers.ask(node, "PUT", key_path("text"), b"a", {"traceparent": f"00-{last:032x}-{last:016x}-01"})
            wait_until("the spans of two nodes", lambda: len(collector.spans(last)) == 2)
            exports, collector.exports = collector.exports, []
            scopes = [scope for export in exports for of_node in export.resource_spans for scope in of_node.scope_spans]
            return [span.status.message for scope in scopes for span in scope.spans if span.status.code]

        redis = servers.redis(None, node)
        new_errors()
        assert redis.one("BLPOP", "queue", "0.3") is None
        assert servers.ask(node, "GET", key_path("missing"))[0] == 404
        assert servers.ask(node, "PUT", key_path("text"), b"", {"If-None-Match": "*"})[0] == 412
        assert (errors := new_errors()) == [], errors
        failures: dict[str, Callable[[], object]] = {
            "ERR": lambda: redis.one("EVAL", "return redis.error_reply('PRIVATE text')", "1", "key"),
            "WRONGTYPE": lambda: redis.one("LPUSH", "text", "a"),
            "LEASE_NOT_FOUND": lambda: servers.etcd(None, "kv/put", {"key": b64("key"), "lease": 77}, node),
        }
        for code, call in failures.items():
            call()
            assert (errors := new_errors()) == [code] * 2, (code, errors)
    return "an idle wait, a missing key and a false condition are no errors; a refusal is one at both nodes"


def bad_collector(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    # A request that waited for the collector would exceed its deadline.
    variables = {"OTEL_EXPORTER_OTLP_TIMEOUT": "600000", "OTEL_BSP_MAX_QUEUE_SIZE": "16"}
    with exporting(options.binary, folder, **variables) as servers:
        node = (servers.start().wait_ready().wait_leader() + 1) % 3

        def median_ms() -> float:
            times = []
            for _ in range(100):
                began = time.monotonic()
                assert servers.ask(node, "PUT", key_path("key"), b"")[0] < 300
                times.append(time.monotonic() - began)
            return sorted(times)[50] * 1000

        dead_ms = median_ms()
        wait_until("a warning", lambda: "spans are lost" in Path(servers.log_path(node)).read_text())
        with collecting(servers) as collector:
            median_ms()
            wait_until("an export of both nodes hangs", lambda: len(collector.exports) == 2)
            hanging_ms = median_ms()
            servers.stop()
            assert [process.returncode for process in servers.processes] == [0] * 3
    return f"a put takes {dead_ms:.1f} ms with a dead collector, and {hanging_ms:.1f} ms with a hanging collector"


def no_endpoint(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with exporting(options.binary, folder) as servers, collecting(servers) as collector:
        usual = servers.environment(0)
        own = [
            {"OTEL_EXPORTER_OTLP_ENDPOINT": ""},
            {"OTEL_SDK_DISABLED": "true"},
            {"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"},
        ]
        servers.environment = lambda node: {**usual, **own[node]}
        servers.start().wait_ready()
        # Node 0 gets no request, so even a faulty node sends nothing to the SDK's default address.
        threads = [path.read_text() for path in Path(f"/proc/{servers.processes[0].pid}/task").glob("*/comm")]
        assert not any(name.startswith("OpenTelemetry") for name in threads), threads
        for node in (1, 2):
            assert servers.ask(node, "PUT", key_path("key"), b"")[0] < 300
        servers.stop()
        assert not collector.exports
        assert "use http/protobuf" in Path(servers.log_path(2)).read_text()
    return "no exporter runs without an endpoint, if it is disabled, or with an unsupported protocol"


if __name__ == "__main__":
    parts = (apis, causes, trace, span_errors, bad_collector, no_endpoint)
    harness.main_of_parts("slow_requests", __doc__, {part.__name__: part for part in parts})
