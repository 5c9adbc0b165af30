"""Migrates from a real etcd to Quorate while a client writes, and back. Nothing may be lost or added.

There are two runs: with Debian's etcd 3.4, and with another one that is given by `--etcd` and has etcdctl beside it.
In the second run, both sides use TLS, require client certificates and have users. Each time etcd has keys, some with
leases. `quorate migrate` copies them and follows the changes, while a client puts and deletes as fast as it can. The
client stops, and a signal cuts over. Then both sides must have the same keys, values and leases. A second migration
is interrupted by kill -9 in the middle, and resumed. Finally `quorate export --etcd-snapshot` writes a file, from
which etcd is restored. It must serve the same keys, values, leases and revisions as Quorate.
"""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from argparse import Namespace
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import etcd_servers
from harness.cluster import Cluster, wait_until
from harness.ports import ETCD, reserve
from harness.recorded_load import LoadClient, RecordedLoad

KEYS = 20_000
LEASED = 20
# Leases without keys, which are granted just before the cutover.
IDLE_LEASES = 3
TTL_S = 600
USER = "root:secret"


class Access:
    """The flags for the connection to one side, and for the user."""

    def __init__(self, endpoints, files=None):
        self.endpoints, self.files, self.user = endpoints, files, None

    def named(self, endpoints, names, user):
        flags = [endpoints, self.endpoints, *([user, self.user] if self.user else [])]
        return flags + [word for pair in zip(names, self.files or (), strict=False) for word in pair]

    def etcdctl(self):
        # The default time limit is for machines without other work.
        return [
            "--dial-timeout=30s",
            "--command-timeout=60s",
            *self.named("--endpoints", ("--cacert", "--cert", "--key"), "--user"),
        ]

    def source(self):
        return self.named(
            "--from-etcd", ("--from-etcd-cacert", "--from-etcd-cert", "--from-etcd-key"), "--from-etcd-user"
        )

    def target(self):
        return self.named("--etcd-endpoints", ("--etcd-cacert", "--etcd-cert", "--etcd-key"), "--etcd-user")

    def know_users(self, program):
        """Enables authentication, so that only root has permissions."""
        for words in (
            ["user", "add", USER],
            ["role", "add", "root"],
            ["user", "grant-role", "root", "root"],
            ["auth", "enable"],
        ):
            etcdctl(program, self, *words)
        self.user = USER


class Etcd:
    """One node of etcd with its own ports. With certificates, it uses TLS and requires client certificates."""

    def __init__(self, folder, directory, base, files=None):
        self.etcd, self.etcdctl = os.path.join(folder, "etcd"), os.path.join(folder, "etcdctl")
        etcdutl = os.path.join(folder, "etcdutl")
        self.restorer = etcdutl if os.path.exists(etcdutl) else self.etcdctl
        self.directory, self.files, self.peer = directory, files, f"127.0.0.1:{base + 1}"
        self.access = Access(f"127.0.0.1:{base}", files)
        self.process = None

    def members(self):
        return [
            "--name",
            "m",
            "--initial-cluster",
            f"m=http://{self.peer}",
            "--initial-advertise-peer-urls",
            f"http://{self.peer}",
        ]

    def start(self):
        client = ("https://" if self.files else "http://") + self.access.endpoints
        command = [
            self.etcd,
            "--data-dir",
            self.directory,
            *self.members(),
            "--listen-peer-urls",
            f"http://{self.peer}",
        ]
        command += ["--listen-client-urls", client, "--advertise-client-urls", client, "--bcrypt-cost", "4"]
        if self.files:
            authority, certificate, key = self.files
            command += [
                "--enable-v2",
                "--client-cert-auth",
                "--trusted-ca-file",
                authority,
                "--cert-file",
                certificate,
                "--key-file",
                key,
            ]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_until(
            "etcd answers", lambda: run([self.etcdctl, *self.access.etcdctl(), "endpoint", "health"]).returncode == 0
        )
        return self

    def restore(self, file):
        command = [self.restorer, "snapshot", "restore", file, "--data-dir", self.directory, *self.members()]
        ended = run(command)
        assert ended.returncode == 0, ended.stderr
        return self

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()


