"""The W3C trace context of a call."""

import sys


def trace_header() -> dict[str, str]:
    """Returns the header for OpenTelemetry's current span. A program that has not imported OpenTelemetry has none."""
    current_span = getattr(sys.modules.get("opentelemetry.trace"), "get_current_span", None)
    if current_span is None or not (span := current_span().get_span_context()).is_valid:
        return {}
    return {"traceparent": f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"}
