#!/usr/bin/env python3
"""Tests a node under a user's quota, without inodes, under `memory.high`, and under the rules of the packaged unit.

usage: failures/operating_system.py BINARY [--only PART ...]

A preloaded library stands in for the quota, and a folder for the cgroup. The test needs cc and systemd-analyze, and
root for the parts with a mount namespace.
"""

import os
import re
import socket
import subprocess
import sys
from argparse import Namespace
from contextlib import closing
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import programs
from harness.cluster import Cluster, wait_until

MIB = 1 << 20
SMALL = '[limits]\nsegment_bytes = "8MiB"\ndisk_free_bytes_min = "16MiB"'


def under_quota(binary: str, folder: str, nodes: int = 1) -> Cluster:
    """The length of the file `quota` limits node 0."""
    programs.need("cc")
    programs.prepare(["cc", "-shared", "-fPIC", str(Path(__file__).with_name("user_quota.c"))], cwd=folder)
    Path(folder, "quota").touch()
    os.truncate(f"{folder}/quota", 60 * MIB)
    limited = {"LD_PRELOAD": f"{folder}/a.out", "QUOTA_DIR": f"{folder}/data/node-0", "QUOTA_FILE": f"{folder}/quota"}
    return Cluster(binary, folder, nodes, apis=(), settings=SMALL, environment=lambda node: {} if node else limited)


def use_up_quota(cluster: Cluster) -> None:
    """As if another program of the user took the rest."""
    os.truncate(f"{cluster.folder}/quota", sum(file.stat().st_blocks * 512 for file in cluster.data_dir().iterdir()))


def with_mount(binary: str, folder: str, mount: str) -> Cluster:
    """Only the node sees the mount."""
    if subprocess.run(["unshare", "--mount", "true"]).returncode:
        raise harness.NotRun("namespaces need root")
    prefix = f"""unshare --mount sh -c 'mount {mount} && exec "$@"' -"""
    return Cluster(programs.wrapped(binary, folder, prefix), folder, nodes=1, apis=(), settings=SMALL)


def fill(cluster: Cluster, value: bytes) -> list[str]:
    """Writes until the node reports a full disk, and returns the acknowledged keys."""
    keys: list[str] = []
    for number in range(200):
        status = cluster.put(0, f"k{number}", value)[0]
        if status == 507:
            assert not cluster.status(0)["disk_has_space"]
            wait_until("the status has the usable space", lambda: cluster.status(0)["disk"]["free_bytes"] < 60 * MIB)
            return keys
        if status < 300:
            keys.append(f"k{number}")
    raise AssertionError("no put was refused for lack of space")


def wait_for_put(cluster: Cluster, *statuses: int) -> None:
    wait_until(f"a put gets {statuses}", lambda: cluster.put(0, "last", b"v")[0] in statuses, 60, 0.2)


def quota(options: Namespace, folder: str, dice: Random) -> str:
    value = dice.randbytes(MIB)
    with under_quota(options.binary, folder) as cluster:
        for ancestor in cluster.data_dir().parents[:2]:
            assert f"fsync of inode {ancestor.stat().st_ino}\n" in cluster.log(0), f"{ancestor} is not synced"
        keys = fill(cluster, value)
        cluster.kill(0)
        Path(cluster.data_dir(), "probe.unfinished").unlink(missing_ok=True)
        use_up_quota(cluster)
        cluster.start().wait_ready()
        wait_for_put(cluster, 507)
        assert all(cluster.get(0, key)[2] == value for key in keys)
        os.truncate(f"{folder}/quota", 1000 * MIB)
        wait_for_put(cluster, 200, 201)
    return f"after {len(keys)} MiB the node refused puts, restarted, served reads, and followed a raised quota"


def quota_and_peers(options: Namespace, folder: str, _: Random) -> str:
    with under_quota(options.binary, folder, nodes=3) as cluster:
        cluster.kill(1)
        use_up_quota(cluster)
        peers = cluster.data_dir() / "PEERS"
        recorded = peers.read_text()
        cluster.start(1).wait_ready()
        wait_until("the node records the start", lambda: peers.read_text() != recorded)
        wait_until("the node reports its disk", lambda: not cluster.status(0)["disk_has_space"])
    return "a node at its quota recorded the restart of its peer"