def make_certificates(folder):
    """Creates an authority's certificate, and a certificate with its key for both sides and all clients."""

    def openssl(*arguments):
        subprocess.run(["openssl", *arguments], cwd=folder, check=True, capture_output=True, timeout=60)

    new = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    openssl(
        "req",
        "-x509",
        *new,
        "-keyout",
        "ca.key",
        "-out",
        "ca.pem",
        "-days",
        "2",
        "-subj",
        "/CN=authority",
        "-addext",
        "basicConstraints=critical,CA:TRUE",
        "-addext",
        "keyUsage=critical,keyCertSign",
    )
    openssl("req", *new, "-keyout", "shown.key", "-out", "shown.csr", "-subj", "/CN=somebody")
    with open(os.path.join(folder, "shown.ext"), "w", encoding="ascii") as extensions:
        extensions.write(
            "subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\nbasicConstraints=CA:FALSE\n"
        )
    openssl(
        "x509",
        "-req",
        "-in",
        "shown.csr",
        "-CA",
        "ca.pem",
        "-CAkey",
        "ca.key",
        "-CAcreateserial",
        "-days",
        "2",
        "-extfile",
        "shown.ext",
        "-out",
        "shown.pem",
    )
    return [os.path.join(folder, name) for name in ("ca.pem", "shown.pem", "shown.key")]


def run(command, **more):
    return subprocess.run(command, capture_output=True, text=True, env={**os.environ, "ETCDCTL_API": "3"}, **more)


def etcdctl(program, access, *arguments, text=None):
    ended = run([program, *access.etcdctl(), *arguments], input=text)
    assert ended.returncode == 0, (arguments, ended.stderr)
    return ended.stdout


def keys_of(program, access, revisions):
    answer = json.loads(etcdctl(program, access, "get", "", "--prefix", "-w", "json"))
    shown = ("key", "value", "lease") + (("create_revision", "mod_revision", "version") if revisions else ())
    keys = [[kv.get(field, 0) for field in shown] for kv in answer.get("kvs", [])]
    return keys, answer["header"]["revision"] if revisions else None


def leases_of(program, access):
    return sorted(
        line for line in etcdctl(program, access, "lease", "list").splitlines() if not line.startswith("found")
    )


def fill(etcd, dice):
    """Writes many keys with transactions, and a few with leases. Returns the content."""
    for begin in range(0, KEYS, 100):
        puts = "".join(f"put key{number:06} {dice.randbytes(40).hex()}\n" for number in range(begin, begin + 100))
        etcdctl(etcd.etcdctl, etcd.access, "txn", text=f"\n{puts}\n\n")
    for number in range(LEASED):
        lease = etcdctl(etcd.etcdctl, etcd.access, "lease", "grant", str(TTL_S)).split()[1]
        etcdctl(etcd.etcdctl, etcd.access, "put", f"leased{number}", "v", f"--lease={lease}")


def change_keys(etcd: Etcd, dice: Random) -> LoadClient:
    """Puts, replaces and deletes keys. The detail is the number of keys in the transaction."""
    while True:
        lines = {}
        for _ in range(20):
            key = f"key{dice.randrange(2 * KEYS):06}"
            lines[key] = f"put {key} {dice.randbytes(20).hex()}" if dice.random() < 0.7 else f"del {key}"
        etcdctl(etcd.etcdctl, etcd.access, "txn", text="\n" + "\n".join(lines.values()) + "\n\n\n")
        yield "written", len(lines)


