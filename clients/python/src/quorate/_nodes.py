"""The nodes of a cluster, the results of changing them, and the endpoints that a client learns from them."""

import base64
import contextlib
import ipaddress
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import httpx

from ._errors import invalid, wrong_type

LEARNED_MAX = 256
"""Most addresses that a client learns. Beyond it, a new node takes the number of a node that has left."""


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """A member of the cluster, or an invited node."""

    node: int
    membership: str
    """`invited`, `learner`, `voter`, `leaving` or `lost`."""
    reachable: bool
    """Whether the responding node has recently heard from this node."""
    replica: int | None
    """ID of the node's replicas, which no other disk ever gets; None until the node has joined."""
    peer: str | None
    http: str | None
    etcd: str | None
    kafka: str | None
    zone: str | None
    changing: bool
    """Whether a change of this node is still under way."""
    progress: float
    """Estimate of the completed part of that change, from 0 to 1."""

    @staticmethod
    def parse(said: Mapping[str, Any]) -> NodeInfo:
        """Parses a node."""
        return NodeInfo(
            node=said["node"],
            membership=said["membership"],
            reachable=said["reachable"],
            replica=said.get("replica"),
            peer=said["peer"],
            http=said["http"],
            etcd=said.get("etcd"),
            kafka=said.get("kafka"),
            zone=said["zone"],
            changing=said["changing"],
            progress=said["progress"],
        )


@dataclass(frozen=True, slots=True)
class NodeList:
    """The nodes of a cluster, as one node knows them."""

    nodes: dict[int, NodeInfo]
    """All members and invited nodes, by their numbers."""
    changing: bool
    """Whether a change is still under way. An invitation that no node has used does not count."""
    progress: float
    """Estimate of the completed part of the changes, from 0 to 1."""
    data_nodes: frozenset[int] = frozenset()
    """The data nodes, whose membership stays `learner`."""
    standby_nodes: frozenset[int] = frozenset()
    """Those data nodes that are standby nodes."""
    demoted_nodes: frozenset[int] = frozenset()
    """The voters that a switch is turning into standby nodes. Their membership is `leaving` meanwhile."""

    @staticmethod
    def parse(said: Mapping[str, Any]) -> NodeList:
        """Parses the list."""
        nodes = {node["node"]: NodeInfo.parse(node) for node in said["nodes"]}
        data, standby, demoted = (frozenset(said.get(f"{kind}_nodes", ())) for kind in ("data", "standby", "demoted"))
        return NodeList(nodes, said["changing"], said["progress"], data, standby, demoted)

    def endpoints(self, scheme: str, named: Sequence[str] = (), zone: str = "") -> list[str]:
        """Returns the serving nodes' endpoints. A standby node counts only if it is among the `named` endpoints, or in
        the `zone`. A node that listens on all addresses may not know its host.
        """

        def is_wanted(node: NodeInfo) -> bool:
            is_near = bool(zone) and node.zone == zone
            stands_by = node.node in self.standby_nodes or node.node in self.demoted_nodes
            return not stands_by or is_near or f"{scheme}://{node.http}" in named

        addresses = [node.http for node in self.nodes.values() if self._serves(node) and is_wanted(node) and node.http]
        return [f"{scheme}://{address}" for address in addresses if not address.startswith(("0.0.0.0:", "[::]:"))]

    def _serves(self, node: NodeInfo) -> bool:
        if node.membership == "learner":
            return node.node in self.data_nodes and not node.changing
        return node.membership == "voter" or node.node in self.demoted_nodes


@dataclass(frozen=True, slots=True)
class LostReservation:
    """A part of a counter that was reserved for a lost disk. It stays subtracted from the counter."""

    keyspace: str
    key: bytes
    remaining: int

    @staticmethod
    def parse(said: Mapping[str, Any]) -> LostReservation:
        """Parses a reservation."""
        key = said["key"].encode() if isinstance(said["key"], str) else base64.b64decode(said["key"]["base64"])
        return LostReservation(said["keyspace"], key, said["remaining"])


