"""The form of a row of the matrix, and the data that its samples find on the server."""

import base64
import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypedDict

import harness
from fixture import with_users
from harness.api_clients import Login
from harness.cluster import APIS
from harness.ports import PEER, REDIS_CLUSTER
from permissions import FUNCTION, GROUP, KEY, LEASED_KEY, LOCK, NEIGHBOUR_KEYSPACE, OTHER_KEY, QUEUE, STREAM, Permission

# The value of keys and records. No request contains it.
MARKER = "marker-value-of-the-shop"
# The name and the value of things for which no sample has a permission.
FOREIGN = "foreign-team-of-the-zoo"
# IDs of leases: with `LEASED_KEY`, with the lock, and with a foreign key. With six shards, the IDs select the shards
# of these two keys.
KEY_LEASE, LOCK_LEASE, FOREIGN_LEASE = 0xA0, 0xB1, 0xF1
DEFAULT = "/v1/keyspaces/default"


@dataclass(frozen=True)
class Reply:
    # `None` after a success.
    error: str | None
    # Whether the error is the one that the API has for a missing permission, or for a missing login without a user.
    is_denial: bool
    data: bytes


class Shop:
    """A cluster with the data of a shop and of a foreign team."""

    # Whether all samples of the Redis API go to the cluster port.
    prefers_cluster_port = False

    def __init__(self, binary: str, folder: str, etcd_keyspace: str | None) -> None:
        apis, databases = (*APIS, REDIS_CLUSTER), ("default", NEIGHBOUR_KEYSPACE)
        self.cluster = with_users(binary, folder, apis=apis, databases=databases, etcd_keyspace=etcd_keyspace)
        # Receives the samples, unless their API directs them to a leader.
        self.node = self.cluster.entry_node
        self.admin, self.http = self.cluster.admin, self.cluster.http
        # Numbers that are chosen at run time, by their placeholders in samples. `$port` is node 0's port for peers,
        # and `$shard` is the shard of `KEY`.
        self._numbers = {"$port": self.cluster.port(0, PEER), "$fence": 1, "$shard": self.cluster.shape.shard_of(KEY)}

    def stock(self) -> None:
        self.cluster.create_keyspace(NEIGHBOUR_KEYSPACE)
        self.cluster.create_keyspace(FOREIGN)
        for key in KEY, OTHER_KEY, "shop/z":
            self.admin("PUT", f"{DEFAULT}/keys/{key}", MARKER.encode())
        self.admin("PUT", f"{DEFAULT}/keys/{FOREIGN}", FOREIGN.encode())
        self.admin("PUT", f"{DEFAULT}/streams/{STREAM}")
        # Each broker stores a foreign partition.
        self.admin("PUT", f"{DEFAULT}/streams/{FOREIGN}", {"partitions": self.cluster.shape.shards})
        for stream, group, value in (STREAM, GROUP, MARKER), (FOREIGN, FOREIGN, FOREIGN):
            self.admin("POST", f"{DEFAULT}/streams/{stream}/records", value.encode())
            offsets = [{"stream": stream, "partition": 0, "next": 0}]
            self.admin("PUT", f"{DEFAULT}/groups/{group}/offsets", {"offsets": offsets})
        self._numbers["$stream_id"] = self.admin("GET", f"{DEFAULT}/streams/{STREAM}/records")["stream_id"]
        # The foreign team's user and role have no owner. Those of the shop belong to its keyspace.
        self.cluster.add_user(FOREIGN, [{"action": "read", "keyspace": FOREIGN}])
        for role in "clerks", "porters":
            grants = [{"action": "read", "keyspace": "default", "kind": "keys", "name": KEY}]
            self.admin("PATCH", f"/v1/roles/{role}", {"owner": "default", "grant": grants})
        self.cluster.add_user("clerk", owner="default", roles=["clerks"])
        self._numbers["$token"] = self.admin("POST", "/v1/tokens", {"user": "clerk"})["token"]["id"]

    def stock_leases(self) -> None:
        for lease in KEY_LEASE, LOCK_LEASE, FOREIGN_LEASE:
            self.admin("POST", f"{DEFAULT}/leases", {"id": f"{lease:x}", "ttl_ms": 3_600_000})
        self.admin("PUT", f"{DEFAULT}/keys/{LEASED_KEY}?lease={KEY_LEASE:x}", MARKER.encode())
        self.admin("PUT", f"{DEFAULT}/keys/{FOREIGN}?lease={FOREIGN_LEASE:x}", FOREIGN.encode())
        with harness.check("locks"):
            lock = self.admin("POST", f"{DEFAULT}/locks/{LOCK}", {"lease": f"{LOCK_LEASE:x}", "value": MARKER})
            self._numbers |= {"$fence": lock["token"], "$etcd_fence": lock["token"] + 1}

    def stock_runs(self) -> None:
        """The run `done` is completed. The runs `busy` and `parent` are running."""
        path, marker = f"{DEFAULT}/functions/{FUNCTION}", json.dumps(MARKER)
        self.admin("PUT", f"{DEFAULT}/functions/{FOREIGN}")
        jobs = {}
        for run in "done", "busy", "parent":
            self.admin("POST", f"{path}/start", {"runs": [{"id": run, "input": marker}]})
            # No lease ends during the test, since the log must show that denied calls change nothing.
            take = {"streams": [QUEUE], "max": 1, "lease_ms": 1_800_000}
            (job,) = self.admin("POST", f"{DEFAULT}/groups/{QUEUE}/work", take)["jobs"]
            jobs[run] = {"id": run, "offset": job["offset"], "token": job["token"]}
            self.admin("POST", f"{path}/work", {"operations": [jobs[run] | {"claim": {"attempt": 1}}]})
            self._numbers |= {f"${run}_offset": job["offset"], f"${run}_token": job["token"]}
        end = {"commit": {"sequence": 1, "end": True, "result": marker}}
        self.admin("POST", f"{path}/work", {"operations": [jobs["done"] | end]})

    def set_number(self, placeholder: str, number: int) -> None:
        self._numbers[placeholder] = number

    def leader(self) -> int:
        """Returns the leader of shard 0 of `default`."""
        return int(self.admin("GET", f"{DEFAULT}/leaders")["leaders"][0])

    def fill(self, text: str) -> str:
        """Replaces the placeholders in a sample. A JSON string that is only a placeholder becomes a number."""
        # The positions before and after the first revision in the shard of `KEY`.
        for placeholder, revision in ("$start", "0"), ("$first", "1"):
            shards, own = range(self.cluster.shape.shards), self._numbers["$shard"]
            text = text.replace(placeholder, ",".join(revision if shard == own else "0" for shard in shards))
        for placeholder, number in self._numbers.items():
            text = text.replace(f'"{placeholder}"', str(number)).replace(placeholder, str(number))
        return text