def migrate(options, target, etcd, *more):
    command = [options.binary, "migrate", "--json", *etcd.access.source(), *target.target(), *more]
    # The etcd with TLS also serves the v2 API.
    command += ["--partial"] if etcd.files else []
    return subprocess.Popen(command, cwd=etcd.directory, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def until(process, event):
    for line in process.stdout:
        told = json.loads(line)
        if told["event"] == event:
            return told
    raise AssertionError(f"no {event!r}: {process.stderr.read()}")


def open_target(options, directory, etcd):
    """Starts the target, which requires client certificates if etcd does. Returns it with its access."""
    nodes, settings = 3, ""
    if etcd.files:
        nodes, settings = 1, '[etcd_tls]\nclient_authority = "{}"\ncertificate = "{}"\nkey = "{}"'.format(*etcd.files)
    cluster = Cluster(options.binary, directory, nodes, settings=settings).launch()
    return cluster, Access(",".join(cluster.address(node, ETCD) for node in range(cluster.nodes)), etcd.files)


def unlisted_keys(options: Namespace, target: Access, etcd: Etcd) -> None:
    """A resumed run keeps an unlisted key, and a listed key that another client has written."""

    def check_kept(count: int) -> None:
        process = migrate(options, target, etcd, "--prefix=old/", "--resume", "--cut-over")
        said = process.communicate(timeout=120)[1]
        assert process.returncode == 1 and f"kept {count} keys" in said and "does not list" not in said, said

    for side, key in (etcd.access, "shared"), (etcd.access, "reused"), (target, "shared"), (target, "other"):
        etcdctl(etcd.etcdctl, side, "put", f"old/{key}", "1")
    check_kept(1)
    etcdctl(etcd.etcdctl, target, "put", "old/reused", "2")
    etcdctl(etcd.etcdctl, etcd.access, "del", "old/reused")
    check_kept(2)
    assert etcdctl(etcd.etcdctl, target, "del", "old/", "--prefix").split() == ["3"]


def undo_file(options: Namespace, target: Access, etcd: Etcd) -> None:
    """The command in the warning brings a replaced value back."""
    for side, value in (etcd.access, "new"), (target, "old"):
        etcdctl(etcd.etcdctl, side, "put", "undo", value)
    said = migrate(options, target, etcd, "--prefix=undo", "--resume", "--cut-over").communicate(timeout=120)[0]
    login = {"ETCDCTL_USER": target.user} if target.user else {}
    subprocess.run(["sh", "-c", said.split("`")[1]], env=os.environ | login, check=True)
    assert etcdctl(etcd.etcdctl, target, "get", "undo").split() == ["undo", "old"]


def foreign_keys(options, cluster, target, etcd):
    """A repeated migration deletes its own outdated copy. Another client's key needs a flag."""

    def resume(*flags):
        process = migrate(options, target, etcd, "--prefix=own/", "--resume", "--cut-over", *flags)
        process.communicate(timeout=120)
        return process.returncode, etcdctl(etcd.etcdctl, target, "get", "own/", "--prefix", "--keys-only").split()

    etcdctl(etcd.etcdctl, target, "put", "own/other", "1")
    assert resume() == (1, ["own/other"])
    for key in ("own/a", "own/b"):
        etcdctl(etcd.etcdctl, etcd.access, "put", key, "1")
    assert resume() == (1, ["own/a", "own/b", "own/other"])
    etcdctl(etcd.etcdctl, etcd.access, "del", "own/b")
    assert resume() == (1, ["own/a", "own/other"])
    assert resume("--delete-surplus") == (0, ["own/a"])
    # This source looks as if it had restarted without its files.
    etcdctl(etcd.etcdctl, etcd.access, "del", "", "--prefix")
    etcdctl(etcd.etcdctl, etcd.access, "put", "own/new", "1")
    assert resume() == (1, ["own/a"])
    cluster.cli("keyspace", "protect", cluster.etcd_keyspace)
    said = migrate(options, target, etcd, "--resume", "--cut-over", "--delete-surplus").communicate(timeout=120)[1]
    assert "protected" in said, said


def hanging_endpoints(options, scratch, target):
    """A signal interrupts a migration from a server that hangs, and an export continues with the next endpoint."""
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        hanging.settimeout(60)
        address = f"127.0.0.1:{hanging.getsockname()[1]}"
        command = [options.binary, "migrate", "--from-etcd", address, *target.target(), "--resume", "--cut-over"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process, hanging.accept()[0]:
            process.terminate()
            said = process.communicate(timeout=60)[1]
        assert process.returncode == 1 and "interrupted" in said, said
        both, file = Access(f"{address},{target.endpoints}"), os.path.join(scratch, "past-hanging.db")
        exported = run([options.binary, "export", "--etcd-snapshot", file, *both.target()])
        assert exported.returncode == 0, exported.stderr


def move(options, scratch, dice, folder, name, files):
    etcd = Etcd(folder, os.path.join(scratch, f"{name}.etcd"), reserve(range(2)), files)
    cluster = restored = None
    try:
        etcd.start()
        fill(etcd, dice)
        if files:
            etcd.access.know_users(etcd.etcdctl)
        cluster, target = open_target(options, os.path.join(scratch, f"{name}.quorate"), etcd)
        if files:
            target.know_users(etcd.etcdctl)
        unlisted_keys(options, target, etcd)
        with RecordedLoad(change_keys(etcd, Random(dice.random()))) as load:
            # The migration is killed in the middle of the copy. The next one continues with the keys that it wrote.
            killed = migrate(options, target, etcd)
            until(killed, "copying")
            time.sleep(dice.random() * 0.5)
            killed.kill()
            killed.wait()
            process = migrate(options, target, etcd, "--resume")
            until(process, "following")
            following = time.monotonic()
            wait_until("the writer continues", lambda: sum(load.details("written", since=following)) > 1_500, 120)
        for _ in range(IDLE_LEASES):
            etcdctl(etcd.etcdctl, etcd.access, "lease", "grant", str(TTL_S))
        process.send_signal(signal.SIGINT)
        told = until(process, "migrated")
        assert process.wait() == 0
        assert told["hash"] == told["target_hash"] and told["etcd_revision_now"] == told["revision"], told
        assert told["followed"] > 1_000 and told["leases"] == LEASED + IDLE_LEASES, told
        assert ("v2 API are not copied; it lists none" in str(told["warnings"])) == bool(files), told
        theirs, ours = keys_of(etcd.etcdctl, etcd.access, False), keys_of(etcd.etcdctl, target, False)
        assert len(theirs[0]) > KEYS / 2 and ours == theirs, "the sides differ"
        assert leases_of(etcd.etcdctl, target) == leases_of(etcd.etcdctl, etcd.access)

        undo_file(options, target, etcd)
        if not files:
            hanging_endpoints(options, scratch, target)
            foreign_keys(options, cluster, target, etcd)

        file = os.path.join(scratch, f"{name}.db")
        exported = run([options.binary, "export", "--etcd-snapshot", file, *target.target()])
        assert exported.returncode == 0, exported.stderr
        restored = Etcd(folder, os.path.join(scratch, f"{name}.restored"), reserve(range(2)))
        restored.restore(file).start()
        assert keys_of(etcd.etcdctl, restored.access, True) == keys_of(etcd.etcdctl, target, True), (
            "the restored etcd differs"
        )
        assert leases_of(etcd.etcdctl, restored.access) == leases_of(etcd.etcdctl, target)
        return (
            f"{name}: {told['keys']} keys, {told['leases']} leases, "
            f"{told['followed']} changes followed in {told['seconds']:.1f} s"
        )
    finally:
        etcd.stop()
        if restored:
            restored.stop()
        if cluster:
            cluster.close()


def plain(options, scratch, dice):
    return move(options, scratch, dice, os.path.dirname(etcd_servers.find("etcd")), "etcd-3.4", None)


def by_tls(options, scratch, dice):
    etcd_servers.find("etcd", os.path.join(options.etcd, "etcd"))
    return move(options, scratch, dice, options.etcd, "other-etcd-by-TLS", make_certificates(scratch))


def add_arguments(parser):
    parser.add_argument("--etcd", default="/opt/etcd35", help="folder of another etcd, with etcdctl and etcdutl")


if __name__ == "__main__":
    harness.main_of_parts("etcd_migrate", __doc__, {"plain": plain, "tls": by_tls}, add_arguments)
