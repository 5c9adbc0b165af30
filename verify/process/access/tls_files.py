#!/usr/bin/env python3
"""Tests that the usual files of openssl and cert-manager work or are explained, and that a node renews its files.

usage: access/tls_files.py BINARY [--only PART ...]

It needs openssl, etcd, and redis-server with TLS.
"""

import os
import ssl
import subprocess
import sys
import threading
import tomllib
from argparse import Namespace
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from random import Random

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))

import harness
from harness import ports, programs
from harness.api_clients import Client, key_path
from harness.cluster import Cluster, wait_until
from harness.ports import ETCD, REDIS

P256, P384, P521 = (f"ecparam -genkey -name {curve}" for curve in ("prime256v1", "secp384r1", "secp521r1"))
LOOPBACK, AUTHORITY = "subjectAltName=IP:127.0.0.1", "basicConstraints=critical,CA:TRUE"
CURVES = "P-256 or P-384"


class Folder:
    """Holds `NAME.pem` and `NAME.key` of each certificate. Commands run in it, without the caller's variables."""

    def __init__(self, binary: str, path: str) -> None:
        self.binary, self.path = binary, Path(path)

    def openssl(self, line: str) -> str:
        return subprocess.check_output(["openssl", *line.split()], cwd=self.path, text=True, stderr=subprocess.DEVNULL)

    def issue(self, name: str, *extensions: str, by: str = "", key: str = P256, flags: str = "") -> None:
        """Without extensions, OpenSSL before 3.2 writes X.509 version 1."""
        (self.path / f"{name}.key").write_text(self.openssl(key))
        (self.path / "extensions").write_text("\n".join(extensions))
        self.openssl(f"req -new -key {name}.key -subj /CN={name} -out request")
        signer = f"-CA {by}.pem -CAkey {by}.key" if by else f"-key {name}.key"
        listed = "-extfile extensions" if extensions else ""
        self.openssl(f"x509 -req -in request {signer} {listed} -days 90 {flags} -out {name}.pem")

    def version_fault(self, name: str) -> str | None:
        return "version 3" if "Version: 1" in self.openssl(f"x509 -text -in {name}.pem") else None

    def expect(self, words: str | None, line: str, **variables: str) -> None:
        """The command must fail with these words, or succeed if there are none."""
        command = [self.binary, *line.split()]
        ran = subprocess.run(command, cwd=self.path, env=variables, capture_output=True, text=True, timeout=90)
        assert (ran.returncode != 0 and words in ran.stderr) if words else ran.returncode == 0, (words, ran)

    @contextmanager
    def serving(self, line: str, ready: str) -> Iterator[None]:
        log = self.path / "source.log"
        with log.open("w") as out, subprocess.Popen(line.split(), cwd=self.path, stdout=out, stderr=out) as server:
            try:
                wait_until(f"{line} starts", lambda: ready in log.read_text())
                yield
            finally:
                server.kill()


class HttpsServer(ThreadingHTTPServer):
    """A collector of spans, and an empty bucket."""

    def __init__(self, folder: str, name: str) -> None:
        super().__init__(("127.0.0.1", ports.reserve_port()), _Handler)
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=f"{folder}/{name}.pem")
        # Python would demand extensions that the certificates of `openssl req -x509` lack.
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        tls.load_cert_chain(f"{folder}/{name}.pem", f"{folder}/{name}.key")
        tls.verify_mode = ssl.CERT_OPTIONAL
        self.socket, self.url = tls.wrap_socket(self.socket, server_side=True), f"https://127.0.0.1:{self.server_port}"
        self.client_serials: set[int] = set()
        threading.Thread(target=self.serve_forever, daemon=True).start()


class _Handler(BaseHTTPRequestHandler):
    server: HttpsServer

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 19\r\n\r\n<ListBucketResult/>")

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.client_serials.add(int(self.connection.getpeercert()["serialNumber"], 16))
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")


