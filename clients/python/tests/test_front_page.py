"""Runs the program on the first screen of the project's README, as written."""

import os
import pathlib
import subprocess
import sys

from conftest import ROOT, binary
from harness.cluster import wait_until
from harness.dev_process import DevProcess
from pages import programs

from quorate import Client, NotFoundError

SECONDS = 30


def test_the_worker_confirms_the_order_and_stops_at_a_signal(tmp_path: pathlib.Path) -> None:
    [program] = programs(ROOT / "README.md")
    with DevProcess(binary(), str(tmp_path / "data"), nodes=1) as dev, Client(dev.endpoint()) as client:
        shop, environment = client.keyspace("shop"), os.environ | {"QUORATE_ENDPOINTS": dev.endpoint()}
        with subprocess.Popen([sys.executable, "-c", program], env=environment, stdout=subprocess.PIPE) as running:

            def is_confirmed() -> bool:
                assert running.poll() is None, "the program has ended by itself"
                try:
                    return shop.get("order/17").value == b"confirmed"
                except NotFoundError:
                    return False

            try:
                wait_until("the order is confirmed", is_confirmed, SECONDS)
                running.terminate()  # A background job would ignore SIGINT.
                printed, _ = running.communicate(timeout=SECONDS)
            finally:
                running.kill()
        assert (running.returncode, printed) == (0, b"mail for order/17\n")
        assert client.keyspace().put("first", "write").revision == 1, "the README's session expects an unused keyspace"
