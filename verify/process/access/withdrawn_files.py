#!/usr/bin/env python3
"""Tests that open connections end with a secret or an authority in a node's files, and with a client's certificate.

usage: access/withdrawn_files.py BINARY [--only PART...]
"""

import argparse
import socket
import ssl
import subprocess
import time
from pathlib import Path
from random import Random

from fixture import Login

# isort: split
import harness
from harness.cluster import Cluster
from harness.configuration import as_toml
from harness.ports import REDIS

# A node reads its files every 10 s.
END_S = 30
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
CERTIFICATE_LIFE_S = 5
# `openssl req` counts in days, so the certificates that end within seconds come from `openssl ca`.
AUTHORITY_SETTINGS = """[ca]
default_ca = test
[test]
database = issued
new_certs_dir = .
rand_serial = yes
default_md = sha256
policy = names
x509_extensions = client
[names]
commonName = supplied
[client]
basicConstraints = CA:FALSE
"""


def replace(path: Path, text: str) -> None:
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").rename(path)


def opened(connection: socket.socket, request: str, expected: bytes) -> socket.socket:
    """Sends a request, and reads until its response has begun."""
    connection.sendall(request.encode())
    received = b""
    while expected not in received:
        more = connection.recv(4096)
        assert more, f"the connection has ended after {received!r}"
        received += more
    return connection


def check_ends(connection: socket.socket) -> None:
    """The socket's time limit fails the test if the node keeps the connection."""
    deadline = time.monotonic() + END_S
    with connection:
        while connection.recv(4096):
            assert time.monotonic() < deadline, "the connection is still open"


def secrets(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    tokens, password = Path(folder, "tokens"), Path(folder, "password")
    kept, removed = "k" * 32, "r" * 32
    replace(tokens, f"{kept}\n{removed}\n")
    replace(password, "first")
    settings = as_toml({"http_tokens_file": str(tokens), "redis": {"password_file": str(password)}})
    cluster = Cluster(options.binary, folder, nodes=1, settings=settings)
    cluster.root = Login("kept", kept)

    def watch(token: str) -> socket.socket:
        head = f"Host: localhost\r\nConnection: close\r\nAccept: text/event-stream\r\nAuthorization: Bearer {token}"
        request = f"GET /v1/keyspaces/default/watch HTTP/1.1\r\n{head}\r\n\r\n"
        return opened(socket.create_connection(cluster.http_address(), END_S), request, b"200 OK")

    with cluster, watch(kept) as lasting:
        subscriber = socket.create_connection(cluster.redis_address(), END_S)
        ending = [watch(removed), opened(subscriber, "AUTH first\r\nSUBSCRIBE news\r\n", b"news")]
        replace(tokens, kept)
        replace(password, "second")
        for connection in ending:
            check_ends(connection)
        cluster.put(0, "afterwards", b"1")
        opened(lasting, "", b"afterwards")
    return "a watch and a subscriber end with their secrets, and the watch of another token continues"


def certificates(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    def openssl(line: str) -> None:
        subprocess.run(["openssl", *line.split()], cwd=folder, check=True, capture_output=True)

    def connect(name: str, life_s: int) -> socket.socket:
        end = time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + life_s))
        openssl(f"req -new {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.csr")
        issuer = "-config ca.cnf -cert first.pem -keyfile first.key"
        openssl(f"ca -batch -notext {issuer} -in {name}.csr -out {name}.pem -enddate {end}")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(f"{folder}/first.pem")
        context.load_cert_chain(f"{folder}/{name}.pem", f"{folder}/{name}.key")
        plain = socket.create_connection(cluster.redis_address(), END_S)
        return opened(context.wrap_socket(plain, server_hostname="localhost"), "PING\r\n", b"PONG")

    Path(folder, "ca.cnf").write_text(AUTHORITY_SETTINGS)
    Path(folder, "issued").touch()
    for authority in ("first", "second"):
        openssl(f"req -x509 {NEW_KEY} -subj /CN={authority} -keyout {authority}.key -out {authority}.pem")
    names = "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost"
    openssl(f"req -x509 {NEW_KEY} -subj /CN=db -CA first.pem -CAkey first.key {names} -keyout db.key -out db.pem")
    trusted = Path(folder, "clients.pem")
    replace(trusted, Path(folder, "first.pem").read_text())
    tls = {"certificate": f"{folder}/db.pem", "key": f"{folder}/db.key", "client_authority": str(trusted)}
    with Cluster(options.binary, folder, nodes=1, apis=[REDIS], settings=as_toml({"redis": {"tls": tls}})) as cluster:
        lasting = connect("lasting", 3600)
        check_ends(connect("brief", CERTIFICATE_LIFE_S))
        opened(lasting, "PING\r\n", b"PONG")
        replace(trusted, Path(folder, "second.pem").read_text())
        check_ends(lasting)
    return "a connection ends when its certificate expires, and when its authority is withdrawn"


if __name__ == "__main__":
    # Both parts are about clusters without users.
    parts = {"secrets": secrets, "certificates": certificates}
    harness.main_of_parts("withdrawn_files", __doc__, parts, small_only=parts)
