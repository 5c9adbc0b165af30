#!/usr/bin/env python3
"""Tests `quorate login` at a scripted issuer: the providers' habits, the renewal of tokens, and a proxy.

usage: access/logins.py BINARY [--only PART...]
"""

import argparse
import base64
import contextlib
import fcntl
import hashlib
import os
import secrets
import select
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from random import Random
from typing import Any

from fixture import with_users
from scripted_issuer import AUDIENCE, DISCOVERY, Key, ScriptedIssuer, encoded, openssl

# isort: split
import harness
from harness.api_clients import WAIT_S
from harness.cluster import Cluster, wait_until

SECRET = secrets.token_hex()


class DemandingIssuer(ScriptedIssuer):
    """Demands PKCE and a secret, fails the first poll, and accepts each refresh token once."""

    def __init__(self, folder: str) -> None:
        super().__init__(Key(folder))
        self.challenge, self.polls, self.refresh_tokens = "", 0, list[str]()
        # The first token is in its last minutes, so that a renewal is due at once.
        self.left_s, self.is_down = 60, False
        self.links = {"verification_url": self.url}
        # Is called after a refresh token is used up, and before the response.
        self.before_response: Callable[[], object] = lambda: None

    def answer(self, path: str, form: dict[str, str]) -> tuple[int, dict[str, Any]]:
        if form.get("basic_secret" if self.method == "client_secret_basic" else "client_secret") != SECRET:
            return 401, {"error": "invalid_client"}
        if path == "/revoke":
            self.refresh_tokens.remove(form["token"])
            return 200, {}
        if path == "/device":
            self.challenge = form["code_challenge"]
            return 200, {"device_code": "d", "user_code": "U", "interval": "1", **self.links}
        self.polls += 1
        if self.polls == 1 or self.is_down:
            return 503, {}
        if "device_code" in form:
            is_valid = encoded(hashlib.sha256(form["code_verifier"].encode()).digest()) == self.challenge
        else:
            is_valid = form["refresh_token"] == self.refresh_tokens[-1]
        if not is_valid:
            return 400, {"error": "invalid_grant"}
        self.refresh_tokens.append(secrets.token_hex())
        self.before_response()
        end = time.time() + self.left_s
        return 200, {"id_token": self.token(iat=end - 3600, exp=end), "refresh_token": self.refresh_tokens[-1]}


class HostedIssuer(DemandingIssuer):
    """Renews an ID token only for a request with scopes, like Okta, and gives the `refusals` first."""

    method = "client_secret_post"

    def __init__(self, folder: str) -> None:
        super().__init__(folder)
        self.polls, self.refusals = 1, list[tuple[int, dict[str, Any]]]()

    def answer(self, path: str, form: dict[str, str]) -> tuple[int, dict[str, Any]]:
        if path == "/token" and self.refusals:
            return self.refusals.pop()
        status, response = super().answer(path, form)
        if "refresh_token" in form and form.get("scope") != "openid offline_access":
            response.pop("id_token", None)
        return status, response


class Person:
    """Runs commands with a home of their own."""

    def __init__(self, cluster: Cluster, issuer: ScriptedIssuer, *flags: str, **variables: str) -> None:
        cluster.cli(
            "issuer", "add", "corp", f"--url={issuer.url}", f"--audience={AUDIENCE}", f"--client-id={AUDIENCE}", *flags
        )
        cluster.cli("role", "grant", "shop", "read,write", "--all-keyspaces")
        cluster.cli("role", "bind", "shop", "--issuer=corp", "--claim=groups=shop")
        self.binary, self.home = cluster.binary, Path(cluster.folder, "home")
        self.secret_flag = f"--client-secret-file={cluster.folder}/client-secret"
        Path(cluster.folder, "client-secret").write_text(f"{SECRET}\n")
        own = {"XDG_STATE_HOME": str(self.home), "QUORATE_ENDPOINTS": ",".join(cluster.endpoints())}
        self.environment = {"PATH": os.environ["PATH"], **own, **variables}

    def run(self, *words: str, code: int = 0, **variables: str) -> str:
        environment = self.environment | variables
        ran = subprocess.run(
            [self.binary, *words], env=environment, capture_output=True, text=True, check=False, timeout=60
        )
        assert ran.returncode == code, ran
        return ran.stdout + ran.stderr