@dataclass(frozen=True)
class Row:
    # The call's name in its API's list.
    call: str
    # The sample needs all of them. Without any, it needs no login.
    needs: Sequence[Permission]
    send: Callable[[Shop, Login | None], Reply]
    # Distinguishes the rows of one call.
    case: str = ""
    # A part of the error that the permitted sample gets.
    error: str | None = None
    # Whether the permitted sample returns the marker.
    reads: bool = False
    # Whether the response has foreign names only for `root`.
    filters: bool = False
    # Rows that use one feature share an entry of grown_exceptions.toml.
    feature: str = ""

    @property
    def check_name(self) -> str:
        return self.feature or str(self)

    def __str__(self) -> str:
        return f"{self.call}, {self.case}" if self.case else self.call


class Options(TypedDict, total=False):
    """The optional fields of a row."""

    case: str
    error: str
    reads: bool
    filters: bool
    feature: str


@dataclass(frozen=True)
class Api:
    title: str
    # The beginning of the API's section of the page.
    introduction: str
    # Permitted samples are sent in this order, so deletions come last.
    rows: Sequence[Row]
    # Lists the calls that exist.
    calls: Callable[[Shop], set[str]]
    # Adds what only this API's samples need.
    stock: Callable[[Shop], None] = lambda shop: None
    # Precedes each permitted sample.
    prepare: Callable[[Shop, Row], None] = lambda shop, row: None
    # The name of the etcd API's keyspace, if the samples depend on it.
    etcd_keyspace: str | None = None


def contains(data: bytes, text: str) -> bool:
    """Whether the data has the text, also at any position of a value in base64."""
    encoded = (base64.b64encode(bytes(shift) + text.encode())[4:-4] for shift in range(3))
    return any(form in data for form in (text.encode(), *encoded))


def quoted(sample: str) -> str:
    """Makes JSON of a sample in which names and strings have no quotes, such as `{key: shop/a, limit: 5}`."""

    def quote(word: re.Match[str]) -> str:
        return word[0] if re.fullmatch(r"\d+|true|false", word[0]) else json.dumps(word[0])

    return re.sub(r"([^][{}:,\s]|:(?! ))+", quote, sample)
