"""Parts of backups.py: links, pipes, readers that pause, and S3 servers that refuse uploads."""

import argparse
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import harness
from backup_cluster import BackupSite
from parts import WAIT_S, equal
from s3_server import REPOSITORY, RefusingProxy, S3Server


def links_and_pipes(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    link, pipe, target = Path(folder, "link"), Path(folder, "pipe"), Path(folder, "disk/copy")
    target.parent.mkdir()
    link.symlink_to("disk/copy")
    os.mkfifo(pipe)
    with BackupSite(options.binary, folder, "cluster") as site, ThreadPoolExecutor() as pool:
        cli = site.etcd_cli()
        cli.run("put day monday")
        for command in "export --etcd-snapshot", "backup":
            cli.run(f"{command} link")
            reading = pool.submit(lambda: subprocess.check_output(["cat", pipe], timeout=WAIT_S))
            cli.run(f"{command} pipe")
            assert link.is_symlink() and pipe.is_fifo(), f"{command} has replaced its destination"
            assert target.read_bytes() and reading.result(), f"{command} has written elsewhere"
        cli.run("backup --check disk/copy")
        pool.submit(lambda: subprocess.check_output(["tee", pipe], input=reading.result(), timeout=WAIT_S))
        cli.run("restore pipe --keyspace default --as copy")
        equal(site.keys("copy"), {"day": b"monday"})
        with target.open("wb") as output, cli.started("backup /dev/fd/1", output) as process:
            equal(process.wait(WAIT_S), 0)
        cli.run("backup --check link")
        cli.using(TMPDIR="missing").fails("restore -", "TMPDIR")
    return "backups and snapshots pass through links and pipes"


def pausing_reader(options: argparse.Namespace, folder: str, dice: Random) -> str:
    """The large shard waits in the node. The end of the small shard waits in the kernel, on an idle connection."""
    with BackupSite(options.binary, folder, "cluster") as site, ThreadPoolExecutor() as pool:

        def back_up(keyspace: str) -> None:
            with site.cli.started(f"backup - --keyspace {keyspace}") as process:
                assert process.stdout and process.stderr
                with open(process.stdout.fileno(), "rb", closefd=False) as pipe:
                    first = pipe.read(4096)
                    # The pause is the fault.
                    time.sleep(options.pause_s)
                    Path(folder, keyspace).write_bytes(first + pipe.read())
                assert process.wait(WAIT_S) == 0, process.stderr.read()
            site.cli.run(f"backup --check {keyspace}")

        for keyspace, mib in ("large", 32), ("small", 4):
            site.cluster.create_keyspace(keyspace)
            site.add_records("scans", mib, dice, keyspace)
        list(pool.map(back_up, ("large", "small")))
    return f"backups outlast a pause of {options.pause_s} s"


def refused_uploads(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with S3Server(folder) as s3, RefusingProxy(s3) as proxy, BackupSite(options.binary, folder, "one") as site:
        direct = s3.given_to(site.cli)
        cli = direct.using(AWS_ENDPOINT_URL=proxy.url, AWS_VIRTUAL_HOSTED_STYLE_REQUEST="true")
        proxy.refusals = [(400, "RequestTimeout"), (500, "InternalError"), (503, "SlowDown")]
        cli.run(f"backup --to {REPOSITORY}")
        equal((proxy.refusals, len(s3.objects("backups"))), ([], 1))
        direct.run(f"backup --check --from {REPOSITORY}")
        proxy.refusals = [(507, "StorageFull")]
        cli.fails(f"backup --to {REPOSITORY}", "the bucket is full")
    return "temporary errors are repeated, Object Lock gets checksums, and a virtual host keeps its bucket"


PARTS: dict[str, harness.Part] = {"links": links_and_pipes, "pause": pausing_reader, "s3-refusals": refused_uploads}