def inodes(options: Namespace, folder: str, dice: Random) -> str:
    with with_mount(options.binary, folder, f"-t tmpfs -o size=1g,nr_inodes=64 none {folder}/data") as cluster:
        disk = Path(f"/proc/{cluster.pids[0]}/root{folder}/data")
        while left := os.statvfs(disk).f_ffree:
            (disk / f"other-{left}-{dice.random()}").touch()
        keys = fill(cluster, dice.randbytes(MIB))
        assert cluster.get(0, keys[0])[0] == 200
        for file in disk.glob("other-*"):
            file.unlink()
        wait_for_put(cluster, 200, 201)
    return "a disk without inodes counted as full until it had some again"


def memory_high(options: Namespace, folder: str, _: Random) -> str:
    if "0::/" not in Path("/proc/self/cgroup").read_text():
        raise harness.NotRun("the machine has no cgroups of version 2")
    for name, text in {"high": "max", "stat": f"anon {990 * MIB}", "swap.max": 0, "swap.current": 0}.items():
        Path(folder, f"memory.{name}").write_text(f"{text}\n")
    with with_mount(options.binary, folder, f"--bind {folder} /sys/fs/cgroup") as cluster:
        wait_for_put(cluster, 200, 201)
        Path(folder, "memory.high").write_text(f"{1000 * MIB}\n")
        wait_until("a rejection", lambda: b"OVERLOADED" in cluster.put(0, "k", b"v")[2], every=0.2)
        Path(folder, "memory.high").write_text(f"{2000 * MIB}\n")
        wait_for_put(cluster, 200, 201)
    return "requests are rejected near the limit"


def unit(options: Namespace, folder: str, _: Random) -> str:
    programs.need("systemd-analyze")
    text = Path(__file__).parents[3].joinpath("packaging/quorate.service").read_text()
    Path(folder, "quorate.service").write_text(text.replace("/usr/bin/quorate", options.binary))
    verified = subprocess.run(["systemd-analyze", "verify", f"{folder}/quorate.service"], capture_output=True)
    assert verified.returncode == 0 and b"quorate.service" not in verified.stderr, verified
    assert "\nStartLimitIntervalSec=0\n" in text and "\nRestart=on-failure\n" in text
    final = ["0", *" ".join(re.findall(r"(?m)^RestartPreventExitStatus=(.*)", text)).split()]
    Path(folder, "tokens").write_text("secret")
    settings = f'http_tokens_file = "{folder}/tokens"\n{SMALL}'
    cluster = Cluster(options.binary, folder, nodes=2, apis=(), settings=settings)

    def is_restarted() -> bool:
        return str(cluster.start(0).wait_exit(0)) not in final

    with closing(cluster):
        with socket.create_server(cluster.http_address()):
            assert is_restarted(), "the port is in use"
        for name in ("tokens", "node-0.pem", "node-0.toml"):
            moved = Path(folder, name).rename(f"{folder}/moved")
            assert is_restarted(), f"{name} is missing"
            moved.rename(f"{folder}/{name}")
        cluster.start().wait_ready().stop()
        for path in (cluster.config_path(0), *(cluster.data_dir() / name for name in ("state.redb", "DISK"))):
            saved = path.read_bytes()
            path.write_text("nonsense" * 1000)
            assert not is_restarted(), f"{path} is damaged"
            path.write_bytes(saved)
        (cluster.data_dir() / "STARTS").unlink()
        assert not is_restarted(), "the record of the starts is missing"
    return "the unit restarts after four temporary failures, and stops after four permanent failures"


if __name__ == "__main__":
    parts = (quota, quota_and_peers, inodes, memory_high, unit)
    harness.main_of_parts("operating_system", __doc__, {part.__name__: part for part in parts})