def nodes(options: Namespace, folder: str, _: Random) -> str:
    files, check = Folder(options.binary, folder), "server --config node-0.toml --check"
    with closing(Cluster(options.binary, folder, apis=())) as cluster:
        cluster_id = tomllib.loads(cluster.config_path(0).read_text())["cluster"]
    issue = f"node certificate 0 --cluster-id {cluster_id} --tls-dir ."
    for key in ("genrsa -traditional 2048", "genrsa 2048", P256, P384, "genpkey -algorithm ed25519"):
        Path(folder, "node-0.pem").unlink()
        files.issue("ca", AUTHORITY, key=key)
        files.expect(None, issue)
        files.openssl("verify -CAfile ca.pem node-0.pem")
        files.expect(None, check)
    files.issue("ca", AUTHORITY, flags="-subj /DC=org/DC=example/CN=ca")
    files.expect("repeats", issue)
    name = f"subjectAltName=DNS:node-0.{cluster_id}.quorate.internal"
    for words, extension, key, flags in [
        (None, "keyUsage=critical,digitalSignature,keyEncipherment", "genrsa -traditional 2048", ""),
        ("CA:FALSE", AUTHORITY, P256, ""),
        ("clientAuth", "extendedKeyUsage=serverAuth", P256, ""),
        (CURVES, "", P521, ""),
        ("2048", "", "genrsa 1024", ""),
        ("SHA-256", "", P256, "-sha1"),
    ]:
        files.issue("node-0", name, extension, by="ca", key=key, flags=flags)
        files.expect(words, check)
    files.issue("node-0", by="ca")
    files.expect(files.version_fault("node-0") or "0 nodes by name", check)
    files.issue("ca", AUTHORITY, key=P521)
    files.expect(CURVES, issue)
    for digest in ("-sha256", "-sha512"):
        files.issue("node-0", name, by="ca", flags=digest)
        files.expect(CURVES, check)
    for form in ("", "-traditional"):
        Path(folder, "ca.key").write_text(files.openssl(f"pkey -in node-0.key {form} -aes128 -passout pass:word"))
        files.expect("is encrypted", issue)
    return "five forms of keys sign, and each refusal names its remedy"


def migrations(options: Namespace, folder: str, _: Random) -> str:
    programs.need("redis-server", "etcd")
    files, port, peer_port = Folder(options.binary, folder), ports.reserve_port(), ports.reserve_port()
    files.issue("own", AUTHORITY, LOOPBACK)
    files.issue("twin", AUTHORITY, LOOPBACK, flags="-subj /CN=own")
    files.issue("plain", LOOPBACK)
    files.issue("expired", AUTHORITY, LOOPBACK, flags="-days -1")
    files.issue("elsewhere", AUTHORITY, "subjectAltName=DNS:db.invalid")
    files.issue("no_server", AUTHORITY, LOOPBACK, "extendedKeyUsage=clientAuth")
    files.issue("issued", LOOPBACK, by="own")
    files.issue("large", LOOPBACK, by="own", key=P521)
    files.issue("bare", by="own")
    with Cluster(options.binary, folder, nodes=1, apis=(ETCD, REDIS)) as cluster:
        for server, trusted, client, words in [
            ("own", "own", "bare", None),
            ("plain", "plain", "bare", None),
            ("issued", "own", "bare", None),
            ("issued", "own", "plain", "does not know this certificate's issuer"),
            ("issued", "own", "large", CURVES),
            ("issued", "twin", "bare", "another key"),
            ("issued", "plain", "bare", "no trusted authority"),
            ("twin", "own", "bare", "CA:TRUE"),
            ("expired", "expired", "bare", "renew"),
            ("elsewhere", "elsewhere", "bare", "subjectAltName"),
            ("no_server", "no_server", "bare", "serverAuth"),
            ("large", "own", "bare", CURVES),
            ("bare", "own", "bare", "subjectAltName"),
        ]:
            redis = f"redis-server --bind 127.0.0.1 --port 0 --tls-port {port} --tls-ca-cert-file own.pem"
            with files.serving(f"{redis} --tls-cert-file {server}.pem --tls-key-file {server}.key", "Ready to accept"):
                files.expect(
                    words,
                    f"migrate --to-redis {cluster.address(0, REDIS)} --from-redis rediss://127.0.0.1:{port}"
                    f" --from-redis-cacert {trusted}.pem --from-redis-cert {client}.pem --from-redis-key {client}.key",
                )
        url, peer = f"https://127.0.0.1:{port}", f"http://127.0.0.1:{peer_port}"
        etcd = (
            f"etcd --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls {peer}"
            f" --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"
            " --cert-file own.pem --key-file own.key --client-cert-auth --trusted-ca-file own.pem"
        )
        with files.serving(etcd, "ready to serve"):
            for client, words in [("plain", "authority"), ("bare", None)]:
                files.expect(
                    words,
                    f"migrate --etcd-endpoints {cluster.address(0, ETCD)} --from-etcd {url} --from-etcd-cacert own.pem"
                    f" --from-etcd-cert {client}.pem --from-etcd-key {client}.key --cut-over",
                )
    return "self-signed servers and bare client certificates work, with the checks of name, date, purpose and issuer"