@dataclass(frozen=True, slots=True)
class NodeChange:
    """A recorded change of nodes, which the cluster carries out in the background, or the result of a dry run."""

    node: int
    changed: bool
    """Whether the call changed anything, or would have in a dry run."""
    token: str | None = field(repr=False)
    """The token with which an invited node joins."""
    keyspaces_at_risk: list[str]
    """The keyspaces that may have lost writes with the node's disk."""
    reservations: list[LostReservation]
    """The first 1,000 reservations of the lost disk."""
    reservation_count: int
    cluster: NodeList
    """The nodes after the change."""

    @staticmethod
    def parse(said: Mapping[str, Any]) -> NodeChange:
        """Parses a result."""
        return NodeChange(
            node=said["node"],
            changed=said["changed"],
            token=said.get("token"),
            keyspaces_at_risk=said["keyspaces_at_risk"],
            reservations=[LostReservation.parse(part) for part in said["reservations"]],
            reservation_count=said["reservation_count"],
            cluster=NodeList.parse(said["cluster"]),
        )


def named_endpoints(named: str | Sequence[str] | None, has_tls: bool) -> list[str]:
    """Returns the URLs of the endpoints that the program names, or else the environment."""
    if named is None:
        named = os.environ.get("QUORATE_ENDPOINTS", "").strip() or "127.0.0.1:7400"
    urls = []
    for text in named if isinstance(named, Iterable) and not isinstance(named, str | bytes) else [named]:
        if not isinstance(text, str):
            raise wrong_type(text, "str as an endpoint", 'write "HOST:PORT"')
        if "@" in text:
            # The error must not show the text, which may have a password.
            raise invalid("an endpoint has a user or a password", "write HOST:PORT, and pass the login to the client")
        urls += [endpoint_url(part, has_tls) for part in filter(str.strip, text.split(","))]
    if not urls:
        raise invalid("a client needs an endpoint", "name at least one node, or better all nodes")
    return urls


def named_zone(named: str | None) -> str:
    """Returns the zone that the program names, or else the environment. An empty text means no zone."""
    if not isinstance(named, str | None):
        raise wrong_type(named, "str as a zone", "pass the `zone` of the nearest nodes")
    return os.environ.get("QUORATE_ZONE", "") if named is None else named


def endpoint_url(endpoint: str, has_tls: bool) -> str:
    """Returns the URL of an endpoint. With TLS settings, nothing is sent in clear text to another machine."""
    text = endpoint.strip() if "://" in endpoint else f"{'https' if has_tls else 'http'}://{endpoint.strip()}"
    url = _parsed(text)
    if url.scheme not in ("http", "https") or not url.host or not 0 <= (url.port or 0) < 2**16:
        raise invalid(f"{endpoint!r} is not an endpoint", "write HOST:PORT, http://HOST:PORT or https://HOST:PORT")
    if has_tls and is_exposed(text):
        detail = f"the client has TLS settings, but its endpoint at {url.host} uses no TLS"
        raise invalid(detail, "write https://, or remove the settings")
    return text.rstrip("/")


def is_exposed(endpoint: str) -> bool:
    """Returns whether a request to this URL leaves the machine in clear text."""
    url = _parsed(endpoint)
    try:
        return url.scheme == "http" and not ipaddress.ip_address(url.host).is_loopback
    except ValueError:
        return url.host != "localhost"


def _parsed(text: str) -> httpx.URL:
    """Returns an empty URL for a malformed text."""
    with contextlib.suppress(httpx.InvalidURL, ValueError):
        if (url := httpx.URL(text)).host:
            return url
    return httpx.URL()


class Endpoints:
    """The endpoints that the program named, followed by those that the cluster listed."""

    def __init__(self, named: Sequence[str]) -> None:
        self.by_number = list(named)
        self._named = len(named)
        self._never_listed = set(range(len(named)))
        """Named endpoints that the cluster has never listed. They may be load balancers, and stay in use."""

    def follow(self, current: Sequence[str]) -> list[int]:
        """Takes the cluster's current list. Returns the numbers of the endpoints to use."""
        current = current[:LEARNED_MAX]
        for endpoint in current:
            if endpoint in self.by_number:
                continue
            learned = range(self._named, len(self.by_number))
            if len(learned) < LEARNED_MAX:
                self.by_number.append(endpoint)
            else:
                self.by_number[next(node for node in learned if self.by_number[node] not in current)] = endpoint
        listed = {node for node, endpoint in enumerate(self.by_number) if endpoint in current}
        self._never_listed -= listed
        return sorted(listed | self._never_listed)
