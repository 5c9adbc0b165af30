"""A part of reshards.py: requests wait while their keyspace is paused."""

import argparse
import contextlib
import socket
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from random import Random

from backup_cluster import BackupSite
from harness.api_clients import key_path
from harness.held_reshards import pause_for_restore
from parts import WAIT_S, equal
from redis_keys import send

WAITING_MIB_MAX = 64


def put(site: BackupSite, key: str, timeout_s: float, value: bytes = b"x") -> tuple[str, ...]:
    """Returns the error, if there is one."""
    headers = {"Quorate-Timeout-Ms": str(int(timeout_s * 1000))}
    response = site.cluster.http(site.cluster.root, "PUT", key_path(key), value, headers)
    return () if response.status < 300 else tuple(response.json()[field] for field in ("code", "applied"))


def expect_late_refusal(site: BackupSite) -> None:
    began = time.monotonic()
    equal(put(site, "late", 1), ("UNAVAILABLE", "not_applied"))
    assert time.monotonic() - began > 0.6


def waiting(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with (
        BackupSite(options.binary, folder, "cluster", 3) as site,
        ThreadPoolExecutor(WAITING_MIB_MAX) as pool,
    ):
        cluster = site.cluster
        pause_for_restore(cluster)
        patient = pool.submit(put, site, "patient", WAIT_S)
        counted = [pool.submit(send, site, "INCR count") for _ in range(3)]
        with contextlib.ExitStack() as connections:
            for address, request in (
                (cluster.http_address(0), f"PUT {key_path('gone')} HTTP/1.1\r\nHost: localhost\r\n\r\n"),
                (cluster.redis_address(0), "INCR count\r\n"),
            ):
                connections.enter_context(socket.create_connection(address, WAIT_S)).sendall(request.encode())
            expect_late_refusal(site)
        site.cli.run("keyspace reshard default --cancel")
        equal(sorted(reply.result()[0] for reply in counted), [1, 2, 3])
        equal((patient.result(), site.keys()), ((), {"count": b"3", "patient": b"x"}))

        pause_for_restore(cluster)
        large = [pool.submit(put, site, "large", WAIT_S, bytes(1 << 20)) for _ in range(WAITING_MIB_MAX)]
        equal(next(as_completed(large, WAIT_S)).result(), ("UNAVAILABLE", "not_applied"))
        site.cli.run("keyspace reshard default --cancel")
        assert () in [request.result() for request in large]
    return "a request outlasts the pause, unless its time is up, its client has left, or too many wait"