def clients(options: Namespace, folder: str, _: Random) -> str:
    files = Folder(options.binary, folder)
    files.issue("own", AUTHORITY, LOOPBACK)
    files.issue("ann", "basicConstraints=CA:FALSE", by="own")
    files.issue("bare", by="own")
    own = f"{folder}/own"
    settings = f'http_tls = {{ certificate = "{own}.pem", key = "{own}.key", client_authority = "{own}.pem" }}'
    with closing(Cluster(options.binary, folder, nodes=1, apis=(), settings=settings).start()) as cluster:
        wait_until("a start", lambda: " ready " in cluster.log(0))
        put = f"put k v --endpoints https://{cluster.address()} --tls-ca own.pem"
        files.expect(None, f"{put} --tls-cert ann.pem --tls-key ann.key")
        files.expect("does not belong", f"{put} --tls-cert own.pem --tls-key ann.key")
        files.expect("certificate", f"{put} --tls-cert own.pem --tls-key own.key")
        wait_until("the node logs the reason", lambda: "has CA:TRUE" in cluster.log(0))
        files.expect(files.version_fault("bare"), f"{put} --tls-cert bare.pem --tls-key bare.key")
    s3 = {"AWS_ENDPOINT_URL": HttpsServer(folder, "own").url, "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}
    files.expect(None, "repository list s3://bucket/path", AWS_CA_BUNDLE="own.pem", **s3)
    files.expect("CA:TRUE", "repository list s3://bucket/path", AWS_CA_BUNDLE="ca.pem", **s3)
    return "the command line reaches a self-signed node and bucket"


def renewal(options: Namespace, folder: str, _: Random) -> str:
    files, tokens, authority = Folder(options.binary, folder), Path(folder, "tokens"), Path(folder, "ca.pem")
    files.issue("own", AUTHORITY, LOOPBACK)
    tokens.write_text("old")
    collector = HttpsServer(folder, "own")
    paths = {"CERTIFICATE": "own.pem", "CLIENT_CERTIFICATE": "spans.pem", "CLIENT_KEY": "spans.key"}
    variables = {f"OTEL_EXPORTER_OTLP_TRACES_{name}": f"{folder}/{file}" for name, file in paths.items()}
    variables |= {"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": collector.url, "OTEL_BSP_SCHEDULE_DELAY": "100"}
    # Modes do not apply to root while it has these capabilities.
    plain = "setpriv --bounding-set -dac_override,-dac_read_search" if os.geteuid() == 0 else ""
    binary, settings = programs.wrapped(options.binary, folder, plain), f'http_tokens_file = "{tokens}"'
    cluster = Cluster(binary, folder, nodes=2, spares=1, apis=(), settings=settings, environment=lambda _: variables)
    with cluster, closing(Client(cluster.http_address())) as client:

        def get(token: str, path: str = key_path("k")) -> tuple[int, str]:
            status, _, body = client.request("GET", path, headers={"Authorization": f"Bearer {token}"})
            return status, body.decode()

        def failing(token: str) -> set[str]:
            lines = [line for line in get(token, "/metrics")[1].splitlines() if line.endswith("} 1")]
            return {Path(line.split('"')[1]).name for line in lines if "credential_reload_failing" in line}

        assert "spans.pem" in failing("old"), "the file does not exist yet"
        files.issue("spans", by="own", flags="-set_serial 1")
        authority.rename(f"{folder}/saved.pem")
        wait_until("the metric names the files", lambda: failing("old") == {"ca.pem"}, every=0.5)
        assert f"{authority} cannot be reloaded" in get("old", "/v1/status")[1]
        wait_until("spans arrive", lambda: get("old") and 1 in collector.client_serials, every=0.5)
        # A join token has the authority that is in use, or the command could not sign.
        Path(folder, "login").write_text("old")
        cluster.invite(2, "--token-file", f"{folder}/login")

        Path(folder, "saved.pem").rename(authority)
        files.issue("spans", by="own", flags="-set_serial 2")
        Path(folder, "next").write_text("new")
        Path(folder, "next").chmod(0)
        Path(folder, "next").rename(tokens)
        wait_until("an unreadable file admits nobody", lambda: get("old")[0] == 401, every=0.5)
        tokens.chmod(0o600)
        wait_until("the new token works", lambda: get("new", "/v1/status")[0] == 200, every=0.5)
        wait_until("spans have the new certificate", lambda: get("new") and 2 in collector.client_serials, every=0.5)
        wait_until("no file is named", lambda: not failing("new"), every=0.5)
        status, text = get("new", "/v1/status")
        assert status == 200 and "cannot be reloaded" not in text, text
    return "unusable files are named, and are used once they are corrected"


if __name__ == "__main__":
    harness.main_of_parts("tls_files", __doc__, {part.__name__: part for part in (nodes, migrations, clients, renewal)})
