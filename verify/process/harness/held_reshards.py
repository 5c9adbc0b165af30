"""Holds the reshard of the keyspace `default` in a phase. The cluster runs it, so a test delays what the phase awaits.

| the reshard waits | for | at most |
|---|---|---|
| after the copy, while the status shows its passes | the standby side | 10 s after its nodes count as silent |
| after the announcement of the pause | an open Kafka transaction | 10 s in each attempt |
| in the pause | the standby side | 10 s after its nodes count as silent |

The pause of a restore into other shards is the same for clients. It lasts until a minute after its last renewal.
"""

import contextlib
import signal
import struct
from collections.abc import Iterator, Sequence
from typing import Any

from harness.api_clients import kafka_fields, key_path
from harness.cluster import WAIT_S, Cluster, wait_until

KEYSPACE = "/v1/keyspaces/default"
RESHARD = f"{KEYSPACE}/reshard"
OUTCOMES = ("done", "cancelled", "failed")
# The name of the transactional ID, and of its stream.
HOLD = "reshard-hold"
# The transaction cannot end by its timeout during a test.
TRANSACTION_TIMEOUT_MS = 900_000
INIT_PRODUCER_ID, ADD_PARTITIONS, END_TRANSACTION = 22, 24, 26


def job(cluster: Cluster) -> Any:
    """Returns the running or the last reshard, from the first node that responds; None without either."""
    states = (cluster.ask_json(node, RESHARD) for node in cluster.running())
    return next((state["job"] for state in states if state), None)


def wait_job(cluster: Cluster, phase: str, after: Any = None, attempt: int = 1) -> Any:
    """Waits until a later reshard than `after` is in this phase, in at least this attempt."""

    def reached() -> Any:
        found = job(cluster)
        if not found or (after and found["id"] == after["id"]):
            return None
        assert found["phase"] == phase or found["phase"] not in OUTCOMES, f"it has ended before {phase}: {found}"
        return found["phase"] == phase and found["attempt"] >= attempt and found

    return wait_until(f"the reshard is {phase}", reached, WAIT_S, 0.1)


def is_paused(cluster: Cluster) -> bool:
    headers = {"Quorate-Timeout-Ms": "400"}
    return b"is paused" in cluster.http(cluster.root, "GET", key_path("any"), None, headers, cluster.running()[0]).body


def new_shards(cluster: Cluster) -> set[str]:
    """Returns the hidden keyspaces of which any node has a replica."""
    views = filter(None, map(cluster.status, cluster.running()))
    return {group["keyspace"] for view in views for group in view["groups"] if "~" in group["keyspace"]}


class OpenTransaction:
    """A Kafka transaction without records. The cluster needs the Kafka API."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        if cluster.http(cluster.root, "GET", f"{KEYSPACE}/streams/{HOLD}").status != 200:
            cluster.admin("PUT", f"{KEYSPACE}/streams/{HOLD}", {})
        # A response begins with the throttle time, and the coordinator refuses while it is new.
        self.producer = wait_until("a producer ID", self._initialize, WAIT_S)
        response = self._ask(ADD_PARTITIONS, kafka_fields(HOLD, self.producer, [(HOLD, [0])]))
        assert response.endswith(b"\0\0"), f"the transaction does not begin: {response!r}"

    def _ask(self, key: int, body: bytes) -> bytes:
        # A stopped standby node would delay the search for the leader.
        leader = self.cluster.wait_leader(range(self.cluster.nodes))
        with contextlib.closing(self.cluster.kafka(self.cluster.root, leader)) as connection:
            return connection.ask(key, 0, body)

    def _initialize(self) -> bytes | None:
        """Returns the producer's ID and epoch."""
        response = self._ask(INIT_PRODUCER_ID, kafka_fields(HOLD, TRANSACTION_TIMEOUT_MS))
        _, error, producer = struct.unpack(">ih10s", response)
        return None if error else producer

    def end(self) -> None:
        """Aborts the transaction. A refusal does no harm, since the reshard's wait ends by itself."""
        self._ask(END_TRANSACTION, kafka_fields(HOLD, self.producer, b"\0"))


def add_standby_node(cluster: Cluster) -> int:
    """Makes the first spare the whole standby side, and returns its number. A balanced keyspace would need three."""
    node = cluster.nodes
    cluster.invite(node, "--standby", "--timeout-ms=60000")
    cluster.start(node).wait_ready([node], WAIT_S)
    cluster.wait_voters(cluster.founders, data_nodes=[node])
    cluster.wait_placed()
    return node


@contextlib.contextmanager
def stopped(cluster: Cluster, nodes: Sequence[int]) -> Iterator[None]:
    try:
        for node in nodes:
            cluster.signal(node, signal.SIGSTOP)
        yield
    finally:
        for node in nodes:
            cluster.signal(node, signal.SIGCONT)


def wait_announced(cluster: Cluster) -> None:
    """Waits until a reshard has announced its pause. The standby side then has the passes so far."""
    wait_until("the announcement", lambda: any(it["paused"] for it in cluster.status(0).get("reshards", ())), WAIT_S)


@contextlib.contextmanager
def in_pause(cluster: Cluster, transaction: OpenTransaction, standby: Sequence[int]) -> Iterator[None]:
    """Lets a reshard that awaits the transaction pause its keyspace. The switch can follow only after the block."""

    def has_paused() -> bool:
        if is_paused(cluster):
            return True
        # No pause begins while the standby nodes count as silent. This moment is too short for the steps of a switch.
        for node in standby:
            cluster.signal(node, signal.SIGCONT)
            cluster.status(node)
            cluster.signal(node, signal.SIGSTOP)
        return False

    wait_announced(cluster)
    with stopped(cluster, standby):
        transaction.end()
        wait_until("the keyspace is paused", has_paused, WAIT_S, 0.3)
        yield


def pause_for_restore(cluster: Cluster) -> int:
    """Leaves the keyspace paused, as a killed restore into other shards does. Returns the number for its requests."""
    contract = cluster.admin("GET", KEYSPACE)["contract"]
    begun = cluster.admin("POST", f"{RESHARD}?restore=true", contract | {"shards": contract["shards"] + 1})
    cluster.admin("POST", f"{RESHARD}/freeze?reshard={begun['number']}")
    wait_until("the keyspace is paused", lambda: is_paused(cluster), WAIT_S)
    return int(begun["number"])
