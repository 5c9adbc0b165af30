"""W3C trace context by OpenTelemetry's API. A program that has not imported OpenTelemetry has no traces.

A repeated request must be equal to the first, although its span differs. An automatic idempotency key therefore ends in
the trace context of its records, and a request under the program's own key gives its records none.
"""

import base64
import contextlib
import json
import re
import sys
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from quorate._models.jobs import TakenJob
from quorate._models.request import AUTOMATIC_KEY_PREFIX, Request, as_json, automatic_key

TRACEPARENT = re.compile(r"00-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})")
APPENDING_PATH = re.compile(r"/v1/keyspaces/[^/]+/(txn|streams/[^/]+/(records/batch|delayed/[^/]+))")
NAMES_BASE64 = [base64.b64encode(name).decode() for name in (b"traceparent", b"tracestate")]
STATE_BYTES_MAX = 160
"""The room that an automatic key has left for a `tracestate`."""


def _api() -> Any:
    """Returns the module, once its import is complete."""
    module = sys.modules.get("opentelemetry.trace")
    return module if hasattr(module, "get_tracer") else None


def trace_header() -> dict[str, str]:
    """Returns the header for the current span."""
    if (api := _api()) is None or not (span := api.get_current_span().get_span_context()).is_valid:
        return {}
    return {"traceparent": f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"}


def _present_context() -> str:
    """Returns the current span's `traceparent`, and after a dot the leading entries of its `tracestate`, if any."""
    if not (parent := trace_header().get("traceparent")):
        return ""
    state = _api().get_current_span().get_span_context().trace_state.to_header()
    state = f"{state},"[: STATE_BYTES_MAX + 1].rpartition(",")[0]
    return f"{parent}.{state}" if state else parent


def with_traced_records[T](request: Request[T]) -> Request[T]:
    """Gives each record that a request appends or delays the trace context, unless it has a `traceparent`."""
    if (key := request.idempotency_key or request.automatic_key) is None:
        carried = _present_context()
    else:
        carried = key.partition(".")[2] if isinstance(key, str) and key.startswith(AUTOMATIC_KEY_PREFIX) else ""
    if not carried or not request.body or not APPENDING_PATH.fullmatch(request.path):
        return request
    if not _add_context(document := json.loads(request.body), carried):
        return request
    return replace(request, body=as_json(document), automatic_key=key or f"{automatic_key()}.{carried}")


def trace_document(document: dict[str, Any]) -> dict[str, Any]:
    """Gives the records and runs of a step's transaction the trace context."""
    if carried := _present_context():
        _add_context(document, carried)
    return document


def _add_context(document: dict[str, Any], carried: str) -> bool:
    """Returns whether any record or started run has lacked the context."""
    lacking = [each for each in _records(document) if not any(map(_is_parent, each.get("headers") or ()))]
    named = zip(NAMES_BASE64, carried.split(".", 1), strict=False)
    headers = [{"name_base64": name, "value": value} for name, value in named]
    for record in lacking:
        record["headers"] = [*(record.get("headers") or ()), *headers]
    runs = [part["start"]["run"] for part in (*document.get("then", ()), *document.get("else", ())) if "start" in part]
    for run in runs:
        run.setdefault("traceparent", carried.partition(".")[0])
    return bool(lacking or runs)


def _records(document: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield from document.get("records", ())
    for part in (document, *document.get("then", ()), *document.get("else", ())):
        match part:
            case {"append": dict(record)} | {"put_delayed": {"record": dict(record)}} | {"record": dict(record)}:
                yield record


def _is_parent(header: dict[str, Any]) -> bool:
    return header.get("name_base64") == NAMES_BASE64[0]


def step_span(name: str, run_id: str, attempt: int) -> contextlib.AbstractContextManager[object]:
    """Returns the span of a step's attempt, which is a child of its wakeup's span."""
    if (api := _api()) is None:
        return contextlib.nullcontext()
    span: contextlib.AbstractContextManager[object] = api.get_tracer("quorate").start_as_current_span(
        f"step {name}", attributes={"quorate.run.id": run_id, "quorate.attempt": attempt}
    )
    return span


def job_span(job: TakenJob) -> contextlib.AbstractContextManager[object]:
    """Returns the span of an attempt. It is a child of the producer's span and links to it, or else begins a trace."""
    if (api := _api()) is None:
        return contextlib.nullcontext()
    parent, links = api.INVALID_SPAN, []
    header, state = ((dict(job.headers).get(name) or b"").decode("latin-1") for name in ("traceparent", "tracestate"))
    if found := TRACEPARENT.fullmatch(header):
        trace_id, span_id, flags = (int(part, 16) for part in found.groups())
        producer = api.SpanContext(trace_id, span_id, True, api.TraceFlags(flags), api.TraceState.from_header([state]))
        parent, links = api.NonRecordingSpan(producer), [api.Link(producer)]
    attributes = {
        "messaging.system": "quorate",
        "messaging.operation.name": "process",
        "messaging.destination.name": job.stream,
        "messaging.consumer.group.name": job.group,
        "messaging.message.id": f"{job.partition}/{job.offset}",
        "quorate.attempt": job.attempt,
    }
    span: contextlib.AbstractContextManager[object] = api.get_tracer("quorate").start_as_current_span(
        f"process {job.stream}", api.set_span_in_context(parent), api.SpanKind.CONSUMER, attributes, links
    )
    return span
