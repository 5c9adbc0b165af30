"""A cluster whose nodes are far apart: relays on the loopback device delay, cut and count the bytes between them."""

import asyncio
import contextlib
import json
import time
from collections.abc import Callable, Container, Sequence
from typing import Any

from harness.cluster import Cluster, Timeout, wait_until
from harness.relays import Pids, Relay, Relays
from harness.shapes import Shape

EAST, WEST = (0, 1, 2), (3, 4, 5)
TWO_REGIONS = Shape(
    "two regions",
    voters=3,
    zones=("east-a", "east-b", "east-c", "west-a", "west-b", "west-c"),
    shards=4,
    is_balanced=True,
)
# Deadline of a copy, a switch or a promotion. Only a failing test reaches it.
CHANGE_S = 240
# Returns the round-trip time between two nodes, in milliseconds.
RoundTrips = Callable[[int, int], float]


def is_far(one: int, other: int) -> bool:
    """Returns whether two nodes are in different regions."""
    return (one in EAST) != (other in EAST)


def wall_ms() -> int:
    return time.time_ns() // 10**6


class _DistantReader:
    def __init__(self, reader: asyncio.StreamReader, link: CountingRelay) -> None:
        self.reader, self.link = reader, link

    async def read(self, limit: int) -> bytes:
        data = b""
        with contextlib.suppress(OSError):
            data = await self.reader.read(limit)
        self.link.bytes += len(data)
        if not data:
            # The end of a connection follows its last bytes, such as the hello of a joining node.
            await asyncio.sleep(2 * self.link.delay_s)
        return data


class CountingRelay(Relay):
    """A link that counts the bytes of both directions."""

    bytes = 0

    async def _pump(self, reader: Any, writer: Any) -> None:
        await super()._pump(_DistantReader(reader, self), writer)


class DistantLinks(Relays):
    """With `is_direct`, founders without a distance dial each other without a relay, and so without its latency. No
    link can be cut then, since a peer that fails on its relay dials the address in the cluster's list of nodes.
    """

    def __init__(self, round_trip_ms: RoundTrips, is_direct: bool) -> None:
        super().__init__()
        self.round_trip_ms, self.is_direct = round_trip_ms, is_direct

    def link(self, target: tuple[str, int]) -> Relay:
        link = CountingRelay(self, target)
        asyncio.run_coroutine_threadsafe(link.listen(), self.loop).result(10)
        return link

    def routes(self, listeners: Sequence[str], founders: Container[int], pids: Pids) -> dict[tuple[int, int], str]:
        # Without founders, each node's own address leads through the link of whichever node dials it.
        routes = super().routes(listeners, (), pids)
        for (sender, receiver), link in self.links.items():
            link.delay_s = self.round_trip_ms(sender, receiver) / 2000
            if not self.is_direct:
                routes[sender, receiver] = routes[receiver, receiver]
            elif not link.delay_s:
                routes[sender, receiver] = listeners[receiver]
        return routes

    def bytes_between(self, is_counted: Callable[[int, int], bool]) -> int:
        """Returns the bytes that these pairs of nodes have exchanged, with those of TLS."""
        return sum(link.bytes for pair, link in self.links.items() if is_counted(*pair))


class RegionCluster(Cluster):
    """The founders are `EAST`. The nodes of `WEST` can join. Each node has its own zone."""

    def __init__(
        self, binary: str, folder: str, round_trip_ms: RoundTrips, is_direct: bool = False, **options: Any
    ) -> None:
        self.links = DistantLinks(round_trip_ms, is_direct)
        super().__init__(binary, folder, shape=TWO_REGIONS, spares=len(WEST), relays=self.links, **options)

    def standby(self, node: int) -> Any:
        """Returns the standby side in a node's status; empty without a response or without standby nodes."""
        return (self.status(node) or {}).get("standby") or {}

    def add_standby(self, nodes: Sequence[int], primary: Sequence[int], *flags: str) -> None:
        """Starts these nodes as the standby side, and waits until they have joined."""
        for node in nodes:
            self.invite(node, "--standby", "--timeout-ms=60000", *flags, at=primary)
        self.start(*nodes).wait_ready(nodes, CHANGE_S)
        self.wait_voters(primary, CHANGE_S, data_nodes=nodes)

    def wait_copied(self, node: int) -> None:
        """Waits until a node states that the standby side has every earlier write, with whole transactions."""
        now_ms = wall_ms()

        def is_copied() -> bool:
            standby = self.standby(node)
            return (standby.get("time_ms") or 0) > now_ms and not standby.get("partial")

        try:
            wait_until("the standby side has every write", is_copied, CHANGE_S, 0.2)
        except Timeout as error:
            raise Timeout(f"{error}: {json.dumps(self.standby(node))}\n{self.run('placer', 'show').stdout}") from None

    def recover(self, node: int, lost: Sequence[int], *flags: str) -> Any:
        """Runs `quorate recover run`, and repeats it while a survivor has not noticed the end of a lost node."""
        command = ["recover", "run", "--data-dir", self.data_dir(node), f"--lost={','.join(map(str, lost))}", *flags]

        def attempt() -> Any:
            ran = self.run(*command)
            return "which --lost names" not in ran.stderr and ran

        return wait_until("the lost nodes are disconnected", attempt, CHANGE_S)
