"""The cluster of the tests with users. A token logs a user in at every API."""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

sys.path[1:1] = [str(Path(__file__).resolve().parents[1] / folder) for folder in ("", "redis_clients")]

from harness.api_clients import Login
from harness.cluster import Cluster
from harness.configuration import STEADY_LEADER

__all__ = ["Login", "add_redis_user", "with_users"]


def with_users(
    binary: str,
    folder: str,
    nodes: int = 1,
    enforced: bool = True,
    databases: Sequence[str] = ("default",),
    settings: str = STEADY_LEADER,
    **options: Any,
) -> Cluster:
    """Returns a cluster whose `root` is the login of the user `admin`. `options` are those of `Cluster`."""
    options = {"users": "enforced" if enforced else "stored", **options}
    return Cluster(binary, folder, nodes, databases=databases, settings=settings, **options)


def add_redis_user(cluster: Cluster, name: str) -> Login:
    """Adds a user with a token. Redis' API accepts names that the HTTP API refuses."""
    assert cluster.redis(cluster.root).one("ACL", "SETUSER", name, "on") == "OK"
    return Login(name, cluster.admin("POST", "/v1/tokens", {"user": name})["secret"])
