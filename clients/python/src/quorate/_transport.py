"""Connects calls with httpx: one deadline for all phases of an attempt, and the meaning of a failed connection."""

from __future__ import annotations

import ssl
import time

import httpx

from ._errors import Problem

CONNECTION_ERRORS = (httpx.TransportError, ssl.SSLError)
"""Errors of a connection. Under asyncio, httpx does not wrap a TLS alert that arrives after the handshake."""
TLS_ADVICE = {
    "CERTIFICATE_VERIFY_FAILED": "check `tls_ca`, and that the node's certificate is valid for this address",
    "CERTIFICATE_REQUIRED": "the node requires a client certificate: give `tls_cert` and `tls_key`",
    "_ALERT_": "the node rejected the connection: check `tls_cert`, and see the node's log",
    "WRONG_VERSION_NUMBER": "if the node does not use TLS, write the endpoint with http://",
}
"""The next step for each of OpenSSL's reasons. httpx reports a reason only as text."""


class Deadline(dict[str, float]):
    """The deadline of an attempt, as httpx's `timeout` extension. httpx gives each phase (connecting, writing,
    reading) its own time limit. This class returns the rest of the whole time for each.
    """

    def __init__(self, timeout_s: float) -> None:
        super().__init__(dict.fromkeys(("connect", "read", "write", "pool"), timeout_s))
        self.at = time.monotonic() + timeout_s
        self.header_ms = max(1, min(60_000, int(timeout_s * 1000)))

    def get(self, name: str, default: object = None) -> float:
        """Returns the remaining time for any phase."""
        return max(0.001, self.at - time.monotonic())

    def check(self, request: httpx.Request) -> None:
        """Ends a response that continues beyond the deadline."""
        if time.monotonic() > self.at:
            raise httpx.ReadTimeout("the answer did not end in time", request=request)


def lost(failure: httpx.TransportError | ssl.SSLError, endpoint: str, changes: bool) -> Problem:
    """Returns the problem for a missing response. If no connection was made, the request certainly had no effect."""
    reached = not isinstance(failure, httpx.ConnectError | httpx.ConnectTimeout | httpx.PoolTimeout)
    late = isinstance(failure, httpx.TimeoutException)
    unknown = changes and reached
    known = (advice for reason, advice in TLS_ADVICE.items() if reason in str(failure))
    advice = next(known, "check the nodes with quorate status")
    return Problem(
        code="DEADLINE_EXCEEDED" if late else "UNAVAILABLE",
        applied="unknown" if unknown else "not_applied",
        detail=f"{endpoint}: {'no answer in time' if late else failure or type(failure).__name__}",
        next_step="read what it changes, and decide again" if unknown else advice,
        retry_safe=not unknown,
        reached=reached,
    )


def unsent(code: str, detail: str, next_step: str) -> Problem:
    """Returns the problem for an attempt that the client could not start."""
    return Problem(code, "not_applied", detail, next_step, retry_safe=True, reached=False)