def ends_during_renewal(person: Person, issuer: DemandingIssuer) -> None:
    """A command's work ends after the issuer has used up the refresh token, and before the issuer responds."""
    with subprocess.Popen(
        [person.binary, "lock", "l", "--", "sh", "-c", "echo held; read line"],
        env=person.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as command:
        assert command.stdin and command.stdout and command.stdout.readline() == b"held\n"

        def end_work() -> None:
            issuer.before_response = lambda: None
            assert command.stdin
            command.stdin.close()
            with contextlib.suppress(subprocess.TimeoutExpired):
                command.wait(1)

        issuer.before_response = end_work
        command.wait(60)
    assert "not renewed" not in person.run("whoami"), "the command's end has ended the login"


def renewal(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with DemandingIssuer(folder) as issuer, with_users(options.binary, folder) as cluster:
        person = Person(cluster, issuer)
        assert "--client-secret-file" in person.run("login", code=1)
        person.run("login", person.secret_flag)
        issuer.is_down = True
        said = person.run("put", "k", "v")
        assert f"not renewed: {issuer.url}" in said and "quorate login" not in said, said
        issuer.is_down, issuer.left_s = False, 3600
        with ThreadPoolExecutor(6) as pool:
            assert not any("not renewed" in text for text in pool.map(lambda _: person.run("whoami"), range(6)))
        assert len(issuer.refresh_tokens) == 2, "six commands share one renewal"

        issuer.left_s = 60
        person.run("login", person.secret_flag)
        with subprocess.Popen(
            [person.binary, "watch", "k"], env=person.environment, stdout=subprocess.DEVNULL
        ) as watch:
            try:
                wait_until("a running command renews", lambda: len(issuer.refresh_tokens) > 5)
            finally:
                watch.kill()
        person.run("login", person.secret_flag)
        ends_during_renewal(person, issuer)
        no_files = ["sh", "-c", 'ulimit -f 0; trap "" XFSZ; exec "$0" whoami', person.binary]
        assert "not renewed" in subprocess.run(no_files, env=person.environment, capture_output=True, text=True).stderr
        assert "not renewed" not in person.run("whoami"), "a full disk has ended the login"

        issuer.refresh_tokens.append("ended by an administrator")
        assert "invalid_grant" in person.run("whoami") and "not renewed" not in person.run("whoami")

        person.run("login", person.secret_flag)
        files = [*person.home.glob("quorate/logins/*"), person.home / "quorate/logins.renewals"]
        assert len(files) > 1 and all(path.stat().st_mode & 0o077 == 0 for path in files), files
        # A command that is killed during a write leaves such a file.
        files.append(person.home / "quorate/logins/.tmpKilled")
        files[-1].write_bytes(b"an earlier token")
        newest = issuer.refresh_tokens[-1]
        person.run("logout")
        assert newest not in issuer.refresh_tokens, "the issuer still accepts the refresh token"
        assert not any(path.exists() for path in files), "a refresh token outlasts the logout"
        assert "quorate login" in person.run("whoami", code=1), "a person without a token gets no next step"
    return "a login is renewed once for many commands, also in a long one, and ends with its issuer's or with a logout"


def outages(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with DemandingIssuer(folder) as issuer, with_users(options.binary, folder) as cluster:
        person, released = Person(cluster, issuer), threading.Event()
        issuer.links = {"verification_uri": f"{issuer.url}/plain", "verification_uri_complete": f"{issuer.url}/U"}
        said = person.run("login", person.secret_flag)
        assert all(link in said for link in issuer.links.values()), said

        with open(person.home / "quorate/logins.lock") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            assert "another command" in person.run("whoami", "--timeout-ms=1000")
        issuer.before_response = lambda: released.wait(60)
        assert "no response within --timeout-ms" in person.run("whoami", "--timeout-ms=1000")
        polls = issuer.polls
        assert "not renewed" not in person.run("whoami") and issuer.polls == polls, "each command waits for the issuer"
        released.set()

        issuer.responses[DISCOVERY] = 503, ""
        said = person.run("login", code=1)
        assert "reaches the issuer" in said and "grant" not in said, said
    return "a silent issuer delays one command, within its time limit, and each error has its own next step"


def habits(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with HostedIssuer(folder) as issuer, with_users(options.binary, folder) as cluster:
        person, too_many = Person(cluster, issuer, "--scope=offline_access"), (429, {"errorCode": "E0000047"})
        issuer.refusals.append(too_many)
        for ending in "invalid_request", "interaction_required":
            person.run("login", person.secret_flag)
            issuer.refusals.append(too_many)
            assert "status 429" in person.run("whoami")
            [file] = person.home.glob("quorate/logins/*")
            before = file.read_text()
            assert "not renewed" not in person.run("whoami") and file.read_text() != before
            issuer.refusals.append((400, {"error": ending}))
            assert ending in person.run("whoami")
            polls = issuer.polls
            person.run("whoami")
            assert issuer.polls == polls, f"the renewals continue after {ending}"
    return "a login outlasts a limit of rates, is renewed as Okta demands, and ends as Dex and Entra say"


@contextlib.contextmanager
def tunnelling(port: int, targets: list[str]) -> Iterator[str]:
    """A proxy that needs a password, and leads each tunnel to one port of loopback. Yields its address."""

    class Handler(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            is_known = self.headers["Proxy-Authorization"] == f"Basic {base64.b64encode(b'ann:hidden').decode()}"
            self.send_response_only(200 if is_known else 401)
            self.end_headers()
            if not is_known:
                return
            targets.append(self.path)
            with socket.create_connection(("127.0.0.1", port)) as far, contextlib.suppress(OSError):
                peers = {far: self.connection, self.connection: far}
                while (ready := select.select(peers, [], [], WAIT_S)[0]) and (data := ready[0].recv(65536)):
                    peers[ready[0]].sendall(data)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def proxy(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    new, ca = "req -x509 -newkey rsa:2048 -noenc -subj", f"{folder}/issuer-ca.pem"
    openssl(f"{new} /CN=authority -keyout {ca}.key -out {ca}")
    extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:login.invalid"
    openssl(f"{new} /CN=issuer -CA {ca} -CAkey {ca}.key {extensions} -keyout {folder}/tls.key -out {folder}/tls.pem")
    context, issuer, targets = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), DemandingIssuer(folder), list[str]()
    context.load_cert_chain(f"{folder}/tls.pem", f"{folder}/tls.key")
    issuer.use_tls(context, "https://login.invalid")
    with issuer, tunnelling(issuer.port, targets) as address:
        # The resolver's option keeps the issuer's name from any DNS server.
        variables = {"RES_OPTIONS": "attempts:0", "HTTPS_PROXY": f"http://ann:hidden@{address}", "NO_PROXY": "other"}
        with with_users(options.binary, folder, environment=lambda _: variables) as cluster:
            person = Person(cluster, issuer, f"--ca-file={ca}", **variables)
            login = ["login", person.secret_flag, f"--ca-file={ca}"]
            person.run(*login)
            assert "not renewed" not in person.run("put", "k", "v") and set(targets) == {"login.invalid:443"}, targets
            refusal = person.run(*login, code=1, QUORATE_PROXY=f"http://bob:hidden@{address}")
            assert f"{address}/ failed" in refusal and "hidden" not in refusal, refusal
            assert "check the user and password" in refusal, refusal
            assert "proxy" not in person.run(*login, code=1, NO_PROXY=".invalid")
    return "nodes and a person reach an issuer through a proxy, unless NO_PROXY names it"


if __name__ == "__main__":
    parts = {part.__name__: part for part in (renewal, outages, habits, proxy)}
    harness.main_of_parts("logins", __doc__, parts, small_only=parts)
